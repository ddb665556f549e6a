//! Storage requests that need special handling: file transfers, and requests that take minutes.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use hostd_api::DRY_RUN;
use hostd_api::backup::{BackupDirectory, BackupFileQuery, BackupQuery, BackupView, NewestBackupQuery, TAR};
use hostd_api::read::List;
use hostd_api::storage::frames::Frame;
use hostd_api::storage::{
    BlockChecksum, BlockChecksumQuery, ContentQuery, DiskExtents, DiskRange, DomainFound, DomainImport, DomainRemove,
    RangeList, RangesChecksum, UploadChecksum, UploadRange, UploadView,
};
use hostd_api::write::WriteResponse;
use reqwest::{Body, Method, header};

use super::connect::Endpoint;
use super::{Client, ClientError, body_of};

/// Long enough for a host to mount, to log in, to watch oVirt's leases, or to map a large disk.
pub const STORAGE_TIMEOUT: Duration = Duration::from_secs(1800);

impl Client {
    /// Imports a domain. In a dry run, only returns the domain's contents.
    pub async fn domain_import(&self, import: &DomainImport) -> Result<DomainFound, ClientError> {
        let mut body = serde_json::json!(import);
        body[DRY_RUN] = self.dry_run.into();
        let request =
            |it: &Endpoint| it.request(Method::POST, &["v1", "storage-imports"]).json(&body).timeout(STORAGE_TIMEOUT);
        let (endpoint, response) = self.send(&request).await?;
        body_of(endpoint, response).await
    }

    /// Reads all labels of a repository, which takes minutes on a host that has not cached them.
    pub async fn backups(&self, repository: &str, query: &BackupQuery) -> Result<List<BackupView>, ClientError> {
        self.get_from_repository(&["v1", "repositories", repository, "backups"], query).await
    }

    /// For the other reads of a repository, which may take as long as [`Self::backups`].
    pub async fn get_from_repository<T: serde::de::DeserializeOwned>(
        &self,
        path: &[&str],
        query: &(impl serde::Serialize + Sync),
    ) -> Result<T, ClientError> {
        let request = |it: &Endpoint| it.request(Method::GET, path).query(query).timeout(STORAGE_TIMEOUT);
        let (endpoint, response) = self.send(&request).await?;
        body_of(endpoint, response).await
    }

    /// The backup with the last state of a VM, if it has any. May take as long as [`Self::backups`].
    pub async fn newest_backup(&self, query: &NewestBackupQuery) -> Result<List<BackupView>, ClientError> {
        self.get_from_repository(&["v1", "newest-backup"], query).await
    }

    pub async fn backup_files(
        &self,
        repository: &str,
        backup: &str,
        query: &BackupFileQuery,
    ) -> Result<BackupDirectory, ClientError> {
        let path = ["v1", "repositories", repository, "backups", backup, "files"];
        let request = |it: &Endpoint| it.request(Method::GET, &path).query(query).timeout(STORAGE_TIMEOUT);
        let (endpoint, response) = self.send(&request).await?;
        body_of(endpoint, response).await
    }

