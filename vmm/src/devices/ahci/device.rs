//! The controller of the CD-ROM drives as a PCI device, and its saved state.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use serde::{Deserialize, Serialize};

use super::controller::Controller;
use super::drive::SavedDrive;
use super::function::config_space;
use super::port::Registers;
use super::{AhciError, Drives};
use crate::interrupt::MsiSink;
use crate::lease::quiesce::DiskGate;
use crate::memory::GuestMemory;
use crate::pci::config_space::SavedConfigSpace;
use crate::pci::intx::Pin;
use crate::pci::msi::MsiError;
use crate::pci::{BarRange, PciError, PciFunction};
use crate::sandbox::ThreadRole;
use crate::state::Version;

/// The PCI function. Dropping it stops its thread.
pub struct Ahci {
    controller: Arc<Controller>,
}

/// The machine's handle to the controller. It does not keep guest memory alive.
#[derive(Clone)]
pub struct AhciHandle(Weak<Controller>);

impl AhciHandle {
    /// Stops the thread without waiting. This machine no longer accesses the drives, so the next one can use them.
    pub fn stop(&self) {
        if let Some(controller) = self.0.upgrade() {
            controller.shut_down();
        }
    }
}

/// The saved state of the function and the guest-visible state of its drives, without the images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedAhci {
    pub version: Version<1>,
    pub config: SavedConfigSpace,
    pub interrupts_enabled: bool,
    pub ports: BTreeMap<usize, SavedPort>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedPort {
    pub registers: Registers,
    pub drive: SavedDrive,
}

impl Ahci {
    /// Creates the controller for a booting guest: the drives are unlocked and keep their media. No other controller
    /// may be using them. `pin` is for drivers without MSI support.
    pub fn open(
        drives: Drives,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        gate: Arc<DiskGate>,
        pin: Option<Pin>,
    ) -> Result<Arc<Self>, AhciError> {
        let function = Self::new(drives, memory, sink, gate, pin)?;
        let controller = Arc::clone(&function.controller);
        // Never joined, because hung storage must not delay machine shutdown.
        ThreadRole::Cdrom.spawn("", move || controller.run()).map_err(AhciError::Thread)?;
        Ok(function)
    }

    fn new(
        drives: Drives,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        gate: Arc<DiskGate>,
        pin: Option<Pin>,
    ) -> Result<Arc<Self>, AhciError> {
        let (space, msi) = config_space(sink, "the CD-ROM controller", pin.is_some()).map_err(|error| match error {
            MsiError::Config(error) => AhciError::Config(error),
            MsiError::Interrupt(error) => AhciError::Interrupt(error),
        })?;
        drives.iter().flatten().for_each(|drive| drive.power_on());
        let controller = Arc::new(Controller::new(drives, memory, gate, space, (msi, pin)));
        Ok(Arc::new(Self { controller }))
    }

    pub fn handle(&self) -> AhciHandle {
        AhciHandle(Arc::downgrade(&self.controller))
    }

    /// Creates a controller without a thread. The caller executes commands with [`step_inline`](Self::step_inline).
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn without_thread(
        drives: Drives,
        memory: GuestMemory,
        sink: &dyn MsiSink,
        gate: Arc<DiskGate>,
        pin: Option<Pin>,
    ) -> Result<Arc<Self>, AhciError> {
        Self::new(drives, memory, sink, gate, pin)
    }

    /// Runs the controller's next step on the test's thread. Returns false if there is none.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn step_inline(&self) -> bool {
        self.controller.step_inline()
    }

    /// Returns the reference that the thread holds during a read.
    #[cfg(test)]
    pub(super) fn controller(&self) -> Arc<Controller> {
        Arc::clone(&self.controller)
    }
}

impl Drop for Ahci {
    fn drop(&mut self) {
        self.controller.shut_down();
    }
}

impl PciFunction for Ahci {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        self.controller.with_state(|function| function.space.read(register, data));
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        self.controller.with_state_mut(|function| function.config_write(register, data));
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        self.controller.with_state(|function| function.space.decoded_bars())
    }

    fn bar_read(&self, _bar: u8, offset: u64, data: &mut [u8]) {
        self.controller.with_state(|function| function.bar_read(offset, data));
    }

    fn bar_write(&self, _bar: u8, offset: u64, data: &[u8]) {
        self.controller.with_state_mut(|function| function.bar_write(offset, data));
    }

    fn reset(&self) {
        self.controller.with_state_mut(|function| {
            function.reset();
            self.controller.drives.iter().flatten().for_each(|drive| drive.power_on());
        });
    }

    /// The guest must be quiesced: the gate is closed and no pass is held.
    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        let saved = self.controller.with_state(|function| {
            let ports = function.hba.ports.iter().zip(&self.controller.drives).enumerate();
            let ports = ports.filter_map(|(number, (port, drive))| {
                let (port, drive) = port.as_ref().zip(drive.as_ref())?;
                Some((number, SavedPort { registers: port.registers.clone(), drive: drive.save() }))
            });
            SavedAhci {
                version: Version,
                config: function.space.save(),
                interrupts_enabled: function.hba.interrupts_enabled,
                ports: ports.collect(),
            }
        });
        serde_json::to_value(saved)
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        let mut saved: SavedAhci = serde_json::from_value(saved)?;
        let drives = &self.controller.drives;
        let ports = drives.iter().enumerate().filter(|(_, drive)| drive.is_some()).map(|(number, _)| number);
        if !ports.eq(saved.ports.keys().copied()) {
            return Err(PciError::Device(
                "the saved CD-ROM drives are on different ports than the configured ones".to_owned(),
            ));
        }
        self.controller.with_state_mut(|function| {
            function.restore(&saved.config, saved.interrupts_enabled)?;
            for (number, (port, drive)) in function.hba.ports.iter_mut().zip(drives).enumerate() {
                if let (Some(port), Some(drive), Some(saved)) = (port, drive, saved.ports.remove(&number)) {
                    port.restore(saved.registers);
                    drive.restore(&saved.drive).map_err(|error| PciError::Rejected(error.to_string()))?;
                }
            }
            Ok(())
        })
    }
}
