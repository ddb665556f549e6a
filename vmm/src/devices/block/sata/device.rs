//! The controller as a PCI Express function.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::controller::{Controller, State};
use super::drive::Drive;
use super::port::{Port, Registers};
use crate::devices::block::config::Geometry;
use crate::devices::block::thread::{BlockHandle, Command, Link};
use crate::interrupt::MsiSink;
use crate::memory::GuestMemory;
use crate::pci::config_space::{ConfigSpace, Identity, SavedConfigSpace, register};
use crate::pci::intx::{PIN_A, Pin};
use crate::pci::msi::{Msi, MsiError};
use crate::pci::{Bar, BarKind, BarRange, PciError, PciFunction, express};
use crate::state::Version;

/// The ICH9 in AHCI mode, as in QEMU's Q35 machine, so that an imported guest already has the driver.
const IDENTITY: Identity = Identity {
    vendor: 0x8086,
    device: 0x2922,
    revision: 2,
    // Mass storage, SATA, AHCI.
    class: [0x01, 0x06, 0x01],
    subsystem: Some((0x1af4, 0x1100)),
};
/// The BAR in which drivers expect the registers (ABAR).
const ABAR: Bar = Bar { index: 5, kind: BarKind::Memory32, size: 0x1000 };

/// The disk behind the controller, as vCPU threads see it. No method blocks.
pub(super) trait Disk: Send + Sync {
    fn geometry(&self) -> Geometry;
    /// Makes the engine run.
    fn wake(&self);
}

impl Disk for Link {
    fn geometry(&self) -> Geometry {
        Link::geometry(self)
    }

    fn wake(&self) {
        Link::wake(self);
    }
}

/// The PCI function of a SATA disk.
pub struct Sata {
    pub(super) controller: Arc<Controller>,
    disk: Arc<dyn Disk>,
    qemu_identity: bool,
    /// The offset of the PCI Express capability.
    express: u16,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedSata {
    version: Version<1>,
    config: SavedConfigSpace,
    registers: Registers,
    drive: Drive,
}

impl Sata {
    /// Creates the controller and attaches it to the disk's thread. `pin` is for drivers without MSI support.
    pub fn attach(
        disk: &BlockHandle,
        qemu_identity: bool,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        pin: Option<Pin>,
    ) -> Result<Self, PciError> {
        let function = Self::new(disk.link.clone(), qemu_identity, memory, sink, pin)?;
        disk.link.send(Command::AttachSata(Arc::clone(&function.controller))).map_err(|error| {
            PciError::Refused(format!("cannot attach disk {} to its SATA controller: {error}", disk.name()))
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
        let mut space = ConfigSpace::endpoint(IDENTITY);
        space.add_bar(ABAR);
        // The capabilities must end below 0x90, where drivers write the ICH9's port control registers.
        let msi = Msi::new(&mut space, sink, "a SATA controller").map_err(|error| match error {
            MsiError::Config(error) => PciError::Config(error),
            MsiError::Interrupt(error) => PciError::Interrupt(error),
        })?;
        let express = express::add_endpoint(&mut space)?;
        if pin.is_some() {
            space.init_u8(register::INTERRUPT_PIN, PIN_A);
        }
        let port = Port::new(Drive::new(&disk.geometry(), qemu_identity), memory);
        let controller = Arc::new(Controller::new(State { space, port, interrupts: Some((msi, pin)) }));
        Ok(Self { controller, disk, qemu_identity, express })
    }

    /// The drive in its power-on state, with the disk's current capacity.
    fn new_drive(&self) -> Drive {
        Drive::new(&self.disk.geometry(), self.qemu_identity)
    }

    /// Modifies the state, and wakes the disk thread if that gave it work.
    fn update<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let (result, has_work) = self.controller.update(|state| (change(state), state.port.has_work()));
        if has_work {
            self.disk.wake();
        }
        result
    }

    /// Whether a configuration space write initiates a function level reset.
    fn is_function_reset(&self, register: u16, data: &[u8]) -> bool {
        let high_byte = (self.express + express::offset::DEVICE_CONTROL + 1).checked_sub(register);
        let written = high_byte.and_then(|index| data.get(usize::from(index)));
        written.is_some_and(|byte| u16::from(*byte) << 8 & express::INITIATE_FUNCTION_RESET != 0)
    }
}

impl Drop for Sata {
    fn drop(&mut self) {
        self.update(|state| {
            state.port.set_bus_master(false);
            state.interrupts = None;
        });
    }
}

impl PciFunction for Sata {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        let has_requests = self.controller.read(|state| {
            state.space.read(register, data);
            state.port.has_requests()
        });
        // Transactions Pending is not stored in the configuration space, so that it is never part of a saved state.
        let device_status = (self.express + express::offset::DEVICE_STATUS).checked_sub(register);
        if has_requests && let Some(byte) = device_status.and_then(|index| data.get_mut(usize::from(index))) {
            *byte |= express::TRANSACTIONS_PENDING;
        }
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        if self.is_function_reset(register, data) {
            return self.reset();
        }
        self.update(|state| {
            state.space.write(register, data);
            state.apply_config();
        });
    }

    fn decoded(&self) -> Vec<BarRange> {
        self.controller.read(|state| state.space.decoded())
    }

    fn bar_read(&self, _bar: u8, offset: u64, data: &mut [u8]) {
        self.controller.read(|state| {
            for (at, byte) in (offset..).zip(data) {
                *byte = state.port.read(at & !3).to_le_bytes()[(at & 3) as usize];
            }
        });
    }

    /// Drivers write whole registers, one or two at a time. Other writes are ignored.
    fn bar_write(&self, _bar: u8, offset: u64, data: &[u8]) {
        if !offset.is_multiple_of(4) {
            return;
        }
        self.update(|state| {
            for (at, word) in (offset..).step_by(4).zip(data.as_chunks::<4>().0) {
                state.port.write(at, u32::from_le_bytes(*word));
            }
        });
    }

    fn reset(&self) {
        let drive = self.new_drive();
        self.update(|state| {
            state.space.reset();
            state.apply_config();
            state.port.power_on(drive);
        });
    }

    /// The disk must be drained, with its gate closed.
    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        serde_json::to_value(self.controller.read(|State { space, port, .. }| SavedSata {
            version: Version,
            config: space.save(),
            registers: port.registers.clone(),
            drive: port.drive.clone(),
        }))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        let SavedSata { config, registers, drive, .. } = serde_json::from_value(saved)?;
        let current = self.new_drive();
        if !current.can_replace(&drive) {
            return Err(PciError::Device(format!("the SATA disk differs: saved {drive:?}, current {current:?}")));
        }
        self.update(|state| {
            state.space.restore(&config)?;
            state.apply_config();
            state.port.restore(registers, drive);
            if let Some((_, Some(pin))) = &state.interrupts {
                pin.resync();
            }
            Ok(())
        })
    }
}
