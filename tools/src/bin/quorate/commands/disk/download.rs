//! Full and incremental disk downloads, through the public backup API.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use futures::TryStreamExt;
use hostd_api::storage::frames::{Decoder, Frame};
use hostd_api::storage::{ContentQuery, DiskExtents, DiskView, ExtentView};
use indicatif::ProgressBar;

use super::download_file::{self, BackupFile, DiskVersion, IncrementalUpdate, PartFile};
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::image::frame_io;
use crate::image::upload::{MAX_RETRIES, STALL_TIMEOUT};
use crate::output;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Downloading an unneeded gap up to this size is faster than a new request.
const MAX_MERGE_GAP_BYTES: u64 = 1 << 20;

/// A version of a disk on the site.
struct DownloadSource<'a> {
    context: &'a Context,
    query: ContentQuery,
    version: DiskVersion,
    extents: Vec<ExtentView>,
}

impl<'a> DownloadSource<'a> {
    async fn open(context: &'a Context, disk: &DiskView, query: ContentQuery) -> Result<DownloadSource<'a>, Failure> {
        let mut retry_count = 0;
        // The request fails if a merge changes the backing chain meanwhile.
        let DiskExtents { etag, extents } = loop {
            match context.client.extents(&disk.id.to_string(), &query).await {
                Err(error) if error.is_transient() && retry_count < MAX_RETRIES => {
                    tokio::time::sleep(RETRY_DELAY).await
                }
                response => break response?,
            }
            retry_count += 1;
        };
        let bytes = extents.last().map_or(0, |last| last.start + last.length);
        let version =
            DiskVersion { disk: disk.id, disk_name: disk.name.clone(), snapshot: query.snapshot.clone(), etag, bytes };
        Ok(DownloadSource { context, query, version, extents })
    }

    fn data_ranges(&self) -> Vec<Range<u64>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for extent in self.extents.iter().filter(|extent| extent.dirty && !extent.zero) {
            match ranges.last_mut().filter(|last| extent.start < last.end + MAX_MERGE_GAP_BYTES) {
                Some(last) => last.end = extent.start + extent.length,
                None => ranges.push(extent.start..extent.start + extent.length),
            }
        }
        ranges
    }

