//! The transmit path: each pass writes a batch of frames to the tap, directly from guest memory.

use std::io;
use std::ops::Range;

use vm_memory::Permissions;

use super::config::{MAX_FRAME_BYTES, MIN_FRAME_BYTES, NegotiatedParameters};
use super::flows::FLOW_PREFIX_BYTES;
use super::header::{FrameHeader, HEADER_BYTES};
use super::metrics::NetMetrics;
use super::tap::{HostBuffers, Tap, is_gone, is_unsent};
use super::uring::MAX_BATCH;
use crate::virtio::chain::ChainError;
use crate::virtio::device::QueuePosition;
use crate::virtio::{Chain, DeviceQueue, QueueError};

/// Ends a batch early, so that the driver can add frames while large ones are written.
const BYTES_PER_BATCH: u64 = 512 << 10;

/// Is shown the first bytes of each frame.
type Observer<'a> = &'a mut dyn FnMut(&[u8]);

/// The result of a pass.
#[derive(Debug)]
pub(crate) enum TransmitResult {
    /// More frames may be pending.
    More,
    /// The ring is empty; the doorbell is enabled.
    AwaitsFrames,
    /// The tap has no space for the next frame.
    AwaitsWritableTap,
    /// The tap has failed permanently.
    TapGone(io::Error),
}

pub(crate) struct Transmitter {
    queue: DeviceQueue,
    negotiated: NegotiatedParameters,
    /// Popped chains in ring order. Between passes, these are the frames that could not be written to the tap yet.
    pending_chains: Vec<Chain>,
    /// The remaining fields are reused for each batch, to avoid allocations.
    frames: Vec<Frame>,
    iovecs: HostBuffers,
    results: Vec<io::Result<()>>,
    used: Vec<(u16, u32)>,
}

/// A held chain that has passed validation.
struct Frame {
    /// The index in `held`.
    chain: usize,
    /// Without the header.
    bytes: usize,
    /// A copy, because the guest can modify its header at any time and the kernel must get what was validated.
    header: [u8; HEADER_BYTES],
    /// The frame's part of `list`, which starts with the header.
    buffers: Range<usize>,
}

impl Transmitter {
    pub(crate) fn new(queue: DeviceQueue, negotiated: NegotiatedParameters) -> Self {
        let (pending_chains, frames, iovecs, results, used) = Default::default();
        Self { queue, negotiated, pending_chains, frames, iovecs, results, used }
    }

    /// The position to resume from: held frames count as not yet popped.
    pub(crate) fn position(&self) -> QueuePosition {
        let position = self.queue.position();
        QueuePosition { next_avail: position.next_avail.wrapping_sub(self.pending_chains.len() as u16), ..position }
    }

    /// Sends a bounded number of frames. Without a tap they are dropped.
    pub(crate) fn serve(&mut self, tap: Option<&dyn Tap>, metrics: &NetMetrics) -> Result<TransmitResult, QueueError> {
        self.serve_observed(tap, metrics, None)
    }

    /// Like [`serve`](Self::serve), and calls `observer` before each frame is sent.
    pub(super) fn serve_observed(
        &mut self,
        tap: Option<&dyn Tap>,
        metrics: &NetMetrics,
        observer: Option<Observer<'_>>,
    ) -> Result<TransmitResult, QueueError> {
        self.queue.disable_doorbell()?;
        let is_ring_empty = self.fetch_chains(observer)?;
        self.frames.clear();
        self.results.clear();
        if let Some(tap) = tap.filter(|_| !self.pending_chains.is_empty()) {
            self.validate()?;
            self.write(tap);
        }
        Ok(match self.complete(metrics)? {
            Some(error) if is_gone(&error) => TransmitResult::TapGone(error),
            Some(_) => TransmitResult::AwaitsWritableTap,
            None if is_ring_empty && self.pending_chains.is_empty() && !self.queue.enable_doorbell()? => {
                TransmitResult::AwaitsFrames
            }
            None => TransmitResult::More,
        })
    }

    /// Pops chains until the batch is full. Returns true if the ring became empty first.
    fn fetch_chains(&mut self, mut observer: Option<Observer<'_>>) -> Result<bool, QueueError> {
        let mut bytes: u64 = self.pending_chains.iter().map(|chain| chain.readable.len()).sum();
        while self.pending_chains.len() < MAX_BATCH && bytes < BYTES_PER_BATCH {
            let Some(chain) = self.queue.pop()? else {
                return Ok(true);
            };
            if let Some(observer) = &mut observer {
                let mut prefix = [0; HEADER_BYTES + FLOW_PREFIX_BYTES];
                let len = chain.readable.len().min(prefix.len() as u64) as usize;
                if chain.readable.read(self.queue.memory(), &mut prefix[..len]) {
                    observer(prefix.get(self.negotiated.header_bytes..len).unwrap_or_default());
                }
            }
            bytes += chain.readable.len();
            self.pending_chains.push(chain);
        }
        Ok(false)
    }

