//! Saves and restores the requests that were popped from the ring but not completed.

use super::{Engine, Pending};
use crate::devices::block::request::Request;
use crate::memory::GuestMemory;
use crate::virtio::DeviceQueue;
use crate::virtio::device::QueuePosition;

/// A disk's queue positions and pending requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// `None` without a driver.
    pub position: Option<QueuePosition>,
    /// The position of the control queue, if any.
    pub control: Option<QueuePosition>,
    /// In submission order.
    pub pending: Vec<Request>,
}

impl Engine {
    /// Returns the queue state, or `None` while requests are in flight. Held requests are retried wherever the guest
    /// resumes. Any part that was already executed is repeated, because the driver has not seen its result.
    pub fn standing(&self) -> Option<Standing> {
        if self.in_flight > 0 {
            return None;
        }
        let waiting = self.held.iter().chain(&self.parked);
        let pending = waiting.filter_map(|slot| Some(self.slots[*slot].as_ref()?.request.clone())).collect();
        let position = |queue: &Option<DeviceQueue>| queue.as_ref().map(DeviceQueue::position);
        Some(Standing { position: position(&self.queue), control: position(&self.control), pending })
    }

    /// Restores the requests of a saved guest after activation. The caller has validated them.
    pub fn adopt(&mut self, requests: Vec<Request>) {
        let Some(queue) = self.queue.as_mut() else {
            return;
        };
        let memory: GuestMemory = queue.memory().clone();
        for request in requests {
            let Some(slot) = self.free.pop() else {
                break;
            };
            queue.adopt(1);
            self.pending_buffers += request.data.count();
            self.slots[slot] = Some(Box::new(Pending::new(request, memory.clone(), self.write_through)));
            self.parked.push_back(slot);
        }
        self.publish();
    }
}
