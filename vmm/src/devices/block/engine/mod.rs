//! A disk's state machine, which passes requests between the virtqueues and the backend.
//!
//! A request is in one of three states: *in flight* (submitted to the kernel), *parked* (canceled or not yet submitted;
//! it is submitted when the gate and the rate limit allow) or *held* (failed, and waiting for the guest to resume). It
//! ends with exactly one response to the driver, or with none after a reset. The engine has no thread and no clock:
//! [`thread`](super::thread) drives it.
//!
//! [`queues`] takes requests from the driver, [`completion`] completes them, [`drain`] quiesces the disk, [`saved`]
//! migrates pending requests, [`control`] handles virtio-scsi task management, [`resize`] reports a new capacity,
//! [`passthrough`] forwards SCSI commands to hostd, and [`sata`] serves a SATA controller in place of the virtqueues.

mod completion;
mod control;
mod drain;
mod passthrough;
mod queues;
mod resize;
mod sata;
mod saved;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use vmm_control::{DiskFault, OnError};

pub use self::drain::Drain;
use self::drain::{DRAIN_FLUSH, LeaseExpiry};
use self::passthrough::ScsiForwarder;
use self::queues::RequestQueues;
pub use self::saved::QueueSnapshot;
pub(super) use self::saved::QueueState;
use super::backend::{Backend, Completion, Io, RequestId};
use super::config::{BlockConfig, Geometry, MAX_REQUEST_BYTES, QUEUE_SIZE, ScsiIdentity};
use super::limit::Limiter;
use super::metrics::BlockMetrics;
use super::pending::{PendingRequest, Prepared, RateLimitCharge, RequestProgress};
use super::profile::DiskProfile;
use super::request::{Operation, Request, Status};
use super::sata::Controller;
use super::state::{CapacityChange, VERSION_2_TRANSFER_BYTES};
use crate::lease::quiesce::DiskGate;
use crate::memory::GuestMemory;
use crate::virtio::{DeviceQueue, QueueError};

/// The limit on the total size of the bounce buffers for unaligned requests.
const MAX_BOUNCE_BYTES: u64 = MAX_REQUEST_BYTES;

/// The virtqueues that a driver has enabled.
pub(super) struct Virtqueues {
    /// By request queue number.
    pub(super) requests: Vec<Option<DeviceQueue>>,
    /// The virtio-scsi control queue.
    pub(super) control: Option<DeviceQueue>,
    /// The virtio-scsi event queue, if the driver accepts capacity change events.
    pub(super) events: Option<DeviceQueue>,
}

/// The currently open backend.
struct OpenBackend {
    backend: Box<dyn Backend>,
    /// Alignment of O_DIRECT, if it is in use.
    direct_alignment: Option<usize>,
}

/// The device side of a disk.
pub struct Engine {
    name: String,
    geometry: Geometry,
    scsi_identity: ScsiIdentity,
    forwarder: ScsiForwarder,
    on_error: OnError,
    limiter: Option<Limiter>,
    gate: Arc<DiskGate>,
    metrics: Arc<BlockMetrics>,
    open: Option<OpenBackend>,
    profile: DiskProfile,
    queues: RequestQueues,
    /// The virtio-scsi control queue.
    control: Option<DeviceQueue>,
    /// The virtio-scsi event queue.
    events: Option<DeviceQueue>,
    capacity_change: CapacityChange,
    /// The source of requests of a SATA disk, which has no queues.
    sata: Option<Arc<Controller>>,
    /// The driver does not flush, so each write must be durable at completion.
    write_through: bool,
    slots: Vec<Option<Box<PendingRequest>>>,
    free_slots: Vec<usize>,
    parked_slots: VecDeque<usize>,
    failed_slots: VecDeque<usize>,
    /// The fault that must pause the guest, until the thread collects it.
    fault: Option<DiskFault>,
    in_flight: usize,
    /// The requests in flight that a reset has canceled.
    orphan_count: usize,
    /// A virtio-scsi task management request waits for the requests in progress.
    is_task_management_waiting: bool,
    bounce_bytes: u64,
    /// The data buffers of all requests that have a slot.
    pending_buffers: usize,
    /// A write has left data in the page cache, or metadata in the backend, since the last drain.
    has_unflushed_writes: bool,
    /// A write began after the last flush of a drain did, which happens if the guest resumes before that flush ends.
    written_since_flush: bool,
    draining: Option<Drain>,
    lease_expiry: LeaseExpiry,
    /// The time of the last call to `serve` or `reap`.
    now: Duration,
    /// The guest has sent a request that needs version 3 of the [saved state](super::state). A device reset does not
    /// clear this, because the same driver usually starts the device again.
    pub(super) has_large_requests: Arc<AtomicBool>,
}

