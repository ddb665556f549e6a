//! A PCI Express root port with one slot. Every hot-pluggable device is behind one.
//!
//! The slot supports native hot plug ([`slot`](super::slot)), so adding a device to a running guest changes no
//! addresses. When the guest powers a slot off, the device is reset and hidden, or ejected if its removal was
//! requested.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use serde::{Deserialize, Serialize};

use super::bar::BarRange;
use super::config_space::{ConfigError, ConfigSpace, Identity, SavedConfigSpace, command, register};
use super::express::{self, offset as express_offset};
use super::intx::{PIN_A, Pin};
use super::slot::{Effect, Registers, Removal, Slot, bits};
use super::topology::MAX_SLOTS;
use super::{PciFunction, SharedFunction, SlotEvents};
use crate::interrupt::MsiVectors;
use crate::state::Version;
use crate::sync::locked;

const VENDOR_RED_HAT: u16 = 0x1b36;
const DEVICE_QEMU_ROOT_PORT: u16 = 0x000c;
const IO_WINDOW_WRITABLE: u16 = 0xf0f0;
const MEMORY_LIMIT_LOW_BITS: u64 = 0xf_ffff;
const IO_LIMIT_LOW_BITS: u64 = 0xfff;

/// The IDs of QEMU's generic root port, so that guests need no additional driver.
const IDENTITY: Identity = Identity {
    vendor: VENDOR_RED_HAT,
    device: DEVICE_QEMU_ROOT_PORT,
    revision: 0,
    class: [0x06, 0x04, 0x00],
    subsystem: None,
};

pub mod bridge_register {
    //! Registers of the type 1 header.
    pub const PRIMARY_BUS: u16 = 0x18;
    pub const SECONDARY_BUS: u16 = 0x19;
    pub const SUBORDINATE_BUS: u16 = 0x1a;
    pub const PORTS_BASE: u16 = 0x1c;
    pub const PORTS_LIMIT: u16 = 0x1d;
    pub const MEMORY_BASE: u16 = 0x20;
    pub const MEMORY_LIMIT: u16 = 0x22;
    pub const PREFETCH_BASE: u16 = 0x24;
    pub const PREFETCH_LIMIT: u16 = 0x26;
    pub const PREFETCH_BASE_HIGH: u16 = 0x28;
    pub const PREFETCH_LIMIT_HIGH: u16 = 0x2c;
    pub const BRIDGE_CONTROL: u16 = 0x3e;
}
use bridge_register::*;

const MEMORY_WINDOW_MASK: u16 = 0xfff0;

const PREFETCH_64_BIT: u16 = 0x1;
/// Parity, SERR, secondary bus reset.
const BRIDGE_CONTROL_WRITABLE: u16 = 0x0043;
const SECONDARY_BUS_RESET: u16 = 1 << 6;
/// The header type of a bridge that is part of a multi-function device.
const MULTI_FUNCTION_BRIDGE: u8 = 0x81;
const VENDOR_CAPABILITY: u8 = 0x09;
const LINK_ACTIVE: u16 = 1 << 13;

mod msi {
    //! MSI with a 64-bit address and a mask, one vector. Offsets count from the capability.
    pub(crate) const CAPABILITY_ID: u8 = 0x05;
    pub(crate) const CONTROL: u16 = 0x02;
    pub(crate) const ENABLE: u16 = 1 << 0;
    pub(crate) const IS_64_BIT: u16 = 1 << 7;
    pub(crate) const MASKABLE: u16 = 1 << 8;
    pub(crate) const ADDRESS: u16 = 0x04;
    pub(crate) const ADDRESS_HIGH: u16 = 0x08;
    pub(crate) const DATA: u16 = 0x0c;
    pub(crate) const MASK: u16 = 0x10;
    pub(crate) const PENDING: u16 = 0x14;
    pub(crate) const BODY_BYTES: usize = 0x16;
}

/// A root port and the device in its slot.
pub struct RootPort {
    /// Zero-based slot number.
    slot: u8,
    events: Arc<dyn SlotEvents>,
    inner: Mutex<Inner>,
}

