//! The controller of a disk as a PCI Express function.

use std::sync::Arc;

use super::controller::Controller;
use super::drive::Drive;
use super::execution::AtaDisk;
use super::saved::SavedSata;
use crate::devices::ahci::function::{AhciFunction, GuestResources, config_space};
use crate::devices::block::config::Geometry;
use crate::devices::block::thread::{BlockHandle, Command, ThreadLink};
use crate::interrupt::MsiSink;
use crate::memory::GuestMemory;
use crate::pci::intx::Pin;
use crate::pci::msi::MsiError;
use crate::pci::{BarRange, PciError, PciFunction, express};

/// The disk behind the controller, as vCPU threads see it. No method blocks.
pub(super) trait Disk: Send + Sync {
    fn geometry(&self) -> Geometry;
    /// Makes the engine run.
    fn wake(&self);
}

impl Disk for ThreadLink {
    fn geometry(&self) -> Geometry {
        ThreadLink::geometry(self)
    }

    fn wake(&self) {
        ThreadLink::wake(self);
    }
}

/// The PCI function of a SATA disk.
pub(crate) struct Sata {
    pub(super) controller: Arc<Controller>,
    disk: Arc<dyn Disk>,
    qemu_identity: bool,
    /// The offset of the PCI Express capability.
    pcie_capability_offset: u16,
}

impl Sata {
    /// Creates the controller and attaches it to the disk's thread. `pin` is for drivers without MSI support.
    pub(crate) fn attach(
        disk: &BlockHandle,
        qemu_identity: bool,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        pin: Option<Pin>,
    ) -> Result<Self, PciError> {
        let function = Self::new(disk.link.clone(), qemu_identity, memory, sink, pin)?;
        disk.link.send(Command::AttachSata(Arc::clone(&function.controller))).map_err(|error| {
            PciError::Rejected(format!("cannot attach disk {} to its SATA controller: {error}", disk.name()))
        })?;
        Ok(function)
    }

    pub(super) fn new(
        disk: Arc<dyn Disk>,
        qemu_identity: bool,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        pin: Option<Pin>,
    ) -> Result<Self, PciError> {
        let (mut space, msi) = config_space(sink, "a SATA controller", pin.is_some()).map_err(|error| match error {
            MsiError::Config(error) => PciError::Config(error),
            MsiError::Interrupt(error) => PciError::Interrupt(error),
        })?;
        // The capabilities must end below 0x90, where drivers write the ICH9's port control registers.
        let pcie_capability_offset = express::add_endpoint(&mut space)?;
        let drive = Drive::new(&disk.geometry(), qemu_identity);
        let controller = Arc::new(Controller::new(space, drive, GuestResources { memory, msi, pin }));
        Ok(Self { controller, disk, qemu_identity, pcie_capability_offset })
    }

    /// The drive in its power-on state, with the disk's current capacity.
    fn new_drive(&self) -> Drive {
        Drive::new(&self.disk.geometry(), self.qemu_identity)
    }

    /// Modifies the state, and wakes the disk thread if that gave it work.
    fn update<R>(&self, change: impl FnOnce(&mut AhciFunction<AtaDisk>) -> R) -> R {
        let (result, has_work) =
            self.controller.update(|function| (change(function), function.port().needs_disk_thread()));
        if has_work {
            self.disk.wake();
        }
        result
    }

    /// Whether a configuration space write initiates a function level reset.
    fn is_function_reset(&self, register: u16, data: &[u8]) -> bool {
        let high_byte_index = (self.pcie_capability_offset + express::offset::DEVICE_CONTROL + 1).checked_sub(register);
        let written_byte = high_byte_index.and_then(|index| data.get(usize::from(index)));
        written_byte.is_some_and(|byte| u16::from(*byte) << 8 & express::INITIATE_FUNCTION_RESET != 0)
    }
}

impl Drop for Sata {
    fn drop(&mut self) {
        self.update(AhciFunction::detach);
    }
}

impl PciFunction for Sata {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        let has_requests = self.controller.read(|function| {
            function.space.read(register, data);
            function.port().has_requests()
        });
        // Transactions Pending is not stored in the configuration space, so that it is never part of a saved state.
        let status_index = (self.pcie_capability_offset + express::offset::DEVICE_STATUS).checked_sub(register);
        if has_requests && let Some(byte) = status_index.and_then(|index| data.get_mut(usize::from(index))) {
            *byte |= express::TRANSACTIONS_PENDING;
        }
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        if self.is_function_reset(register, data) {
            return self.reset();
        }
        self.update(|function| function.config_write(register, data));
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        self.controller.read(|function| function.space.decoded_bars())
    }

    fn bar_read(&self, _bar: u8, offset: u64, data: &mut [u8]) {
        self.controller.read(|function| function.bar_read(offset, data));
    }

    fn bar_write(&self, _bar: u8, offset: u64, data: &[u8]) {
        self.update(|function| function.bar_write(offset, data));
    }

    fn reset(&self) {
        let drive = self.new_drive();
        self.update(|function| {
            function.reset();
            function.port_mut().device.drive = drive;
        });
    }

    /// The disk must be drained, with its gate closed.
    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        serde_json::to_value(self.controller.read(SavedSata::capture))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        let saved: SavedSata = serde_json::from_value(saved)?;
        let (drive, current) = (&saved.drive, self.new_drive());
        if !current.can_replace(drive) {
            return Err(PciError::Device(format!("the SATA disk differs: saved {drive:?}, current {current:?}")));
        }
        self.update(|function| saved.restore(function))
    }
}
