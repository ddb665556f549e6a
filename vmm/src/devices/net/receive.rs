//! The receive path: each frame is read from the tap directly into the driver's buffers.
//!
//! A frame's length is unknown until it is read. Each read therefore gets as many available buffers as a frame could
//! need, or only one while frames are small, followed by an overflow buffer. A frame that spills into the overflow is
//! copied to further buffers, and waits for them if necessary. Chains that were popped but not needed stay in a pool
//! for the next frame.

use std::collections::VecDeque;
use std::io;

use vm_memory::Permissions;

use super::config::{MAX_BUFFERS, MAX_FRAME_BYTES, MIN_FRAME_BYTES, NegotiatedParameters, Offloads};
use super::header::{FrameHeader, HEADER_BYTES};
use super::metrics::NetMetrics;
use super::tap::{HostBuffers, Tap};
use crate::virtio::chain::ChainError;
use crate::virtio::device::QueuePosition;
use crate::virtio::{Chain, DeviceQueue, QueueError};

/// Maximum frames per pass.
const FRAMES_PER_PASS: usize = 64;
/// Ends a pass early, so that the driver is notified before large frames have used up its ring.
const CHAINS_PER_PASS: usize = 64;
/// After this many frames in a row that fit into one chain, a read gets only one.
const SMALL_FRAME_RUN: u8 = 8;
/// The header and overflow buffers, in addition to the guest's.
const INTERNAL_BUFFERS: usize = 2;
const MAX_IOVECS: usize = libc::UIO_MAXIOV as usize;

/// Reads one frame like [`Tap::read_frame`]. It is only given mapped and writable buffers.
type ReadFrame<'a> = dyn FnMut(&[libc::iovec]) -> io::Result<usize> + 'a;

/// The result of a pass.
#[derive(Debug)]
pub(crate) enum ReceiveResult {
    /// More frames may be pending.
    More,
    /// The tap is empty.
    AwaitsFrame,
    /// The driver has provided too few buffers; the doorbell is enabled.
    AwaitsBuffers,
    /// The tap has failed permanently.
    TapGone(io::Error),
}

/// A popped chain that no frame has filled yet.
struct AvailableChain {
    chain: Chain,
    bytes: u64,
}

/// The chains passed to one read, from the front of the pool.
#[derive(Clone, Copy)]
struct ListedChains {
    chains: usize,
    bytes: u64,
}

/// A frame that filled all of its chains and continues in the overflow buffer.
struct SplitFrame {
    header: FrameHeader,
    /// Header and frame.
    bytes: u64,
    filled: ListedChains,
}

pub(crate) struct Receiver {
    queue: DeviceQueue,
    negotiated: NegotiatedParameters,
    available_chains: VecDeque<AvailableChain>,
    available_bytes: u64,
    available_buffers: usize,
    split_frame: Option<SplitFrame>,
    overflow: Box<[u8]>,
    /// Reused for each read, to avoid an allocation per frame.
    iovecs: HostBuffers,
    /// The chains that [`fill`](Self::fill) completes when it returns.
    used: Vec<(u16, u32)>,
    /// Frames since the last one that needed several chains.
    consecutive_small_frames: u8,
    /// Chains were completed since the last notification.
    needs_notification: bool,
}

impl Receiver {
    pub(crate) fn new(queue: DeviceQueue, negotiated: NegotiatedParameters) -> Self {
        Self {
            queue,
            negotiated,
            available_chains: VecDeque::new(),
            available_bytes: 0,
            available_buffers: 0,
            split_frame: None,
            overflow: vec![0; MAX_FRAME_BYTES].into_boxed_slice(),
            iovecs: HostBuffers::default(),
            used: Vec::new(),
            consecutive_small_frames: 0,
            needs_notification: false,
        }
    }

    /// The position to resume from: chains in the pool count as not yet popped.
    pub(crate) fn position(&self) -> QueuePosition {
        let position = self.queue.position();
        QueuePosition { next_avail: position.next_avail.wrapping_sub(self.available_chains.len() as u16), ..position }
    }

    /// Receives a bounded number of frames.
    pub(crate) fn serve(&mut self, tap: &dyn Tap, metrics: &NetMetrics) -> Result<ReceiveResult, QueueError> {
        let result = self.run_pass(|receiver| {
            if receiver.copy_staged_frames(tap, metrics)? {
                return Ok(None);
            }
            // SAFETY: `step` passes mapped and writable buffers.
            receiver.receive_frame(&mut |list| unsafe { tap.read_frame(list) }, metrics)
        })?;
        self.notify()?;
        Ok(result)
    }