struct Inner {
    space: ConfigSpace,
    express_offset: u16,
    msi_offset: u16,
    vectors: Arc<dyn MsiVectors>,
    slot: Slot,
    child: Option<SharedFunction>,
    /// The last level of the hot plug interrupt. An MSI is sent on the rising edge.
    asserted: bool,
    /// Asserted with the hot plug interrupt while MSI is disabled.
    pin: Option<Pin>,
    /// The incoming guest was started without this port.
    is_hidden: bool,
}

/// Saved state of [`RootPort`].
#[derive(Debug, Serialize, Deserialize)]
struct SavedRootPort {
    version: Version<1>,
    config: SavedConfigSpace,
    child: Option<serde_json::Value>,
    /// A pending removal request survives a restore.
    #[serde(default)]
    removal: Removal,
}

/// I/O ports available to PCI functions. Lower ports belong to the board.
pub const IO_PORT_RANGE: Range<u64> = 0x1000..0x1_0000;

/// An inclusive address range that a root port forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    pub base: u64,
    pub last: u64,
}

impl Window {
    pub fn contains(&self, range: &BarRange) -> bool {
        range.base >= self.base && range.last() <= self.last
    }
}

impl RootPort {
    /// `slot` is the machine's slot number. `events` is notified when the guest releases a device. With
    /// `has_ports`, the device may use I/O ports.
    pub fn new(
        slot: u8,
        has_io_ports: bool,
        child: Option<SharedFunction>,
        vectors: Arc<dyn MsiVectors>,
        events: Arc<dyn SlotEvents>,
    ) -> Result<Self, ConfigError> {
        let mut space = ConfigSpace::bridge(IDENTITY);
        space.set_writable_u16(PRIMARY_BUS, 0xffff);
        space.set_writable_u16(SUBORDINATE_BUS, 0x00ff);
        space.set_writable_u16(MEMORY_BASE, MEMORY_WINDOW_MASK);
        space.set_writable_u16(MEMORY_LIMIT, MEMORY_WINDOW_MASK);
        if has_io_ports {
            space.set_writable_u16(register::COMMAND, command::WRITABLE | command::IO);
            space.set_writable_u16(PORTS_BASE, IO_WINDOW_WRITABLE);
        }
        for window in [PREFETCH_BASE, PREFETCH_LIMIT] {
            space.init_u16(window, PREFETCH_64_BIT);
            space.set_writable_u16(window, MEMORY_WINDOW_MASK);
        }
        space.set_writable_u32(PREFETCH_BASE_HIGH, u32::MAX);
        space.set_writable_u32(PREFETCH_LIMIT_HIGH, u32::MAX);
        space.set_writable_u16(BRIDGE_CONTROL, BRIDGE_CONTROL_WRITABLE);

        // Physical slot numbers start at 1, because Linux treats 0 as "none".
        let slot_number = slot + 1;
        let express_offset = express::add_root_port(&mut space, slot_number)?;
        let capabilities = bits::ATTENTION_BUTTON
            | bits::POWER_CONTROLLER
            | bits::ATTENTION_INDICATOR
            | bits::POWER_INDICATOR
            | bits::HOT_PLUG
            | u32::from(slot_number) << bits::NUMBER_SHIFT;
        space.init_u32(express_offset + express_offset::SLOT_CAPABILITIES, capabilities);
        space.set_writable_u16(express_offset + express_offset::SLOT_CONTROL, bits::CONTROL_WRITABLE);
        space.clear_on_one_u16(express_offset + express_offset::SLOT_STATUS, bits::STATUS_CLEARABLE);

        let msi_offset = space.add_capability(msi::CAPABILITY_ID, &[0; msi::BODY_BYTES])?;
        space.init_u16(msi_offset + msi::CONTROL, msi::IS_64_BIT | msi::MASKABLE);
        space.set_writable_u16(msi_offset + msi::CONTROL, msi::ENABLE);
        space.set_writable_u32(msi_offset + msi::ADDRESS, !3);
        space.set_writable_u32(msi_offset + msi::ADDRESS_HIGH, u32::MAX);
        space.set_writable_u16(msi_offset + msi::DATA, u16::MAX);
        space.set_writable_u32(msi_offset + msi::MASK, 1);
        let (state, registers) = Slot::power_on(child.is_some());
        let mut inner = Inner {
            space,
            express_offset,
            msi_offset,
            vectors,
            slot: state,
            child,
            asserted: false,
            pin: None,
            is_hidden: false,
        };
        inner.set_registers(registers);
        Ok(Self { slot, events, inner: Mutex::new(inner) })
    }

