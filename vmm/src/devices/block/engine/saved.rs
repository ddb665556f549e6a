//! Saves and restores the requests that were popped from the ring but not completed.

use super::{Engine, PendingRequest};
use crate::devices::block::request::Request;
use crate::devices::block::state::{CapacityChange, UnfinishedWork};
use crate::virtio::DeviceQueue;
use crate::virtio::device::QueuePosition;

/// The queue positions and pending requests of a disk with one request queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueSnapshot {
    /// `None` without a driver.
    pub position: Option<QueuePosition>,
    /// The position of the control queue, if any.
    pub control: Option<QueuePosition>,
    /// In submission order.
    pub pending: Vec<Request>,
}

/// The state of all queues of a disk.
pub(in crate::devices::block) struct QueueState {
    /// The virtqueues in use, each with its index.
    pub(in crate::devices::block) positions: Vec<(u16, QueuePosition)>,
    pub(in crate::devices::block) unfinished: UnfinishedWork,
}

impl Engine {
    /// Returns the queue state, or `None` while requests are in flight. Held requests are retried wherever the guest
    /// resumes. Any part that was already executed is repeated, because the driver has not seen its result.
    pub(in crate::devices::block) fn queue_state(&self) -> Option<QueueState> {
        if self.in_flight > 0 || !self.forwarder.is_idle() {
            return None;
        }
        let waiting = self.failed_slots.iter().chain(&self.parked_slots).filter_map(|slot| self.slots[*slot].as_ref());
        let requests = waiting.map(|pending| (pending.queue, pending.request.clone())).collect();
        let rings = self.queues.rings().chain(&self.control).chain(&self.events);
        Some(QueueState {
            positions: rings.map(|ring| (ring.index(), ring.position())).collect(),
            unfinished: UnfinishedWork { requests, capacity_change: self.capacity_change },
        })
    }

    /// Returns the state of a disk with one request queue, or `None` while requests are in flight.
    pub fn queue_snapshot(&self) -> Option<QueueSnapshot> {
        let pending = self.queue_state()?.unfinished.requests.into_iter().map(|(_, request)| request).collect();
        let position = self.queues.rings().next().map(DeviceQueue::position);
        Some(QueueSnapshot { position, control: self.control.as_ref().map(DeviceQueue::position), pending })
    }

    /// Restores the unfinished work of a saved guest after activation. The caller has validated it.
    pub(in crate::devices::block) fn restore(&mut self, unfinished: UnfinishedWork) {
        self.capacity_change = unfinished.capacity_change;
        for (queue_number, request) in unfinished.requests {
            let Some(queue) = self.queues.get_mut(queue_number) else {
                continue;
            };
            let Some(slot) = self.free_slots.pop() else {
                break;
            };
            queue.ring.add_restored_chains(1);
            self.pending_buffers += request.data.count();
            let memory = queue.ring.memory().clone();
            self.slots[slot] = Some(Box::new(PendingRequest::new(queue_number, request, memory, self.write_through)));
            self.parked_slots.push_back(slot);
        }
        self.publish_gauges();
    }

    /// Restores the requests of a disk with one request queue after activation. The caller has validated them.
    pub fn adopt(&mut self, requests: Vec<Request>) {
        let requests = requests.into_iter().map(|request| (0, request)).collect();
        self.restore(UnfinishedWork { requests, capacity_change: CapacityChange::default() });
    }
}