    /// The size of a guest's file in a backup, whether it is the tar archive of a directory, and its content.
    pub async fn backup_file(
        &self,
        repository: &str,
        backup: &str,
        query: &BackupFileQuery,
    ) -> Result<(u64, bool, impl Stream<Item = Result<Bytes, ClientError>>), ClientError> {
        let path = ["v1", "repositories", repository, "backups", backup, "file-content"];
        let (endpoint, response) = self.send(&|it| it.request(Method::GET, &path).query(query)).await?;
        let is_archive = response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == TAR);
        let bytes = response.content_length().unwrap_or(0);
        Ok((bytes, is_archive, response.bytes_stream().map_err(|error| ClientError::of_transport(endpoint, error))))
    }

    pub fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    pub async fn domain_remove(&self, domain: &str, force: bool) -> Result<WriteResponse, ClientError> {
        self.write(Method::DELETE, &["v1", "storage", domain], &DomainRemove { force }).await
    }

    /// One request with a range of a file of `total_bytes`, as [`hostd_api::storage::frames`].
    pub async fn upload_frames(
        &self,
        disk: &str,
        range: Range<u64>,
        total_bytes: u64,
        body: impl Fn() -> Body + Sync,
    ) -> Result<UploadView, ClientError> {
        let path = ["v1", "disks", disk, "frames"];
        let range = format!("bytes {}-{}/{total_bytes}", range.start, range.end - 1);
        let request = |it: &Endpoint| it.request(Method::PUT, &path).header(header::CONTENT_RANGE, &range).body(body());
        let (endpoint, response) = self.send(&request).await?;
        body_of(endpoint, response).await
    }

    pub async fn upload_checksum(&self, disk: &str, range: UploadRange) -> Result<UploadChecksum, ClientError> {
        let request = |it: &Endpoint| {
            it.request(Method::GET, &["v1", "disks", disk, "upload-checksum"]).query(&range).timeout(STORAGE_TIMEOUT)
        };
        let (endpoint, response) = self.send(&request).await?;
        body_of(endpoint, response).await
    }

    /// Writes ascending frames to the overwrite `job`. They are durable when this returns.
    pub async fn overwrite_frames(&self, disk: &str, job: u64, frames: &[Frame]) -> Result<(), ClientError> {
        let (job, parts) = (job.to_string(), frames.iter().cloned().flat_map(Frame::encode).collect::<Vec<_>>());
        let body = || Body::wrap_stream(futures::stream::iter(parts.clone().into_iter().map(Ok::<_, std::io::Error>)));
        let path = ["v1", "disks", disk, "overwrites", &job, "frames"];
        self.send(&|it| it.request(Method::PUT, &path).body(body()).timeout(STORAGE_TIMEOUT)).await.map(drop)
    }

    /// The SHA-256 of at most [`RangeList::MAX_RANGES`] ascending ranges, as a host reads them from the storage.
    pub async fn ranges_checksum(&self, disk: &str, ranges: &[Range<u64>]) -> Result<String, ClientError> {
        let ranges = ranges.iter().map(|it| DiskRange { start: it.start, length: it.end - it.start }).collect();
        let (path, body) = (["v1", "disks", disk, "checksums"], RangeList { ranges });
        let (endpoint, response) = self.send(&|it| it.request(Method::POST, &path).json(&body)).await?;
        body_of(endpoint, response).await.map(|it: RangesChecksum| it.sha256)
    }

    /// The checksum of ovirt-imageio for the first `length` bytes. It has no timeout, because the host reads all data.
    pub async fn block_checksum(
        &self,
        disk: &str,
        algorithm: &str,
        block_size: u64,
        length: u64,
    ) -> Result<String, ClientError> {
        let (algorithm, block_size, length) = (Some(algorithm.to_owned()), Some(block_size), Some(length));
        let query = BlockChecksumQuery { snapshot: None, algorithm, block_size, length };
        let request = |it: &Endpoint| it.request(Method::GET, &["v1", "disks", disk, "checksum"]).query(&query);
        let (endpoint, response) = self.send(&request).await?;
        body_of(endpoint, response).await.map(|it: BlockChecksum| it.checksum)
    }

    pub async fn extents(&self, disk: &str, query: &ContentQuery) -> Result<DiskExtents, ClientError> {
        let request = |it: &Endpoint| {
            it.request(Method::GET, &["v1", "disks", disk, "extents"]).query(query).timeout(STORAGE_TIMEOUT)
        };
        let (endpoint, response) = self.send(&request).await?;
        body_of(endpoint, response).await
    }

    /// A range of the content that `etag` stands for.
    pub async fn download(
        &self,
        disk: &str,
        query: &ContentQuery,
        etag: &str,
        range: Range<u64>,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        self.get_range(disk, "content", query, etag, range).await
    }

    /// Like [`Client::download`], as [`hostd_api::storage::frames`].
    pub async fn download_frames(
        &self,
        disk: &str,
        query: &ContentQuery,
        etag: &str,
        range: Range<u64>,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        self.get_range(disk, "frames", query, etag, range).await
    }

    async fn get_range(
        &self,
        disk: &str,
        resource: &str,
        query: &ContentQuery,
        etag: &str,
        range: Range<u64>,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        let range = format!("bytes={}-{}", range.start, range.end - 1);
        let request = |it: &Endpoint| it.request(Method::GET, &["v1", "disks", disk, resource]).query(query);
        let (endpoint, response) =
            self.send(&|it| request(it).header(header::RANGE, &range).header(header::IF_MATCH, etag)).await?;
        Ok(response.bytes_stream().map_err(|error| ClientError::of_transport(endpoint, error)))
    }
}
