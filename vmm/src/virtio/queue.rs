//! The device side of a virtqueue.

use std::num::Wrapping;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use virtio_bindings::virtio_ring::VRING_AVAIL_F_NO_INTERRUPT;
use virtio_queue::{Queue, QueueOwnedT, QueueT};
use vm_memory::{Bytes, GuestAddress};

use super::chain::{Chain, ChainError};
use super::device::{Activation, QueuePosition, VirtioInterrupt};
use crate::event_notifier::EventNotifier;
use crate::memory::GuestMemory;

/// The driver violated the ring protocol. The device stops and needs a reset.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    #[error("queue {index}: the ring is not usable: {source}")]
    Ring { index: u16, source: virtio_queue::Error },
    #[error("queue {index}: more requests are in flight than the ring has entries")]
    Overrun { index: u16 },
    #[error("queue {index}")]
    Chain {
        index: u16,
        #[source]
        source: ChainError,
    },
}

/// A queue that serves one device: pops checked chains, returns them, interrupts when the driver wants it.
pub struct DeviceQueue {
    index: u16,
    queue: Queue,
    memory: GuestMemory,
    interrupt: Arc<dyn VirtioInterrupt>,
    max_buffers: usize,
    outstanding: u16,
    /// The used index at the last notification check.
    notified: Wrapping<u16>,
}

/// Offsets in the rings (virtio 1.2, 2.7.6 and 2.7.8).
const AVAIL_RING: u64 = 4;
const USED_RING: u64 = 4;
const USED_ELEMENT_BYTES: u64 = 8;

impl Activation {
    /// Takes a queue and its doorbell. Returns `None` if the driver did not enable it. See [`DeviceQueue::new`] for
    /// `max_buffers`.
    pub fn take(&mut self, index: u16, max_buffers: usize) -> Option<(DeviceQueue, Arc<EventNotifier>)> {
        let active = self.queues.get_mut(usize::from(index))?.take()?;
        let (memory, interrupt) = (self.memory.clone(), Arc::clone(&self.interrupt));
        let queue = DeviceQueue::new(index, active.queue, memory, interrupt, max_buffers);
        Some((queue, Arc::new(active.kick.into())))
    }
}

impl DeviceQueue {
    /// `max_buffers` bounds one chain, which an indirect table could make longer than the ring.
    pub fn new(
        index: u16,
        queue: Queue,
        memory: GuestMemory,
        interrupt: Arc<dyn VirtioInterrupt>,
        max_buffers: usize,
    ) -> Self {
        let notified = Wrapping(queue.next_used());
        Self { index, queue, memory, interrupt, max_buffers, outstanding: 0, notified }
    }

    pub fn memory(&self) -> &GuestMemory {
        &self.memory
    }

    /// The queue's index in the device.
    pub fn index(&self) -> u16 {
        self.index
    }

    pub fn size(&self) -> u16 {
        self.queue.size()
    }

    /// Chains that were popped and not returned.
    pub fn outstanding(&self) -> u16 {
        self.outstanding
    }

    /// The next request, or `None` when the ring is empty.
    pub fn pop(&mut self) -> Result<Option<Chain>, QueueError> {
        let index = self.index;
        let mut available = self.queue.iter(&self.memory).map_err(|source| QueueError::Ring { index, source })?;
        let Some(chain) = available.next() else {
            return Ok(None);
        };
        // This bounds a driver that keeps offering a head that is already in flight.
        if self.outstanding >= self.queue.size() {
            return Err(QueueError::Overrun { index });
        }
        let chain =
            Chain::read(chain, &self.memory, self.max_buffers).map_err(|source| QueueError::Chain { index, source })?;
        self.outstanding += 1;
        Ok(Some(chain))
    }

    /// The next request. If the ring is empty, enables doorbell notifications.
    pub fn pop_or_wait(&mut self) -> Result<Option<Chain>, QueueError> {
        loop {
            let chain = self.pop()?;
            if chain.is_some() || !self.enable_doorbell()? {
                return Ok(chain);
            }
        }
    }

