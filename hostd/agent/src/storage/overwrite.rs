//! Handles one request of an overwrite, as an attempt of its job. Its writes are durable when it returns, so the next
//! one can go through any host.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use hostd_api::storage::OverwriteRange;
use hostd_api::storage::frames::{Decoder, Frame, SECTOR_BYTES};
use statemachine::command::StorageReport;
use statemachine::storage::{JobId, Outcome, Progress, VolumeId};
use statemachine::{Seq, State};
use storage::work::{JobExecutor, JobPermit, RangeWriter};
use storage::{Error, Result};
use tokio::runtime::Handle;

use super::upload::{IDLE_TIMEOUT_S, ZERO_STEP_BYTES};
use super::{Storage, WorkKey, run_on_thread, worker, write_ahead};

const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often a request that waits for its body checks whether its job was canceled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(50);

type Body = BoxStream<'static, io::Result<Bytes>>;

pub async fn write(
    storage: &Arc<Storage>,
    job: JobId,
    range: OverwriteRange,
    body: impl Stream<Item = Bytes> + Send + Unpin + 'static,
) -> Result {
    run(storage, job, Some(range), body.map(Ok).boxed()).await
}

/// Writes a body of ascending frames. The gaps between them keep their content.
pub async fn write_frames(
    storage: &Arc<Storage>,
    job: JobId,
    body: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Result {
    run(storage, job, None, body.boxed()).await
}

async fn run(storage: &Arc<Storage>, job: JobId, range: Option<OverwriteRange>, body: Body) -> Result {
    // A job has one attempt at a time, so parallel requests wait for each other.
    let claim = loop {
        match storage.claim(vec![WorkKey::Job(job)], true) {
            Some(claim) => break claim,
            None => tokio::time::sleep(QUEUE_POLL_INTERVAL).await,
        }
    };
    let runtime = Handle::current();
    // The thread ends its attempt even if this request is dropped.
    run_on_thread(move || {
        let claim = claim;
        let storage = &claim.0;
        check_accepts_writes(storage, job)?;
        let attempt_id = storage.log.report_blocking(StorageReport::RequestAttempt { job }).map_err(|error| {
            match storage.log.fold().state.attempts.values().any(|attempt| attempt.job == job) {
                true => Error::Rejected(format!(
                    "a write through another host has not ended; try again, or if that host has failed, \
                     cancel job {job}"
                )),
                false => error,
            }
        })?;
        let written = WriteAttempt { storage, job, attempt_id, runtime }.run(range, body);
        // Only the client knows which write is the last.
        storage.log.report_attempt_end(attempt_id, &Outcome::Interrupted);
        written
    })
    .await
}

fn check_accepts_writes(storage: &Storage, job: JobId) -> Result {
    match storage.log.fold().state.jobs.get(&job).is_some_and(|job| job.waits_for_client()) {
        true => Ok(()),
        false => Err(Error::Rejected(format!("job {job} accepts no writes now; see `quorate job list --all`"))),
    }
}

struct WriteAttempt<'a> {
    storage: &'a Storage,
    job: JobId,
    attempt_id: Seq,
    runtime: Handle,
}

impl JobPermit for WriteAttempt<'_> {
    fn state(&self) -> State {
        self.storage.log.fold().state.clone()
    }

    /// The attempt of a draining job may finish its batch, because killing qemu-io would leak clusters.
    fn report_progress(&self, _: Progress) -> Result {
        worker::check_attempt_current(self.storage, self.attempt_id)
    }

    fn grow_volume(&self, volume: VolumeId, bytes: u64) -> Result {
        self.storage
            .log
            .report_blocking(StorageReport::RequestExtend { volume, bytes })
            .map(|_| self.wait_for_metadata())
    }
}

