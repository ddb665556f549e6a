//! Writes to an existing disk at any offset, which take effect together or not at all.

use axum::Json;
use axum::extract::{Path, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::storage::{DiskCreate, OverwriteRange};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::content::{forward, upload_body};
use super::extract::{CreateWithId, Params, Write};
use super::failure::Failure;
use crate::operations::content::{self, DiskLocation};
use crate::operations::{Requester, disks, jobs};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(begin))
        .routes(routes!(write))
        .routes(routes!(commit))
        .routes(routes!(create_iso))
}

/// Begins to overwrite a disk that no guest uses. The response's `seq` is the job id.
///
/// The job copies the disk, and then accepts writes. Canceling it leaves the disk unchanged.
#[utoipa::path(post, path = "/v1/disks/{disk}/overwrites", tag = "disks",
    params(("disk" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn begin(Path(name): Path<String>, write: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::overwrite(&write.writer, &name).await?))
}

/// Writes one range of an overwrite.
#[utoipa::path(put, path = "/v1/disks/{disk}/overwrites/{job}", tag = "disks",
    params(("disk" = String, Path, description = "Name or id"), ("job" = String, Path, description = "Job id"), OverwriteRange),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 204, description = "The range is on stable storage"), (status = "default", body = Problem)))]
pub async fn write(
    requester: Requester,
    Path((name, job)): Path<(String, String)>,
    // Checked after the caller's permission.
    range: Result<Params<OverwriteRange>, Failure>,
    request: Request,
) -> Result<Response, Failure> {
    match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk.overwrite(&job, range?.0, upload_body(request)?.1).await?,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Ends the writes of an overwrite. The disk has the new content when the job is done.
#[utoipa::path(post, path = "/v1/jobs/{job}/commit", tag = "disks",
    params(("job" = String, Path, description = "Job id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn commit(Path(job): Path<String>, write: Write<EmptyBody>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(jobs::commit_overwrite(&write.writer, &job).await?))
}

/// Creates an empty ISO image, for an overwrite to fill.
#[utoipa::path(post, path = "/v1/iso-images", tag = "disks", request_body = DiskCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create_iso(CreateWithId(write, id): CreateWithId<DiskCreate>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(disks::create_iso(&write.writer, write.body, id).await?))
}