/// The state in which [`Engine::serve`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServeOutcome {
    /// Nothing to do before the next doorbell or completion.
    Idle,
    /// Requests wait for the gate.
    Stalled,
    /// Requests must wait this long, for the rate limit or for the retry of a reservation conflict.
    Throttled(Duration),
}

impl Engine {
    pub fn new(config: &BlockConfig, geometry: Geometry, gate: Arc<DiskGate>, metrics: Arc<BlockMetrics>) -> Self {
        let size = usize::from(QUEUE_SIZE);
        Self {
            name: config.name.clone(),
            geometry,
            scsi_identity: ScsiIdentity::default(),
            forwarder: ScsiForwarder::default(),
            on_error: config.on_error,
            limiter: config.rate_limit.as_ref().and_then(Limiter::new),
            gate,
            metrics,
            open: None,
            profile: DiskProfile::VERSION_1,
            queues: RequestQueues::default(),
            control: None,
            events: None,
            capacity_change: CapacityChange::default(),
            sata: None,
            write_through: false,
            slots: (0..size).map(|_| None).collect(),
            free_slots: (0..size).rev().collect(),
            parked_slots: VecDeque::new(),
            failed_slots: VecDeque::new(),
            fault: None,
            in_flight: 0,
            orphan_count: 0,
            is_task_management_waiting: false,
            bounce_bytes: 0,
            pending_buffers: 0,
            has_unflushed_writes: false,
            written_since_flush: false,
            draining: None,
            lease_expiry: LeaseExpiry::None,
            now: Duration::ZERO,
            has_large_requests: Arc::default(),
        }
    }

    pub(super) fn set_profile(&mut self, profile: DiskProfile) {
        self.profile = profile;
    }

    pub(super) fn with_scsi_identity(mut self, identity: ScsiIdentity) -> Self {
        self.scsi_identity = identity;
        self
    }

    /// Sends all further I/O to `backend`.
    pub fn open(&mut self, backend: Box<dyn Backend>, direct_alignment: Option<usize>) {
        self.draining = None;
        self.lease_expiry = LeaseExpiry::None;
        self.open = Some(OpenBackend { backend, direct_alignment });
        // Waiting requests were prepared for the old file's alignment.
        for slot in self.waiting_slots() {
            self.drop_bounce(slot);
        }
    }

    /// Closes the file, unless the kernel has requests or the disk is frozen.
    pub fn try_close(&mut self) -> bool {
        if self.in_flight == 0 && !self.is_frozen() {
            self.open = None;
        }
        self.open.is_none()
    }

    pub fn backend(&self) -> Option<&dyn Backend> {
        self.open.as_ref().map(|open| &*open.backend)
    }

    pub fn activate(&mut self, queue: DeviceQueue, control: Option<DeviceQueue>, write_through: bool) {
        self.activate_queues(Virtqueues { requests: vec![Some(queue)], control, events: None }, write_through);
    }

    pub(super) fn activate_queues(&mut self, queues: Virtqueues, write_through: bool) {
        self.queues = RequestQueues::new(queues.requests);
        self.control = queues.control;
        self.events = queues.events;
        self.write_through = write_through;
    }

    /// Drops the driver's queues. Submitted requests continue until [`in_flight`](Self::in_flight) is zero.
    pub fn reset(&mut self) {
        self.stop_serving();
        for pending in self.slots.iter_mut().flatten() {
            self.orphan_count += usize::from(!pending.is_orphan);
            pending.is_orphan = true;
        }
        self.cancel();
        self.publish_gauges();
    }

