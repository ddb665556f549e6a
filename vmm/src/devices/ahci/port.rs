//! The registers of one port (AHCI 3.3). Every implemented port has a drive.

use serde::{Deserialize, Serialize};

use super::execution::Transfer;
use super::fis::{self, Fields, place, status};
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
    pub const COMMAND_ISSUE: u64 = 0x38;
}

/// Bits of the command register.
pub mod command {
    pub const START: u32 = 1 << 0;
    pub const SPUN_UP: u32 = 1 << 1;
    pub const POWERED: u32 = 1 << 2;
    pub const OVERRIDE: u32 = 1 << 3;
    pub const RECEIVE: u32 = 1 << 4;
    pub const SLOT_SHIFT: u32 = 8;
    pub const RECEIVES: u32 = 1 << 14;
    pub const RUNS: u32 = 1 << 15;
    /// The ATAPI and drive LED bits, which are only stored for the driver.
    pub const NOTES: u32 = 3 << 24;
    pub const WRITABLE: u32 = START | RECEIVE | NOTES;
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

/// A drive is present and communicates at Gen 1 speed.
const LINK_IS_UP: u32 = 0x113;
const CONTROL_WRITABLE: u32 = 0xfff;

/// The saved state of a port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registers {
    pub command_list: u64,
    pub received_fis: u64,
    interrupts: u32,
    interrupts_enabled: u32,
    command: u32,
    sata_control: u32,
    /// Bitmap of the slots with an incomplete command.
    pub issued: u32,
    /// The slot of the current or last command.
    pub slot: u8,
    pub status: u8,
    pub error: u8,
    /// Set after an error until the driver stops the port. No command is executed meanwhile.
    is_halted: bool,
    /// The drive was reset, and its signature FIS has not been delivered yet.
    owes_signature: bool,
}

impl Registers {
    fn after_reset() -> Self {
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
            // Diagnostic passed.
            error: 1,
            is_halted: false,
            owes_signature: true,
        }
    }
}

pub struct Port {
    pub(super) registers: Registers,
    /// The remaining read of the command in `slot`.
    pub(super) transfer: Option<Transfer>,
    /// A transfer counter, which gives each transfer a unique number.
    pub(super) transfers: u64,
    /// An interrupt may need to be sent to the driver.
    needs_interrupt: bool,
}

impl Default for Port {
    fn default() -> Self {
        Self { registers: Registers::after_reset(), transfer: None, transfers: 0, needs_interrupt: false }
    }
}

fn set_half(address: &mut u64, is_high: bool, value: u32) {
    let shift = if is_high { 32 } else { 0 };
    *address = *address & !(u64::from(u32::MAX) << shift) | u64::from(value) << shift;
}

impl Port {
    pub fn has_work(&self) -> bool {
        self.registers.issued != 0 && !self.registers.is_halted
    }

    /// The command list and FIS addresses survive a reset (AHCI 10.4.3).
    pub fn reset(&mut self) {
        let Registers { command_list, received_fis, .. } = self.registers;
        self.transfer = None;
        self.registers = Registers { command_list, received_fis, ..Registers::after_reset() };
    }

    /// Restores saved registers, masking bits that no driver can set. An unacknowledged interrupt is raised again: a
    /// spurious one is harmless, but a lost one stalls the driver for half a minute.
    pub fn restore(&mut self, saved: Registers) {
        (self.transfer, self.needs_interrupt) = (None, true);
        self.registers = saved;
        let registers = &mut self.registers;
        registers.command &= command::WRITABLE;
        registers.slot &= 31;
        if registers.command & command::START == 0 {
            registers.issued = 0;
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
            register::TASK_FILE => u32::from_le_bytes([registers.status, registers.error, 0, 0]),
            register::SIGNATURE => Fields::SIGNATURE.word(),
            register::SATA_STATUS => LINK_IS_UP,
            register::SATA_CONTROL => registers.sata_control,
            register::COMMAND_ISSUE => registers.issued,
            _ => 0,
        }
    }

