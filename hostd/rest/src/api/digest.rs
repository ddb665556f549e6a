//! `GET /v1/state/digest`: checks that all hosts have the same state (invariant E2).

use hostd_api::digest::{DigestQuery, StateDigest};

use super::route::routes;
use crate::operations::state;

routes! {
    tag: "state";

    /// The state digest and seq of every reachable host.
    GET "/v1/state/digest" [Read]
    show(reader, query: Query<DigestQuery>) -> StateDigest
        => state::digests(&reader, &query).await;
}
