//! Copies one disk in place, and verifies the copy.

use std::ops::Range;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use futures::{SinkExt, StreamExt, TryStreamExt};
use hostd_api::routes;
use hostd_api::storage::frames::{DATA_MAX_BYTES, Frame};
use hostd_api::storage::{ContentQuery, DiskResize, JobStatus, OverwriteCreate};
use statemachine::storage::JobKind;
use tokio::time::Instant;
use uuid::Uuid;

use crate::ranges::{self, TransferRange};
use crate::record::DiskProgress;
use crate::source::DiskReader;
use crate::throttle::Throttle;
use crate::{Error, Reporter, Result, Source, Target};

const PARALLEL_READS: usize = 4;
/// Each write request costs two log entries and a flush.
const MAX_BATCH_BYTES: u64 = 32 << 20;
const MAX_BATCH_FRAMES: usize = 2048;
/// On preallocated storage, zeros take as long as data.
const MAX_ZERO_FRAME_BYTES: u64 = 1 << 30;
const CHECKSUM_BLOCK_BYTES: u64 = 4 << 20;
const SECTOR_BYTES: usize = 512;
/// How much of a first copy a killed importer loses.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct DiskCopy<'a> {
    pub(crate) target: &'a Target,
    pub(crate) reporter: &'a Reporter,
    pub(crate) throttle: &'a Throttle,
    /// Of the activity.
    pub(crate) name: &'a str,
    pub(crate) disk: Uuid,
    pub(crate) disk_name: &'a str,
    pub(crate) progress: DiskProgress,
    pub(crate) verify_all: bool,
}

/// What a copy has written, to be read back.
#[derive(Default)]
struct WrittenRanges {
    /// Ranges with the checksum of their data.
    data: Vec<(Vec<Range<u64>>, String)>,
    zeros: Vec<Range<u64>>,
}

fn data_bytes(frame: &Frame) -> u64 {
    if let Frame::Data { data, .. } = frame { data.len() as u64 } else { 0 }
}

impl WrittenRanges {
    fn add(&mut self, frames: &[Frame]) {
        let (mut digest, mut ranges) = (Context::new(&SHA256), Vec::new());
        for frame in frames {
            match frame {
                Frame::Zeros(range) => self.zeros.push(range.clone()),
                Frame::Data { data, .. } => {
                    digest.update(data);
                    ranges.push(frame.range());
                }
            }
        }
        self.data.extend((!ranges.is_empty()).then(|| (ranges, HEXLOWER.encode(digest.finish().as_ref()))));
    }

