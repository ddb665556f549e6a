//! Reads small frames from the tap in batches, and holds them until the receive path takes them.
//!
//! A frame's length is unknown until it is read, so a batch cannot target the guest's buffers, and each frame is copied
//! once more. That pays only for small frames, and only while the tap has a backlog, because a read that finds no frame
//! costs about as much as a system call.

use std::collections::VecDeque;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use vm_memory::MmapRegion;

use super::tap::{READ_BUFFER_BYTES, scatter};
use super::uring::Ring;

const MAX_FRAMES: usize = 16;
/// With the virtio header. Covers an MTU of 1500.
const SMALL_FRAME_BYTES: usize = 2048;
/// The tap has a backlog if this many reads in a row have found a frame.
const MIN_BACKLOG_FRAMES: usize = 8;
/// A large frame in a batch costs page faults and a new mapping, so mixed traffic is not batched.
pub(super) const SMALL_FRAMES_AFTER_LARGE: usize = 1024;

#[derive(Default)]
pub(super) struct ReadAhead {
    /// One slot for the longest frame per read. Only the pages that frames have filled are resident, and the mapping is
    /// dropped after a large frame.
    slots: Option<MmapRegion>,
    /// The frames in `slots`, oldest first.
    staged_frames: VecDeque<Range<usize>>,
    holds_large_frame: bool,
    /// Frames since the tap was last empty.
    backlog_frames: usize,
    /// The small frames that must still pass before the next batch.
    backoff_frames: usize,
}

impl ReadAhead {
    /// Records a read from the tap, with the length of its frame if there was one.
    pub(crate) fn record_read(&mut self, bytes: Option<usize>) {
        match bytes {
            None => self.backlog_frames = 0,
            Some(..=SMALL_FRAME_BYTES) => {
                self.backlog_frames = self.backlog_frames.saturating_add(1);
                self.backoff_frames = self.backoff_frames.saturating_sub(1);
            }
            Some(_) => self.backoff_frames = SMALL_FRAMES_AFTER_LARGE,
        }
    }

    /// Reads a batch if no frame is held and the recent reads suggest a backlog of small frames.
    pub(crate) fn refill(&mut self, ring: &mut Ring, tap: BorrowedFd<'_>) {
        if !self.staged_frames.is_empty()
            || self.backlog_frames < MIN_BACKLOG_FRAMES
            || self.backoff_frames > 0
            || !ring.is_usable()
        {
            return;
        }
        self.slots = self.slots.take().or_else(map_slots);
        let Some(slots) = &self.slots else { return };
        // SAFETY: this is the only reference to the mapping.
        let slots = unsafe { std::slice::from_raw_parts_mut(slots.as_ptr(), slots.size()) };
        // The batch grows with the backlog, which bounds the share of reads that find nothing.
        let results = ring.read(
            tap,
            slots
                .as_chunks_mut::<READ_BUFFER_BYTES>()
                .0
                .iter_mut()
                .map(|slot| &mut slot[..])
                .take(self.backlog_frames / 2),
        );
        // A frame can arrive between two reads, so a failed read does not end the batch. If the tap has failed
        // permanently, the next plain read reports that.
        for (start, result) in (0..).step_by(READ_BUFFER_BYTES).zip(results) {
            let bytes = usize::try_from(*result).ok().map(|bytes| bytes.min(READ_BUFFER_BYTES));
            self.record_read(bytes);
            self.staged_frames.extend(bytes.map(|bytes| start..start + bytes));
            self.holds_large_frame |= bytes > Some(SMALL_FRAME_BYTES);
        }
    }

    /// Copies the oldest held frame like `readv`.
    ///
    /// # Safety
    ///
    /// The buffers must be mapped and writable.
    pub(crate) unsafe fn take(&mut self, buffers: &[libc::iovec]) -> Option<usize> {
        let mut bytes = None;
        self.take_if(|frame| {
            // SAFETY: guaranteed by the caller, whose buffers cannot point to the mapping.
            bytes = Some(unsafe { scatter(frame, buffers) });
            true
        });
        bytes
    }

    /// Passes the oldest held frame to `take`, and removes it if that returns true. Returns whether it was removed.
    pub(crate) fn take_if(&mut self, take: impl FnOnce(&mut [u8]) -> bool) -> bool {
        let (Some(frame), Some(slots)) = (self.staged_frames.front(), &self.slots) else { return false };
        // SAFETY: the frame lies within the mapping, and this is the only reference to it.
        if !take(unsafe { std::slice::from_raw_parts_mut(slots.as_ptr().add(frame.start), frame.len()) }) {
            return false;
        }
        self.staged_frames.pop_front();
        if self.staged_frames.is_empty() && std::mem::take(&mut self.holds_large_frame) {
            self.slots = None;
        }
        true
    }

    #[cfg(test)]
    pub(crate) fn is_mapped(&self) -> bool {
        self.slots.is_some()
    }
}

/// The mapping is shared only so that the kernel does not merge it with its neighbors into a transparent huge page.
fn map_slots() -> Option<MmapRegion> {
    let (protection, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_ANONYMOUS);
    MmapRegion::build(None, MAX_FRAMES * READ_BUFFER_BYTES, protection, flags).ok()
}
