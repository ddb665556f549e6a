//! The controller's locked state, which vCPU threads and the disk thread share, and its interrupt.

use std::sync::Mutex;

use super::port::Port;
use crate::devices::block::config::Geometry;
use crate::devices::block::request::{Request, Status};
use crate::memory::GuestMemory;
use crate::pci::config_space::{ConfigSpace, command, register};
use crate::pci::intx::Pin;
use crate::pci::msi::Msi;
use crate::sync::locked;

/// The lock is never held during disk I/O.
pub struct Controller(Mutex<State>);

pub(super) struct State {
    pub space: ConfigSpace,
    pub port: Port,
    /// `None` once the PCI function is dropped. The disk thread can outlive it on hung storage, and must not keep the
    /// vector or drive the pin of the slot's next device.
    pub interrupts: Option<(Msi, Option<Pin>)>,
}

impl Controller {
    pub(super) fn new(state: State) -> Self {
        Self(Mutex::new(state))
    }

    pub(super) fn read<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        read(&locked(&self.0))
    }

    /// Modifies the state, then updates the interrupt.
    pub(super) fn update<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = locked(&self.0);
        let result = change(&mut state);
        state.update_interrupt();
        result
    }

    /// Returns the next request for the engine. The caller must hold a pass of the disk gate.
    pub fn next_request(&self, disk: &Geometry) -> Option<Request> {
        self.update(|state| state.port.next_request(disk))
    }

    pub fn memory(&self) -> GuestMemory {
        self.read(|state| state.port.memory.clone())
    }

    /// Reports the end of the request with this [`Request::head`].
    pub fn complete(&self, head: u16, status: Status) {
        self.update(|state| state.port.complete(head as u8, status));
    }

    /// Whether the engine must cancel all requests, and then call [`finish_cancellation`](Self::finish_cancellation).
    pub fn is_canceling(&self) -> bool {
        self.read(|state| state.port.is_canceling())
    }

    pub fn finish_cancellation(&self) {
        self.update(|state| state.port.finish_cancellation());
    }
}

impl State {
    /// Applies a change of the configuration space.
    pub fn apply_config(&mut self) {
        self.port.set_bus_master(self.space.u16(register::COMMAND) & command::BUS_MASTER != 0);
        if let Some((msi, _)) = &mut self.interrupts {
            msi.follow(&self.space);
        }
    }

    fn update_interrupt(&mut self) {
        let Some((msi, pin)) = &self.interrupts else { return };
        if self.port.take_msi() {
            msi.trigger();
        }
        if let Some(pin) = pin {
            let is_disabled = msi.is_enabled() || self.space.u16(register::COMMAND) & command::INTX_DISABLE != 0;
            pin.hold(self.port.is_interrupting() && !is_disabled);
        }
    }
}
