//! The receive path with several active queue pairs on one tap descriptor. The queue depends on the frame's content, so
//! each frame is read into a staging buffer and then copied to the guest.
//!
//! A frame whose queue is full waits briefly, so that a burst stays in the tap's queue. After that, frames for this
//! queue are dropped until it has buffers again, so that it does not block the other queues.

use std::io;
use std::time::{Duration, Instant};

use super::control::MAX_PAIRS;
use super::flows::FlowTable;
use super::header::HEADER_BYTES;
use super::metrics::NetMetrics;
use super::receive::{ReceiveResult, Receiver};
use super::tap::{READ_BUFFER_BYTES, Tap, scatter};
use crate::virtio::QueueError;

const FRAMES_PER_PASS: usize = 64;
/// Ends a pass early, so that the driver is notified before large frames have used up its ring.
const BYTES_PER_PASS: usize = 256 << 10;
const FULL_QUEUE_TIMEOUT: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Steering {
    pub flows: FlowTable,
    staging: Vec<u8>,
    /// The length of the staged frame, with its header.
    staged_len: Option<usize>,
    /// When each full queue starts to lose frames.
    full_until: [Option<Instant>; MAX_PAIRS as usize],
    /// When the staged frame is dropped, if it is waiting for buffers.
    pub deadline: Option<Instant>,
}

impl Steering {
    pub(crate) fn has_staged_frame(&self) -> bool {
        self.staged_len.is_some()
    }

    /// Receives a bounded number of frames. `receivers` has an entry for each active pair.
    pub(crate) fn serve(
        &mut self,
        receivers: &mut [Option<Receiver>],
        tap: &dyn Tap,
        metrics: &NetMetrics,
        now: Instant,
    ) -> Result<ReceiveResult, QueueError> {
        let mut has_more_work = false;
        for receiver in receivers.iter_mut().flatten().filter(|receiver| receiver.has_partial_frame()) {
            let result = receiver.fill(&mut |_| Err(io::ErrorKind::WouldBlock.into()), metrics)?;
            has_more_work |= matches!(result, ReceiveResult::More);
        }
        let result = self.distribute(receivers, tap, metrics, now)?;
        for receiver in receivers.iter_mut().flatten() {
            receiver.notify()?;
        }
        Ok(if has_more_work && !matches!(result, ReceiveResult::TapGone(_)) { ReceiveResult::More } else { result })
    }

    fn distribute(
        &mut self,
        receivers: &mut [Option<Receiver>],
        tap: &dyn Tap,
        metrics: &NetMetrics,
        now: Instant,
    ) -> Result<ReceiveResult, QueueError> {
        self.staging.resize(READ_BUFFER_BYTES, 0);
        let mut total_bytes = 0;
        for _ in 0..FRAMES_PER_PASS {
            if total_bytes >= BYTES_PER_PASS {
                break;
            }
            let len = match self.staged_len.take().map_or_else(|| self.read(tap), Ok) {
                Ok(len) => len,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(ReceiveResult::AwaitsFrame),
                Err(error) => return Ok(ReceiveResult::TapGone(error)),
            };
            total_bytes += len;
            let bytes = &self.staging[..len];
            let frame = bytes.get(HEADER_BYTES..).unwrap_or_default();
            let selected = usize::from(self.flows.select(frame, receivers.len() as u16));
            // The first queue is always enabled, and replaces one that is not.
            let pair = if receivers[selected].is_some() { selected } else { 0 };
            let Some(receiver) = &mut receivers[pair] else { continue };
            let mut uncopied_frame = Some(bytes);
            let mut copy = |iovecs: &[libc::iovec]| -> io::Result<usize> {
                let bytes = uncopied_frame.take().ok_or(io::ErrorKind::WouldBlock)?;
                // SAFETY: `Receiver::fill` passes mapped and writable buffers.
                Ok(unsafe { scatter(bytes, iovecs) })
            };
            let result = receiver.fill(&mut copy, metrics)?;
            if uncopied_frame.is_none() {
                self.full_until[pair] = None;
                continue;
            }
            let deadline = *self.full_until[pair].get_or_insert(now + FULL_QUEUE_TIMEOUT);
            if now < deadline {
                (self.staged_len, self.deadline) = (Some(len), Some(deadline));
                return Ok(result);
            }
            metrics.rx_dropped.add(1);
        }
        Ok(ReceiveResult::More)
    }

    fn read(&mut self, tap: &dyn Tap) -> io::Result<usize> {
        let list = [libc::iovec { iov_base: self.staging.as_mut_ptr().cast(), iov_len: self.staging.len() }];
        // SAFETY: the staging buffer outlives the call.
        unsafe { tap.read_frame(&list) }.map(|len| len.min(READ_BUFFER_BYTES))
    }
}
