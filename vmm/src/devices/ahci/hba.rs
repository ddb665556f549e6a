//! The controller's global registers (AHCI 3.1), followed by those of its ports.

use super::drive_type::DriveType;
use super::execution::AtapiCdrom;
use super::port::{Port, Registers, flag};
use super::{PORTS, SLOTS};
use crate::memory::GuestMemory;

/// Offsets of the registers.
pub mod register {
    pub const CAPABILITIES: u64 = 0x00;
    pub const CONTROL: u64 = 0x04;
    pub const INTERRUPT_STATUS: u64 = 0x08;
    pub const PORTS: u64 = 0x0c;
    pub const VERSION: u64 = 0x10;
    pub const FIRST_PORT: u64 = 0x100;
    pub const PORT_BYTES: u64 = 0x80;
}

/// Bits of the control register.
pub mod control {
    pub const RESET: u32 = 1 << 0;
    pub const INTERRUPTS: u32 = 1 << 1;
    pub const AHCI: u32 = 1 << 31;
}

const SLOT_COUNT_SHIFT: u32 = 8;
const SUPPORTS_AHCI_ONLY: u32 = 1 << 18;
const SPEED_GEN_1: u32 = 1 << 20;
const SUPPORTS_LIST_OVERRIDE: u32 = 1 << 24;
const SUPPORTS_64_BIT: u32 = 1 << 31;

/// 32 command slots per port, AHCI only, Gen 1 speed, command list override, 64-bit addressing.
const CAPABILITIES: u32 = (SLOTS as u32 - 1) << SLOT_COUNT_SHIFT
    | SUPPORTS_AHCI_ONLY
    | SPEED_GEN_1
    | SUPPORTS_LIST_OVERRIDE
    | SUPPORTS_64_BIT;
const SUPPORTS_MULTI_BLOCK_PIO: u32 = 1 << 15;
const SUPPORTS_NCQ: u32 = 1 << 30;
const VERSION_1_3: u32 = 0x0001_0300;

pub struct Hba<D = AtapiCdrom> {
    pub interrupts_enabled: bool,
    pub ports: [Option<Port<D>>; PORTS],
}

impl Hba<AtapiCdrom> {
    /// Implements only the ports that have a drive.
    pub fn new(has_drive: [bool; PORTS]) -> Self {
        Self { interrupts_enabled: false, ports: has_drive.map(|has_drive| has_drive.then(Port::default)) }
    }
}

impl<D: DriveType> Hba<D> {
    /// Resets to the power-on state.
    pub fn power_on(&mut self) {
        self.interrupts_enabled = false;
        self.ports.iter_mut().flatten().for_each(|port| port.restore(Registers::after_reset()));
    }

    pub(super) fn set_bus_master(&mut self, is_enabled: bool) {
        self.ports.iter_mut().flatten().for_each(|port| port.set_bus_master(is_enabled));
    }

    fn ports_where(&self, predicate: impl Fn(&Port<D>) -> bool) -> u32 {
        let ports = self.ports.iter().enumerate();
        ports.filter(|(_, port)| port.as_ref().is_some_and(&predicate)).map(|(number, _)| 1 << number).sum()
    }

    /// The next port with work after `last`, in round-robin order.
    pub fn next_with_work(&self, last_port: usize) -> Option<usize> {
        let mut ports = (1..=PORTS).map(|distance| (last_port + distance) % PORTS);
        ports.find(|number| self.ports[*number].as_ref().is_some_and(Port::has_work))
    }

    pub fn read(&self, offset: u64) -> u32 {
        if let Some((number, register)) = port_register(offset) {
            return self.ports[number].as_ref().map_or(0, |port| port.read(register));
        }
        let ports = self.ports_where(|_| true);
        match offset {
            register::CAPABILITIES => {
                let optional = flag(D::HAS_NCQ, SUPPORTS_NCQ) | flag(D::HAS_MULTI_BLOCK_PIO, SUPPORTS_MULTI_BLOCK_PIO);
                // Firmware scans this many ports, so the count must reach the last port with a drive.
                CAPABILITIES | optional | ports.checked_ilog2().unwrap_or_default()
            }
            register::CONTROL => {
                let reset = flag(self.ports_where(|port| port.is_resetting) != 0, control::RESET);
                control::AHCI | flag(self.interrupts_enabled, control::INTERRUPTS) | reset
            }
            register::INTERRUPT_STATUS => self.ports_where(Port::is_interrupting),
            register::PORTS => ports,
            register::VERSION => VERSION_1_3,
            _ => 0,
        }
    }

    pub fn write(&mut self, offset: u64, value: u32, memory: &GuestMemory) {
        if let Some((number, register)) = port_register(offset) {
            if let Some(port) = &mut self.ports[number] {
                port.write(register, value, memory);
            }
            return;
        }
        match offset {
            register::CONTROL if value & control::RESET != 0 => {
                self.interrupts_enabled = false;
                self.ports.iter_mut().flatten().for_each(Port::reset);
            }
            register::CONTROL => {
                self.interrupts_enabled = value & control::INTERRUPTS != 0;
                self.ports.iter_mut().flatten().for_each(Port::reassert_interrupt);
            }
            // These bits mirror the ports. Clearing one while its cause is still pending raises the interrupt again.
            register::INTERRUPT_STATUS => {
                let ports = self.ports.iter_mut().enumerate().filter(|(number, _)| value & 1 << number != 0);
                ports.filter_map(|(_, port)| port.as_mut()).for_each(Port::reassert_interrupt);
            }
            _ => {}
        }
    }

    /// Whether an interrupt must be sent now.
    pub fn take_interrupt(&mut self) -> bool {
        let needs_interrupt = self.ports.iter_mut().flatten().fold(false, |any, port| port.take_interrupt() | any);
        needs_interrupt && self.interrupts_enabled
    }

    /// Whether an interrupt is pending that the driver has not acknowledged.
    pub fn is_interrupting(&self) -> bool {
        self.interrupts_enabled && self.ports.iter().flatten().any(Port::is_interrupting)
    }
}

fn port_register(offset: u64) -> Option<(usize, u64)> {
    let offset = offset.checked_sub(register::FIRST_PORT)?;
    let number = (offset / register::PORT_BYTES) as usize;
    (number < PORTS).then_some((number, offset % register::PORT_BYTES))
}
