//! Drains a disk: cancels the requests in flight and makes completed writes durable.

use super::{Engine, Io, RequestId};

/// The token of the drain's flush.
pub(super) const DRAIN_FLUSH: RequestId = 1 << 32;

/// The progress of a drain.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Drain {
    pub completed: u64,
    pub cancelled: u64,
    pub(super) flushing: bool,
    pub(super) flush_failed: bool,
}

/// The disk's state after the guest's lease has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeaseExpiry {
    None,
    Draining,
    /// Storage failed the write of cached qcow2 metadata. The image stays open, because the guest needs that metadata
    /// if it resumes, and nothing is written, because another host may own the disk by now.
    Frozen,
}

impl Engine {
    /// Like [`begin_drain`](Self::begin_drain), but the drain may end with a frozen disk.
    pub(in crate::devices::block) fn begin_lease_drain(&mut self) {
        if self.lease_expiry == LeaseExpiry::None {
            self.lease_expiry = LeaseExpiry::Draining;
        }
        self.begin_drain();
    }

    /// Called when the flush of a drain has failed.
    pub(super) fn freeze_if_unflushed(&mut self) {
        let is_safe = self.backend().is_some_and(|backend| backend.caches_only_in_process());
        if self.lease_expiry == LeaseExpiry::Draining && self.has_unflushed_writes && self.in_flight == 0 && is_safe {
            self.lease_expiry = LeaseExpiry::Frozen;
        }
    }

    pub(in crate::devices::block) fn is_frozen(&self) -> bool {
        self.lease_expiry == LeaseExpiry::Frozen
    }

    /// The lease is valid again. Returns whether the file is still open.
    pub(in crate::devices::block) fn try_resume(&mut self) -> bool {
        self.lease_expiry = LeaseExpiry::None;
        self.open.is_some()
    }

    /// Cancels all requests in flight.
    pub(super) fn cancel(&mut self) {
        let tokens: Vec<RequestId> = self
            .slots
            .iter()
            .enumerate()
            .filter(|(_, slot)| slot.as_ref().is_some_and(|p| p.in_flight))
            .map(|(slot, _)| slot as RequestId)
            .collect();
        if tokens.is_empty() {
            return;
        }
        if let Some(open) = self.open.as_mut()
            && let Err(error) = open.backend.cancel(&tokens)
        {
            tracing::warn!(%error, "cannot cancel the disk requests in flight");
        }
    }

    /// Starts a drain. The gate must be closed.
    pub fn begin_drain(&mut self) {
        self.draining = Some(Drain::default());
        self.cancel();
        self.advance_drain();
        self.publish_gauges();
    }

    /// Syncs the remaining dirty pages once no request is in flight. Otherwise the kernel would write them later, when
    /// the disk may have another writer.
    pub(super) fn advance_drain(&mut self) {
        let Some(drain) = self.draining.as_mut() else {
            return;
        };
        if self.in_flight > 0
            || !self.has_unflushed_writes
            || drain.flushing
            || drain.flush_failed
            || self.lease_expiry == LeaseExpiry::Frozen
        {
            return;
        }
        let Some(open) = self.open.as_mut() else {
            return;
        };
        // SAFETY: a flush has no buffers.
        let started = unsafe { open.backend.start(DRAIN_FLUSH, Io::Drain) };
        match started.and_then(|()| open.backend.submit()) {
            Ok(()) => {
                drain.flushing = true;
                self.written_since_flush = false;
                self.in_flight += 1;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot submit the flush that drains the disk");
                drain.flush_failed = true;
            }
        }
    }

    /// Returns the counts of a completed drain. `None` while it is in progress, or if it cannot complete because the
    /// sync failed.
    pub fn completed_drain(&self) -> Option<Drain> {
        let drain = self.draining?;
        (self.in_flight == 0 && !self.has_unflushed_writes).then_some(drain)
    }
}
