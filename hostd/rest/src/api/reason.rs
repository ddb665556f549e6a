//! `/v1/reason`: the code and parameters of a reason's text.

use hostd_api::reason::{ReasonQuery, ReasonView};

use super::route::routes;

routes! {
    tag: "site";

    /// The code and parameters of a reason from a resource or an event, for translation.
    GET "/v1/reason" [FilteredRead]
    show(_reader, query: Query<ReasonQuery>) -> ReasonView
        => ReasonView::of(&query.why);
}