    /// Turns a new port into that of a version 2 machine.
    pub(super) fn into_version_2(self, pin: Pin, has_io_ports: bool) -> Result<Self, ConfigError> {
        {
            let mut inner = locked(&self.inner);
            inner.space.init_u8(register::HEADER_TYPE, MULTI_FUNCTION_BRIDGE);
            inner.space.init_u8(register::INTERRUPT_PIN, PIN_A);
            inner.pin = Some(pin);
            if !has_io_ports {
                inner.space.add_capability(VENDOR_CAPABILITY, &reserve_no_io_ports())?;
            }
        }
        Ok(self)
    }

    /// The machine's number of the slot.
    pub fn slot(&self) -> u8 {
        self.slot
    }

    /// The bus behind this port, as the guest numbered it. 0 while it has not.
    pub fn secondary_bus(&self) -> u8 {
        locked(&self.inner).space.u8(SECONDARY_BUS)
    }

    /// The device in the slot, while the slot has power.
    pub fn child(&self) -> Option<SharedFunction> {
        let inner = locked(&self.inner);
        inner.child.clone().filter(|_| inner.registers().is_powered())
    }

    pub fn is_occupied(&self) -> bool {
        locked(&self.inner).child.is_some()
    }

    /// The state of the removal request.
    pub fn removal(&self) -> Removal {
        locked(&self.inner).slot.removal()
    }

    /// Hot-plugs a device. Returns it as the error if the slot is occupied.
    pub(super) fn insert(&self, device: SharedFunction) -> Result<(), SharedFunction> {
        let mut inner = locked(&self.inner);
        if inner.child.is_some() {
            return Err(device);
        }
        inner.child = Some(device);
        inner.update_slot(Slot::insert);
        Ok(())
    }

    /// Requests removal from the guest. An unpowered device is ejected immediately.
    pub(super) fn request_removal(&self) {
        let mut inner = locked(&self.inner);
        let effect = inner.update_slot(Slot::request_removal);
        self.apply_effect(effect, inner);
    }

    /// Removes the device without the guest's cooperation.
    pub(super) fn force_remove(&self) -> Option<SharedFunction> {
        let mut inner = locked(&self.inner);
        let child = inner.child.take()?;
        inner.update_slot(Slot::remove_device);
        drop(inner);
        child.reset();
        Some(child)
    }

    /// Resets the device and reports slot events after releasing the lock, because a device reset may take the device's
    /// lock.
    fn apply_effect(&self, effect: Effect, mut inner: MutexGuard<'_, Inner>) {
        match effect {
            Effect::Nothing => {}
            Effect::PoweredOff => {
                let child = inner.child.clone();
                drop(inner);
                if let Some(child) = child {
                    child.reset();
                }
            }
            Effect::Ejected => {
                let child = inner.child.take();
                drop(inner);
                if let Some(child) = child {
                    child.reset();
                    self.events.ejected(self.slot, child);
                }
            }
            Effect::RemovalDeclined => {
                drop(inner);
                self.events.removal_declined(self.slot);
            }
        }
    }

    /// Open windows: none while the port's memory decoding is off.
    pub fn windows(&self) -> Vec<Window> {
        let inner = locked(&self.inner);
        let space = &inner.space;
        if space.u16(register::COMMAND) & command::MEMORY == 0 {
            return Vec::new();
        }
        let low = |offset: u16| u64::from(space.u16(offset) & MEMORY_WINDOW_MASK) << 16;
        let high = |offset: u16| u64::from(space.u32(offset)) << 32;
        let memory = Window { base: low(MEMORY_BASE), last: low(MEMORY_LIMIT) | MEMORY_LIMIT_LOW_BITS };
        let prefetch = Window {
            base: high(PREFETCH_BASE_HIGH) | low(PREFETCH_BASE),
            last: high(PREFETCH_LIMIT_HIGH) | low(PREFETCH_LIMIT) | MEMORY_LIMIT_LOW_BITS,
        };
        // A base above its limit is how a guest closes a window.
        [memory, prefetch].into_iter().filter(|w| w.base <= w.last).collect()
    }

