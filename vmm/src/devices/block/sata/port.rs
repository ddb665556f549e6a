//! The registers of the controller (AHCI 3.1) and of its only port (AHCI 3.3), and the resets that they trigger.

use serde::{Deserialize, Serialize};

use super::SLOTS;
use super::drive::Drive;
use super::execution::Commands;
use crate::devices::ahci::fis::{self, Fields, place, status};
use crate::devices::ahci::hba::{control, register as global};
use crate::devices::ahci::port::{command, interrupt, register};
use crate::devices::ahci::request::store;
use crate::memory::GuestMemory;

/// One port with 32 slots, multi-block PIO, AHCI only, Gen 1 speed, command list override, NCQ, 64-bit addressing.
const CAPABILITIES: u32 = (SLOTS as u32 - 1) << 8 | 1 << 15 | 1 << 18 | 1 << 20 | 1 << 24 | 1 << 30 | 1 << 31;
const VERSION_1_3: u32 = 0x0001_0300;
/// The offset of `PxSACT`.
const SATA_ACTIVE: u64 = 0x34;
/// A drive is present and communicates at Gen 1 speed.
const LINK_IS_UP: u32 = 0x113;
/// The task file of an ATA drive after a reset.
pub const SIGNATURE: Fields = Fields { count: 1, lba: [1, 0, 0] };
/// The error register after a reset.
pub const DIAGNOSTIC_PASSED: u8 = 1;

/// The saved state of the controller and its port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registers {
    /// `GHC.IE`.
    is_interrupt_enabled: bool,
    pub command_list: u64,
    received_fis: u64,
    interrupts: u32,
    interrupt_mask: u32,
    command: u32,
    sata_control: u32,
    /// `PxCI`.
    pub issued: u32,
    /// `PxSACT`. Old firmware also sets it for commands that are not queued.
    pub active: u32,
    /// The slots of the incomplete NCQ commands that have left `PxCI`.
    pub queued: u32,
    /// The slot of the running or failed command, or else where the search for the next command starts.
    pub slot: u8,
    pub status: u8,
    pub error: u8,
    /// Set after an error until the driver stops the port. No command is executed meanwhile.
    pub is_halted: bool,
    /// The drive was reset, and its signature FIS has not been delivered yet.
    is_signature_pending: bool,
}

impl Registers {
    fn after_reset() -> Self {
        Self { status: status::IDLE, error: DIAGNOSTIC_PASSED, is_signature_pending: true, ..Self::default() }
    }
}

pub struct Port {
    pub registers: Registers,
    pub drive: Drive,
    pub memory: GuestMemory,
    pub commands: Commands,
    /// The engine may still have requests of canceled commands. No command starts until it has none.
    is_canceling: bool,
    /// An HBA reset waits for the cancellation.
    is_resetting: bool,
    is_bus_master: bool,
    /// An MSI may be due.
    needs_interrupt: bool,
}

fn set_half(address: &mut u64, shift: u32, value: u32) {
    *address = *address & !(u64::from(u32::MAX) << shift) | u64::from(value) << shift;
}

fn flag(is_set: bool, bits: u32) -> u32 {
    if is_set { bits } else { 0 }
}

impl Port {
    pub fn new(drive: Drive, memory: GuestMemory) -> Self {
        Self {
            registers: Registers::after_reset(),
            drive,
            memory,
            commands: Commands::default(),
            is_canceling: false,
            is_resetting: false,
            is_bus_master: false,
            needs_interrupt: false,
        }
    }

    pub fn read(&self, offset: u64) -> u32 {
        match offset {
            global::CAPABILITIES => CAPABILITIES,
            global::CONTROL => {
                let interrupts = flag(self.registers.is_interrupt_enabled, control::INTERRUPTS);
                control::AHCI | interrupts | flag(self.is_resetting, control::RESET)
            }
            global::INTERRUPT_STATUS => u32::from(self.has_interrupt_cause()),
            global::PORTS => 1,
            global::VERSION => VERSION_1_3,
            global::FIRST_PORT.. => self.read_port(offset - global::FIRST_PORT),
            _ => 0,
        }
    }

