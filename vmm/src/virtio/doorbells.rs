//! A device's doorbells (queue notifications). Where they are registered as ioeventfds, KVM handles them without an
//! exit to the VMM.

use std::io;
use std::sync::Arc;

use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use crate::interrupt::{DoorbellAccess, IoEvents};

/// One for each queue.
pub(super) struct Doorbells {
    events: Vec<EventFd>,
    io_events: Arc<dyn IoEvents>,
}

/// The guest addresses of a device's doorbells, while they are mapped.
#[derive(Default)]
pub(super) struct DoorbellAddresses {
    address_for: Option<fn(u64, u16) -> DoorbellAccess>,
    base: Option<u64>,
    /// The doorbells that are registered with KVM.
    registered: Vec<(usize, DoorbellAccess)>,
}

impl DoorbellAddresses {
    /// `place` computes a queue's doorbell from the base address of the registers.
    pub(crate) fn new(address_for: fn(u64, u16) -> DoorbellAccess) -> Self {
        Self { address_for: Some(address_for), ..Self::default() }
    }
}

impl Doorbells {
    pub(crate) fn new(queues: usize, io_events: Arc<dyn IoEvents>) -> io::Result<Self> {
        let events = (0..queues).map(|_| EventFd::new(EFD_NONBLOCK)).collect::<io::Result<_>>()?;
        Ok(Self { events, io_events })
    }

    /// The eventfd that the device waits on for this queue.
    pub(crate) fn event(&self, queue: usize) -> io::Result<EventFd> {
        self.events[queue].try_clone()
    }

    pub(crate) fn ring(&self, queue: usize) {
        if let Some(event) = self.events.get(queue) {
            // Fails only when the counter is full, and then the reader wakes anyway.
            let _ = event.write(1);
        }
    }

    pub(crate) fn ring_all(&self) {
        (0..self.events.len()).for_each(|queue| self.ring(queue));
    }

    /// Moves the doorbells to a new base address, or unregisters them.
    pub(crate) fn relocate(&self, addresses: &mut DoorbellAddresses, base: Option<u64>) {
        if addresses.base == base {
            return;
        }
        addresses.base = base;
        for (queue, bell) in std::mem::take(&mut addresses.registered) {
            if let Err(error) = self.io_events.unregister(bell, &self.events[queue]) {
                tracing::warn!(%error, ?bell, "cannot unregister a doorbell ioeventfd");
            }
        }
        let (Some(base), Some(address_for)) = (base, addresses.address_for) else { return };
        for (queue, event) in self.events.iter().enumerate() {
            let bell = address_for(base, queue as u16);
            // Without an ioeventfd, the write exits to the VMM, which signals the same eventfd: slower, but correct.
            match self.io_events.register(bell, event) {
                Ok(()) => addresses.registered.push((queue, bell)),
                Err(error) => {
                    tracing::warn!(%error, ?bell, "cannot register a doorbell ioeventfd; falling back to slower VM exits")
                }
            }
        }
    }
}
