//! Connects the driver's rings to a device of the VMM, in place of the PCI transport.

use std::sync::Arc;

use anyhow::{Result, ensure};
use virtio_queue::{Queue, QueueT};
use vm_memory::GuestAddress;
use vmm::virtio::{Activation, ActiveQueue, VirtioDevice, VirtioInterrupt};
use vmm_sys_util::eventfd::EventFd;

use crate::ram::Ram;
use crate::ring::{RING_FEATURES, RING_SIZE, Ring};

/// One eventfd per queue, like the irqfds of MSI-X.
struct Interrupts(Vec<EventFd>);

impl VirtioInterrupt for Interrupts {
    fn queue_used(&self, index: u16) {
        // If the write fails, the driver times out.
        let _ = self.0[usize::from(index)].write(1);
    }

    fn config_changed(&self) {}

    fn needs_reset(&self) {
        eprintln!("the device reports a driver error and has stopped");
    }
}

/// Activates `device` with the given device features. `rings` are in queue order.
pub(crate) fn activate(device: &dyn VirtioDevice, ram: &Ram, rings: &[&Ring], features: u64) -> Result<()> {
    let missing = features & !device.features();
    ensure!(missing == 0, "the device does not offer the features {missing:#x}");
    let (mut queues, mut interrupts) = (Vec::new(), Vec::new());
    for ring in rings {
        let mut queue = Queue::new(RING_SIZE)?;
        queue.try_set_desc_table_address(GuestAddress(ring.descriptors))?;
        queue.try_set_avail_ring_address(GuestAddress(ring.avail))?;
        queue.try_set_used_ring_address(GuestAddress(ring.used))?;
        queue.set_event_idx(true);
        queue.set_ready(true);
        queues.push(Some(ActiveQueue { queue, kick: ring.kick.try_clone()? }));
        interrupts.push(ring.interrupt.try_clone()?);
    }
    let (memory, interrupt) = (ram.memory().clone(), Arc::new(Interrupts(interrupts)));
    Ok(device.activate(Activation { memory, features: features | RING_FEATURES, queues, interrupt })?)
}
