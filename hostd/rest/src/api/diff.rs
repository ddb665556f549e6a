//! `GET /v1/diff`.

use hostd_api::diff::{DiffQuery, DiffView};

use super::route::routes;
use crate::operations::state;

routes! {
    tag: "state";

    /// Changes to hosts, VMs, clusters and affinity groups between two points in time.
    GET "/v1/diff" [Read]
    diff(reader, query: Query<DiffQuery>) -> DiffView
        => state::diff(&reader, query).await?;
}
