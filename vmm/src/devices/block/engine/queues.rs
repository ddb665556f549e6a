//! Takes requests from the request queues in round-robin order.
//!
//! All queues share the engine's slots and its rate limit. The turn passes on after each request and is remembered
//! between batches, so a busy queue cannot starve another, even if only one request can start at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use vmm_control::DiskBus;

use super::{Engine, ServeOutcome};
use crate::devices::block::config::QUEUE_SIZE;
use crate::devices::block::request::{self, ParsedRequest};
use crate::devices::block::state::VERSION_2_CHAIN_BUFFERS;
use crate::devices::block::virtio_scsi;
use crate::devices::block::virtio_scsi::forwarded::ForwardedCommand;
use crate::memory::GuestMemory;
use crate::virtio::{Chain, DeviceQueue, QueueError};

/// Requests per submission. If a whole ring is submitted at once, it also completes at once, and the storage is idle
/// while the driver refills it. In `make bench`, 4 and 8 are equally fast, and smaller batches cost more CPU time.
const SUBMIT_BATCH_SIZE: usize = 8;

pub(super) struct RequestQueue {
    pub(super) ring: DeviceQueue,
    /// There are completions of which the driver has not been notified.
    pub(super) needs_notification: bool,
    /// The current batch has emptied the ring and enabled its doorbell.
    is_exhausted: bool,
}

/// The request queues by number. Firmware and old drivers enable only the first.
#[derive(Default)]
pub(super) struct RequestQueues {
    queues: Vec<Option<RequestQueue>>,
    /// The queue whose turn is next.
    next: u16,
}

impl RequestQueues {
    pub(super) fn new(rings: Vec<Option<DeviceQueue>>) -> Self {
        let queue = |ring| RequestQueue { ring, needs_notification: false, is_exhausted: false };
        Self { queues: rings.into_iter().map(|ring| ring.map(queue)).collect(), next: 0 }
    }

    /// Includes the queues that are not enabled. Zero without a driver.
    pub(super) fn count(&self) -> u16 {
        self.queues.len() as u16
    }

    pub(super) fn get_mut(&mut self, number: u16) -> Option<&mut RequestQueue> {
        self.queues.get_mut(usize::from(number))?.as_mut()
    }

    pub(super) fn rings(&self) -> impl Iterator<Item = &DeviceQueue> {
        self.queues.iter().flatten().map(|queue| &queue.ring)
    }

    /// Interrupts the driver for each queue that has new completions.
    pub(super) fn notify(&mut self) -> Result<(), QueueError> {
        for queue in self.queues.iter_mut().flatten() {
            if std::mem::take(&mut queue.needs_notification) {
                queue.ring.notify()?;
            }
        }
        Ok(())
    }

    fn begin_batch(&mut self) {
        self.queues.iter_mut().flatten().for_each(|queue| queue.is_exhausted = false);
    }

    /// Pops from the next queue that has a request. After `None`, the doorbells of all queues are enabled.
    fn pop(&mut self) -> Result<Option<PoppedChain>, QueueError> {
        let (first, count) = (self.next, self.count());
        for request_queue_number in (first..count).chain(0..first) {
            let Some(queue) = self.get_mut(request_queue_number).filter(|queue| !queue.is_exhausted) else {
                continue;
            };
            queue.ring.disable_doorbell()?;
            let Some(chain) = queue.ring.pop_or_wait()? else {
                queue.is_exhausted = true;
                continue;
            };
            let popped = PoppedChain {
                request_queue_number,
                virtqueue_index: queue.ring.index(),
                memory: queue.ring.memory().clone(),
                chain,
            };
            self.next = (request_queue_number + 1) % count;
            return Ok(Some(popped));
        }
        Ok(None)
    }
}

struct PoppedChain {
    /// The number of the request queue, and its virtqueue index.
    request_queue_number: u16,
    virtqueue_index: u16,
    memory: GuestMemory,
    chain: Chain,
}

impl Engine {
    /// Returns the reason for stopping, if any. Requests start in the order in which they are popped, so a waiting
    /// request blocks later ones of every queue.
    pub(super) fn take_from_rings(&mut self, now: Duration) -> Result<Option<ServeOutcome>, QueueError> {
        self.queues.begin_batch();
        for popped_count in 0..=usize::from(self.queues.count()) * usize::from(QUEUE_SIZE) {
            if popped_count > 0 && popped_count % SUBMIT_BATCH_SIZE == 0 {
                self.submit_queued();
            }
            let is_full = self.free_slots.is_empty() || self.pending_buffers >= self.profile.max_pending_buffers;
            // A policy may have stopped the disk within this loop.
            if is_full || !self.failed_slots.is_empty() {
                return Ok(None);
            }
            let Some(PoppedChain { request_queue_number: queue_number, virtqueue_index, memory, chain }) =
                self.queues.pop()?
            else {
                return Ok(None);
            };
            if chain.readable.count() + chain.writable.count() > VERSION_2_CHAIN_BUFFERS {
                self.has_large_requests.store(true, Ordering::SeqCst);
            }
            if self.is_passthrough()
                && let Some(command) = ForwardedCommand::parse(&chain, &memory)
            {
                self.forward(queue_number, command)?;
                continue;
            }
            let parsed = match self.geometry.bus {
                DiskBus::Virtio => request::parse(chain, &memory, &self.geometry),
                DiskBus::Scsi | DiskBus::Sata => {
                    let attention = &mut self.capacity_change.unit_attention;
                    virtio_scsi::request::parse_with_identity(
                        chain,
                        &memory,
                        &self.geometry,
                        &self.scsi_identity,
                        attention,
                    )
                }
            };
            match parsed.map_err(|source| QueueError::Chain { index: virtqueue_index, source })? {
                ParsedRequest::Immediate(response) => self.send_response(queue_number, &response)?,
                ParsedRequest::Disk(request) => {
                    let wait_reason = self.accept(queue_number, request, memory, now);
                    if wait_reason.is_some() {
                        return Ok(wait_reason);
                    }
                }
            }
        }
        // The driver keeps refilling a ring with requests that need no I/O. End the batch, so that the completions of
        // the other queues are processed and the gate is released.
        Ok(Some(ServeOutcome::Throttled(Duration::ZERO)))
    }
}