    /// Whether a frame is waiting for more buffers.
    pub(super) fn has_partial_frame(&self) -> bool {
        self.split_frame.is_some()
    }

    /// Applies the driver's current settings, and drops a waiting frame that they no longer allow.
    pub(super) fn reconfigure(&mut self, offloads: Offloads, is_active: bool, metrics: &NetMetrics) {
        let changed = std::mem::replace(&mut self.negotiated.to_guest, offloads) != offloads;
        if (changed || !is_active) && self.split_frame.take().is_some() {
            metrics.rx_dropped.add(1);
        }
    }

    /// Notifies the driver of the chains that [`fill`](Self::fill) completed.
    pub(super) fn notify(&mut self) -> Result<(), QueueError> {
        if std::mem::take(&mut self.needs_notification) { self.queue.notify() } else { Ok(()) }
    }

    /// Receives a bounded number of frames from `read`, without notifying the driver.
    pub(super) fn fill(&mut self, read: &mut ReadFrame<'_>, metrics: &NetMetrics) -> Result<ReceiveResult, QueueError> {
        self.run_pass(|receiver| receiver.receive_frame(read, metrics))
    }

    /// Repeats `step` until it returns a reason to wait or the pass is full, and completes the filled chains.
    fn run_pass(
        &mut self,
        mut step: impl FnMut(&mut Self) -> Result<Option<ReceiveResult>, QueueError>,
    ) -> Result<ReceiveResult, QueueError> {
        self.queue.disable_doorbell()?;
        let mut stop_reason = None;
        for _ in 0..FRAMES_PER_PASS {
            stop_reason = step(self)?;
            if stop_reason.is_some() || self.used.len() >= CHAINS_PER_PASS {
                break;
            }
        }
        self.queue.complete_batch(&self.used)?;
        self.needs_notification |= !self.used.is_empty();
        self.used.clear();
        Ok(stop_reason.unwrap_or(ReceiveResult::More))
    }

    /// Delivers frames that the tap has read ahead, up to the first that needs [`step`](Self::step). Returns whether
    /// there were any.
    fn copy_staged_frames(&mut self, tap: &dyn Tap, metrics: &NetMetrics) -> Result<bool, QueueError> {
        if self.split_frame.is_some() {
            return Ok(false);
        }
        let (mut frames, mut bytes, mut error) = (0, 0, None);
        tap.take_staged_frames(&mut |message| match self.copy_to_one_chain(message) {
            Ok(false) => false,
            Ok(true) => {
                frames += 1;
                bytes += (message.len() - HEADER_BYTES) as u64;
                true
            }
            Err(cause) => {
                error = Some(cause);
                false
            }
        });
        if frames > 0 {
            metrics.rx_frames.add(frames);
            metrics.rx_bytes.add(bytes);
        }
        error.map_or(Ok(frames > 0), Err)
    }

    /// Delivers a header and its frame with a single write, if they are valid and fit into the next chain.
    fn copy_to_one_chain(&mut self, message: &mut [u8]) -> Result<bool, QueueError> {
        let Some((header, frame)) = message.split_first_chunk() else { return Ok(false) };
        let header = self.validate(FrameHeader::decode(header), frame.len());
        let Some(header) = header.filter(|_| self.used.len() < CHAINS_PER_PASS) else { return Ok(false) };
        self.fetch_chains(1)?;
        let header_bytes = self.negotiated.header_bytes;
        // A legacy driver's header is shorter than the tap's.
        let message = &mut message[HEADER_BYTES - header_bytes..];
        let Some(AvailableChain { chain, .. }) =
            self.available_chains.front().filter(|available| available.bytes >= message.len() as u64)
        else {
            return Ok(false);
        };
        message[..header_bytes].copy_from_slice(&FrameHeader { num_buffers: 1, ..header }.encode()[..header_bytes]);
        if !chain.writable.write(self.queue.memory(), message) {
            return Err(copy_failed(&self.queue, chain.head));
        }
        self.used.push((chain.head, message.len() as u32));
        self.pop_chain();
        self.consecutive_small_frames = self.consecutive_small_frames.saturating_add(1);
        Ok(true)
    }

    /// The header for the guest, unless the frame violates the negotiated features.
    fn validate(&self, header: FrameHeader, frame_bytes: usize) -> Option<FrameHeader> {
        let limit = if header.is_segmented() { MAX_FRAME_BYTES } else { self.negotiated.frame_limit };
        let is_length_valid = (MIN_FRAME_BYTES..=limit).contains(&frame_bytes);
        header.validate_for_guest(self.negotiated.to_guest, frame_bytes).ok().filter(|_| is_length_valid)
    }

