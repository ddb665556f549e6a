//! Disk content: uploads, downloads, and changed extents for backup software. A host that cannot reach the storage
//! domain forwards the request to one that can.

use std::ops::Range;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::storage::{ContentQuery, Qcow2Info, Qcow2Query, UploadRange};

use super::failure::Failure;
use super::route::routes;
use crate::operations::Requester;
use crate::operations::content::{self, DiskLocation, RemoteDisk};

routes! {
    tag: "disks";

    /// Downloads the disk's content as a guest would read it, or one `Range` of it.
    ///
    /// The response is aborted if the disk's layers are merged meanwhile. Resume with `If-Match` to ensure that the \
    /// content
    /// is unchanged.
    [CheckedByOperation]
    disks_content_download(requester, disk: Path, query: Query, request: Request) -> Content("application/octet-stream")
        => send_content(requester, disk, query, request, false).await?;

    /// Uploads the file of a disk that was created with `upload`.
    ///
    /// `Content-Range: bytes FIRST-LAST/ALL` uploads a part. After an interruption, `GET /v1/disks/{disk}` shows the \
    /// offset
    /// at which to resume.
    [CheckedByOperation]
    disks_content_upload(requester, disk: Path, request: Upload) -> Untyped
        => upload(requester, disk, request).await?;

    /// Like `GET /v1/disks/{disk}/content`, as frames that carry checksums and leave zeros out. `Range` is a range of \
    /// the disk.
    [CheckedByOperation]
    disks_frames_download_frames(requester, disk: Path, query: Query, request: Request)
        -> Content("application/octet-stream")
        => send_content(requester, disk, query, request, true).await?;

    /// Like `PUT /v1/disks/{disk}/content`, as frames that carry checksums and leave zeros out. `Content-Range` is \
    /// the range of the file.
    [CheckedByOperation]
    disks_frames_upload_frames(requester, disk: Path, request: Upload) -> Untyped
        => upload_frames(requester, disk, request).await?;

    /// Like `GET /v1/disks/{disk}/content`, as a qcow2 file without a backing file. `Range` is a range of that file.
    [CheckedByOperation]
    disks_qcow2_download_qcow2(requester, disk: Path, query: Query, request: Request)
        -> Content("application/octet-stream")
        => send_qcow2(requester, disk, query, request).await?;

    /// The size and the ETag of the disk's qcow2 file.
    [CheckedByOperation]
    disks_qcow2_info(requester, disk: Path, query: Query, request: Request) -> Untyped
        => qcow2_info(requester, disk, query, request).await?;

    /// The checksum of a range that an unfinished upload has stored. Before a client resumes, it compares this with \
    /// its file.
    [CheckedByOperation]
    disks_upload_checksum(requester, disk: Path, range: QueryResult, request: Request) -> Untyped
        => upload_checksum(requester, disk, range, request).await?;

    /// Lists the allocated extents of a disk, and with `since` the changed ones.
    ///
    /// An incremental backup takes a snapshot, fetches the dirty extents, and deletes the previous snapshot.
    [CheckedByOperation]
    disks_extents(requester, disk: Path, query: Query, request: Request) -> Untyped
        => extents(requester, disk, query, request).await?;
}

fn header_text(request: &Request, name: header::HeaderName) -> Option<&str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}

async fn upload(requester: Requester, name: String, request: Request) -> Result<Response, Failure> {
    let disk = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    let (offset, body) = upload_body(request)?;
    Ok(Json(disk.upload(offset, body).await?).into_response())
}

async fn upload_frames(requester: Requester, name: String, request: Request) -> Result<Response, Failure> {
    let disk = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    let (offset, body) = upload_body(request)?;
    Ok(Json(disk.upload_frames(offset, body).await?).into_response())
}

async fn upload_checksum(
    requester: Requester,
    name: String,
    range: Result<UploadRange, Failure>,
    request: Request,
) -> Result<Response, Failure> {
    match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => Ok(Json(disk.upload_checksum(range?).await?).into_response()),
        DiskLocation::Remote(remote) => forward(remote, request).await,
    }
}

/// The offset, and the body up to its first error.
pub(super) fn upload_body(request: Request) -> Result<(u64, impl Stream<Item = Bytes> + Send + Unpin), Failure> {
    let parse_range_start = |range: &str| range.strip_prefix("bytes ")?.split_once('-')?.0.parse::<u64>().ok();
    let offset = header_text(&request, header::CONTENT_RANGE).map_or(Some(0), parse_range_start);
    let offset = offset
        .ok_or_else(|| Failure::new(Code::BadRequest, "Content-Range must have the form `bytes FIRST-LAST/ALL`"))?;
    Ok((offset, request.into_body().into_data_stream().scan((), |(), chunk| std::future::ready(chunk.ok()))))
}