    /// The I/O port window that the root port forwards, if any.
    pub fn io_window(&self) -> Option<Window> {
        let inner = locked(&self.inner);
        let space = &inner.space;
        let page = |offset: u16| u64::from(space.u8(offset) & 0xf0) << 8;
        let window = Window { base: page(PORTS_BASE), last: page(PORTS_LIMIT) | IO_LIMIT_LOW_BITS };
        // No device is below `IO_PORT_RANGE`, so an unprogrammed window forwards nothing.
        let is_open = space.u16(register::COMMAND) & command::IO != 0 && IO_PORT_RANGE.contains(&window.base);
        Some(window).filter(|window| is_open && window.base <= window.last)
    }
}

impl Inner {
    fn registers(&self) -> Registers {
        Registers {
            control: self.space.u16(self.express_offset + express_offset::SLOT_CONTROL),
            status: self.space.u16(self.express_offset + express_offset::SLOT_STATUS),
        }
    }

    /// Writes the slot registers and the derived link status to configuration space.
    fn set_registers(&mut self, registers: Registers) {
        self.space.set_u16(self.express_offset + express_offset::SLOT_CONTROL, registers.control);
        self.space.set_u16(self.express_offset + express_offset::SLOT_STATUS, registers.status);
        let active = if self.slot.link_is_active(registers) { LINK_ACTIVE } else { 0 };
        self.space.set_u16(self.express_offset + express_offset::LINK_STATUS, express::LINK_SPEED_AND_WIDTH | active);
    }

    /// Applies one slot transition and raises the interrupt if needed.
    fn update_slot<T>(&mut self, transition: impl FnOnce(&mut Slot, &mut Registers) -> T) -> T {
        let mut registers = self.registers();
        let result = transition(&mut self.slot, &mut registers);
        self.set_registers(registers);
        let needs_interrupt = registers.wants_interrupt();
        if needs_interrupt && !self.asserted {
            self.interrupt();
        }
        self.asserted = needs_interrupt;
        self.update_pin();
        result
    }

    fn update_pin(&mut self) {
        if let Some(pin) = &self.pin {
            let uses_msi = self.space.u16(self.msi_offset + msi::CONTROL) & msi::ENABLE != 0;
            let is_disabled = self.space.u16(register::COMMAND) & command::INTX_DISABLE != 0;
            self.space.set_interrupt_status(self.asserted && !uses_msi);
            pin.set_asserted(self.asserted && !uses_msi && !is_disabled);
        }
    }

    fn interrupt(&mut self) {
        if self.space.u16(self.msi_offset + msi::CONTROL) & msi::ENABLE == 0 {
            return;
        }
        if self.space.u32(self.msi_offset + msi::MASK) & 1 != 0 {
            self.space.set_u32(self.msi_offset + msi::PENDING, 1);
        } else if let Err(error) = self.vectors.trigger(0) {
            tracing::warn!(%error, "cannot deliver a hot plug interrupt");
        }
    }

    fn apply_msi(&mut self) {
        let space = &self.space;
        let enabled = space.u16(self.msi_offset + msi::CONTROL) & msi::ENABLE != 0;
        let masked = space.u32(self.msi_offset + msi::MASK) & 1 != 0;
        let address = u64::from(space.u32(self.msi_offset + msi::ADDRESS))
            | u64::from(space.u32(self.msi_offset + msi::ADDRESS_HIGH)) << 32;
        let data = u32::from(space.u16(self.msi_offset + msi::DATA));
        if let Err(error) = self.vectors.configure(0, address, data, !enabled || masked) {
            tracing::warn!(%error, "cannot route a root port's interrupt");
        }
        if enabled && !masked && self.space.u32(self.msi_offset + msi::PENDING) & 1 != 0 {
            self.space.set_u32(self.msi_offset + msi::PENDING, 0);
            if let Err(error) = self.vectors.trigger(0) {
                tracing::warn!(%error, "cannot deliver a hot plug interrupt");
            }
        }
    }