    /// Returns the frame length without the header, if it is valid.
    fn frame_bytes(&self, chain: &Chain) -> Option<usize> {
        let bytes = chain.readable.len().checked_sub(self.negotiated.header_bytes as u64)?;
        let bytes = usize::try_from(bytes).ok()?;
        (MIN_FRAME_BYTES..=MAX_FRAME_BYTES).contains(&bytes).then_some(bytes)
    }

    /// Fills `frames` and `list` from the held chains that have a valid length and header.
    fn validate(&mut self) -> Result<(), QueueError> {
        let (index, memory, header_bytes) = (self.queue.index(), self.queue.memory(), self.negotiated.header_bytes);
        self.iovecs.0.clear();
        for (chain_index, chain) in self.pending_chains.iter().enumerate() {
            let Some(bytes) = self.frame_bytes(chain) else { continue };
            let copy_failed = || QueueError::Chain { index, source: ChainError::Copy { head: chain.head } };
            let mut header = [0; HEADER_BYTES];
            if !chain.readable.read(memory, &mut header[..header_bytes]) {
                return Err(copy_failed());
            }
            let Ok(header) = FrameHeader::decode(&header).validate_from_guest(self.negotiated.from_guest, bytes) else {
                continue;
            };
            let iovecs = &mut self.iovecs.0;
            let start = iovecs.len();
            // `write` sets the address, when `frames` no longer moves.
            iovecs.push(libc::iovec { iov_base: std::ptr::null_mut(), iov_len: HEADER_BYTES });
            if !chain.readable.host_buffers(memory, Permissions::Read, header_bytes as u64, iovecs) {
                return Err(copy_failed());
            }
            self.frames.push(Frame {
                chain: chain_index,
                bytes,
                header: header.encode(),
                buffers: start..iovecs.len(),
            });
        }
        Ok(())
    }

    /// Writes `frames`, and fills `results`.
    fn write(&mut self, tap: &dyn Tap) {
        for frame in &self.frames {
            self.iovecs.0[frame.buffers.start].iov_base = frame.header.as_ptr().cast_mut().cast();
        }
        let mut lists: [&[libc::iovec]; MAX_BATCH] = [&[]; MAX_BATCH];
        for (list, frame) in lists.iter_mut().zip(&self.frames) {
            *list = &self.iovecs.0[frame.buffers.clone()];
        }
        // SAFETY: `frames` holds the headers, and the queue keeps guest memory mapped.
        unsafe { tap.write_frames(&lists[..self.frames.len()], &mut self.results) };
    }

    /// Completes the held chains before the unsent frames at the end of the batch, and returns the error of the first
    /// of those.
    ///
    /// Chains are completed in ring order, which the saved position relies on. An unsent frame is therefore dropped if
    /// a later one was sent or rejected.
    fn complete(&mut self, metrics: &NetMetrics) -> Result<Option<io::Error>, QueueError> {
        let finished_frames = self.results.iter().rposition(|result| !is_unsent(result)).map_or(0, |last| last + 1);
        let finished_chains = self.frames.get(finished_frames).map_or(self.pending_chains.len(), |frame| frame.chain);
        if finished_chains > 0 {
            let outcomes = self.frames.iter().zip(&self.results[..finished_frames]);
            let sent_sizes = outcomes.filter(|(_, result)| result.is_ok()).map(|(frame, _)| frame.bytes as u64);
            let (frames, bytes) = sent_sizes.fold((0, 0), |(frames, total), bytes| (frames + 1, total + bytes));
            metrics.tx_frames.add(frames);
            metrics.tx_bytes.add(bytes);
            // The interface is down, the frame is malformed, or memory is short. Networks may lose frames.
            metrics.tx_refused.add(finished_frames as u64 - frames);
            metrics.tx_dropped.add((finished_chains - finished_frames) as u64);
            self.used.clear();
            self.used.extend(self.pending_chains.drain(..finished_chains).map(|chain| (chain.head, 0)));
            self.queue.complete_batch(&self.used)?;
            self.queue.notify()?;
        }
        Ok(self.results.drain(finished_frames..).next().and_then(Result::err))
    }
}