    /// Stops serving after a protocol violation. Requests in flight continue, but get no response.
    pub fn stop_serving(&mut self) {
        self.queues = RequestQueues::default();
        self.forwarder.take_all();
        self.control = None;
        self.is_task_management_waiting = false;
        self.events = None;
        self.capacity_change = CapacityChange::default();
        for slot in self.waiting_slots() {
            self.release(slot);
        }
        self.parked_slots.clear();
        self.forwarder.conflicts.clear();
        self.failed_slots.clear();
        self.publish_gauges();
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether the guest must be paused: see [`DiskFaults::set_reset_waiting`](super::DiskFaults::set_reset_waiting).
    pub(super) fn is_reset_waiting(&self) -> bool {
        // The guest cannot observe the requests of an unplugged SATA disk, because they use bounce buffers.
        (self.orphan_count > 0 && self.sata.as_ref().is_none_or(|controller| controller.is_attached()))
            || (self.is_task_management_waiting && self.in_flight > 0)
    }

    /// The slots of the requests that are not in flight.
    fn waiting_slots(&self) -> Vec<usize> {
        let conflicts = self.forwarder.conflicts.iter().map(|conflict| &conflict.slot);
        self.parked_slots.iter().chain(&self.failed_slots).chain(conflicts).copied().collect()
    }

    /// Submits parked requests and those in the rings, as far as the gate, the rate limit and memory allow. `now` is
    /// measured from any fixed origin.
    pub fn serve(&mut self, now: Duration) -> Result<ServeOutcome, QueueError> {
        self.now = now;
        self.cancel_for_sata();
        let has_work = self.queues.count() > 0 || self.sata.is_some() || !self.parked_slots.is_empty();
        // After a storage error, submit nothing until a retry is requested.
        if !has_work || !self.failed_slots.is_empty() {
            return Ok(ServeOutcome::Idle);
        }
        let gate = Arc::clone(&self.gate);
        // Held for the whole batch, so that closing the gate waits until the batch is submitted.
        let Some(_guard) = gate.try_enter().filter(|_| self.open.is_some()) else {
            return Ok(ServeOutcome::Stalled);
        };
        // The gate is open again, so any drain is over.
        self.draining = None;
        self.retry_conflicts();
        let mut outcome = Ok(None);
        while let Some(slot) = self.parked_slots.pop_front() {
            outcome = Ok(self.start(slot, now));
            if let Ok(Some(_)) = outcome {
                self.parked_slots.push_front(slot);
                break;
            }
        }
        if let Some(controller) = self.sata.clone().filter(|_| self.parked_slots.is_empty()) {
            outcome = Ok(self.take_from_sata(&controller, now));
        } else if self.parked_slots.is_empty() {
            outcome = match self.send_event().and_then(|()| self.serve_task_management()) {
                Ok(true) => self.take_from_rings(now),
                Ok(false) => Ok(None),
                Err(error) => Err(error),
            };
        } else if let Err(error) = self.serve_task_management() {
            outcome = Err(error);
        }
        self.send_forwarded();
        self.submit_queued();
        self.publish_gauges();
        let notified = self.queues.notify();
        let outcome = outcome.and_then(|wait_reason| notified.map(|()| wait_reason));
        outcome.map(|wait_reason| {
            wait_reason
                .or_else(|| self.next_conflict_retry().map(ServeOutcome::Throttled))
                .unwrap_or(ServeOutcome::Idle)
        })
    }

    /// Assigns a slot to a request, and starts or parks it.
    fn accept(&mut self, queue: u16, request: Request, memory: GuestMemory, now: Duration) -> Option<ServeOutcome> {
        let slot = self.free_slots.pop()?;
        if request.data.len() > VERSION_2_TRANSFER_BYTES {
            self.has_large_requests.store(true, Ordering::SeqCst);
        }
        self.pending_buffers += request.data.count();
        let pending = PendingRequest::new(queue, request, memory, self.write_through);
        self.slots[slot] = Some(Box::new(PendingRequest { received_at: Some(now), ..pending }));
        let wait_reason = self.start(slot, now);
        if wait_reason.is_some() {
            self.parked_slots.push_back(slot);
        }
        wait_reason
    }

    /// Charges a request's next part to the rate limit, once. Returns the delay if it must wait.
    fn charge_rate_limit(&mut self, slot: usize, now: Duration) -> Option<ServeOutcome> {
        let limiter = self.limiter.as_mut()?;
        let pending = self.slots[slot].as_mut()?;
        let bytes = match (pending.rate_limit_charge, pending.request.operation) {
            // A flush is free: the guest does not choose its size, and the writes that it waits for were charged.
            (RateLimitCharge::Charged, _) | (_, Operation::Flush) => return None,
            (_, Operation::Discard { .. }) => 0,
            (_, Operation::Read { .. } | Operation::Write { .. } | Operation::Zero { .. }) => {
                let part = pending.next_part();
                part.end - part.start
            }
        };
        match (limiter.try_consume(now, bytes), pending.rate_limit_charge) {
            (Ok(()), charge) => {
                if let RateLimitCharge::ThrottledSince(since) = charge {
                    let throttled_us = now.saturating_sub(since).as_micros();
                    self.metrics.throttled_us.add(u64::try_from(throttled_us).unwrap_or(u64::MAX));
                }
                pending.rate_limit_charge = RateLimitCharge::Charged;
                None
            }
            (Err(wait), charge) => {
                if charge == RateLimitCharge::Uncharged {
                    self.metrics.throttled.add(1);
                    pending.rate_limit_charge = RateLimitCharge::ThrottledSince(now);
                }
                Some(ServeOutcome::Throttled(wait))
            }
        }
    }

    /// Queues a request for the kernel. Returns the reason if it must wait.
    fn start(&mut self, slot: usize, now: Duration) -> Option<ServeOutcome> {
        let wait_reason = self.charge_rate_limit(slot, now);
        if wait_reason.is_some() {
            return wait_reason;
        }
        let Some(open) = self.open.as_mut() else {
            return Some(ServeOutcome::Stalled);
        };
        let pending = self.slots[slot].as_mut()?;
        let bounce_budget = MAX_BOUNCE_BYTES.saturating_sub(self.bounce_bytes);
        // A function level reset ends after 100 ms even if storage stalls (PCI Express Base 6.6.2), and the guest then
        // reuses its buffers. So the kernel never gets those of a SATA disk.
        match pending.prepare(open.direct_alignment, self.sata.is_some(), bounce_budget) {
            Prepared::Ready { bounced_bytes } => {
                self.bounce_bytes += bounced_bytes;
                if bounced_bytes > 0 {
                    self.metrics.bounced.add(1);
                }
            }
            Prepared::BounceLimitReached => return Some(ServeOutcome::Stalled),
            Prepared::Unusable => {
                // The guest or the VMM caused this, not the storage, so the error policy does not apply.
                let result = self.finish(slot, Status::IoError);
                self.log_lost_response(result);
                return None;
            }
        }
        let pending = self.slots[slot].as_mut()?;
        let is_write = !matches!(pending.request.operation, Operation::Read { .. } | Operation::Flush);
        // SAFETY: the slot keeps list, bounce buffer and guest memory until its completion was reaped, and the
        // engine's owner does not drop it before (see `Engine::drop_or_leak`).
        match unsafe { open.backend.start(slot as RequestId, pending.io()) } {
            Ok(()) => {
                pending.in_flight = true;
                self.in_flight += 1;
                self.has_unflushed_writes |=
                    is_write && (open.direct_alignment.is_none() || open.backend.caches_metadata());
                self.written_since_flush |= is_write;
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Some(ServeOutcome::Stalled),
            Err(error) => {
                tracing::warn!(%error, "cannot queue a disk request for the kernel");
                let result = self.handle_failure(slot, libc::EIO);
                self.log_lost_response(result);
            }
        }
        None
    }

    fn log_lost_response(&self, result: Result<(), QueueError>) {
        if let Err(error) = result {
            tracing::warn!(disk = %self.name, %error, "cannot return a failed request to the driver");
        }
    }

    fn submit_queued(&mut self) {
        if let Some(open) = self.open.as_mut()
            && let Err(error) = open.backend.submit()
        {
            // Nothing is lost: the requests stay queued in the ring and are retried with the next submit.
            tracing::warn!(%error, "cannot submit disk requests to the kernel");
        }
    }

    /// Processes completions and notifies the driver. An error is a protocol violation by the driver.
    pub fn reap(&mut self, now: Duration) -> Result<(), QueueError> {
        self.now = now;
        let mut completions = Vec::new();
        if let Some(open) = self.open.as_mut() {
            open.backend.reap(&mut completions);
        }
        let mut first_error = self.receive_forwarded();
        for completion in completions {
            let result = self.handle_completion(completion);
            if first_error.is_ok() {
                first_error = result;
            }
        }
        let notified = self.queues.notify();
        first_error = first_error.and(notified);
        self.advance_drain();
        self.publish_gauges();
        first_error
    }

    fn handle_completion(&mut self, completion: Completion) -> Result<(), QueueError> {
        if completion.token == DRAIN_FLUSH {
            self.in_flight = self.in_flight.saturating_sub(1);
            if let Some(drain) = self.draining.as_mut() {
                drain.flushing = false;
                drain.flush_failed = completion.result < 0;
            }
            if completion.result < 0 {
                self.freeze_if_unflushed();
            } else {
                self.has_unflushed_writes &= self.written_since_flush;
            }
            return Ok(());
        }
        let slot = completion.token as usize;
        let Some(pending) = self.slots.get_mut(slot).and_then(Option::as_mut) else {
            return Ok(());
        };
        if !std::mem::take(&mut pending.in_flight) {
            return Ok(());
        }
        self.in_flight -= 1;
        // Mark the pages first, regardless of the result: a failed, canceled or orphaned read may have written some
        // data, and migration copies only marked pages.
        let is_mapped = pending.mark_written();
        if pending.is_orphan {
            self.release(slot);
            return Ok(());
        }
        match pending.advance(completion.result) {
            RequestProgress::Failed(errno) => self.handle_failure(slot, errno),
            RequestProgress::End(Status::Ok) if !is_mapped => self.finish(slot, Status::IoError),
            RequestProgress::Park => {
                self.park(slot);
                if let Some(drain) = self.draining.as_mut() {
                    drain.cancelled += 1;
                }
                Ok(())
            }
            RequestProgress::Resubmit => {
                if pending.is_part_complete() {
                    if !pending.copy_bounce_to_guest(self.sata.as_deref()) {
                        return self.finish(slot, Status::IoError);
                    }
                    self.drop_bounce(slot);
                }
                // The resubmission passes through the gate like any other; a closed gate keeps the request parked.
                self.park(slot);
                Ok(())
            }
            RequestProgress::End(status) => {
                if let Some(drain) = self.draining.as_mut() {
                    drain.completed += 1;
                }
                self.finish(slot, status)
            }
        }
    }

    /// Parks a request that was in flight. One that holds a bounce buffer goes first, because a waiting request blocks
    /// later ones, and may be waiting for that memory.
    fn park(&mut self, slot: usize) {
        if self.slots[slot].as_ref().is_some_and(|pending| pending.buffers.bounce.is_some()) {
            self.parked_slots.push_front(slot);
        } else {
            self.parked_slots.push_back(slot);
        }
    }

    fn drop_bounce(&mut self, slot: usize) {
        if let Some(pending) = self.slots[slot].as_mut() {
            self.bounce_bytes -= pending.drop_buffers();
        }
    }

    fn release(&mut self, slot: usize) -> Option<Box<PendingRequest>> {
        self.drop_bounce(slot);
        let pending = self.slots[slot].take()?;
        self.orphan_count -= usize::from(pending.is_orphan);
        self.pending_buffers -= pending.request.data.count();
        self.free_slots.push(slot);
        Some(pending)
    }

    /// Called when the thread exits. Memory that the kernel may still write must stay mapped until the process exits.
    pub fn drop_or_leak(self) {
        if self.in_flight > 0 {
            std::mem::forget(self);
        }
    }
}
