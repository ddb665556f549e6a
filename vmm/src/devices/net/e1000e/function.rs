//! The PCI side of the NIC: configuration space, BARs, and interrupt delivery through MSI-X, MSI or INTx.

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};

use super::controller::Controller;
use super::interrupts::{self, MSIX_VECTORS};
use super::nvm::{self, DEVICE_ID, VENDOR_ID};
use super::registers::{CTRL, CTRL_GIO_MASTER_DISABLE};
use crate::bus::read_registers;
use crate::interrupt::MsiSink;
use crate::pci::config_space::{CONFIG_BYTES, ConfigSpace, Identity, SavedConfigSpace, command, register};
use crate::pci::intx::{PIN_A, Pin};
use crate::pci::msi::{Msi, MsiError};
use crate::pci::msix::{self, Msix, SavedMsix};
use crate::pci::{Bar, BarKind, PciError, express};

const IDENTITY: Identity =
    Identity { vendor: VENDOR_ID, device: DEVICE_ID, revision: 0, class: [2, 0, 0], subsystem: None };
pub(crate) const REGISTER_BAR: Bar = Bar { index: 0, kind: BarKind::Memory32, size: 128 << 10 };
/// FreeBSD expects the MSI-X table in this BAR.
pub(crate) const MSIX_BAR: Bar = Bar { index: 3, kind: BarKind::Memory32, size: 16 << 10 };
const MSIX_PENDING: u64 = 0x2000;

const POWER_CAPABILITY_ID: u8 = 0x01;
/// Version 1.2 without wake-up; the function keeps its state in D3hot.
const POWER_CAPABILITY: [u8; 6] = [0x03, 0, 0x08, 0, 0, 0];
const POWER_CONTROL: u16 = 4;
const POWER_STATE: u16 = 0b11;
/// Device Serial Number, version 1, as the only extended capability.
const SERIAL_NUMBER_HEADER: [u8; 4] = [0x03, 0, 0x01, 0];

pub(crate) struct Function {
    pub space: ConfigSpace,
    pub controller: Controller,
    msi: Msi,
    msix: Msix,
    pin: Option<Pin>,
    /// Offsets in configuration space.
    power_control: u16,
    device_control: u16,
    msix_control: u16,
    /// The state was restored, and the MSI-X messages that may have been in flight have not been sent again.
    must_resend: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedFunction {
    config: SavedConfigSpace,
    msix: SavedMsix,
    controller: Controller,
}

impl Function {
    pub(crate) fn new(
        mac: MacAddr,
        is_version_3: bool,
        sink: &dyn MsiSink,
        pin: Option<Pin>,
    ) -> Result<Self, PciError> {
        let mut space =
            ConfigSpace::endpoint(Identity { subsystem: Some(nvm::subsystem(mac, is_version_3)), ..IDENTITY });
        space.add_bar(REGISTER_BAR);
        space.add_bar(MSIX_BAR);
        if pin.is_some() {
            space.init_u8(register::INTERRUPT_PIN, PIN_A);
            space.hide_interrupt_line();
        }
        let power_control = space.add_capability(POWER_CAPABILITY_ID, &POWER_CAPABILITY)? + POWER_CONTROL;
        space.set_writable_u16(power_control, POWER_STATE);
        let msi = Msi::new(&mut space, sink, "an e1000e NIC").map_err(|error| match error {
            MsiError::Config(error) => PciError::Config(error),
            MsiError::Interrupt(error) => PciError::Interrupt(error),
        })?;
        let device_control = express::add_endpoint(&mut space)? + express::offset::DEVICE_CONTROL;
        let msix_offset = Msix::add_capability(&mut space, MSIX_VECTORS, MSIX_BAR.index, 0, MSIX_PENDING as u32)?;
        Ok(Self {
            space,
            controller: Controller::new(mac, is_version_3, true),
            msi,
            msix: Msix::new(sink.allocate(MSIX_VECTORS)?, MSIX_VECTORS),
            pin,
            power_control,
            device_control,
            msix_control: msix_offset + msix::CONTROL,
            must_resend: false,
        })
    }

    fn is_bus_master(&self) -> bool {
        let is_in_d0 = self.space.u16(self.power_control) & POWER_STATE == 0;
        is_in_d0 && self.space.u16(register::COMMAND) & command::BUS_MASTER != 0
    }

    pub(crate) fn allows_dma(&self) -> bool {
        self.is_bus_master() && !self.controller.registers.has(CTRL, CTRL_GIO_MASTER_DISABLE)
    }