impl WriteAttempt<'_> {
    /// Without a `range`, the body consists of frames.
    fn run(&self, range: Option<OverwriteRange>, body: Body) -> Result {
        let state = self.state();
        let current = state.current_attempt(self.attempt_id).filter(|(_, job)| job.waits_for_client());
        let (attempt, job) = current.ok_or(Error::Interrupted)?;
        let target = attempt.written_volumes().next().ok_or(Error::Interrupted)?;
        let size_bytes = state.volumes.get(&target).ok_or(Error::Interrupted)?.bytes;
        let out_of_range = || Error::Rejected(format!("the range exceeds the disk's {size_bytes} bytes"));
        let wrong_length =
            |length| Error::Rejected(format!("the body does not have {length} bytes; send the range again"));
        let (start, end) = match range {
            Some(it) => {
                (it.start, it.start.checked_add(it.length).filter(|end| *end <= size_bytes).ok_or_else(out_of_range)?)
            }
            None => (0, size_bytes),
        };
        self.wait_for_metadata();
        let work = JobExecutor { volumes: &self.storage.volumes, permit: self };
        let (mut writer, mut written_end) = (work.range_writer(target)?, start);
        let mut write = |frame: Frame| {
            let frame_start = frame.range().start;
            written_end = frame.range().end;
            match range {
                Some(it) if written_end > end => Err(wrong_length(it.length)),
                None if written_end > end => Err(out_of_range()),
                None if !(frame_start | written_end).is_multiple_of(SECTOR_BYTES) => Err(Error::Rejected(format!(
                    "the frame at offset {frame_start} is not aligned to {SECTOR_BYTES} bytes"
                ))),
                _ => self.write_frame(&mut writer, frame),
            }
        };
        let written = match range {
            Some(OverwriteRange { zero: true, .. }) => write(Frame::Zeros(start..end)),
            Some(_) => self.decode(Decoder::unframed(start), body, &mut write),
            None => self.decode(Decoder::with_gaps(), body, &mut write),
        };
        written.and(writer.finish())?;
        if let Some(it) = range.filter(|_| written_end != end) {
            return Err(wrong_length(it.length));
        }
        // An image file ends with its highest write, which the conversion needs to detect a truncated one.
        if job.staged_image().is_some() && written_end > job.progress.done_bytes.max(start) {
            let progress = Progress { done_bytes: written_end, total_bytes: size_bytes };
            self.storage.log.report_blocking(StorageReport::Progress { attempt_id: self.attempt_id, progress })?;
        }
        self.ensure_current()
    }

    fn ensure_current(&self) -> Result {
        check_accepts_writes(self.storage, self.job)
            .and_then(|()| worker::check_attempt_current(self.storage, self.attempt_id))
    }

    /// Like a guest, a write in place needs the metadata of its top first.
    fn wait_for_metadata(&self) {
        let state = self.state();
        if let Some(disk) = state.jobs.get(&self.job).and_then(|job| state.disk_written_in_place(job)) {
            write_ahead::wait_for_guest_metadata(&self.storage.volumes, &state, &[disk]);
        }
    }

    fn write_frame(&self, writer: &mut RangeWriter<'_>, frame: Frame) -> Result {
        match frame {
            Frame::Data { offset, data } => self.ensure_current().and_then(|()| writer.write(offset, &data)),
            Frame::Zeros(range) => range.clone().step_by(ZERO_STEP_BYTES as usize).try_for_each(|at| {
                self.ensure_current().and_then(|()| writer.zero(at..range.end.min(at + ZERO_STEP_BYTES)))
            }),
        }
    }

    fn decode(&self, mut decoder: Decoder, mut body: Body, write: &mut dyn FnMut(Frame) -> Result) -> Result {
        let mut frames = Vec::new();
        while let Some(chunk) = self.next_chunk(&mut body)? {
            decoder.push(&chunk, &mut frames).map_err(|error| Error::Rejected(error.to_string()))?;
            frames.drain(..).try_for_each(&mut *write)?;
        }
        decoder.flush(&mut frames);
        frames.into_iter().try_for_each(write)?;
        if decoder.is_within_frame() { Err(incomplete_body()) } else { Ok(()) }
    }

    fn next_chunk(&self, body: &mut Body) -> Result<Option<Bytes>> {
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(IDLE_TIMEOUT_S.into()) {
            match self.runtime.block_on(async { tokio::time::timeout(CANCEL_POLL_INTERVAL, body.next()).await }) {
                Ok(chunk) => return chunk.transpose().map_err(|_| incomplete_body()),
                Err(_) => check_accepts_writes(self.storage, self.job)?,
            }
        }
        Err(incomplete_body())
    }
}

fn incomplete_body() -> Error {
    Error::Rejected("the request body is incomplete; send it again".to_owned())
}
