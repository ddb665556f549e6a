//! The guest's files in a backup.

use axum::Json;
use axum::body::Body;
use axum::extract::Path;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::backup::{BackupDirectory, BackupFileQuery, TAR};
use tokio_util::io::ReaderStream;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::operations::Requester;
use crate::operations::backups::files;

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list_files)).routes(routes!(download_file))
}

/// A directory of the guest, for an admin of the site. The host needs libguestfs.
#[utoipa::path(get, path = "/v1/repositories/{repository}/backups/{backup}/files", tag = "backups",
    params(("repository" = String, Path, description = "The name"),
        ("backup" = String, Path, description = "The id, or a unique prefix of it"),
        BackupFileQuery),
    responses((status = 200, body = BackupDirectory), (status = "default", body = Problem)))]
pub async fn list_files(
    Path((repository, backup)): Path<(String, String)>,
    requester: Requester,
    Params(query): Params<BackupFileQuery>,
) -> Result<Json<BackupDirectory>, Failure> {
    Ok(Json(files::list(&requester, &repository, backup, query).await?))
}

/// A file of the guest, or a directory as `application/x-tar`, for an admin of the site. The host needs libguestfs.
#[utoipa::path(get, path = "/v1/repositories/{repository}/backups/{backup}/file-content", tag = "backups",
    params(("repository" = String, Path, description = "The name"),
        ("backup" = String, Path, description = "The id, or a unique prefix of it"),
        BackupFileQuery),
    responses((status = 200, content_type = "application/octet-stream"), (status = "default", body = Problem)))]
pub async fn download_file(
    Path((repository, backup)): Path<(String, String)>,
    requester: Requester,
    Params(query): Params<BackupFileQuery>,
) -> Result<Response, Failure> {
    let file = files::extract(&requester, &repository, backup, query).await?;
    let media_type = if file.is_archive { TAR } else { "application/octet-stream" };
    // A browser must never render a guest's file under the portal's origin.
    let headers = [(CONTENT_TYPE, media_type), (CONTENT_DISPOSITION, "attachment")];
    let body = Body::from_stream(ReaderStream::with_capacity(file.content, 1 << 20));
    Ok((headers, [(CONTENT_LENGTH, file.bytes)], body).into_response())
}
