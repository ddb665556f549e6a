//! `GET /v1/state/digest`: checks that all hosts have the same state (invariant E2).

use axum::Json;
use hostd_api::Problem;
use hostd_api::digest::{DigestQuery, StateDigest};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::operations::{Reader, state};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(show))
}

/// The state digest and seq of every reachable host.
#[utoipa::path(get, path = "/v1/state/digest", tag = "state", params(DigestQuery),
    responses((status = 200, body = StateDigest), (status = "default", body = Problem)))]
pub async fn show(reader: Reader, Params(query): Params<DigestQuery>) -> Result<Json<StateDigest>, Failure> {
    Ok(Json(state::digests(&reader, &query).await))
}