    /// Whether the next read gets several chains. Without mergeable buffers a frame has one chain, however short.
    fn expects_large_frame(&self) -> bool {
        self.negotiated.mergeable && self.consecutive_small_frames < SMALL_FRAME_RUN
    }

    /// Receives one frame, or returns the reason to wait.
    fn receive_frame(
        &mut self,
        read: &mut ReadFrame<'_>,
        metrics: &NetMetrics,
    ) -> Result<Option<ReceiveResult>, QueueError> {
        if self.split_frame.is_some() {
            return self.finish_split_frame(metrics);
        }
        let max_message_bytes = (self.negotiated.header_bytes + self.negotiated.max_frame_bytes()) as u64;
        self.fetch_chains(if self.expects_large_frame() { max_message_bytes } else { 1 })?;
        self.return_short_chains(metrics);
        if self.available_chains.is_empty() {
            // `enable_doorbell` returns true if a chain arrived meanwhile; the next step pops it.
            return Ok((!self.queue.enable_doorbell()?).then_some(ReceiveResult::AwaitsBuffers));
        }
        let mut header = [0; HEADER_BYTES];
        let listed_chains = self.build_iovecs(&mut header)?;
        // The list was just built: header and overflow are live local buffers, and the queue keeps guest memory
        // mapped.
        match read(&self.iovecs.0) {
            Ok(bytes) => {
                let bytes = (bytes + self.negotiated.header_bytes).saturating_sub(HEADER_BYTES);
                self.process_frame(FrameHeader::decode(&header), bytes as u64, listed_chains, metrics)?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Some(ReceiveResult::AwaitsFrame)),
            Err(error) => return Ok(Some(ReceiveResult::TapGone(error))),
        }
        self.finish_split_frame(metrics)
    }

    /// Pops chains until the pool holds `bytes` bytes or the ring is empty.
    fn fetch_chains(&mut self, byte_count: u64) -> Result<(), QueueError> {
        // A waiting frame is copied, so the iovec limit does not apply to its chains.
        let needs_iovecs = self.split_frame.is_none();
        while self.available_bytes < byte_count {
            if needs_iovecs && self.available_buffers + MAX_BUFFERS + INTERNAL_BUFFERS > MAX_IOVECS {
                break;
            }
            let Some(chain) = self.queue.pop()? else {
                break;
            };
            let byte_count = chain.writable.len();
            self.available_bytes += byte_count;
            self.available_buffers += chain.writable.count();
            self.available_chains.push_back(AvailableChain { chain, bytes: byte_count });
        }
        Ok(())
    }

    fn pop_chain(&mut self) -> Option<AvailableChain> {
        let available = self.available_chains.pop_front()?;
        self.available_bytes -= available.bytes;
        self.available_buffers -= available.chain.writable.count();
        Some(available)
    }

    /// Returns leading chains that are too small for the header, because they cannot start a frame.
    fn return_short_chains(&mut self, metrics: &NetMetrics) {
        while self
            .available_chains
            .front()
            .is_some_and(|available| available.bytes < self.negotiated.header_bytes as u64)
        {
            if let Some(available) = self.pop_chain() {
                metrics.rx_bad_buffers.add(1);
                self.used.push((available.chain.head, 0));
            }
        }
    }

    /// Builds the iovec list for one read: a local header, which is validated before the guest sees it; the chains,
    /// after the header's space in the first; and the overflow buffer.
    fn build_iovecs(&mut self, header: &mut [u8; HEADER_BYTES]) -> Result<ListedChains, QueueError> {
        let max_chains = if self.expects_large_frame() { self.available_chains.len() } else { 1 };
        let list = &mut self.iovecs.0;
        let mut listed_chains = ListedChains { chains: 0, bytes: 0 };
        list.clear();
        list.push(libc::iovec { iov_base: header.as_mut_ptr().cast(), iov_len: HEADER_BYTES });
        for available in self.available_chains.iter().take(max_chains) {
            let skip = if listed_chains.chains == 0 { self.negotiated.header_bytes as u64 } else { 0 };
            let len_before = list.len();
            if !available.chain.writable.host_buffers(self.queue.memory(), Permissions::Write, skip, list) {
                return Err(copy_failed(&self.queue, available.chain.head));
            }
            // A waiting frame may have left more buffers in the pool than the kernel accepts.
            if list.len() >= MAX_IOVECS {
                list.truncate(len_before);
                break;
            }
            listed_chains.chains += 1;
            listed_chains.bytes += available.bytes;
        }
        list.push(libc::iovec { iov_base: self.overflow.as_mut_ptr().cast(), iov_len: self.overflow.len() });
        Ok(listed_chains)
    }