    pub(crate) fn config_read(&self, register: u16, data: &mut [u8]) {
        match register.checked_sub(CONFIG_BYTES as u16).filter(|_| self.controller.is_machine_version_3) {
            // Windows identifies the adapter, and so its static addresses, by this serial number.
            Some(offset) => {
                let [a, b, c, d, e, f] = self.controller.mac.octets();
                let capability = [SERIAL_NUMBER_HEADER, [f, e, d, 0xff], [0xff, c, b, a]];
                read_registers(capability.as_flattened(), offset.into(), data);
            }
            None => self.space.read(register, data),
        }
    }

    pub(crate) fn config_write(&mut self, register: u16, data: &[u8]) {
        // The reset bit is a command in the high byte of the device control register, and is never stored.
        let high_byte = (self.device_control + 1).checked_sub(register).and_then(|index| data.get(usize::from(index)));
        if high_byte.is_some_and(|byte| u16::from(*byte) << 8 & express::INITIATE_FUNCTION_RESET != 0) {
            return self.reset();
        }
        self.space.write(register, data);
        self.msi.sync_with_config(&self.space);
        self.msix.set_control(self.space.u16(self.msix_control));
        self.deliver_interrupts();
    }

    pub(crate) fn bar_read(&mut self, bar: u8, offset: u64, data: &mut [u8]) {
        if bar == MSIX_BAR.index {
            return match offset.checked_sub(MSIX_PENDING) {
                Some(offset) => self.msix.pending_read(offset, data),
                None => self.msix.table_read(offset, data),
            };
        }
        for (register_offset, part) in (offset..).step_by(4).zip(data.chunks_mut(4)) {
            let value = self.controller.read(register_offset as u32 & !3, self.msix.enabled());
            read_registers(&value.to_le_bytes(), register_offset & 3, part);
        }
        self.deliver_interrupts();
    }

    /// Like the hardware, ignores writes to a part of a register.
    pub(crate) fn bar_write(&mut self, bar: u8, offset: u64, data: &[u8]) {
        if bar == MSIX_BAR.index {
            return self.msix.table_write(offset, data);
        }
        if offset.is_multiple_of(4) {
            for (register_offset, word) in (offset..).step_by(4).zip(data.as_chunks::<4>().0) {
                self.controller.write(register_offset as u32, u32::from_le_bytes(*word), self.msix.enabled());
            }
            self.deliver_interrupts();
        }
    }

    /// Sends the messages that are due, and sets the INTx level. The guest must be running.
    pub(crate) fn deliver_interrupts(&mut self) {
        self.update_line();
        if !self.is_bus_master() {
            return;
        }
        let must_resend = std::mem::take(&mut self.must_resend);
        let Controller { interrupts, registers, .. } = &mut self.controller;
        if self.msix.enabled() {
            // A lost message may have cleared and masked its cause, and the driver would never unmask it.
            let resend_vectors = if must_resend { interrupts::vectors_of(u32::MAX, registers) } else { 0 };
            let due_vectors = interrupts.take_msix(registers) | resend_vectors;
            (0..MSIX_VECTORS)
                .filter(|vector| due_vectors >> vector & 1 != 0)
                .for_each(|vector| self.msix.trigger(vector));
        } else if self.msi.is_enabled() && interrupts.take_msi() {
            self.msi.trigger();
        }
    }

    fn update_line(&mut self) {
        let Some(pin) = &self.pin else {
            return;
        };
        let is_pending = !self.msix.enabled() && !self.msi.is_enabled() && self.controller.interrupts.is_asserted();
        self.space.set_interrupt_status(is_pending);
        pin.set_asserted(is_pending && self.space.u16(register::COMMAND) & command::INTX_DISABLE == 0);
    }

    pub(crate) fn reset(&mut self) {
        self.space.reset();
        self.msi.sync_with_config(&self.space);
        self.msix.reset();
        self.controller =
            Controller::new(self.controller.mac, self.controller.is_machine_version_3, self.controller.link_up);
        self.update_line();
    }

    pub(crate) fn save(&self) -> SavedFunction {
        let mut controller = self.controller.clone();
        if !controller.is_machine_version_3 {
            // Released VMMs, to which such a guest may migrate, reject this field.
            controller.contexts_by_kind = Default::default();
        }
        SavedFunction { config: self.space.save(), msix: self.msix.save(), controller }
    }

    pub(crate) fn restore(&mut self, mut saved: SavedFunction) -> Result<(), PciError> {
        if let Some(offset) = saved.controller.registers.unknown_offset() {
            return Err(PciError::Device(format!("an e1000e NIC has no register at offset {offset:#x}")));
        }
        self.space.restore(&saved.config)?;
        self.msi.sync_with_config(&self.space);
        self.msix.restore(&saved.msix)?;
        saved.controller.is_machine_version_3 = self.controller.is_machine_version_3;
        self.controller = saved.controller;
        self.must_resend = true;
        self.update_line();
        if let Some(pin) = &self.pin {
            pin.resync();
        }
        Ok(())
    }
}