    /// Completes a chain with the number of bytes written to it.
    pub fn complete(&mut self, head: u16, written: u32) -> Result<(), QueueError> {
        self.outstanding = self.outstanding.saturating_sub(1);
        self.queue.add_used(&self.memory, head, written).map_err(|source| self.ring_error(source))
    }

    /// Completes several chains atomically. A frame that spans several buffers needs this (virtio 1.2, 5.1.6.4),
    /// because a driver that sees the first buffer expects the others.
    pub fn complete_together(&mut self, used: &[(u16, u32)]) -> Result<(), QueueError> {
        let Some(((last, written), others)) = used.split_last() else {
            return Ok(());
        };
        let size = self.queue.size();
        let first = self.queue.next_used();
        for (at, (head, written)) in (0u16..).zip(others) {
            let place = u64::from(first.wrapping_add(at) % size) * USED_ELEMENT_BYTES;
            let address = GuestAddress(self.queue.used_ring() + USED_RING + place);
            let element = u64::from(*head) | u64::from(*written) << 32;
            self.memory
                .write_obj(element.to_le(), address)
                .map_err(|source| self.ring_error(virtio_queue::Error::GuestMemory(source)))?;
        }
        // Completing the last chain publishes the used index for all of them.
        self.queue.set_next_used(first.wrapping_add(others.len() as u16));
        self.outstanding = self.outstanding.saturating_sub(others.len() as u16);
        self.complete(*last, *written)
    }

    /// Interrupts the driver, unless it has suppressed notifications.
    pub fn notify(&mut self) -> Result<(), QueueError> {
        if self.is_interrupt_wanted().map_err(|source| self.ring_error(source))? {
            self.interrupt.queue_used(self.index);
        }
        Ok(())
    }

    /// Replaces `Queue::needs_notification`, which counts calls of `add_used` and would miss chains that were completed
    /// together.
    fn is_interrupt_wanted(&mut self) -> Result<bool, virtio_queue::Error> {
        let used = Wrapping(self.queue.next_used());
        let before = std::mem::replace(&mut self.notified, used);
        // Completions must be visible before the driver's suppression state is read.
        fence(Ordering::SeqCst);
        let avail = self.queue.avail_ring();
        let load = |address: u64| -> Result<u16, virtio_queue::Error> {
            let value = self.memory.load(GuestAddress(address), Ordering::Relaxed);
            value.map(u16::from_le).map_err(virtio_queue::Error::GuestMemory)
        };
        if self.queue.event_idx_enabled() {
            let event = Wrapping(load(avail + AVAIL_RING + 2 * u64::from(self.queue.size()))?);
            // Whether the driver's event index was passed since the last time (virtio 1.2, 2.7.10.1).
            return Ok(used - event - Wrapping(1) < used - before);
        }
        Ok(load(avail)? & VRING_AVAIL_F_NO_INTERRUPT as u16 == 0)
    }

    /// Re-enables doorbell notifications. Returns true if requests arrived meanwhile, so the caller must pop again.
    pub fn enable_doorbell(&mut self) -> Result<bool, QueueError> {
        self.queue.enable_notification(&self.memory).map_err(|source| self.ring_error(source))
    }

    pub fn disable_doorbell(&mut self) -> Result<(), QueueError> {
        self.queue.disable_notification(&self.memory).map_err(|source| self.ring_error(source))
    }

    /// Counts chains that were popped before the guest was saved as in flight.
    pub fn adopt(&mut self, chains: u16) {
        self.outstanding = self.outstanding.saturating_add(chains);
    }

    pub fn position(&self) -> QueuePosition {
        QueuePosition { next_avail: self.queue.next_avail(), next_used: self.queue.next_used() }
    }

    fn ring_error(&self, source: virtio_queue::Error) -> QueueError {
        QueueError::Ring { index: self.index, source }
    }
}
