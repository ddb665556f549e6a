//! The controller's PCI function: configuration space, the register BAR and the interrupt.

use super::drive_type::DriveType;
use super::hba::Hba;
use super::port::Port;
use crate::interrupt::MsiSink;
use crate::memory::GuestMemory;
use crate::pci::config_space::{ConfigError, ConfigSpace, Identity, SavedConfigSpace, command, register};
use crate::pci::intx::{PIN_A, Pin};
use crate::pci::msi::{Msi, MsiError};
use crate::pci::{Bar, BarKind};

const VENDOR_INTEL: u16 = 0x8086;
const DEVICE_ICH9_AHCI: u16 = 0x2922;
const SUBSYSTEM_QEMU: (u16, u16) = (0x1af4, 0x1100);

/// The ICH9 in AHCI mode, as in QEMU's Q35 machine, so that an imported guest already has the driver.
const IDENTITY: Identity = Identity {
    vendor: VENDOR_INTEL,
    device: DEVICE_ICH9_AHCI,
    revision: 2,
    // Mass storage, SATA, AHCI.
    class: [0x01, 0x06, 0x01],
    subsystem: Some(SUBSYSTEM_QEMU),
};
/// The BAR in which drivers expect the registers (ABAR).
const ABAR: Bar = Bar { index: 5, kind: BarKind::Memory32, size: 0x1000 };

/// Builds the configuration space with its MSI capability. `name` is for the log.
pub(crate) fn config_space(
    sink: &dyn MsiSink,
    name: &'static str,
    has_pin: bool,
) -> Result<(ConfigSpace, Msi), MsiError> {
    let mut space = ConfigSpace::endpoint(IDENTITY);
    space.add_bar(ABAR);
    let msi = Msi::new(&mut space, sink, name)?;
    if has_pin {
        space.init_u8(register::INTERRUPT_PIN, PIN_A);
    }
    Ok((space, msi))
}

/// The state that vCPU threads share with the I/O thread. Its owner locks it, and calls
/// [`update_interrupt`](Self::update_interrupt) after each change.
pub(crate) struct AhciFunction<D> {
    pub space: ConfigSpace,
    pub hba: Hba<D>,
    /// `None` once detached. The I/O thread can outlive the device on hung storage, and must not keep the vector or
    /// drive the pin of the slot's next device.
    guest: Option<GuestResources>,
}

pub(crate) struct GuestResources {
    pub memory: GuestMemory,
    pub msi: Msi,
    /// For drivers without MSI support.
    pub pin: Option<Pin>,
}

impl<D: DriveType> AhciFunction<D> {
    pub(crate) fn new(space: ConfigSpace, hba: Hba<D>, guest: GuestResources) -> Self {
        Self { space, hba, guest: Some(guest) }
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.guest.is_some()
    }

    /// Disconnects the controller from the guest, without waiting for I/O in progress.
    pub(crate) fn detach(&mut self) -> Option<GuestResources> {
        self.hba.set_bus_master(false);
        self.guest.take()
    }

    /// Gives the I/O thread access to a port and to guest memory. Returns `None` once detached.
    pub(crate) fn with_port<R>(
        &mut self,
        number: usize,
        action: impl FnOnce(&mut Port<D>, &GuestMemory) -> R,
    ) -> Option<R> {
        Some(action(self.hba.ports[number].as_mut()?, &self.guest.as_ref()?.memory))
    }

    pub(crate) fn config_write(&mut self, register: u16, data: &[u8]) {
        self.space.write(register, data);
        self.apply_config();
    }

    fn apply_config(&mut self) {
        self.hba.set_bus_master(self.space.u16(register::COMMAND) & command::BUS_MASTER != 0);
        if let Some(guest) = &mut self.guest {
            guest.msi.sync_with_config(&self.space);
        }
    }

    pub(crate) fn bar_read(&self, offset: u64, data: &mut [u8]) {
        for (register_offset, byte) in (offset..).zip(data) {
            *byte = self.hba.read(register_offset & !3).to_le_bytes()[(register_offset & 3) as usize];
        }
    }

    /// Drivers write whole registers, one or two at a time. Other writes are ignored.
    pub(crate) fn bar_write(&mut self, offset: u64, data: &[u8]) {
        let Some(guest) = self.guest.as_ref().filter(|_| offset.is_multiple_of(4)) else { return };
        for (register_offset, word) in (offset..).step_by(4).zip(data.as_chunks::<4>().0) {
            self.hba.write(register_offset, u32::from_le_bytes(*word), &guest.memory);
        }
    }

    /// Handles a PCI reset. The caller resets the drives.
    pub(crate) fn reset(&mut self) {
        self.space.reset();
        self.apply_config();
        self.hba.power_on();
    }

    /// Restores the configuration space and `GHC.IE`. The caller restores the ports.
    pub(crate) fn restore(&mut self, config: &SavedConfigSpace, interrupts_enabled: bool) -> Result<(), ConfigError> {
        self.space.restore(config)?;
        self.apply_config();
        self.hba.interrupts_enabled = interrupts_enabled;
        if let Some(GuestResources { pin: Some(pin), .. }) = &self.guest {
            pin.resync();
        }
        Ok(())
    }

    pub(crate) fn update_interrupt(&mut self) {
        let Some(GuestResources { msi, pin, .. }) = &self.guest else { return };
        if self.hba.take_interrupt() {
            msi.trigger();
        }
        if let Some(pin) = pin {
            let is_disabled = msi.is_enabled() || self.space.u16(register::COMMAND) & command::INTX_DISABLE != 0;
            pin.set_asserted(self.hba.is_interrupting() && !is_disabled);
        }
    }
}
