//! The registers of one port (AHCI 3.3), and the resets that they trigger. Every implemented port has a drive.

use serde::{Deserialize, Serialize};

use super::SLOTS;
use super::drive_type::DriveType;
use super::execution::AtapiCdrom;
use super::fis::{self, DIAGNOSTIC_PASSED, FIS_BYTES, place, status};
use super::request::store;
use crate::memory::GuestMemory;

/// Offsets of the registers.
pub mod register {
    pub const COMMAND_LIST: u64 = 0x00;
    pub const COMMAND_LIST_HIGH: u64 = 0x04;
    pub const RECEIVED_FIS: u64 = 0x08;
    pub const RECEIVED_FIS_HIGH: u64 = 0x0c;
    pub const INTERRUPT_STATUS: u64 = 0x10;
    pub const INTERRUPT_ENABLE: u64 = 0x14;
    pub const COMMAND: u64 = 0x18;
    pub const TASK_FILE: u64 = 0x20;
    pub const SIGNATURE: u64 = 0x24;
    pub const SATA_STATUS: u64 = 0x28;
    pub const SATA_CONTROL: u64 = 0x2c;
    pub(crate) const SATA_ACTIVE: u64 = 0x34;
    pub const COMMAND_ISSUE: u64 = 0x38;
}

/// Bits of the command register.
pub mod command {
    pub const START: u32 = 1 << 0;
    pub const SPUN_UP: u32 = 1 << 1;
    pub const POWERED: u32 = 1 << 2;
    pub const OVERRIDE: u32 = 1 << 3;
    pub const FIS_RECEIVE_ENABLE: u32 = 1 << 4;
    pub const SLOT_SHIFT: u32 = 8;
    pub const FIS_RECEIVE_RUNNING: u32 = 1 << 14;
    pub const LIST_RUNNING: u32 = 1 << 15;
    /// The ATAPI and drive LED bits, which are only stored for the driver.
    pub const ATAPI_AND_LED: u32 = 3 << 24;
    pub const WRITABLE: u32 = START | FIS_RECEIVE_ENABLE | ATAPI_AND_LED;
}

/// Interrupt status bits.
pub mod interrupt {
    pub const REGISTERS: u32 = 1 << 0;
    pub const PIO_SETUP: u32 = 1 << 1;
    pub const BUS_FAULT: u32 = 1 << 29;
    pub const TASK_FILE_ERROR: u32 = 1 << 30;
    /// All bits that the specification defines.
    pub const ALL: u32 = 0xfdc0_00ff;
}

const COMMAND_LIST_RESERVED_BITS: u32 = 0x3ff;
const RECEIVED_FIS_RESERVED_BITS: u32 = 0xff;

/// A drive is present and communicates at Gen 1 speed.
const LINK_IS_UP: u32 = 0x113;
const CONTROL_WRITABLE: u32 = 0xfff;

/// The registers of a port. The field names are the saved format of a CD-ROM drive's port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registers {
    pub command_list: u64,
    pub received_fis: u64,
    pub(crate) interrupts: u32,
    pub(crate) interrupts_enabled: u32,
    pub(crate) command: u32,
    pub(crate) sata_control: u32,
    /// Bitmap of the slots with an incomplete command.
    pub issued: u32,
    /// The slot of the running or failed command. Between commands, see `DriveType::HAS_ROUND_ROBIN_SLOTS`.
    pub slot: u8,
    pub status: u8,
    pub error: u8,
    /// Set after an error until the driver stops the port. No command is executed meanwhile.
    pub(crate) is_halted: bool,
    /// The drive was reset, and its signature FIS has not been delivered yet.
    #[serde(rename = "owes_signature")]
    pub(crate) is_signature_pending: bool,
}

impl Registers {
    pub(super) fn after_reset() -> Self {
        Self {
            command_list: 0,
            received_fis: 0,
            interrupts: 0,
            interrupts_enabled: 0,
            command: 0,
            sata_control: 0,
            issued: 0,
            slot: 0,
            status: status::IDLE,
            error: DIAGNOSTIC_PASSED,
            is_halted: false,
            is_signature_pending: true,
        }
    }
}

