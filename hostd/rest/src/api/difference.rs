//! `GET /v1/diff`.

use axum::Json;
use hostd_api::Problem;
use hostd_api::difference::{DiffQuery, DiffView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::operations::{Reader, state};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(diff))
}

/// Changes to hosts, VMs, clusters and affinity groups between two points in time.
#[utoipa::path(get, path = "/v1/diff", tag = "state", params(DiffQuery),
    responses((status = 200, body = DiffView), (status = "default", body = Problem)))]
pub async fn diff(reader: Reader, Params(query): Params<DiffQuery>) -> Result<Json<DiffView>, Failure> {
    Ok(Json(state::diff(&reader, query).await?))
}
