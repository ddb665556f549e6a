//! Disk content: uploads, downloads, and changed extents for backup software. A host that cannot reach the storage
//! domain forwards the request to one that can.

use std::ops::Range;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::storage::{ContentQuery, DiskExtents, UploadChecksum, UploadRange, UploadView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::operations::Requester;
use crate::operations::content::{self, DiskLocation, RemoteDisk};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(download, upload))
        .routes(routes!(download_frames, upload_frames))
        .routes(routes!(upload_checksum))
        .routes(routes!(extents))
}

fn text(request: &Request, name: header::HeaderName) -> Option<&str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Uploads the file of a disk that was created with `upload`.
///
/// `Content-Range: bytes FIRST-LAST/ALL` uploads a part. After an interruption, `GET /v1/disks/{disk}` shows the offset
/// at which to resume.
#[utoipa::path(put, path = "/v1/disks/{disk}/content", tag = "disks", params(("disk" = String, Path, description = "Name or id")),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 200, body = UploadView), (status = "default", body = Problem)))]
pub async fn upload(requester: Requester, Path(name): Path<String>, request: Request) -> Result<Response, Failure> {
    let disk = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    let (offset, body) = upload_body(request)?;
    Ok(Json(disk.upload(offset, body).await?).into_response())
}

/// Like `PUT /v1/disks/{disk}/content`, as frames that carry checksums and leave zeros out. `Content-Range` is the range of the file.
#[utoipa::path(put, path = "/v1/disks/{disk}/frames", tag = "disks", params(("disk" = String, Path, description = "Name or id")),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 200, body = UploadView), (status = "default", body = Problem)))]
pub async fn upload_frames(
    requester: Requester,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, Failure> {
    let disk = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    let (offset, body) = upload_body(request)?;
    Ok(Json(disk.upload_frames(offset, body).await?).into_response())
}

/// The checksum of a range that an unfinished upload has stored. Before a client resumes, it compares this with its file.
#[utoipa::path(get, path = "/v1/disks/{disk}/upload-checksum", tag = "disks", params(("disk" = String, Path, description = "Name or id"), UploadRange),
    responses((status = 200, body = UploadChecksum), (status = "default", body = Problem)))]
pub async fn upload_checksum(
    requester: Requester,
    Path(name): Path<String>,
    // Checked after the caller's permission.
    range: Result<Params<UploadRange>, Failure>,
    request: Request,
) -> Result<Response, Failure> {
    match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => Ok(Json(disk.upload_checksum(range?.0).await?).into_response()),
        DiskLocation::Remote(remote) => forward(remote, request).await,
    }
}

/// The offset, and the body up to its first error.
pub(super) fn upload_body(request: Request) -> Result<(u64, impl Stream<Item = Bytes> + Send + Unpin), Failure> {
    let first = |range: &str| range.strip_prefix("bytes ")?.split_once('-')?.0.parse::<u64>().ok();
    let offset = text(&request, header::CONTENT_RANGE).map_or(Some(0), first);
    let offset = offset
        .ok_or_else(|| Failure::new(Code::BadRequest, "Content-Range must have the form `bytes FIRST-LAST/ALL`"))?;
    Ok((offset, request.into_body().into_data_stream().scan((), |(), piece| std::future::ready(piece.ok()))))
}

/// `bytes=FIRST-LAST`, `bytes=FIRST-`.
fn range(requested: &str, bytes: u64) -> Option<Range<u64>> {
    let (first, last) = requested.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { bytes } else { last.parse::<u64>().ok()?.saturating_add(1).min(bytes) };
    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}

/// Downloads the disk's content as a guest would read it, or one `Range` of it.
///
/// The response is aborted if the disk's layers are merged meanwhile. Resume with `If-Match` to ensure that the content
/// is unchanged.
#[utoipa::path(get, path = "/v1/disks/{disk}/content", tag = "disks", params(("disk" = String, Path, description = "Name or id"), ContentQuery),
    responses((status = 200, body = String, content_type = "application/octet-stream"), (status = "default", body = Problem)))]
pub async fn download(
    requester: Requester,
    Path(name): Path<String>,
    Params(query): Params<ContentQuery>,
    request: Request,
) -> Result<Response, Failure> {
    send(requester, name, query, request, false).await
}

/// Like `GET /v1/disks/{disk}/content`, as frames that carry checksums and leave zeros out. `Range` is a range of the disk.
#[utoipa::path(get, path = "/v1/disks/{disk}/frames", tag = "disks", params(("disk" = String, Path, description = "Name or id"), ContentQuery),
    responses((status = 200, body = String, content_type = "application/octet-stream"), (status = "default", body = Problem)))]
pub async fn download_frames(
    requester: Requester,
    Path(name): Path<String>,
    Params(query): Params<ContentQuery>,
    request: Request,
) -> Result<Response, Failure> {
    send(requester, name, query, request, true).await
}

async fn send(
    requester: Requester,
    name: String,
    query: ContentQuery,
    request: Request,
    as_frames: bool,
) -> Result<Response, Failure> {
    let disk = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    let download = disk.download(query.snapshot)?;
    let (size, etag) = (download.size_bytes(), download.etag().to_owned());
    let unmet = |status, why: String| Failure::from(Problem { status, ..Problem::new(Code::BadRequest, why) });
    if text(&request, header::IF_MATCH).is_some_and(|expected| expected != etag) {
        return Err(unmet(412, "the disk has changed; restart the download from the beginning".to_owned()));
    }
    let beyond =
        || unmet(416, format!("Range must have the form `bytes=FIRST-LAST` and lie within the disk's {size} bytes"));
    let part = text(&request, header::RANGE).map(|requested| range(requested, size).ok_or_else(beyond)).transpose()?;
    let wanted = part.clone().unwrap_or(0..size);
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::ACCEPT_RANGES, "bytes".to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::ETAG, etag),
    ];
    if as_frames {
        return Ok((headers, Body::from_stream(download.read_frames(wanted).await?)).into_response());
    }
    let length = [(header::CONTENT_LENGTH, (wanted.end - wanted.start).to_string())];
    let part = part.map(|part| [(header::CONTENT_RANGE, format!("bytes {}-{}/{size}", part.start, part.end - 1))]);
    let status = if part.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
    let body = download.read(wanted).await?;
    Ok((status, headers, length, part, Body::from_stream(body)).into_response())
}

/// Lists the allocated extents of a disk, and with `since` the changed ones.
///
/// An incremental backup takes a snapshot, fetches the dirty extents, and deletes the previous snapshot.
#[utoipa::path(get, path = "/v1/disks/{disk}/extents", tag = "disks", params(("disk" = String, Path, description = "Name or id"), ContentQuery),
    responses((status = 200, body = DiskExtents), (status = "default", body = Problem)))]
pub async fn extents(
    requester: Requester,
    Path(name): Path<String>,
    Params(query): Params<ContentQuery>,
    request: Request,
) -> Result<Response, Failure> {
    let disk = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    Ok(Json(disk.extents(&query).await?).into_response())
}

pub(super) async fn forward(remote: RemoteDisk, request: Request) -> Result<Response, Failure> {
    Ok(remote.peers().forward(&remote.fold, remote.host, request).await?)
}