pub struct Port<D = AtapiCdrom> {
    pub(crate) registers: Registers,
    /// `PxSACT`. Old firmware also sets it for commands that are not queued.
    pub(crate) sata_active: u32,
    /// The slots of the incomplete NCQ commands that have left `PxCI`.
    pub(crate) accepted_ncq_slots: u32,
    pub(crate) device: D,
    /// The I/O of canceled commands may still be in flight. No command starts until it has ended.
    is_canceling: bool,
    /// An HBA reset waits for the cancellation.
    pub(super) is_resetting: bool,
    is_dma_enabled: bool,
    /// An interrupt may need to be sent to the driver.
    needs_interrupt: bool,
}

impl Default for Port<AtapiCdrom> {
    fn default() -> Self {
        Self::new(AtapiCdrom::default())
    }
}

pub(super) fn flag(is_set: bool, bits: u32) -> u32 {
    if is_set { bits } else { 0 }
}

fn set_half(address: &mut u64, is_high: bool, value: u32) {
    let shift = if is_high { 32 } else { 0 };
    *address = *address & !(u64::from(u32::MAX) << shift) | u64::from(value) << shift;
}

impl<D: DriveType> Port<D> {
    pub(crate) fn new(device: D) -> Self {
        Self {
            registers: Registers::after_reset(),
            sata_active: 0,
            accepted_ncq_slots: 0,
            device,
            is_canceling: false,
            is_resetting: false,
            is_dma_enabled: !D::NEEDS_BUS_MASTER,
            needs_interrupt: false,
        }
    }

    fn is_started(&self) -> bool {
        self.registers.command & command::START != 0
    }

    pub fn has_work(&self) -> bool {
        self.registers.issued != 0 && !self.registers.is_halted
    }

    /// The command list and FIS addresses survive a reset (AHCI 10.4.3).
    pub fn reset(&mut self) {
        let Registers { command_list, received_fis, .. } = self.registers;
        self.stop();
        self.device.reset();
        self.is_resetting = self.is_canceling;
        self.registers = Registers { command_list, received_fis, ..Registers::after_reset() };
    }

    /// Restores saved registers, masking bits that no driver can set. An unacknowledged interrupt is raised again: a
    /// spurious one is harmless, but a lost one stalls the driver for half a minute.
    pub fn restore(&mut self, saved: Registers) {
        self.cancel();
        self.registers = Registers { command: saved.command & command::WRITABLE, slot: saved.slot % SLOTS, ..saved };
        self.needs_interrupt = true;
        if !self.is_started() {
            self.stop();
        }
    }

    pub fn read(&self, register: u64) -> u32 {
        let registers = &self.registers;
        match register {
            register::COMMAND_LIST => registers.command_list as u32,
            register::COMMAND_LIST_HIGH => (registers.command_list >> 32) as u32,
            register::RECEIVED_FIS => registers.received_fis as u32,
            register::RECEIVED_FIS_HIGH => (registers.received_fis >> 32) as u32,
            register::INTERRUPT_STATUS => registers.interrupts,
            register::INTERRUPT_ENABLE => registers.interrupts_enabled,
            register::COMMAND => self.command(),
            register::TASK_FILE => u32::from_le_bytes([self.status(), registers.error, 0, 0]),
            register::SIGNATURE => D::SIGNATURE.to_u32(),
            register::SATA_STATUS => LINK_IS_UP,
            register::SATA_CONTROL => registers.sata_control,
            register::SATA_ACTIVE => self.sata_active,
            register::COMMAND_ISSUE => registers.issued,
            _ => 0,
        }
    }

    fn command(&self) -> u32 {
        let list_running = flag(self.is_started() || self.is_canceling, command::LIST_RUNNING);
        let fis_receive_running =
            flag(self.registers.command & command::FIS_RECEIVE_ENABLE != 0, command::FIS_RECEIVE_RUNNING);
        let slot = flag(self.is_started(), u32::from(self.registers.slot) << command::SLOT_SHIFT);
        self.registers.command | command::SPUN_UP | command::POWERED | list_running | fis_receive_running | slot
    }