    fn msi_registers(&self) -> [u8; msi::BODY_BYTES] {
        let mut registers = [0; msi::BODY_BYTES];
        self.space.read(self.msi_offset + 2, &mut registers);
        registers
    }
}

/// The body of QEMU's resource reserve capability, as with `io-reserve=0`. Without it OVMF reserves I/O ports for each
/// root port, runs out of them, and then gives the remaining ports no memory window for hot plug either.
fn reserve_no_io_ports() -> Vec<u8> {
    const LENGTH_AND_TYPE: [u8; 2] = [32, 1];
    // All ones select the firmware's default.
    let (buses, io_ports, memory) = ([0xff; 4], [0; 8], [0xff; 16]);
    [&LENGTH_AND_TYPE[..], &buses, &io_ports, &memory].concat()
}

/// Whether a write of `len` bytes at `register` reaches the register of two bytes at `field`.
fn overlaps_register(register: u16, len: usize, field: u16) -> bool {
    register < field + 2 && usize::from(register) + len > usize::from(field)
}

impl PciFunction for RootPort {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        locked(&self.inner).space.read(register, data);
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        let mut inner = locked(&self.inner);
        let old_msi = inner.msi_registers();
        let old_registers = inner.registers();
        inner.space.write(register, data);
        if inner.msi_registers() != old_msi {
            inner.apply_msi();
        }
        let control = inner.express_offset + express_offset::SLOT_CONTROL;
        let wrote_control = overlaps_register(register, data.len(), control);
        let wrote_status = overlaps_register(register, data.len(), control + 2);
        let mut effect = Effect::Nothing;
        if wrote_control || wrote_status {
            effect = inner.update_slot(|slot, registers| slot.handle_write(old_registers, registers, wrote_control));
        }
        inner.update_pin();
        if effect == Effect::Nothing && inner.space.u16(BRIDGE_CONTROL) & SECONDARY_BUS_RESET != 0 {
            // A secondary bus reset affects the device like a power-off.
            effect = Effect::PoweredOff;
        }
        self.apply_effect(effect, inner);
    }

    fn reset(&self) {
        let mut inner = locked(&self.inner);
        inner.space.reset();
        let (slot, registers) = Slot::power_on(inner.child.is_some());
        inner.slot = slot;
        inner.set_registers(registers);
        inner.asserted = false;
        inner.apply_msi();
        inner.update_pin();
        self.apply_effect(Effect::PoweredOff, inner);
    }

    fn bridge(&self) -> Option<&RootPort> {
        Some(self)
    }

    fn hide(&self) -> Result<(), super::PciError> {
        let mut inner = locked(&self.inner);
        if self.slot < MAX_SLOTS || inner.child.is_some() {
            return Err(super::PciError::TopologyMismatch);
        }
        inner.is_hidden = true;
        Ok(())
    }

    fn is_present(&self) -> bool {
        !locked(&self.inner).is_hidden
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        let (config, removal, child) = {
            let inner = locked(&self.inner);
            (inner.space.save(), inner.slot.removal(), inner.child.clone())
        };
        let child = child.map(|c| c.save()).transpose()?;
        serde_json::to_value(SavedRootPort { version: Version, config, child, removal })
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), super::PciError> {
        let saved: SavedRootPort = serde_json::from_value(saved)?;
        let mut inner = locked(&self.inner);
        if inner.child.is_some() != saved.child.is_some() {
            return Err(super::PciError::TopologyMismatch);
        }
        inner.space.restore(&saved.config)?;
        inner.apply_msi();
        let mut registers = inner.registers();
        inner.slot = Slot::restored(inner.child.is_some(), saved.removal, &mut registers);
        inner.set_registers(registers);
        // An interrupt that was in flight during the save is lost, so send it again.
        inner.asserted = false;
        inner.update_slot(|_, _| ());
        inner.pin.iter().for_each(Pin::resync);
        let child = inner.child.clone();
        drop(inner);
        match (child, saved.child) {
            (Some(child), Some(state)) => child.restore(state),
            _ => Ok(()),
        }
    }
}
