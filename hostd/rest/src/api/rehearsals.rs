//! `/v1/rehearsals`: simulations of a host failure, maintenance or VM start.

use axum::Json;
use hostd_api::Problem;
use hostd_api::rehearsal::{RehearsalView, Suppose};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Body;
use super::failure::Failure;
use crate::operations::{Reader, rehearsal};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(rehearse))
}

/// Simulates a scenario: where each guest would start or migrate, or why it would wait. Nothing is changed.
#[utoipa::path(post, path = "/v1/rehearsals", tag = "site", request_body = Suppose,
    responses((status = 200, body = RehearsalView), (status = "default", body = Problem)))]
pub async fn rehearse(reader: Reader, body: Body<Suppose>) -> Result<Json<RehearsalView>, Failure> {
    Ok(Json(rehearsal::simulate(&reader, body.0).await?))
}
