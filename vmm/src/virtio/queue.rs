//! The device side of a virtqueue.

use std::num::Wrapping;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use virtio_bindings::virtio_ring::VRING_AVAIL_F_NO_INTERRUPT;
use virtio_queue::{Queue, QueueT};
use vm_memory::{GuestAddress, GuestMemoryError};

use super::access;
use super::chain::{Chain, ChainError};
use super::descriptors::Descriptors;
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
    last_notified_used: Wrapping<u16>,
    /// The driver's available index when it was last read. The driver keeps writing to that cache line, so the index is
    /// read again only when these chains are popped.
    avail_index: u16,
    /// Reused to encode used elements.
    used_elements: Vec<[u8; USED_ELEMENT_BYTES]>,
}

/// Offsets in the rings (virtio 1.2, 2.7.6 and 2.7.8).
const RING_INDEX: u64 = 2;
const AVAIL_RING: u64 = 4;
const USED_RING: u64 = 4;
const USED_ELEMENT_BYTES: usize = 8;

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
        let (last_notified_used, avail_index) = (Wrapping(queue.next_used()), queue.next_avail());
        Self {
            index,
            queue,
            memory,
            interrupt,
            max_buffers,
            outstanding: 0,
            last_notified_used,
            avail_index,
            used_elements: Vec::new(),
        }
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
        let Some(head) = self.next_head().map_err(|source| self.ring_error(source))? else {
            return Ok(None);
        };
        // This bounds a driver that keeps offering a head that is already in flight.
        if self.outstanding >= self.queue.size() {
            return Err(QueueError::Overrun { index });
        }
        let descriptors = Descriptors::new(&self.memory, self.queue.desc_table(), self.queue.size(), head);
        let chain = Chain::from_descriptors(head, descriptors, &self.memory, self.max_buffers)
            .map_err(|source| QueueError::Chain { index, source })?;
        self.outstanding += 1;
        Ok(Some(chain))
    }

    /// Consumes the next entry of the available ring.
    fn next_head(&mut self) -> Result<Option<u16>, virtio_queue::Error> {
        let (next, size) = (self.queue.next_avail(), self.queue.size());
        if next == self.avail_index {
            if !self.queue.ready() || self.queue.avail_ring() == 0 {
                return Err(virtio_queue::Error::QueueNotReady);
            }
            // The entries and descriptors below the index must not be read before it.
            let avail_index = self.load_avail(RING_INDEX, Ordering::Acquire)?;
            match avail_index.wrapping_sub(next) {
                0 => return Ok(None),
                added if added > size => return Err(virtio_queue::Error::InvalidAvailRingIndex),
                _ => self.avail_index = avail_index,
            }
        }
        let head = self.load_avail(AVAIL_RING + 2 * u64::from(next % size), Ordering::Relaxed)?;
        self.queue.set_next_avail(next.wrapping_add(1));
        Ok(Some(head))
    }

    fn load_avail(&self, offset: u64, ordering: Ordering) -> Result<u16, virtio_queue::Error> {
        let address = ring_address(self.queue.avail_ring(), offset)?;
        access::load(&self.memory, address, ordering).ok_or_else(|| not_mapped(address))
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
        self.complete_batch(&[(head, written)])
    }

    /// Completes several chains atomically. A frame that spans several buffers needs this (virtio 1.2, 5.1.6.4),
    /// because a driver that sees the first buffer expects the others.
    pub fn complete_batch(&mut self, used: &[(u16, u32)]) -> Result<(), QueueError> {
        self.outstanding = self.outstanding.saturating_sub(used.len() as u16);
        self.publish_used(used).map_err(|source| self.ring_error(source))
    }

    fn publish_used(&mut self, used: &[(u16, u32)]) -> Result<(), virtio_queue::Error> {
        let (ring, size, mut next) = (self.queue.used_ring(), self.queue.size(), self.queue.next_used());
        if used.is_empty() {
            return Ok(());
        }
        if used.iter().any(|(head, _)| *head >= size) {
            return Err(virtio_queue::Error::InvalidDescriptorIndex);
        }
        self.used_elements.clear();
        self.used_elements
            .extend(used.iter().map(|(head, len)| (u64::from(*head) | u64::from(*len) << 32).to_le_bytes()));
        // One write up to the end of the ring and one from its start, because each write also marks its pages dirty.
        let mut rest = &self.used_elements[..];
        while !rest.is_empty() {
            let slot = next % size;
            let (chunk, remainder) = rest.split_at(rest.len().min(usize::from(size - slot)));
            let address = ring_address(ring, USED_RING + u64::from(slot) * USED_ELEMENT_BYTES as u64)?;
            if !access::write(&self.memory, address, chunk.as_flattened()) {
                return Err(not_mapped(address));
            }
            (next, rest) = (next.wrapping_add(chunk.len() as u16), remainder);
        }
        self.queue.set_next_used(next);
        let address = ring_address(ring, RING_INDEX)?;
        if access::store(&self.memory, address, next, Ordering::Release) { Ok(()) } else { Err(not_mapped(address)) }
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
        let last_notified = std::mem::replace(&mut self.last_notified_used, used);
        // Completions must be visible before the driver's suppression state is read.
        fence(Ordering::SeqCst);
        let load = |offset| self.load_avail(offset, Ordering::Relaxed);
        if self.queue.event_idx_enabled() {
            let used_event = Wrapping(load(AVAIL_RING + 2 * u64::from(self.queue.size()))?);
            // Whether the driver's event index was passed since the last time (virtio 1.2, 2.7.10.1).
            return Ok(used - used_event - Wrapping(1) < used - last_notified);
        }
        Ok(load(0)? & VRING_AVAIL_F_NO_INTERRUPT as u16 == 0)
    }

    /// Re-enables doorbell notifications. Returns true if requests arrived meanwhile, so the caller must pop again.
    pub fn enable_doorbell(&mut self) -> Result<bool, QueueError> {
        self.queue.enable_notification(&self.memory).map_err(|source| self.ring_error(source))
    }

    pub fn disable_doorbell(&mut self) -> Result<(), QueueError> {
        self.queue.disable_notification(&self.memory).map_err(|source| self.ring_error(source))
    }

    /// Counts chains that were popped before the guest was saved as in flight.
    pub fn add_restored_chains(&mut self, chains: u16) {
        self.outstanding = self.outstanding.saturating_add(chains);
    }

    pub fn position(&self) -> QueuePosition {
        QueuePosition { next_avail: self.queue.next_avail(), next_used: self.queue.next_used() }
    }

    fn ring_error(&self, source: virtio_queue::Error) -> QueueError {
        QueueError::Ring { index: self.index, source }
    }
}

fn ring_address(ring: u64, offset: u64) -> Result<GuestAddress, virtio_queue::Error> {
    match ring.checked_add(offset) {
        Some(address) => Ok(GuestAddress(address)),
        None => Err(virtio_queue::Error::AddressOverflow),
    }
}

fn not_mapped(address: GuestAddress) -> virtio_queue::Error {
    virtio_queue::Error::GuestMemory(GuestMemoryError::InvalidGuestAddress(address))
}
