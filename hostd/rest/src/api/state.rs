//! `/v1/state`: a snapshot of the whole state, onto which clients can fold the event stream.

use hostd_api::read::ReadQuery;
use hostd_api::snapshot::StateSnapshot;

use super::route::routes;
use crate::operations::state;

routes! {
    tag: "events";

    /// The whole state in the log's own encoding, without secrets.
    GET "/v1/state" [Read]
    show(reader, query: Query<ReadQuery>) -> StateSnapshot
        => state::snapshot(&reader, &query).await?;
}