    async fn matches(&self, target: &Target, disk: &str) -> Result<bool> {
        for (ranges, expected) in &self.data {
            if target.client.ranges_checksum(disk, ranges).await? != *expected {
                return Ok(false);
            }
        }
        if self.zeros.is_empty() {
            return Ok(true);
        }
        let extents = target.client.extents(disk, &ContentQuery::default()).await?.extents;
        let holes: Vec<_> = extents.iter().filter(|it| it.zero).map(|it| it.start..it.start + it.length).collect();
        let block = vec![0; DATA_MAX_BYTES];
        for ranges in ranges::subtract(&self.zeros, &holes).chunks(MAX_BATCH_FRAMES) {
            let mut digest = Context::new(&SHA256);
            let parts = ranges.iter().flat_map(|it| ranges::split(it.clone(), block.len() as u64));
            parts.for_each(|part| digest.update(&block[..(part.end - part.start) as usize]));
            if target.client.ranges_checksum(disk, ranges).await? != HEXLOWER.encode(digest.finish().as_ref()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Ends the overwrite that a killed importer has left. What it has written stays.
pub(crate) async fn cancel_overwrite(target: &Target, disk: Uuid) -> Result {
    let Some(id) = crate::error::if_found(target.disk(disk).await)?.and_then(|it| it.job) else { return Ok(()) };
    let is_open = |job: &hostd_api::storage::JobView| matches!(job.status, JobStatus::Waiting | JobStatus::Running);
    if target.job(id.0).await?.is_some_and(|job| job.kind == JobKind::Overwrite && is_open(&job)) {
        target.client.call(routes::jobs_cancel(&id.to_string())).await?;
        target.wait_for_job_end(id.0).await?;
    }
    Ok(())
}

impl DiskCopy<'_> {
    /// Returns the number of bytes that were read from the source. `save` gets each state that is durable on the target.
    async fn copy(&self, reader: &impl DiskReader, save: impl AsyncFn(DiskProgress) -> Result) -> Result<u64> {
        let mut progress = self.progress;
        let changes = if progress.copied_bytes > 0 { reader.extents(true).await? } else { None };
        if changes.is_none() {
            (progress.copied_bytes, progress.is_compared) = (0, false);
        }
        let changes = changes.unwrap_or_default();
        let is_covered = changes.last().is_some_and(|last| last.range.end <= progress.copied_bytes);
        let content = if is_covered { Vec::new() } else { reader.extents(false).await?.unwrap_or_default() };
        let bytes = content.last().or(changes.last()).map_or(0, |last| last.range.end);
        let transfer_ranges =
            ranges::ranges_to_transfer(&changes, &content, progress.copied_bytes, !progress.is_written);
        self.grow(bytes).await?;
        progress.is_written = true;
        if progress != self.progress {
            save(progress).await?;
        }
        let (read_bytes, written) = self.transfer(reader, &transfer_ranges, progress, &save).await?;
        let verify_all = self.verify_all || !progress.is_compared;
        if !self.verify(reader, bytes, &written, verify_all).await? {
            save(DiskProgress { is_written: true, ..Default::default() }).await?;
            return Err(Error::failed(format!(
                "the copy of disk {} differs from the source; check both storages, and repeat the command, which \
                 copies the disk in full",
                self.disk_name
            )));
        }
        save(DiskProgress { copied_bytes: bytes, is_written: true, is_compared: true }).await?;
        Ok(read_bytes)
    }

    async fn grow(&self, bytes: u64) -> Result {
        let missing_error =
            || Error::failed(format!("disk {} was deleted here; run `plan` and `apply`", self.disk_name));
        let disk = crate::error::if_found(self.target.disk(self.disk).await)?.ok_or_else(missing_error)?;
        if let Some(job) = disk.job {
            self.target.wait_for_job_end(job.0).await?;
        }
        if disk.bytes < bytes {
            let response =
                self.target.client.call(routes::disks_resize(&self.disk.to_string(), &DiskResize { bytes })).await?;
            self.target.wait_for_job_success(response.seq.0).await?;
        }
        Ok(())
    }

    async fn transfer(
        &self,
        reader: &impl DiskReader,
        transfer_ranges: &[TransferRange],
        mut progress: DiskProgress,
        save: &impl AsyncFn(DiskProgress) -> Result,
    ) -> Result<(u64, WrittenRanges)> {
        let (client, disk, mut written) = (&self.target.client, self.disk.to_string(), WrittenRanges::default());
        if transfer_ranges.is_empty() {
            return Ok((0, written));
        }
        let overwrite = OverwriteCreate { in_place: true, format: None, bytes: None };
        let response = client.call(routes::disks_overwrites_begin(&disk, &overwrite)).await?;
        let (job, (sender, mut batches)) = (response.seq.0, futures::channel::mpsc::channel::<Vec<Frame>>(0));
        // An importer that has lost its claim must not write to a job that its successor has not seen.
        save(progress).await?;
        let write = async {
            let mut saved_at = Instant::now();
            while let Some(frames) = batches.next().await {
                client.overwrite_frames(&disk, job, &frames).await?;
                written.add(&frames);
                let end = frames.last().map_or(0, |last| last.range().end);
                if end > progress.copied_bytes && saved_at.elapsed() > SAVE_INTERVAL {
                    (progress.copied_bytes, saved_at) = (end, Instant::now());
                    save(progress).await?;
                }
            }
            Ok(())
        };
        let (read_bytes, ()) = futures::try_join!(self.read(reader, transfer_ranges, sender), write)?;
        client.call(routes::jobs_commit(&job.to_string())).await?;
        self.target.wait_for_job_success(job).await.map(|()| (read_bytes, written))
    }

    async fn read(
        &self,
        reader: &impl DiskReader,
        transfer_ranges: &[TransferRange],
        mut batches: futures::channel::mpsc::Sender<Vec<Frame>>,
    ) -> Result<u64> {
        let total = transfer_ranges
            .iter()
            .map(|it| if let TransferRange::Data(range) = it { range.end - range.start } else { 0 })
            .sum();
        let request_bytes = self.throttle.request_bytes(DATA_MAX_BYTES as u64);
        let requests = transfer_ranges.iter().flat_map(|piece| {
            let (range, max_bytes, is_data) = match piece {
                TransferRange::Data(range) => (range, request_bytes, true),
                TransferRange::Zeros(range) => (range, MAX_ZERO_FRAME_BYTES, false),
            };
            ranges::split(range.clone(), max_bytes).map(move |range| (range, is_data))
        });
        let fetch = |(range, is_data): (Range<u64>, bool)| async move {
            if !is_data {
                return Ok::<_, Error>((
                    0,
                    vec![Frame::Zeros(range.start..range.end.next_multiple_of(SECTOR_BYTES as u64))],
                ));
            }
            self.throttle.acquire(range.end - range.start).await;
            let mut data = reader.read(range.clone()).await?;
            if !data.len().is_multiple_of(SECTOR_BYTES) {
                data = [&data[..], &[0; SECTOR_BYTES][data.len() % SECTOR_BYTES..]].concat().into();
            }
            Ok((range.end - range.start, Frame::split(range.start, &data)))
        };
        let mut fetched = futures::stream::iter(requests).map(fetch).buffered(PARALLEL_READS);
        let (activity, mut done_bytes) = (format!("copying disk {}", self.disk_name), 0);
        let (mut batch, mut batch_bytes, mut batch_started_at) = (Vec::new(), 0, Instant::now());
        let writer_stopped = |_| Error::failed("the writer has stopped");
        while let Some((bytes, frames)) = fetched.try_next().await? {
            done_bytes += bytes;
            self.reporter.report_activity(self.name, &activity, done_bytes, total);
            batch_bytes += frames.iter().map(data_bytes).sum::<u64>();
            let has_long_frame = frames.iter().any(|it| it.range().end - it.range().start >= MAX_ZERO_FRAME_BYTES);
            batch.extend(frames);
            if has_long_frame
                || batch_bytes >= MAX_BATCH_BYTES
                || batch.len() >= MAX_BATCH_FRAMES
                || batch_started_at.elapsed() > SAVE_INTERVAL
            {
                batches.send(std::mem::take(&mut batch)).await.map_err(writer_stopped)?;
                (batch_bytes, batch_started_at) = (0, Instant::now());
            }
        }
        if !batch.is_empty() {
            batches.send(batch).await.map_err(writer_stopped)?;
        }
        Ok(done_bytes)
    }

    /// Without a checksum of the source, reads back what was written.
    async fn verify(
        &self,
        reader: &impl DiskReader,
        bytes: u64,
        written: &WrittenRanges,
        verify_all: bool,
    ) -> Result<bool> {
        let disk = self.disk.to_string();
        self.reporter.report_activity(self.name, &format!("verifying disk {}", self.disk_name), 0, 0);
        if verify_all {
            let target_checksum =
                async { Ok(self.target.client.block_checksum(&disk, "sha256", CHECKSUM_BLOCK_BYTES, bytes).await?) };
            if let (Some(expected), actual) =
                futures::try_join!(reader.checksum(CHECKSUM_BLOCK_BYTES), target_checksum)?
            {
                return Ok(expected.eq_ignore_ascii_case(&actual));
            }
        }
        written.matches(self.target, &disk).await
    }

    /// Closes the reader, also after an error.
    pub(crate) async fn run(&self, reader: impl DiskReader, save: impl AsyncFn(DiskProgress) -> Result) -> Result<u64> {
        let (copy_result, close_result) = (self.copy(&reader, save).await, reader.close().await);
        copy_result.and_then(|bytes| close_result.map(|()| bytes))
    }
}

/// Copies and verifies a disk that no guest uses on either side, such as a template's. `name` is that of the activity.
pub(crate) async fn copy_unused_disk(
    source: &impl Source,
    target: &Target,
    reporter: &Reporter,
    name: &str,
    source_disk: Uuid,
    disk: Uuid,
) -> Result<u64> {
    cancel_overwrite(target, disk).await?;
    let (throttle, progress) = (&Throttle::new(None), DiskProgress { is_written: true, ..Default::default() });
    let copy = DiskCopy { target, reporter, throttle, name, disk, disk_name: name, progress, verify_all: true };
    let copy_result = copy.run(source.open_disk(source_disk, None).await?, async |_| Ok(())).await;
    if copy_result.is_err() {
        let _ = cancel_overwrite(target, disk).await;
    }
    copy_result
}