/// `bytes=FIRST-LAST`, `bytes=FIRST-`.
fn parse_range(requested: &str, size_bytes: u64) -> Option<Range<u64>> {
    let (first, last) = requested.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { size_bytes } else { last.parse::<u64>().ok()?.saturating_add(1).min(size_bytes) };
    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}

async fn send_content(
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
    let selection = RangeSelection::from_request(&request, download.size_bytes(), download.etag())?;
    if as_frames {
        let frames = download.read_frames(selection.byte_range()).await?;
        return Ok((selection.headers(), Body::from_stream(frames)).into_response());
    }
    Ok(selection.respond(Body::from_stream(download.read(selection.byte_range()).await?)))
}

async fn send_qcow2(
    requester: Requester,
    name: String,
    query: Qcow2Query,
    request: Request,
) -> Result<Response, Failure> {
    let download = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk.download(query.snapshot)?.into_qcow2().await?,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    let Qcow2Info { bytes, etag } = download.info();
    let selection = RangeSelection::from_request(&request, bytes, &etag)?;
    Ok(selection.respond(Body::from_stream(download.read(selection.byte_range()).await?)))
}

async fn qcow2_info(
    requester: Requester,
    name: String,
    query: Qcow2Query,
    request: Request,
) -> Result<Response, Failure> {
    match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => {
            Ok(Json(disk.download(query.snapshot)?.into_qcow2().await?.info()).into_response())
        }
        DiskLocation::Remote(remote) => forward(remote, request).await,
    }
}

/// The part of a download that a request selects with `Range` and `If-Match`.
struct RangeSelection {
    size_bytes: u64,
    etag: String,
    requested_range: Option<Range<u64>>,
}

impl RangeSelection {
    fn from_request(request: &Request, size_bytes: u64, etag: &str) -> Result<RangeSelection, Failure> {
        let failure_with_status =
            |status, detail: String| Failure::from(Problem { status, ..Problem::new(Code::BadRequest, detail) });
        if header_text(request, header::IF_MATCH).is_some_and(|expected| expected != etag) {
            return Err(failure_with_status(
                412,
                "the disk has changed; restart the download from the beginning".to_owned(),
            ));
        }
        let range_error = || {
            failure_with_status(
                416,
                format!("Range must have the form `bytes=FIRST-LAST` and lie within the disk's {size_bytes} bytes"),
            )
        };
        let part = header_text(request, header::RANGE)
            .map(|requested| parse_range(requested, size_bytes).ok_or_else(range_error));
        Ok(RangeSelection { size_bytes, etag: etag.to_owned(), requested_range: part.transpose()? })
    }

    fn byte_range(&self) -> Range<u64> {
        self.requested_range.clone().unwrap_or(0..self.size_bytes)
    }

    fn headers(&self) -> [(header::HeaderName, String); 4] {
        [
            (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
            (header::ACCEPT_RANGES, "bytes".to_owned()),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
            (header::ETAG, self.etag.clone()),
        ]
    }

    fn respond(&self, body: Body) -> Response {
        let (Range { start, end }, size) = (self.byte_range(), self.size_bytes);
        let length = [(header::CONTENT_LENGTH, (end - start).to_string())];
        let content_range_header = self
            .requested_range
            .as_ref()
            .map(|_| [(header::CONTENT_RANGE, format!("bytes {start}-{}/{size}", end - 1))]);
        let status = if content_range_header.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        (status, self.headers(), length, content_range_header, body).into_response()
    }
}

async fn extents(
    requester: Requester,
    name: String,
    query: ContentQuery,
    request: Request,
) -> Result<Response, Failure> {
    let disk = match content::locate(&requester, &name).await? {
        DiskLocation::Local(disk) => disk,
        DiskLocation::Remote(remote) => return forward(remote, request).await,
    };
    Ok(Json(disk.extents(&query).await?).into_response())
}

/// The peer acts with this host's rights, so it gets the disk's id: the name could pass to another disk meanwhile.
pub(super) async fn forward(remote: RemoteDisk, mut request: Request) -> Result<Response, Failure> {
    let uri = with_disk_id(request.uri(), &remote.disk.to_string());
    *request.uri_mut() =
        uri.ok_or_else(|| Failure::new(Code::BadRequest, "the path must begin with /v1/disks/DISK/"))?;
    Ok(remote.peers().forward(&remote.fold, remote.host, request).await?)
}

fn with_disk_id(uri: &Uri, id: &str) -> Option<Uri> {
    let (_, rest) = uri.path_and_query()?.as_str().strip_prefix("/v1/disks/")?.split_once('/')?;
    format!("/v1/disks/{id}/{rest}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{Uri, with_disk_id};

    #[test]
    fn a_forwarded_request_names_the_disk_by_id() {
        let uri = Uri::from_static("/v1/disks/data/content?snapshot=data");
        assert_eq!(with_disk_id(&uri, "17").unwrap(), "/v1/disks/17/content?snapshot=data");
    }
}