    /// Validates a frame that was read, and delivers, holds or drops it.
    fn process_frame(
        &mut self,
        header: FrameHeader,
        bytes: u64,
        listed_chains: ListedChains,
        metrics: &NetMetrics,
    ) -> Result<(), QueueError> {
        // Mark the pages first: guest memory has changed even if the frame is dropped.
        self.mark_written(bytes, listed_chains)?;
        let frame_bytes = bytes.saturating_sub(self.negotiated.header_bytes as u64) as usize;
        let fits = self.negotiated.mergeable || bytes <= listed_chains.bytes;
        let Some(header) = self.validate(header, frame_bytes).filter(|_| fits) else {
            metrics.rx_dropped.add(1);
            return Ok(());
        };
        if bytes <= listed_chains.bytes {
            return self.deliver(header, bytes, metrics);
        }
        self.split_frame = Some(SplitFrame { header, bytes, filled: listed_chains });
        Ok(())
    }

    fn mark_written(&self, bytes: u64, listed_chains: ListedChains) -> Result<(), QueueError> {
        let mut remaining_bytes = bytes;
        for available in self.available_chains.iter().take(listed_chains.chains) {
            if remaining_bytes == 0 {
                break;
            }
            let chain_bytes = remaining_bytes.min(available.bytes);
            if !available.chain.writable.mark_written(self.queue.memory(), chain_bytes) {
                return Err(copy_failed(&self.queue, available.chain.head));
            }
            remaining_bytes -= chain_bytes;
        }
        Ok(())
    }

    /// Continues the frame that has spilled into the overflow buffer, if there is one.
    fn finish_split_frame(&mut self, metrics: &NetMetrics) -> Result<Option<ReceiveResult>, QueueError> {
        self.fetch_chains(self.split_frame.as_ref().map_or(0, |split| split.bytes))?;
        let Some(split) = self.split_frame.take() else { return Ok(None) };
        if self.available_bytes < split.bytes {
            // The whole ring is in the pool and is still too small, so no more buffers can arrive.
            if self.available_chains.len() >= usize::from(self.queue.size()) {
                metrics.rx_dropped.add(1);
                return Ok(None);
            }
            self.split_frame = Some(split);
            return Ok((!self.queue.enable_doorbell()?).then_some(ReceiveResult::AwaitsBuffers));
        }
        let mut rest = &self.overflow[..(split.bytes - split.filled.bytes) as usize];
        for available in self.available_chains.iter().skip(split.filled.chains) {
            let (chunk, remainder) = rest.split_at(rest.len().min(available.bytes as usize));
            if !available.chain.writable.write(self.queue.memory(), chunk) {
                return Err(copy_failed(&self.queue, available.chain.head));
            }
            rest = remainder;
            if rest.is_empty() {
                break;
            }
        }
        self.deliver(split.header, split.bytes, metrics)?;
        Ok(None)
    }

    /// Writes a frame's header, and moves its chains from the pool to `used`.
    fn deliver(&mut self, header: FrameHeader, bytes: u64, metrics: &NetMetrics) -> Result<(), QueueError> {
        let mut remaining_bytes = bytes;
        let used_before = self.used.len();
        for available in &self.available_chains {
            let chain_bytes = remaining_bytes.min(available.bytes);
            remaining_bytes -= chain_bytes;
            self.used.push((available.chain.head, chain_bytes as u32));
            if remaining_bytes == 0 {
                break;
            }
        }
        let chain_count = self.used.len() - used_before;
        self.consecutive_small_frames =
            if chain_count == 1 { self.consecutive_small_frames.saturating_add(1) } else { 0 };
        let header = FrameHeader { num_buffers: chain_count as u16, ..header };
        if let Some(first) = self.available_chains.front()
            && !first.chain.writable.write(self.queue.memory(), &header.encode()[..self.negotiated.header_bytes])
        {
            return Err(copy_failed(&self.queue, first.chain.head));
        }
        for _ in 0..chain_count {
            self.pop_chain();
        }
        metrics.rx_frames.add(1);
        metrics.rx_bytes.add(bytes - self.negotiated.header_bytes as u64);
        Ok(())
    }
}

fn copy_failed(queue: &DeviceQueue, head: u16) -> QueueError {
    QueueError::Chain { index: queue.index(), source: ChainError::Copy { head } }
}
