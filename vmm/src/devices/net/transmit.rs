//! The transmit path: writes header and frame to the tap in one call, the frame directly from guest memory.

use std::io;

use vm_memory::Permissions;

use super::config::{Agreed, MAX_FRAME_BYTES, MIN_FRAME_BYTES};
use super::flows::FLOW_BYTES;
use super::header::{FrameHeader, HEADER_BYTES};
use super::metrics::NetMetrics;
use super::tap::{HostBuffers, Tap};
use crate::virtio::chain::ChainError;
use crate::virtio::device::QueuePosition;
use crate::virtio::{Chain, DeviceQueue, QueueError};

/// Maximum frames per pass.
const FRAMES_PER_PASS: usize = 64;

/// Is shown the first bytes of each frame.
type Observer<'a> = &'a mut dyn FnMut(&[u8]);

/// The result of a pass.
#[derive(Debug)]
pub enum Sent {
    /// More frames may be pending.
    More,
    /// The ring is empty; the doorbell is enabled.
    AwaitsFrames,
    /// The tap has no space for the next frame.
    AwaitsRoom,
    /// The tap has failed permanently.
    TapGone(io::Error),
}

pub struct Transmitter {
    queue: DeviceQueue,
    agreed: Agreed,
    /// A frame that could not be written to the tap yet.
    held: Option<Chain>,
    /// Reused for each write, to avoid an allocation per frame.
    list: HostBuffers,
}

/// The result of sending one frame.
enum SendResult {
    Done,
    Full,
    TapGone(io::Error),
}

impl Transmitter {
    pub fn new(queue: DeviceQueue, agreed: Agreed) -> Self {
        Self { queue, agreed, held: None, list: HostBuffers::default() }
    }

    /// The position to resume from: a held frame counts as not yet popped.
    pub fn position(&self) -> QueuePosition {
        let position = self.queue.position();
        let held = u16::from(self.held.is_some());
        QueuePosition { next_avail: position.next_avail.wrapping_sub(held), ..position }
    }

    /// Sends a bounded number of frames. Without a tap they are dropped.
    pub fn serve(&mut self, tap: Option<&dyn Tap>, metrics: &NetMetrics) -> Result<Sent, QueueError> {
        self.serve_observed(tap, metrics, None)
    }

    /// Like [`serve`](Self::serve), and calls `observer` before each frame is sent.
    pub(super) fn serve_observed(
        &mut self,
        tap: Option<&dyn Tap>,
        metrics: &NetMetrics,
        mut observer: Option<Observer<'_>>,
    ) -> Result<Sent, QueueError> {
        self.queue.disable_doorbell()?;
        let used_before = self.queue.position().next_used;
        let mut result = Sent::More;
        for _ in 0..FRAMES_PER_PASS {
            let next = match self.held.take() {
                Some(chain) => Some(chain),
                None => self.queue.pop()?,
            };
            let Some(chain) = next else {
                if self.queue.enable_doorbell()? {
                    continue;
                }
                result = Sent::AwaitsFrames;
                break;
            };
            if let Some(observer) = &mut observer {
                let mut start = [0; HEADER_BYTES + FLOW_BYTES];
                let len = chain.readable.len().min(start.len() as u64) as usize;
                if chain.readable.read(self.queue.memory(), &mut start[..len]) {
                    observer(start.get(self.agreed.header_bytes..len).unwrap_or_default());
                }
            }
            match self.send(&chain, tap, metrics)? {
                SendResult::Done => self.queue.complete(chain.head, 0)?,
                SendResult::Full => {
                    self.held = Some(chain);
                    result = Sent::AwaitsRoom;
                    break;
                }
                SendResult::TapGone(error) => {
                    self.held = Some(chain);
                    result = Sent::TapGone(error);
                    break;
                }
            }
        }
        if self.queue.position().next_used != used_before {
            self.queue.notify()?;
        }
        Ok(result)
    }

    /// Returns the frame length without the header, if it is valid.
    fn frame_bytes(&self, chain: &Chain) -> Option<usize> {
        let bytes = chain.readable.len().checked_sub(self.agreed.header_bytes as u64)?;
        let bytes = usize::try_from(bytes).ok()?;
        (MIN_FRAME_BYTES..=MAX_FRAME_BYTES).contains(&bytes).then_some(bytes)
    }

    fn send(&mut self, chain: &Chain, tap: Option<&dyn Tap>, metrics: &NetMetrics) -> Result<SendResult, QueueError> {
        let dropped = || {
            metrics.tx_dropped.add(1);
            Ok(SendResult::Done)
        };
        let (Some(tap), Some(frame_bytes)) = (tap, self.frame_bytes(chain)) else {
            return dropped();
        };
        let index = self.queue.index();
        let copy_failed = || QueueError::Chain { index, source: ChainError::Copy { head: chain.head } };
        // Copy the header, because the guest can modify it at any time and the kernel must get what was validated.
        let mut header = [0; HEADER_BYTES];
        let header_bytes = self.agreed.header_bytes;
        if !chain.readable.read(self.queue.memory(), &mut header[..header_bytes]) {
            return Err(copy_failed());
        }
        let Ok(header) = FrameHeader::decode(&header).toward_host(self.agreed.from_guest, frame_bytes) else {
            return dropped();
        };
        let mut header = header.encode();
        let list = &mut self.list.0;
        list.clear();
        list.push(libc::iovec { iov_base: header.as_mut_ptr().cast(), iov_len: HEADER_BYTES });
        if !chain.readable.host_buffers(self.queue.memory(), Permissions::Read, header_bytes as u64, list) {
            return Err(copy_failed());
        }
        // SAFETY: the header is a live local buffer, and the queue keeps guest memory mapped.
        match unsafe { tap.write_frame(list) } {
            Ok(()) => {
                metrics.tx_frames.add(1);
                metrics.tx_bytes.add(frame_bytes as u64);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(SendResult::Full),
            Err(error) if is_gone(&error) => return Ok(SendResult::TapGone(error)),
            // The interface is down, the frame is malformed, or memory is short. Networks may lose frames, so drop it.
            Err(_) => metrics.tx_refused.add(1),
        }
        Ok(SendResult::Done)
    }
}

/// Whether the interface was deleted, which makes its descriptor permanently unusable.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EBADFD | libc::EBADF))
}