    fn status(&self) -> u8 {
        // After a COMRESET, drivers wait for BSY instead of `PxCMD.CR`.
        let is_busy = self.is_canceling || (!D::LATCHES_BUSY && self.has_work());
        if is_busy { status::IDLE | status::BUSY } else { self.registers.status }
    }

    pub fn write(&mut self, register: u64, value: u32, memory: &GuestMemory) {
        const DETECTION: u32 = 0xf;
        const COMRESET: u32 = 1;
        let is_started = self.is_started();
        let registers = &mut self.registers;
        match register {
            register::COMMAND_LIST => set_half(&mut registers.command_list, false, value & !COMMAND_LIST_RESERVED_BITS),
            register::COMMAND_LIST_HIGH => set_half(&mut registers.command_list, true, value),
            register::RECEIVED_FIS => set_half(&mut registers.received_fis, false, value & !RECEIVED_FIS_RESERVED_BITS),
            register::RECEIVED_FIS_HIGH => set_half(&mut registers.received_fis, true, value),
            register::INTERRUPT_STATUS => registers.interrupts &= !value,
            register::INTERRUPT_ENABLE => {
                registers.interrupts_enabled = value & interrupt::ALL;
                self.needs_interrupt = true;
            }
            register::COMMAND => self.write_command(value, memory),
            register::SATA_CONTROL => {
                let (previous, detection) = (registers.sata_control & DETECTION, value & DETECTION);
                let is_released = if D::COMRESET_ENDS_ONLY_AT_ZERO { detection == 0 } else { detection != COMRESET };
                registers.sata_control = value & CONTROL_WRITABLE;
                if previous == COMRESET && is_released {
                    self.stop();
                    self.finish_reset(memory);
                }
            }
            register::SATA_ACTIVE if D::HAS_NCQ && is_started => self.sata_active |= value,
            register::COMMAND_ISSUE if is_started => {
                registers.issued |= value;
                if D::LATCHES_BUSY && self.has_work() {
                    self.registers.status |= status::BUSY;
                }
            }
            _ => {}
        }
    }

    fn write_command(&mut self, value: u32, memory: &GuestMemory) {
        let previous = std::mem::replace(&mut self.registers.command, value & command::WRITABLE);
        if previous & !value & command::START != 0 {
            self.stop();
        }
        if value & command::OVERRIDE != 0 {
            self.registers.status &= !(status::BUSY | status::DATA_REQUEST);
        }
        self.send_signature(memory);
    }

    pub(super) fn set_bus_master(&mut self, is_enabled: bool) {
        self.is_dma_enabled = is_enabled || !D::NEEDS_BUS_MASTER;
        if !self.is_dma_enabled {
            self.cancel();
        }
    }

    // -- the command list

    /// Selects the next of the `waiting` slots, or `None` if no command may start now.
    pub(crate) fn select_slot(&self, pending_slots: u32) -> Option<u8> {
        let can_start = pending_slots != 0 && self.is_dma_enabled && !self.is_canceling && !self.registers.is_halted;
        let first = if D::HAS_ROUND_ROBIN_SLOTS { u32::from(self.registers.slot) } else { 0 };
        can_start.then(|| (pending_slots.rotate_right(first).trailing_zeros() + first) as u8 % SLOTS)
    }

    /// Clears a slot's bit in `PxCI`.
    pub(crate) fn retire(&mut self, slot: u8) {
        self.registers.issued &= !(1 << slot);
        if D::HAS_ROUND_ROBIN_SLOTS {
            self.registers.slot = (slot + 1) % SLOTS;
        }
    }

    /// Cancels the running commands. Those that stay issued or queued start again later.
    fn cancel(&mut self) {
        self.is_canceling |= self.device.begin_cancel();
    }

    pub(crate) fn is_canceling(&self) -> bool {
        self.is_canceling
    }

    /// Called when the I/O of all canceled commands has ended.
    pub(crate) fn finish_cancellation(&mut self) {
        (self.is_canceling, self.is_resetting) = (false, false);
    }

