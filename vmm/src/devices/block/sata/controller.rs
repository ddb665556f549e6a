//! The locked controller, which vCPU threads and the disk thread share.

use std::sync::Mutex;

use super::drive::Drive;
use super::execution::AtaDisk;
use crate::devices::ahci::function::{AhciFunction, GuestResources};
use crate::devices::ahci::hba::Hba;
use crate::devices::ahci::port::Port;
use crate::devices::block::config::Geometry;
use crate::devices::block::request::{Request, Status};
use crate::memory::GuestMemory;
use crate::pci::config_space::ConfigSpace;
use crate::sync::locked;

pub(crate) struct Controller {
    /// The lock is never held during disk I/O.
    function: Mutex<AhciFunction<AtaDisk>>,
    /// The engine needs the memory of a request even if the function is detached right after returning that request.
    memory: GuestMemory,
}

impl AhciFunction<AtaDisk> {
    pub(super) fn port(&self) -> &Port<AtaDisk> {
        self.hba.ports[0].as_ref().expect("the disk is on port 0")
    }

    pub(super) fn port_mut(&mut self) -> &mut Port<AtaDisk> {
        self.hba.ports[0].as_mut().expect("the disk is on port 0")
    }
}

impl Controller {
    pub(super) fn new(space: ConfigSpace, drive: Drive, guest: GuestResources) -> Self {
        let mut hba = Hba { interrupts_enabled: false, ports: Default::default() };
        hba.ports[0] = Some(Port::new(AtaDisk::new(drive)));
        let memory = guest.memory.clone();
        Self { function: Mutex::new(AhciFunction::new(space, hba, guest)), memory }
    }

    pub(super) fn read<R>(&self, read: impl FnOnce(&AhciFunction<AtaDisk>) -> R) -> R {
        read(&locked(&self.function))
    }

    /// Modifies the state, then updates the interrupt.
    pub(super) fn update<R>(&self, change: impl FnOnce(&mut AhciFunction<AtaDisk>) -> R) -> R {
        let mut function = locked(&self.function);
        let result = change(&mut function);
        function.update_interrupt();
        result
    }

    /// Returns the next request for the engine. The caller must hold a pass of the disk gate.
    pub(crate) fn next_request(&self, disk: &Geometry) -> Option<Request> {
        self.update(|function| function.port_mut().next_request(&self.memory, disk))
    }

    pub(crate) fn memory(&self) -> GuestMemory {
        self.memory.clone()
    }

    /// Reports the end of the request with this [`Request::head`].
    pub(crate) fn complete(&self, head: u16, status: Status) {
        self.update(|function| function.port_mut().complete(&self.memory, head as u8, status));
    }

    /// Whether the engine must cancel all requests, and then call [`finish_cancellation`](Self::finish_cancellation).
    pub(crate) fn is_canceling(&self) -> bool {
        self.read(|function| function.port().is_canceling())
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.read(AhciFunction::is_attached)
    }

    /// Runs `access` to a command's buffers unless the command was canceled. The lock holds off a reset meanwhile.
    pub(in crate::devices::block) fn unless_canceling<R>(&self, access: impl FnOnce() -> R) -> Option<R> {
        self.read(|function| (!function.port().is_canceling()).then(access))
    }

    pub(crate) fn finish_cancellation(&self) {
        self.update(|function| function.port_mut().finish_cancellation());
    }
}
