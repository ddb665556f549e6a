//! How disks are quiesced when the lease expires: block new submissions, cancel or wait for in-flight requests, and
//! close the file. After that, no write of this process can reach a shared disk (docs/design/hazards.md, *late write*).
//!
//! The lease thread follows a fixed order: [`DiskGate::close`], [`Quiesce::drain_at_expiry`], [`Quiesce::close`]. To
//! resume: [`Quiesce::request_file`], [`Quiesce::reopen`], [`DiskGate::open`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The result of a drain: every in-flight request has completed or was canceled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DrainResult {
    /// Requests that completed, successfully or not.
    pub completed: u64,
    /// Requests that the kernel canceled before executing them. The device resubmits them after [`Quiesce::reopen`], so
    /// the guest sees no error.
    pub cancelled: u64,
}

/// The reason why a disk could not be drained or reopened.
#[derive(Debug, thiserror::Error)]
pub enum QuiesceError {
    /// Requests are still in the kernel. The caller must not report the guest as quiesced.
    #[error("disk {disk}: drain timed out with {in_flight} requests still in the kernel")]
    StillInFlight { disk: String, in_flight: u64 },
    /// The thread that owns the disk's ring does not respond; it may be hung in the kernel.
    #[error("disk {disk}: the I/O thread does not respond")]
    NoResponse { disk: String },
    /// The disk's file could not be reopened.
    #[error("disk {disk}: cannot reopen {path}")]
    Reopen {
        disk: String,
        path: String,
        #[source]
        source: std::io::Error,
    },
    /// The file at the path is no longer the guest's disk: its size or type has changed.
    #[error("disk {disk}: {path} is not the disk that was closed: {difference}")]
    Changed { disk: String, path: String, difference: String },
}

/// A disk that can be quiesced. Called only from the lease thread, never from a vCPU or the event loop, so it may block
/// until `until`, but no longer, even if the storage hangs.
pub trait Quiesce: Send + Sync {
    /// Cancels what it can and waits for the remaining requests. On success no request of this disk is in the kernel.
    /// The gate is already closed, so nothing new can be submitted.
    fn cancel_and_drain(&self, until: Instant) -> Result<DrainResult, QuiesceError>;

    /// The drain at the end of a lease. It also succeeds if storage fails to write data that only this process holds:
    /// the disk then stays open, and writes nothing until [`reopen`](Self::reopen).
    fn drain_at_expiry(&self, deadline: Instant) -> Result<DrainResult, QuiesceError> {
        self.cancel_and_drain(deadline)
    }

    /// Closes and releases the disk's file. Call only after a successful drain.
    fn close(&self);

    /// Whether the file is open or can be opened now. Otherwise hostd must pass it first.
    fn has_file(&self) -> bool;

    /// Requests the file from hostd. Does not block.
    fn request_file(&self);

    /// Reopens the file if it was closed. Canceled and queued requests are submitted once the gate opens.
    fn reopen(&self) -> Result<(), QuiesceError>;
}

/// Each of the top bits closes the gate for one reason. The remaining bits count the threads inside a submission.
const CLOSED: u64 = 1 << 63;
/// The guest is being saved; queued requests are part of the saved state.
const HELD_FOR_SAVE: u64 = 1 << 62;
/// Disks are being switched to other files.
const SWITCHING_FILES: u64 = 1 << 61;
const CLOSED_FLAGS_MASK: u64 = CLOSED | HELD_FOR_SAVE | SWITCHING_FILES;

/// The gate that every I/O submission passes. All disks of a guest share one.
///
/// A thread holds its pass for the whole submission, so after [`close`](Self::close) and
/// [`submitters`](Self::submitters)` == 0` no further request can reach the kernel.
#[derive(Debug, Default)]
pub struct DiskGate {
    state: AtomicU64,
}

/// Held while a request is submitted to the kernel.
#[derive(Debug)]
#[must_use = "the pass must be held until the submission has returned"]
pub struct SubmitGuard<'a> {
    gate: &'a DiskGate,
}

impl DiskGate {
    /// Creates an open gate.
    pub fn new() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// A pass for one submission, or `None` when the gate is closed: the request then stays queued in the device.
    pub fn try_enter(&self) -> Option<SubmitGuard<'_>> {
        // The increment is also the check. If the gate was closed, it is undone.
        let previous_state = self.state.fetch_add(1, Ordering::SeqCst);
        if previous_state & CLOSED_FLAGS_MASK == 0 {
            return Some(SubmitGuard { gate: self });
        }
        self.state.fetch_sub(1, Ordering::SeqCst);
        None
    }

    /// Blocks new submissions. Cheap and non-blocking, because vCPU threads call it at the deadline.
    pub fn close(&self) {
        self.state.fetch_or(CLOSED, Ordering::SeqCst);
    }

    /// Allows submissions again. The devices must be kicked afterwards.
    pub fn open(&self) {
        self.state.fetch_and(!CLOSED, Ordering::SeqCst);
    }

    /// Blocks new submissions for a save. Independent of [`close`](Self::close), so a lease renewal does not undo it.
    pub fn hold_for_save(&self) {
        self.state.fetch_or(HELD_FOR_SAVE, Ordering::SeqCst);
    }

    pub fn release_save_hold(&self) {
        self.state.fetch_and(!HELD_FOR_SAVE, Ordering::SeqCst);
    }

    /// Blocks new submissions for a file switch, independently of the lease and of a save.
    pub fn begin_file_switch(&self) {
        self.state.fetch_or(SWITCHING_FILES, Ordering::SeqCst);
    }

    pub fn end_file_switch(&self) {
        self.state.fetch_and(!SWITCHING_FILES, Ordering::SeqCst);
    }

    pub fn is_open(&self) -> bool {
        self.state.load(Ordering::SeqCst) & CLOSED_FLAGS_MASK == 0
    }

    /// Number of threads currently inside a submission.
    pub fn submitters(&self) -> u64 {
        self.state.load(Ordering::SeqCst) & !CLOSED_FLAGS_MASK
    }
}

impl Drop for SubmitGuard<'_> {
    fn drop(&mut self) {
        self.gate.state.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_gate_blocks_new_passes_and_counts_held_ones() {
        let gate = DiskGate::new();
        let inside = gate.try_enter().expect("a new gate is open");
        gate.close();
        assert!(gate.try_enter().is_none());
        assert_eq!(gate.submitters(), 1);
        drop(inside);
        assert_eq!(gate.submitters(), 0);
        gate.open();
        assert!(gate.try_enter().is_some());
    }

    #[test]
    fn the_lease_and_a_save_both_have_to_let_requests_through() {
        let gate = DiskGate::new();
        gate.hold_for_save();
        gate.close();
        gate.open();
        assert!(gate.try_enter().is_none() && !gate.is_open());
        gate.close();
        gate.release_save_hold();
        assert!(gate.try_enter().is_none());
        assert_eq!(gate.submitters(), 0);
        gate.open();
        assert!(gate.is_open() && gate.try_enter().is_some());
    }
}
