//! The guest's files in a backup.

use axum::body::Body;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use hostd_api::backup::{BackupFileQuery, TAR};
use tokio_util::io::ReaderStream;

use super::failure::Failure;
use super::route::routes;
use crate::operations::Requester;
use crate::operations::backups::files;

const READ_BUFFER_BYTES: usize = 1 << 20;

routes! {
    tag: "backups";

    /// A directory of the guest, for an admin of the site. The host needs libguestfs.
    [CheckedByOperation] { path_first: true }
    repositories_backups_files_list_files(
        requester,
        repository: Path("The name"),
        backup: Path("The id, or a unique prefix of it"),
        query: Query,
    )
        => files::list(&requester, &repository, backup, query).await?;

    /// A file of the guest, or a directory as `application/x-tar`, for an admin of the site. The host needs libguestfs.
    [CheckedByOperation] { path_first: true }
    repositories_backups_file_content_download_file(
        requester,
        repository: Path("The name"),
        backup: Path("The id, or a unique prefix of it"),
        query: Query,
    ) -> File("application/octet-stream")
        => download_file(requester, repository, backup, query).await?;
}

async fn download_file(
    requester: Requester,
    repository: String,
    backup: String,
    query: BackupFileQuery,
) -> Result<Response, Failure> {
    let file = files::extract(&requester, &repository, backup, query).await?;
    let media_type = if file.is_archive { TAR } else { "application/octet-stream" };
    // A browser must never render a guest's file under the portal's origin.
    let headers = [(CONTENT_TYPE, media_type), (CONTENT_DISPOSITION, "attachment")];
    let body = Body::from_stream(ReaderStream::with_capacity(file.content, READ_BUFFER_BYTES));
    Ok((headers, [(CONTENT_LENGTH, file.size_bytes)], body).into_response())
}