    /// Cancels and discards all commands.
    fn stop(&mut self) {
        self.cancel();
        (self.registers.issued, self.sata_active, self.accepted_ncq_slots) = (0, 0, 0);
        self.registers.is_halted = false;
        self.registers.status &= !(status::BUSY | status::DATA_REQUEST);
        if D::HAS_ROUND_ROBIN_SLOTS {
            self.registers.slot = 0;
        }
    }

    // -- responses of the drive

    pub(crate) fn set_task_file(&mut self, status: u8, error: u8) {
        (self.registers.status, self.registers.error) = (status, error);
    }

    /// Completes a soft reset or a COMRESET.
    pub(crate) fn finish_reset(&mut self, memory: &GuestMemory) {
        self.device.reset();
        self.set_task_file(status::IDLE, DIAGNOSTIC_PASSED);
        self.registers.is_signature_pending = true;
        self.send_signature(memory);
    }

    fn send_signature(&mut self, memory: &GuestMemory) {
        if self.can_post_fis() && std::mem::take(&mut self.registers.is_signature_pending) {
            let current = (self.registers.status, self.registers.error);
            let (status, error) =
                if D::SIGNATURE_HAS_CURRENT_STATUS { current } else { (status::IDLE, DIAGNOSTIC_PASSED) };
            self.post_fis(memory, place::REGISTERS, &fis::registers(status, error, D::SIGNATURE));
        }
    }

    /// Sends the register FIS that ends a command. An error status halts the port.
    pub(crate) fn send_registers(&mut self, memory: &GuestMemory, frame: [u8; FIS_BYTES]) {
        let [_, _, status, error, ..] = frame;
        self.post_fis(memory, place::REGISTERS, &frame);
        self.set_task_file(status, error);
        // After an error, the error interrupt alone would suffice (AHCI 5.3.8.1), but SeaBIOS before 1.16.3 waits half
        // a minute for this one.
        self.raise_interrupt(interrupt::REGISTERS);
        if status & status::ERROR != 0 {
            self.halt(interrupt::TASK_FILE_ERROR);
        }
    }

    /// Sends the setup FIS of the last data block, which completes a PIO read.
    pub(crate) fn send_pio_setup(&mut self, memory: &GuestMemory, bytes: u16) {
        self.post_fis(memory, place::PIO_SETUP, &fis::pio_setup(bytes));
        self.set_task_file(status::IDLE, 0);
        self.raise_interrupt(interrupt::PIO_SETUP);
    }

    fn can_post_fis(&self) -> bool {
        self.is_dma_enabled && self.registers.command & command::FIS_RECEIVE_ENABLE != 0
    }

    /// Writes a FIS to the received FIS area. An invalid address is ignored, because the registers hold the same
    /// information.
    pub(crate) fn post_fis(&self, memory: &GuestMemory, offset: u64, frame: &[u8]) {
        if self.can_post_fis() {
            let _ = store(memory, self.registers.received_fis.wrapping_add(offset), frame);
        }
    }

    // -- interrupts

    pub(crate) fn raise_interrupt(&mut self, reasons: u32) {
        let newly_raised = reasons & !self.registers.interrupts & self.registers.interrupts_enabled;
        self.registers.interrupts |= reasons;
        self.needs_interrupt |= newly_raised != 0;
    }

    /// Halts the port after an error and interrupts the driver, which must then stop the port.
    pub(crate) fn halt(&mut self, reasons: u32) {
        self.registers.is_halted = true;
        self.registers.status &= !status::BUSY;
        self.raise_interrupt(reasons);
    }

    pub fn is_interrupting(&self) -> bool {
        self.registers.interrupts & self.registers.interrupts_enabled != 0
    }

    /// Raises unacknowledged interrupts again.
    pub fn reassert_interrupt(&mut self) {
        self.needs_interrupt = true;
    }

    /// Whether an MSI must be sent. Clears the flag. An MSI is a memory write, so it waits until DMA is enabled.
    pub fn take_interrupt(&mut self) -> bool {
        self.is_dma_enabled && std::mem::take(&mut self.needs_interrupt) && self.is_interrupting()
    }
}
