//! Storage requests that need special handling: file transfers, and requests that take minutes.

use std::ops::Range;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use hostd_api::backup::{BackupDirectory, BackupFileQuery, BackupQuery, BackupView, NewestBackupQuery, TAR};
use hostd_api::read::List;
use hostd_api::routes::{self, NotJson, Request};
use hostd_api::storage::frames::Frame;
use hostd_api::storage::{
    BlockChecksum, BlockChecksumQuery, ContentQuery, DiskExtents, DiskRange, DomainFound, DomainImport, RangeList,
    RangesChecksum, UploadChecksum, UploadRange, UploadView,
};
use reqwest::{Body, header};

use super::call::{encode, parse, with_dry_run};
use super::{Client, ClientError};

impl Client {
    /// Imports a domain. In a dry run, only returns the domain's contents.
    pub async fn domain_import(&self, import: &DomainImport) -> Result<DomainFound, ClientError> {
        let request = with_dry_run(encode(routes::storage_imports_import(import))?, self.dry_run);
        parse(self.fetch_once(&|it| it.build(&request)).await)
    }

    /// Reads all labels of a repository, which takes minutes on a host that has not cached them.
    pub async fn backups(&self, repository: &str, query: &BackupQuery) -> Result<List<BackupView>, ClientError> {
        self.call_once(routes::repositories_backups_list_backups(repository).query(query)).await
    }

    /// The backup with the last state of a VM, if it has any. May take as long as [`Self::backups`].
    pub async fn newest_backup(&self, query: &NewestBackupQuery) -> Result<List<BackupView>, ClientError> {
        self.call_once(routes::newest_backup().query(query)).await
    }

    pub async fn backup_files(
        &self,
        repository: &str,
        backup: &str,
        query: &BackupFileQuery,
    ) -> Result<BackupDirectory, ClientError> {
        self.call_once(routes::repositories_backups_files_list_files(repository, backup).query(query)).await
    }

    /// The size of a guest's file in a backup, whether it is the tar archive of a directory, and its content.
    pub async fn backup_file(
        &self,
        repository: &str,
        backup: &str,
        query: &BackupFileQuery,
    ) -> Result<(u64, bool, impl Stream<Item = Result<Bytes, ClientError>>), ClientError> {
        let request = routes::repositories_backups_file_content_download_file(repository, backup);
        let request = encode(request.query(query))?;
        let (endpoint, response) = self.send(&|it| it.build(&request)).await?;
        let is_archive = response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == TAR);
        let bytes = response.content_length().unwrap_or(0);
        Ok((bytes, is_archive, response.bytes_stream().map_err(|error| ClientError::from_transport(endpoint, error))))
    }

    pub fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// One request with a range of a file of `total_bytes`, as [`hostd_api::storage::frames`].
    pub async fn upload_frames(
        &self,
        disk: &str,
        range: Range<u64>,
        total_bytes: u64,
        body: impl Fn() -> Body + Sync,
    ) -> Result<UploadView, ClientError> {
        let request = encode(routes::disks_frames_upload_frames(disk))?;
        let range = format!("bytes {}-{}/{total_bytes}", range.start, range.end - 1);
        parse(
            self.fetch_once(&|it| it.build_without_body(&request).header(header::CONTENT_RANGE, &range).body(body()))
                .await,
        )
    }

    pub async fn upload_checksum(&self, disk: &str, range: UploadRange) -> Result<UploadChecksum, ClientError> {
        self.call_once(routes::disks_upload_checksum(disk).query(&range)).await
    }

    /// Writes ascending frames to the overwrite `job`. They are durable when this returns.
    pub async fn overwrite_frames(&self, disk: &str, job: u64, frames: &[Frame]) -> Result<(), ClientError> {
        let parts: Vec<_> = frames.iter().cloned().flat_map(Frame::encode).collect();
        let body = || Body::wrap_stream(futures::stream::iter(parts.clone().into_iter().map(Ok::<_, std::io::Error>)));
        let request = encode(routes::disks_overwrites_frames_write_frames(disk, &job.to_string()))?;
        self.send(&|it| it.build_without_body(&request).body(body()).timeout(routes::STORAGE_TIMEOUT)).await.map(drop)
    }

    /// The SHA-256 of at most [`RangeList::MAX_RANGES`] ascending ranges, as a host reads them from the storage.
    pub async fn ranges_checksum(&self, disk: &str, ranges: &[Range<u64>]) -> Result<String, ClientError> {
        let ranges = ranges.iter().map(|it| DiskRange { start: it.start, length: it.end - it.start }).collect();
        let request = encode(routes::disks_checksums_of_ranges(disk, &RangeList { ranges }))?;
        parse(self.fetch_once(&|it| it.build(&request)).await).map(|it: RangesChecksum| it.sha256)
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
        let request = encode(routes::disks_checksum_of_blocks(disk).query(&query))?;
        parse(self.fetch_once(&|it| it.build(&request)).await).map(|it: BlockChecksum| it.checksum)
    }

    pub async fn extents(&self, disk: &str, query: &ContentQuery) -> Result<DiskExtents, ClientError> {
        self.call_once(routes::disks_extents(disk).query(query)).await
    }

    /// A range of the content that `etag` stands for.
    pub async fn download(
        &self,
        disk: &str,
        query: &ContentQuery,
        etag: &str,
        range: Range<u64>,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        self.get_range(routes::disks_content_download(disk).query(query), etag, range).await
    }

    /// Like [`Client::download`], as [`hostd_api::storage::frames`].
    pub async fn download_frames(
        &self,
        disk: &str,
        query: &ContentQuery,
        etag: &str,
        range: Range<u64>,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        self.get_range(routes::disks_frames_download_frames(disk).query(query), etag, range).await
    }

    async fn get_range(
        &self,
        request: Request<NotJson>,
        etag: &str,
        range: Range<u64>,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>>, ClientError> {
        let range = format!("bytes={}-{}", range.start, range.end - 1);
        let request = encode(request)?;
        let (endpoint, response) =
            self.send(&|it| it.build(&request).header(header::RANGE, &range).header(header::IF_MATCH, etag)).await?;
        Ok(response.bytes_stream().map_err(|error| ClientError::from_transport(endpoint, error)))
    }
}