    fn command(&self) -> u32 {
        let mut value = self.registers.command | command::SPUN_UP | command::POWERED;
        // Both engines start and stop immediately.
        if value & command::START != 0 {
            value |= command::RUNS | u32::from(self.registers.slot) << command::SLOT_SHIFT;
        }
        if value & command::RECEIVE != 0 {
            value |= command::RECEIVES;
        }
        value
    }

    pub fn write(&mut self, register: u64, value: u32, memory: &GuestMemory) {
        let registers = &mut self.registers;
        match register {
            register::COMMAND_LIST => set_half(&mut registers.command_list, false, value & !0x3ff),
            register::COMMAND_LIST_HIGH => set_half(&mut registers.command_list, true, value),
            register::RECEIVED_FIS => set_half(&mut registers.received_fis, false, value & !0xff),
            register::RECEIVED_FIS_HIGH => set_half(&mut registers.received_fis, true, value),
            register::INTERRUPT_STATUS => registers.interrupts &= !value,
            register::INTERRUPT_ENABLE => {
                registers.interrupts_enabled = value & interrupt::ALL;
                self.needs_interrupt = true;
            }
            register::COMMAND => self.write_command(value, memory),
            register::SATA_CONTROL => {
                let was_held = registers.sata_control & 0xf == 1;
                registers.sata_control = value & CONTROL_WRITABLE;
                if was_held && value & 0xf == 0 {
                    self.stop();
                    self.finish_reset(memory);
                }
            }
            register::COMMAND_ISSUE if registers.command & command::START != 0 => {
                registers.issued |= value;
                if self.has_work() {
                    self.registers.status |= status::BUSY;
                }
            }
            _ => {}
        }
    }

    fn write_command(&mut self, value: u32, memory: &GuestMemory) {
        let was = std::mem::replace(&mut self.registers.command, value & command::WRITABLE);
        if was & !value & command::START != 0 {
            self.stop();
        }
        if value & command::OVERRIDE != 0 {
            self.registers.status &= !(status::BUSY | status::DATA_REQUEST);
        }
        self.send_signature(memory);
    }

    /// Cancels all commands.
    fn stop(&mut self) {
        self.transfer = None;
        self.registers.issued = 0;
        self.registers.is_halted = false;
        self.registers.status &= !(status::BUSY | status::DATA_REQUEST);
    }

    /// Completes a drive reset.
    pub(super) fn finish_reset(&mut self, memory: &GuestMemory) {
        (self.registers.status, self.registers.error) = (status::IDLE, 1);
        self.registers.owes_signature = true;
        self.send_signature(memory);
    }

    fn send_signature(&mut self, memory: &GuestMemory) {
        if self.registers.owes_signature && self.registers.command & command::RECEIVE != 0 {
            self.registers.owes_signature = false;
            let Registers { status, error, .. } = self.registers;
            self.receive(memory, place::REGISTERS, &fis::registers(status, error, Fields::SIGNATURE));
        }
    }

    /// Writes a FIS to the received FIS area. An invalid address is ignored, because the registers hold the same
    /// information.
    pub(super) fn receive(&self, memory: &GuestMemory, place: u64, frame: &[u8]) {
        if self.registers.command & command::RECEIVE != 0 {
            let _ = store(memory, self.registers.received_fis.wrapping_add(place), frame);
        }
    }

    // -- interrupts

    pub(super) fn interrupt(&mut self, reasons: u32) {
        let new = reasons & !self.registers.interrupts & self.registers.interrupts_enabled;
        self.registers.interrupts |= reasons;
        self.needs_interrupt |= new != 0;
    }

    /// Halts the port after an error and interrupts the driver, which must then stop the port.
    pub(super) fn halt(&mut self, reasons: u32) {
        self.transfer = None;
        self.registers.is_halted = true;
        self.registers.status &= !status::BUSY;
        self.interrupt(reasons);
    }

    pub fn is_interrupting(&self) -> bool {
        self.registers.interrupts & self.registers.interrupts_enabled != 0
    }

    /// Raises unacknowledged interrupts again.
    pub fn remind(&mut self) {
        self.needs_interrupt = true;
    }

    /// Whether an interrupt must be sent. Clears the flag.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.needs_interrupt) && self.is_interrupting()
    }
}
