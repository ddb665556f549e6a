//! Handles one write of an overwrite, as an attempt of its job. Each write is durable when it returns, so the next one
//! can go through any host.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use hostd_api::storage::OverwriteRange;
use hostd_api::storage::frames::{Decoder, Frame};
use statemachine::Seq;
use statemachine::command::StorageReport;
use statemachine::storage::{JobId, Outcome};
use storage::reserve::Reserve;
use storage::staged::StagedWriter;
use storage::{Error, Result};
use tokio::runtime::Handle;

use super::upload::{IDLE_TIMEOUT_S, ZERO_STEP_BYTES};
use super::{Storage, StorageSubject, apart, worker};

const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub async fn write(
    storage: &Arc<Storage>,
    job: JobId,
    range: OverwriteRange,
    body: impl Stream<Item = Bytes> + Send + Unpin + 'static,
) -> Result {
    // A job has one attempt at a time, so parallel requests wait for each other.
    let claim = loop {
        match storage.claim(vec![StorageSubject::Job(job)], true) {
            Some(claim) => break claim,
            None => tokio::time::sleep(QUEUE_POLL_INTERVAL).await,
        }
    };
    let runtime = Handle::current();
    // The thread ends its attempt even if this request is dropped.
    apart(move || {
        let (claim, mut body) = (claim, body);
        let storage = &claim.0;
        if !storage.log.fold().state.jobs.get(&job).is_some_and(|job| job.waits_for_client()) {
            return Err(Error::Refused(format!("job {job} accepts no writes now; see `quorate job list --all`")));
        }
        let token = storage.log.report_blocking(StorageReport::Take { job }).map_err(|error| {
            match storage.log.fold().state.attempts.values().any(|attempt| attempt.job == job) {
                true => Error::Refused(format!(
                    "a write through another host has not ended; try again, or if that host has failed, \
                     cancel job {job}"
                )),
                false => error,
            }
        })?;
        let timeout = Duration::from_secs(IDLE_TIMEOUT_S.into());
        let mut next = || runtime.block_on(async { tokio::time::timeout(timeout, body.next()).await }).ok().flatten();
        let written = attempt(storage, token, range, &mut next);
        // Only the client knows which write is the last.
        storage.log.end(token, &Outcome::Interrupted);
        written
    })
    .await
}

fn attempt(storage: &Storage, token: Seq, range: OverwriteRange, next: &mut dyn FnMut() -> Option<Bytes>) -> Result {
    let (fold, OverwriteRange { start, length, zero }) = (storage.log.fold(), range);
    let current = fold.state.current_attempt(token).filter(|(_, job)| job.waits_for_client());
    let staged = current.and_then(|(attempt, _)| attempt.written().next()).ok_or(Error::Interrupted)?;
    let volume = fold.state.volumes.get(&staged).ok_or(Error::Interrupted)?;
    let end = start.checked_add(length).filter(|end| *end <= volume.bytes);
    let end = end.ok_or_else(|| Error::Refused(format!("the range exceeds the disk's {} bytes", volume.bytes)))?;
    let file = StagedWriter::open(&storage.volumes.layer(staged, volume)?.path, volume.bytes)?;
    let mut before_write = |bytes: u64| {
        worker::check(storage, token)?;
        // On LUNs all space is allocated before the first byte.
        match volume.extents.is_empty() {
            true => Reserve::of(&storage.volumes, &storage.log.fold().state, volume.domain)?.check(bytes),
            false => Ok(()),
        }
    };
    let wrong_length = || Error::Refused(format!("the body does not have {length} bytes; send the range again"));
    let mut done = start;
    let mut write_frame = |frame: Frame| {
        done = frame.range().end;
        worker::check(storage, token)?;
        match frame {
            _ if done > end => Err(wrong_length()),
            Frame::Data { offset, data } => before_write(data.len() as u64).and_then(|()| file.write(offset, &data)),
            Frame::Zeros(range) => file.zero(range, &mut before_write),
        }
    };
    let written = if zero {
        let mut steps = (start..end).step_by(ZERO_STEP_BYTES as usize);
        steps.try_for_each(|at| write_frame(Frame::Zeros(at..end.min(at + ZERO_STEP_BYTES))))
    } else {
        decode(start, next, &mut write_frame)
    };
    // Also after an error: data that stayed in the page cache could overwrite a later write through another host.
    written.and(file.sync())?;
    if done == end { worker::check(storage, token) } else { Err(wrong_length()) }
}

fn decode(start: u64, next: &mut dyn FnMut() -> Option<Bytes>, write: &mut dyn FnMut(Frame) -> Result) -> Result {
    let (mut decoder, mut frames) = (Decoder::plain(start), Vec::new());
    while let Some(chunk) = next() {
        decoder.push(&chunk, &mut frames).map_err(|error| Error::Refused(error.to_string()))?;
        frames.drain(..).try_for_each(&mut *write)?;
    }
    decoder.flush(&mut frames);
    frames.into_iter().try_for_each(write)
}
