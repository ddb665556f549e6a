//! `/v1/state`: a snapshot of the whole state, onto which clients can fold the event stream.

use axum::Json;
use hostd_api::Problem;
use hostd_api::read::ReadQuery;
use hostd_api::snapshot::StateSnapshot;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::operations::{Reader, state};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(show))
}

/// The whole state in the log's own encoding, without secrets.
#[utoipa::path(get, path = "/v1/state", tag = "events", params(ReadQuery),
    responses((status = 200, body = StateSnapshot), (status = "default", body = Problem)))]
pub async fn show(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<StateSnapshot>, Failure> {
    Ok(Json(state::snapshot(&reader, &query).await?))
}
