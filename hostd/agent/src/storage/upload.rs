//! Handles one request of an upload, as an attempt of its job. The job's progress is the offset up to which the file is
//! durable, so a client can resume from there through any host, even after this one has lost power.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use hostd_api::storage::frames::{Decoder, Frame, FrameError};
use statemachine::Seq;
use statemachine::command::StorageReport;
use statemachine::storage::{JobId, MIB, Outcome, Progress};
use storage::reserve::SpaceReserve;
use storage::staged::StagedWriter;
use storage::{Error, Result};
use tokio::sync::mpsc;

use super::{Storage, WorkKey, run_on_thread, worker};

const BATCH_QUEUE_CAPACITY: usize = 4;

/// Progress is synced and committed after this many bytes are written.
const SYNC_INTERVAL_BYTES: u64 = 256 * MIB;
/// Zeroed between two checks of the token.
pub(super) const ZERO_STEP_BYTES: u64 = 64 * MIB;
/// The idle timeout in seconds. There is no limit on a slow client's total time.
pub(super) const IDLE_TIMEOUT_S: u32 = 60;

/// An empty batch makes the writer check whether another request has replaced this one.
type Batch = std::result::Result<Vec<Frame>, FrameError>;

/// Writes `body`, which `decoder` understands, to the file from `offset`, which must not exceed the received size.
/// Returns the new received size.
pub async fn receive(
    storage: &Arc<Storage>,
    job: JobId,
    offset: u64,
    mut decoder: Decoder,
    mut body: impl Stream<Item = Bytes> + Unpin,
) -> Result<u64> {
    let (batch_sender, batch_receiver) = mpsc::channel(BATCH_QUEUE_CAPACITY);
    let claim = storage.claim(vec![WorkKey::Job(job)], false).ok_or(Error::Interrupted)?;
    // The thread ends its attempt even if this request is dropped.
    let writing = run_on_thread(move || run_attempt(&{ claim }.0, job, offset, batch_receiver));
    let reading = async move {
        let (mut frames, mut idle_s) = (Vec::new(), 0);
        while idle_s < IDLE_TIMEOUT_S {
            match tokio::time::timeout(Duration::from_secs(1), body.next()).await {
                Ok(Some(chunk)) => {
                    idle_s = 0;
                    if let Err(frame_error) = decoder.push(&chunk, &mut frames) {
                        let _ = batch_sender.send(Ok(frames)).await;
                        let _ = batch_sender.send(Err(frame_error)).await;
                        return;
                    }
                }
                Ok(None) => break,
                Err(_) => {
                    idle_s += 1;
                    decoder.flush(&mut frames);
                }
            }
            if (!frames.is_empty() || idle_s > 0) && batch_sender.send(Ok(std::mem::take(&mut frames))).await.is_err() {
                return;
            }
        }
        decoder.flush(&mut frames);
        let _ = batch_sender.send(Ok(frames)).await;
    };
    tokio::join!(writing, reading).0
}

fn run_attempt(storage: &Storage, job: JobId, offset: u64, batches: mpsc::Receiver<Batch>) -> Result<u64> {
    let attempt_id = storage.log.report_blocking(StorageReport::RequestAttempt { job })?;
    let written = write(storage, attempt_id, offset, batches);
    let is_complete = written.as_ref().is_ok_and(|it| it.done_bytes == it.total_bytes);
    // Received data is kept, even if the domain is full.
    storage.log.report_attempt_end(
        attempt_id,
        &if is_complete { Outcome::Done { sizes: Default::default(), frozen: false } } else { Outcome::Interrupted },
    );
    written.map(|progress| progress.done_bytes)
}

fn write(storage: &Storage, attempt_id: Seq, offset: u64, mut batches: mpsc::Receiver<Batch>) -> Result<Progress> {
    let fold = storage.log.fold();
    let (attempt, job) =
        fold.state.current_attempt(attempt_id).filter(|(_, job)| job.waits_for_client()).ok_or(Error::Interrupted)?;
    let (id, volume) =
        attempt.written_volumes().find_map(|id| Some((id, fold.state.volumes.get(&id)?))).ok_or(Error::Interrupted)?;
    if offset > job.progress.done_bytes {
        return Err(Error::Rejected(format!(
            "{0} bytes have been received so far; resume from that offset, for example with `curl -C {0}`",
            job.progress.done_bytes
        )));
    }
    let (total_bytes, file) =
        (volume.bytes, StagedWriter::open(&storage.volumes.layer(id, volume)?.path, volume.bytes)?);
    let commit = |done_bytes| {
        let progress = Progress { done_bytes, total_bytes };
        file.sync()
            .and_then(|()| storage.log.report_blocking(StorageReport::Progress { attempt_id, progress }))
            .map(drop)
    };
    let (mut done_bytes, mut unsynced_bytes) = (offset, 0);
    let mut write_frame = |frame: Frame| {
        worker::check_attempt_current(storage, attempt_id)?;
        let mut before_write = |bytes: u64| {
            worker::check_attempt_current(storage, attempt_id)?;
            unsynced_bytes += bytes;
            // On LUNs all space is allocated before the first byte.
            match volume.extents.is_empty() {
                true => SpaceReserve::measure(&storage.volumes, &storage.log.fold().state, volume.domain)?.check(bytes),
                false => Ok(()),
            }
        };
        match &frame {
            Frame::Data { offset, data } => before_write(data.len() as u64).and_then(|()| file.write(*offset, data))?,
            Frame::Zeros(range) => file.zero(range.clone(), &mut before_write)?,
        }
        done_bytes = frame.range().end;
        if unsynced_bytes >= SYNC_INTERVAL_BYTES && done_bytes < total_bytes {
            unsynced_bytes = 0;
            commit(done_bytes)?;
        }
        Ok(())
    };
    let written = std::iter::from_fn(|| batches.blocking_recv()).try_for_each(|batch| {
        worker::check_attempt_current(storage, attempt_id)?;
        let frames = batch.map_err(|frame_error| Error::Rejected(format!("{frame_error}; resume the upload")))?;
        frames.into_iter().try_for_each(|frame| match frame {
            frame if frame.range().end > total_bytes => {
                Err(Error::Rejected(format!("the file is larger than the announced {total_bytes} bytes")))
            }
            Frame::Zeros(Range { start, end }) => {
                (start..end).step_by(ZERO_STEP_BYTES as usize).try_for_each(|step_start| {
                    write_frame(Frame::Zeros(step_start..end.min(step_start + ZERO_STEP_BYTES)))
                })
            }
            data => write_frame(data),
        })
    });
    // Also after an error, such as a full domain: the client resumes from there, and nothing may stay in the page cache.
    let synced = if done_bytes < total_bytes { commit(done_bytes) } else { file.sync() };
    written.and(synced).map(|()| Progress { done_bytes, total_bytes })
}