    fn read_port(&self, offset: u64) -> u32 {
        let registers = &self.registers;
        match offset {
            register::COMMAND_LIST => registers.command_list as u32,
            register::COMMAND_LIST_HIGH => (registers.command_list >> 32) as u32,
            register::RECEIVED_FIS => registers.received_fis as u32,
            register::RECEIVED_FIS_HIGH => (registers.received_fis >> 32) as u32,
            register::INTERRUPT_STATUS => registers.interrupts,
            register::INTERRUPT_ENABLE => registers.interrupt_mask,
            register::COMMAND => {
                let runs = flag(self.is_started() || self.is_canceling, command::RUNS);
                let receives = flag(registers.command & command::RECEIVE != 0, command::RECEIVES);
                let slot = u32::from(registers.slot) << command::SLOT_SHIFT;
                registers.command | command::SPUN_UP | command::POWERED | runs | receives | slot
            }
            register::TASK_FILE => {
                // A driver that times out on `PxCMD.CR` resets the link and then waits for BSY to clear, so BSY also
                // keeps it from reusing the buffers of canceled commands.
                let is_busy = self.is_canceling || (registers.issued != 0 && !registers.is_halted);
                let status = if is_busy { status::IDLE | status::BUSY } else { registers.status };
                u32::from_le_bytes([status, registers.error, 0, 0])
            }
            register::SIGNATURE => SIGNATURE.word(),
            register::SATA_STATUS => LINK_IS_UP,
            register::SATA_CONTROL => registers.sata_control,
            SATA_ACTIVE => registers.active,
            register::COMMAND_ISSUE => registers.issued,
            _ => 0,
        }
    }

    pub fn write(&mut self, offset: u64, value: u32) {
        match offset {
            global::CONTROL if value & control::RESET != 0 => self.reset_hba(),
            global::CONTROL => {
                self.registers.is_interrupt_enabled = value & control::INTERRUPTS != 0;
                self.needs_interrupt = true;
            }
            // This bit mirrors the port. Clearing it while its cause is still pending raises the interrupt again.
            global::INTERRUPT_STATUS => self.needs_interrupt |= value & 1 != 0,
            global::FIRST_PORT.. => self.write_port(offset - global::FIRST_PORT, value),
            _ => {}
        }
    }

    fn write_port(&mut self, offset: u64, value: u32) {
        const DETECTION: u32 = 0xf;
        const COMRESET: u32 = 1;
        let is_started = self.is_started();
        let registers = &mut self.registers;
        match offset {
            register::COMMAND_LIST => set_half(&mut registers.command_list, 0, value & !0x3ff),
            register::COMMAND_LIST_HIGH => set_half(&mut registers.command_list, 32, value),
            register::RECEIVED_FIS => set_half(&mut registers.received_fis, 0, value & !0xff),
            register::RECEIVED_FIS_HIGH => set_half(&mut registers.received_fis, 32, value),
            register::INTERRUPT_STATUS => registers.interrupts &= !value,
            register::INTERRUPT_ENABLE => {
                registers.interrupt_mask = value & interrupt::ALL;
                self.needs_interrupt = true;
            }
            register::COMMAND => {
                registers.command = value & command::WRITABLE;
                if is_started && value & command::START == 0 {
                    self.stop();
                }
                self.send_signature();
            }
            register::SATA_CONTROL => {
                let previous = std::mem::replace(&mut registers.sata_control, value & 0xfff);
                if previous & DETECTION == COMRESET && value & DETECTION != COMRESET {
                    self.stop();
                    self.reset_drive();
                }
            }
            SATA_ACTIVE if is_started => registers.active |= value,
            register::COMMAND_ISSUE if is_started => registers.issued |= value,
            _ => {}
        }
    }

    fn is_started(&self) -> bool {
        self.registers.command & command::START != 0
    }

    /// Whether a command may start now.
    pub fn can_execute(&self) -> bool {
        self.is_bus_master && !self.is_canceling && !self.registers.is_halted
    }

