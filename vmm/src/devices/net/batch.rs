//! A tap that transfers frames in io_uring batches where that is cheaper, and with plain system calls otherwise.

use std::cell::RefCell;
use std::io;
use std::os::fd::BorrowedFd;

use super::config::Offloads;
use super::read_ahead::ReadAhead;
use super::tap::Tap;
use super::uring::Ring;

/// Fewer frames are written faster with one system call each.
const MIN_WRITE_BATCH: usize = 3;

pub(super) struct BatchedTap {
    tap: Box<dyn Tap>,
    ring: RefCell<Ring>,
    read_ahead: RefCell<ReadAhead>,
}

impl BatchedTap {
    /// Returns `tap` itself if it cannot be used with io_uring. Seccomp does not allow this on the NIC thread.
    pub(crate) fn wrap(nic: &str, tap: Box<dyn Tap>) -> Box<dyn Tap> {
        if !tap.allows_batching() {
            return tap;
        }
        match Ring::new() {
            Ok(ring) => Box::new(Self { tap, ring: RefCell::new(ring), read_ahead: RefCell::default() }),
            Err(error) => {
                tracing::info!(nic, %error, "io_uring is not available; using one system call per frame");
                tap
            }
        }
    }
}

impl Tap for BatchedTap {
    /// Held frames do not make the descriptor readable, so the caller may poll it only after `WouldBlock`.
    unsafe fn read_frame(&self, buffers: &[libc::iovec]) -> io::Result<usize> {
        let mut read_ahead = self.read_ahead.borrow_mut();
        read_ahead.refill(&mut self.ring.borrow_mut(), self.tap.descriptor());
        // SAFETY: guaranteed by the caller.
        if let Some(bytes) = unsafe { read_ahead.take(buffers) } {
            return Ok(bytes);
        }
        // SAFETY: guaranteed by the caller.
        let result = unsafe { self.tap.read_frame(buffers) };
        read_ahead.record_read(result.as_ref().ok().copied());
        result
    }

    fn take_staged_frames(&self, take: &mut dyn FnMut(&mut [u8]) -> bool) {
        let mut read_ahead = self.read_ahead.borrow_mut();
        read_ahead.refill(&mut self.ring.borrow_mut(), self.tap.descriptor());
        while read_ahead.take_if(&mut *take) {}
    }

    unsafe fn write_frame(&self, buffers: &[libc::iovec]) -> io::Result<()> {
        // SAFETY: guaranteed by the caller.
        unsafe { self.tap.write_frame(buffers) }
    }

    unsafe fn write_frames(&self, frames: &[&[libc::iovec]], results: &mut Vec<io::Result<()>>) {
        let mut ring = self.ring.borrow_mut();
        let batch_results = match frames.len() {
            ..MIN_WRITE_BATCH => &[],
            // SAFETY: guaranteed by the caller.
            _ => unsafe { ring.write(self.tap.descriptor(), frames) },
        };
        let to_io_result = |result: &i32| if *result < 0 { Err(io::Error::from_raw_os_error(-result)) } else { Ok(()) };
        results.extend(batch_results.iter().map(to_io_result));
        // SAFETY: guaranteed by the caller.
        unsafe { self.tap.write_frames(&frames[batch_results.len()..], results) }
    }

    fn set_offloads(&self, to_guest: Offloads) -> io::Result<()> {
        self.tap.set_offloads(to_guest)
    }

    fn descriptor(&self) -> BorrowedFd<'_> {
        self.tap.descriptor()
    }
}
