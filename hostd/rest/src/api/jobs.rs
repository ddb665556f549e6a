//! `/v1/jobs`: storage jobs.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::JobView;
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Create, Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, jobs};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(show)).routes(routes!(cancel))
}

/// Lists the last 512 finished jobs and all unfinished ones.
#[utoipa::path(get, path = "/v1/jobs", tag = "jobs", params(ReadQuery),
    responses((status = 200, body = List<JobView>), (status = "default", body = Problem)))]
pub async fn list(reader: FilteredReader, Params(query): Params<ReadQuery>) -> Result<Json<List<JobView>>, Failure> {
    Ok(Json(jobs::list(&reader, &query).await?))
}

/// One job.
#[utoipa::path(get, path = "/v1/jobs/{job}", tag = "jobs", params(("job" = String, Path, description = "Its id"), ReadQuery),
    responses((status = 200, body = Item<JobView>), (status = "default", body = Problem)))]
pub async fn show(
    Path(name): Path<String>,
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<JobView>>, Failure> {
    Ok(Json(jobs::show(&reader, &name, &query).await?))
}

/// Cancels a job immediately and removes its partial results.
#[utoipa::path(post, path = "/v1/jobs/{job}/cancel", tag = "jobs", params(("job" = String, Path, description = "Its id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn cancel(
    Path(name): Path<String>,
    Create(Write { writer, .. }): Create<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(jobs::cancel(&writer, &name).await?))
}