    /// Whether the disk thread must run.
    pub fn has_work(&self) -> bool {
        self.is_canceling || self.next_slot().is_some()
    }

    /// Cancels the running commands. Those that stay issued or queued start again later.
    fn cancel(&mut self) {
        self.is_canceling |= !std::mem::take(&mut self.commands).is_idle();
    }

    pub fn is_canceling(&self) -> bool {
        self.is_canceling
    }

    /// Whether the engine has requests of running or canceled commands, which may still access guest memory.
    pub fn has_requests(&self) -> bool {
        self.is_canceling || !self.commands.is_idle()
    }

    /// Called when the engine has no request left.
    pub fn finish_cancellation(&mut self) {
        (self.is_canceling, self.is_resetting) = (false, false);
    }

    fn stop(&mut self) {
        self.cancel();
        let registers = &mut self.registers;
        (registers.issued, registers.active, registers.queued) = (0, 0, 0);
        (registers.slot, registers.is_halted) = (0, false);
    }

    /// The command list and FIS addresses survive an HBA reset (AHCI 10.4.3).
    fn reset_hba(&mut self) {
        let Registers { command_list, received_fis, .. } = self.registers;
        self.cancel();
        self.is_resetting = self.is_canceling;
        self.registers = Registers { command_list, received_fis, ..Registers::after_reset() };
        self.drive.ncq_error = None;
    }

    /// Completes a soft reset or a COMRESET.
    pub fn reset_drive(&mut self) {
        (self.registers.status, self.registers.error) = (status::IDLE, DIAGNOSTIC_PASSED);
        self.registers.is_signature_pending = true;
        self.drive.ncq_error = None;
        self.send_signature();
    }

    pub fn power_on(&mut self, drive: Drive) {
        self.restore(Registers::after_reset(), drive);
    }

    /// Restores a saved state, masking bits that no driver can set. An unacknowledged interrupt is raised again,
    /// because an MSI that was in flight during the save is lost.
    pub fn restore(&mut self, saved: Registers, drive: Drive) {
        self.cancel();
        self.registers = Registers { command: saved.command & command::WRITABLE, slot: saved.slot % SLOTS, ..saved };
        (self.drive, self.needs_interrupt) = (drive, true);
        if !self.is_started() {
            self.stop();
        }
    }

    pub fn set_bus_master(&mut self, is_enabled: bool) {
        self.is_bus_master = is_enabled;
        if !is_enabled {
            self.cancel();
        }
    }

    fn can_receive(&self) -> bool {
        self.is_bus_master && self.registers.command & command::RECEIVE != 0
    }

    fn send_signature(&mut self) {
        if self.can_receive() && std::mem::take(&mut self.registers.is_signature_pending) {
            self.receive(place::REGISTERS, &fis::registers(status::IDLE, DIAGNOSTIC_PASSED, SIGNATURE));
        }
    }

    /// Writes a FIS to the received FIS area. An invalid address is ignored, because the registers hold the same
    /// information.
    pub fn receive(&self, offset: u64, fis: &[u8]) {
        if self.can_receive() {
            let _ = store(&self.memory, self.registers.received_fis.wrapping_add(offset), fis);
        }
    }

    pub fn interrupt(&mut self, causes: u32) {
        self.needs_interrupt |= causes & !self.registers.interrupts & self.registers.interrupt_mask != 0;
        self.registers.interrupts |= causes;
    }

    fn has_interrupt_cause(&self) -> bool {
        self.registers.interrupts & self.registers.interrupt_mask != 0
    }

    /// The level of the INTx pin.
    pub fn is_interrupting(&self) -> bool {
        self.registers.is_interrupt_enabled && self.has_interrupt_cause()
    }

    /// Whether an MSI must be sent now. An MSI is a memory write, so it waits for bus mastering.
    pub fn take_msi(&mut self) -> bool {
        self.is_bus_master && std::mem::take(&mut self.needs_interrupt) && self.is_interrupting()
    }
}
