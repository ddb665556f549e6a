//! Changes a disk's capacity, and reports the change to a virtio-scsi driver.

use vmm_control::DiskBus;

use super::Engine;
use crate::devices::block::state::CapacityChange;
use crate::devices::block::virtio_scsi::event;
use crate::virtio::QueueError;

impl Engine {
    /// Returns whether the size changed.
    pub fn resize(&mut self, sectors: u64) -> bool {
        let has_changed = std::mem::replace(&mut self.geometry.capacity_sectors, sectors) != sectors;
        // A driver that starts later reads the new capacity anyway.
        let has_driver = self.queues.count() > 0;
        if has_changed && has_driver && self.geometry.bus == DiskBus::Scsi && self.profile.reports_capacity_change {
            self.capacity_change = CapacityChange { unit_attention: true, event: self.events.is_some() };
        }
        has_changed
    }

    /// Sends the pending event, if the driver has supplied a buffer. Otherwise its next doorbell triggers a retry.
    pub(super) fn send_event(&mut self) -> Result<(), QueueError> {
        let Some(queue) = self.events.as_mut().filter(|_| self.capacity_change.event) else {
            return Ok(());
        };
        let Some(chain) = queue.pop_or_wait()? else {
            return Ok(());
        };
        let written = event::write_capacity_change(&chain, queue.memory())
            .map_err(|source| QueueError::Chain { index: queue.index(), source })?;
        self.capacity_change.event = false;
        queue.complete(chain.head, written)?;
        queue.notify()
    }
}