    fn zero_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.extents.iter().filter(|it| it.dirty && it.zero).map(|it| it.start..it.start + it.length)
    }

    /// [`DownloadSource::data_ranges`], joined across zeros, which cost nothing as frames.
    fn frame_spans(&self) -> Vec<Range<u64>> {
        let mut spans: Vec<Range<u64>> = Vec::new();
        let mut clean_bytes = 0;
        for extent in self.extents.iter().filter(|extent| !extent.zero) {
            match spans.last_mut().filter(|_| clean_bytes < MAX_MERGE_GAP_BYTES) {
                _ if !extent.dirty => {
                    clean_bytes += extent.length;
                    continue;
                }
                Some(last) => last.end = extent.start + extent.length,
                None => spans.push(extent.start..extent.start + extent.length),
            }
            clean_bytes = 0;
        }
        spans
    }

    fn progress_bar(&self, label: &str) -> ProgressBar {
        job::progress_bar(
            self.context,
            label.to_owned(),
            self.data_ranges().iter().map(|range| range.end - range.start).sum(),
        )
    }

    /// Passes each piece of [`DownloadSource::data_ranges`] to `take`, with its offset. Returns the number of bytes.
    async fn fetch(&self, label: &str, on_data: impl Fn(u64, &[u8]) -> Result<(), Failure>) -> Result<u64, Failure> {
        let (bar, disk) = (self.progress_bar(label), self.version.disk.to_string());
        let request = async |range: &mut Range<u64>| {
            let pieces = self.context.client.download(&disk, &self.query, &self.version.etag, range.clone()).await?;
            let mut pieces = std::pin::pin!(pieces);
            while let Some(piece) = tokio::time::timeout(STALL_TIMEOUT, pieces.try_next()).await.unwrap_or(Ok(None))? {
                on_data(range.start, &piece)?;
                range.start += piece.len() as u64;
                bar.inc(piece.len() as u64);
            }
            Ok(())
        };
        self.with_retries(self.data_ranges(), request).await.map(|()| bar.position())
    }

    /// Like [`DownloadSource::fetch`], with checksums and without zeros.
    async fn fetch_frames(&self, writer: &frame_io::Writer) -> Result<u64, Failure> {
        let (bar, DiskVersion { disk, disk_name, etag, .. }) = (self.progress_bar("download"), &self.version);
        let disk = disk.to_string();
        let request = async |range: &mut Range<u64>| {
            let chunks = self.context.client.download_frames(&disk, &self.query, etag, range.clone()).await?;
            let (mut chunks, mut decoder, mut frames) = (std::pin::pin!(chunks), Decoder::new(range.start), Vec::new());
            while let Some(chunk) = tokio::time::timeout(STALL_TIMEOUT, chunks.try_next()).await.unwrap_or(Ok(None))? {
                let damaged = |error| Failure::Local(format!("cannot download disk {disk_name}: {error}; try again"));
                decoder.push(&chunk, &mut frames).map_err(damaged)?;
                for frame in frames.drain(..) {
                    range.start = frame.range().end;
                    if let Frame::Data { offset, data } = frame {
                        bar.inc(data.len() as u64);
                        writer.write(offset, data).await?;
                    }
                }
            }
            Ok(())
        };
        self.with_retries(self.frame_spans(), request).await.map(|()| bar.position())
    }

    /// `request` advances the start of its range as data arrives.
    async fn with_retries(
        &self,
        ranges: Vec<Range<u64>>,
        request: impl AsyncFn(&mut Range<u64>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for mut range in ranges {
            let mut retry_count = 0;
            while !range.is_empty() {
                let previous_start = range.start;
                match request(&mut range).await {
                    Err(Failure::Client(error))
                        if retry_count < MAX_RETRIES && (error.is_transient() || error.is_unreachable()) =>
                    {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    Ok(()) if retry_count > MAX_RETRIES => {
                        let name = &self.version.disk_name;
                        return Err(Failure::Local(format!("cannot download disk {name}: the host sends no data")));
                    }
                    result => result?,
                }
                retry_count = if range.start > previous_start { 0 } else { retry_count + 1 };
            }
        }
        Ok(())
    }
}

/// Returns the bytes that were fetched. A run that fails leaves no new file, and an existing one as it was.
pub(crate) async fn download_to_file(
    context: &Context,
    disk: &str,
    query: &ContentQuery,
    path: &Path,
) -> Result<u64, Failure> {
    let write_error = |error: io::Error| Failure::Local(format!("cannot write {}: {error}", path.display()));
    // First, so that an interrupted update is finished even when the site is down.
    let backup = match query.since {
        Some(_) if !path.exists() => {
            let file = path.display();
            return Err(Failure::Local(format!(
                "cannot update {file}: it does not exist; make a full backup without --since"
            )));
        }
        Some(_) => Some(BackupFile::open(path).map_err(write_error)?),
        None => download_file::check_absent(path).map(|()| None).map_err(write_error)?,
    };
    let disk = super::show(context, disk).await?.item;
    let source = DownloadSource::open(context, &disk, query.clone()).await.inspect_err(|error| {
        if let (Failure::Client(error), Some(since)) = (error, &query.since)
            && error.is_not_found()
        {
            output::advise(
                context.format,
                &format!("if snapshot {since} was deleted, make a full backup without --since"),
            );
        }
    })?;
    if let Some(backup) = &backup {
        if query.snapshot.is_some()
            && backup.stored_version().is_some_and(|file_version| file_version.has_same_content(&source.version))
        {
            return Ok(0);
        }
        let base =
            DownloadSource::open(context, &disk, ContentQuery { snapshot: query.since.clone(), since: None }).await?;
        verify_base(backup, &base, path).await?;
    }
    let part = PartFile::create(path, source.version.bytes).map_err(write_error)?;
    let writer = frame_io::Writer::start(&part.file).map_err(write_error)?;
    let fetched = source.fetch_frames(&writer).await;
    let fetched_bytes = writer.finish().map_err(write_error).and(fetched)?;
    let new_version = source.version.clone();
    let stored = match backup {
        Some(backup) => backup.apply(
            part,
            IncrementalUpdate { new_version, zeros: source.zero_ranges().collect(), data: source.data_ranges() },
        ),
        None => part.persist(path, new_version),
    };
    stored.map(|()| fetched_bytes).map_err(write_error)
}

/// Fails unless the file holds `base`. Without a valid manifest, its content is compared with the snapshot.
async fn verify_base(backup: &BackupFile, base: &DownloadSource<'_>, path: &Path) -> Result<(), Failure> {
    let describe = |version: &DiskVersion| match &version.snapshot {
        Some(snapshot) => format!("snapshot {snapshot} of disk {}", version.disk_name),
        None => format!("disk {} without a snapshot", version.disk_name),
    };
    let (file, expected) = (path.display(), describe(&base.version));
    let rejected = |error: String, advice: &str| {
        Failure::Local(format!(
            "cannot update {file}: {error}; the file is unchanged. {advice} a full backup into a new file"
        ))
    };
    match backup.stored_version().filter(|file_version| file_version.snapshot.is_some()) {
        Some(file_version) if file_version.has_same_content(&base.version) => return Ok(()),
        Some(file_version) if file_version.disk != base.version.disk => {
            return Err(rejected(format!("it holds {} ({})", describe(&file_version), file_version.disk), "Make"));
        }
        Some(file_version) if file_version.snapshot == base.version.snapshot => {
            return Err(rejected("it holds an earlier snapshot of the same name".to_owned(), "Make"));
        }
        Some(file_version) => {
            let advice = format!("Use --since {}, or make", file_version.snapshot.as_deref().unwrap_or_default());
            return Err(rejected(format!("it holds {}, not {expected}", describe(&file_version)), &advice));
        }
        None => {}
    }
    let check = |is_equal: io::Result<bool>| match is_equal {
        Ok(true) => Ok(()),
        Ok(false) => Err(rejected(format!("its content is not {expected}"), "Make")),
        Err(error) => Err(Failure::Local(format!("cannot read {file}: {error}"))),
    };
    check(backup.size_bytes().map(|bytes| bytes == base.version.bytes))?;
    output::advise(base.context.format, &format!("{file} has no valid manifest, and is compared with {expected}"));
    base.zero_ranges().try_for_each(|range| check(backup.has_zeros(range)))?;
    base.fetch("compare", |offset, piece| check(backup.matches_at(offset, piece))).await.map(drop)
}
