//! The 256-byte configuration space of one function, with a mask of the guest-writable bits.
//!
//! Independent of any bus or device. Guest input is untrusted, so writes to bits that were not declared writable are
//! ignored. PCI Express extended space has no capabilities and reads as zeros.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::bar::{Bar, BarKind, BarRange};
use crate::bus::read_registers;
use crate::state::Version;

const ID_REGISTERS: Range<usize> = 0..0x04;
const REVISION_AND_CLASS: Range<usize> = 0x08..0x0c;
const BARS_AND_SUBSYSTEM: Range<usize> = 0x10..0x30;
const HEADER_TYPE_ENDPOINT: u8 = 0;
const HEADER_TYPE_BRIDGE: u8 = 1;

const BAR_ADDRESS_MASK: u32 = !0xf;

/// Conventional configuration space. Extended space (to 4 KiB) reads as zero.
pub const CONFIG_BYTES: usize = 256;

pub mod register {
    //! Offsets of the standard header.
    pub const VENDOR_ID: u16 = 0x00;
    pub const DEVICE_ID: u16 = 0x02;
    pub const COMMAND: u16 = 0x04;
    pub const STATUS: u16 = 0x06;
    pub const REVISION: u16 = 0x08;
    pub const CLASS: u16 = 0x09;
    pub const HEADER_TYPE: u16 = 0x0e;
    pub const BAR0: u16 = 0x10;
    pub const SUBSYSTEM_VENDOR: u16 = 0x2c;
    pub const SUBSYSTEM_ID: u16 = 0x2e;
    pub const CAPABILITIES: u16 = 0x34;
    pub const INTERRUPT_LINE: u16 = 0x3c;
    pub const INTERRUPT_PIN: u16 = 0x3d;
}

pub mod command {
    //! Bits of the command register that our functions have.
    pub const IO: u16 = 1 << 0;
    pub const MEMORY: u16 = 1 << 1;
    pub const BUS_MASTER: u16 = 1 << 2;
    pub const PARITY: u16 = 1 << 6;
    pub const SERR: u16 = 1 << 8;
    pub const INTX_DISABLE: u16 = 1 << 10;
    pub const WRITABLE: u16 = MEMORY | BUS_MASTER | PARITY | SERR | INTX_DISABLE;
}

const STATUS_INTERRUPT: u16 = 1 << 3;
const STATUS_CAPABILITIES: u16 = 1 << 4;
/// The first capability follows the standard header.
const FIRST_CAPABILITY: usize = 0x40;

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ConfigError {
    #[error("configuration space is too small for capability {id:#04x} of {len} bytes")]
    NoCapabilitySpace { id: u8, len: usize },
    #[error("saved configuration space is {found} bytes, not {CONFIG_BYTES}")]
    Length { found: usize },
    #[error(
        "saved configuration space differs in read-only bits at {offset:#04x}: it belongs to another device or \
         machine type"
    )]
    OtherDevice { offset: usize },
}

/// What identifies a function.
#[derive(Debug, Clone, Copy)]
pub struct Identity {
    pub vendor: u16,
    pub device: u16,
    pub revision: u8,
    /// Base class, subclass, programming interface.
    pub class: [u8; 3],
    pub subsystem: Option<(u16, u16)>,
}

/// Configuration space of a function.
#[derive(Debug, Clone)]
pub struct ConfigSpace {
    bytes: [u8; CONFIG_BYTES],
    /// Values after a reset.
    reset: [u8; CONFIG_BYTES],
    /// Guest-writable bits.
    writable: [u8; CONFIG_BYTES],
    /// Write-1-to-clear bits.
    clear_on_one: [u8; CONFIG_BYTES],
    locks: Vec<Lock>,
    bars: Vec<Bar>,
    next_free: usize,
    last_link: usize,
}

/// Registers that become read-only once a lock bit is set.
#[derive(Debug, Clone)]
struct Lock {
    offset: usize,
    bit: u8,
    registers: Range<usize>,
}

/// Saved state of [`ConfigSpace`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedConfigSpace {
    pub version: Version<1>,
    pub bytes: Vec<u8>,
}

fn put(registers: &mut [u8; CONFIG_BYTES], offset: u16, value: &[u8]) {
    registers[usize::from(offset)..][..value.len()].copy_from_slice(value);
}

impl ConfigSpace {
    /// A type 0 header.
    pub fn endpoint(identity: Identity) -> Self {
        Self::new(identity, HEADER_TYPE_ENDPOINT)
    }

    /// A type 1 header, whose windows and bus numbers its owner declares.
    pub fn bridge(identity: Identity) -> Self {
        Self::new(identity, HEADER_TYPE_BRIDGE)
    }

    fn new(identity: Identity, header_type: u8) -> Self {
        let mut space = Self {
            bytes: [0; CONFIG_BYTES],
            reset: [0; CONFIG_BYTES],
            writable: [0; CONFIG_BYTES],
            clear_on_one: [0; CONFIG_BYTES],
            locks: Vec::new(),
            bars: Vec::new(),
            next_free: FIRST_CAPABILITY,
            last_link: usize::from(register::CAPABILITIES),
        };
        space.init_u16(register::VENDOR_ID, identity.vendor);
        space.init_u16(register::DEVICE_ID, identity.device);
        space.init_u8(register::REVISION, identity.revision);
        let [base, sub, interface] = identity.class;
        space.init_u8(register::CLASS, interface);
        space.init_u8(register::CLASS + 1, sub);
        space.init_u8(register::CLASS + 2, base);
        space.init_u8(register::HEADER_TYPE, header_type);
        if let Some((vendor, id)) = identity.subsystem {
            space.init_u16(register::SUBSYSTEM_VENDOR, vendor);
            space.init_u16(register::SUBSYSTEM_ID, id);
        }
        space.set_writable_u16(register::COMMAND, command::WRITABLE);
        space.set_writable_u16(register::INTERRUPT_LINE, 0x00ff);
        space
    }

    // -- the device's side

    /// Sets a register's value, now and after each reset.
    pub fn init_u8(&mut self, offset: u16, value: u8) {
        self.bytes[usize::from(offset)] = value;
        self.reset[usize::from(offset)] = value;
    }

    pub fn init_u16(&mut self, offset: u16, value: u16) {
        put(&mut self.bytes, offset, &value.to_le_bytes());
        put(&mut self.reset, offset, &value.to_le_bytes());
    }

    pub fn init_u32(&mut self, offset: u16, value: u32) {
        put(&mut self.bytes, offset, &value.to_le_bytes());
        put(&mut self.reset, offset, &value.to_le_bytes());
    }

    /// Lets the guest change the bits of `mask`.
    pub fn set_writable_u16(&mut self, offset: u16, mask: u16) {
        put(&mut self.writable, offset, &mask.to_le_bytes());
    }

    pub fn set_writable_u32(&mut self, offset: u16, mask: u32) {
        put(&mut self.writable, offset, &mask.to_le_bytes());
    }

    /// Lets the guest clear the bits of `mask` by writing ones.
    pub fn clear_on_one_u16(&mut self, offset: u16, mask: u16) {
        put(&mut self.clear_on_one, offset, &mask.to_le_bytes());
    }

    /// Once the guest has set this bit, it can change none of these registers until the next reset.
    pub fn add_lock_bit(&mut self, offset: u16, bit: u8, registers: Range<u16>) {
        let registers = registers.start.into()..registers.end.into();
        self.locks.push(Lock { offset: offset.into(), bit, registers });
    }

    fn is_locked(&self, index: usize) -> bool {
        self.locks.iter().any(|lock| lock.registers.contains(&index) && self.bytes[lock.offset] & lock.bit != 0)
    }

    /// Changes a register from the device's side, until the next reset.
    pub fn set_u16(&mut self, offset: u16, value: u16) {
        put(&mut self.bytes, offset, &value.to_le_bytes());
    }

    pub fn set_u32(&mut self, offset: u16, value: u32) {
        put(&mut self.bytes, offset, &value.to_le_bytes());
    }

    /// Shows whether INTx is pending, which does not depend on the INTx disable bit.
    pub(crate) fn set_interrupt_status(&mut self, is_pending: bool) {
        let other_bits = self.u16(register::STATUS) & !STATUS_INTERRUPT;
        self.set_u16(register::STATUS, other_bits | if is_pending { STATUS_INTERRUPT } else { 0 });
    }

    /// Keeps the interrupt line register of a NIC at 0. INTx reaches only the I/O APIC, and a PXE boot loader that finds
    /// a line there waits for the PIC instead of polling.
    pub(crate) fn hide_interrupt_line(&mut self) {
        self.set_writable_u16(register::INTERRUPT_LINE, 0);
    }

    pub fn u8(&self, offset: u16) -> u8 {
        self.bytes[usize::from(offset)]
    }

    pub fn u16(&self, offset: u16) -> u16 {
        let index = usize::from(offset);
        u16::from_le_bytes([self.bytes[index], self.bytes[index + 1]])
    }

    pub fn u32(&self, offset: u16) -> u32 {
        u32::from(self.u16(offset)) | u32::from(self.u16(offset + 2)) << 16
    }

    /// Appends a capability whose bytes after (id, next) are `body`. Returns its offset.
    pub fn add_capability(&mut self, id: u8, body: &[u8]) -> Result<u16, ConfigError> {
        let offset = self.next_free;
        let end = offset + 2 + body.len();
        if end > CONFIG_BYTES {
            return Err(ConfigError::NoCapabilitySpace { id, len: body.len() + 2 });
        }
        self.init_u8(self.last_link as u16, offset as u8);
        self.init_u8(offset as u16, id);
        for (i, byte) in body.iter().enumerate() {
            self.init_u8((offset + 2 + i) as u16, *byte);
        }
        self.init_u16(register::STATUS, self.u16(register::STATUS) | STATUS_CAPABILITIES);
        self.last_link = offset + 1;
        self.next_free = end.next_multiple_of(4);
        Ok(offset as u16)
    }

    /// Declares a base address register. Its size is a power of two, its slot (two for 64 bits) free: both are
    /// decided by the device's code, never by a guest.
    pub fn add_bar(&mut self, bar: Bar) {
        debug_assert!(bar.size.is_power_of_two() && bar.size >= 16);
        let offset = bar.register();
        let mask = !(bar.size - 1);
        self.init_u32(offset, bar.kind.flag_bits());
        self.set_writable_u32(offset, mask as u32 & BAR_ADDRESS_MASK);
        if bar.kind == BarKind::Prefetchable64 {
            self.set_writable_u32(offset + 4, (mask >> 32) as u32);
        }
        if bar.kind == BarKind::Ports {
            self.set_writable_u16(register::COMMAND, command::WRITABLE | command::IO);
        }
        self.bars.push(bar);
    }

    /// Memory ranges that the function currently decodes; none while memory decoding is off.
    pub fn decoded_bars(&self) -> Vec<BarRange> {
        self.ranges(command::MEMORY, |kind| kind != BarKind::Ports)
    }

    /// Memory ranges of the BARs that have an address, also while memory decoding is off.
    pub(crate) fn assigned_bars(&self) -> Vec<BarRange> {
        self.assigned_ranges(|kind| kind != BarKind::Ports)
    }

    /// I/O ports that the function currently decodes; none while I/O decoding is off.
    pub fn decoded_ports(&self) -> Vec<BarRange> {
        self.ranges(command::IO, |kind| kind == BarKind::Ports)
    }

    fn ranges(&self, enable_bit: u16, matches_kind: fn(BarKind) -> bool) -> Vec<BarRange> {
        if self.u16(register::COMMAND) & enable_bit == 0 {
            return Vec::new();
        }
        self.assigned_ranges(matches_kind)
    }

    fn assigned_ranges(&self, matches_kind: fn(BarKind) -> bool) -> Vec<BarRange> {
        let bars = self.bars.iter().filter(|bar| matches_kind(bar.kind));
        bars.filter_map(|bar| {
            let mut base = u64::from(self.u32(bar.register()) & BAR_ADDRESS_MASK);
            if bar.kind == BarKind::Prefetchable64 {
                base |= u64::from(self.u32(bar.register() + 4)) << 32;
            }
            // Zero means unassigned. A range that wraps is a transient result of BAR sizing.
            base.checked_add(bar.size).filter(|_| base != 0)?;
            Some(BarRange { bar: bar.index, base, size: bar.size })
        })
        .collect()
    }

    /// Resets all registers to their power-on values.
    pub fn reset(&mut self) {
        self.bytes = self.reset;
    }

    // -- the guest's side

    pub fn read(&self, offset: u16, data: &mut [u8]) {
        read_registers(&self.bytes, offset.into(), data);
    }

    pub fn write(&mut self, offset: u16, data: &[u8]) {
        for (i, value) in data.iter().enumerate() {
            let index = usize::from(offset) + i;
            if self.is_locked(index) {
                continue;
            }
            let Some(byte) = self.bytes.get_mut(index) else {
                return;
            };
            let mask = self.writable[index];
            *byte = (*byte & !mask) | (value & mask);
            *byte &= !(value & self.clear_on_one[index]);
        }
    }

    // -- saving

    pub fn save(&self) -> SavedConfigSpace {
        SavedConfigSpace { version: Version, bytes: self.bytes.to_vec() }
    }

    /// Restores the guest's settings. Rejects a state whose read-only bits show that it belongs to different hardware.
    pub fn restore(&mut self, saved: &SavedConfigSpace) -> Result<(), ConfigError> {
        let bytes: [u8; CONFIG_BYTES] =
            saved.bytes.as_slice().try_into().map_err(|_| ConfigError::Length { found: saved.bytes.len() })?;
        // The identity, the shape of the header and the chain of capabilities.
        let read_only_offsets = ID_REGISTERS
            .chain(REVISION_AND_CLASS)
            .chain([register::HEADER_TYPE, register::CAPABILITIES].map(usize::from))
            .chain(self.capability_headers());
        for offset in read_only_offsets {
            if bytes[offset] != self.bytes[offset] {
                return Err(ConfigError::OtherDevice { offset });
            }
        }
        self.bytes = bytes;
        for index in 0..CONFIG_BYTES {
            // BAR flags and hard-wired zeros come from the device, not from the saved state.
            if BARS_AND_SUBSYSTEM.contains(&index) {
                let mask = self.writable[index];
                self.bytes[index] = (self.reset[index] & !mask) | (self.bytes[index] & mask);
            }
        }
        Ok(())
    }

    fn capability_headers(&self) -> Vec<usize> {
        let mut headers = Vec::new();
        let mut offset = usize::from(self.u8(register::CAPABILITIES));
        while offset != 0 && headers.len() < CONFIG_BYTES / 2 {
            headers.extend([offset, offset + 1]);
            offset = usize::from(self.bytes[offset + 1]);
        }
        headers
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn function() -> ConfigSpace {
        let mut space = ConfigSpace::endpoint(Identity {
            vendor: 0x1af4,
            device: 0x1042,
            revision: 1,
            class: [1, 0, 0],
            subsystem: Some((0x1af4, 0x1100)),
        });
        space.add_bar(Bar { index: 0, kind: BarKind::Prefetchable64, size: 0x8000 });
        space.add_bar(Bar { index: 2, kind: BarKind::Memory32, size: 0x1000 });
        space.add_capability(0x11, &[7; 10]).unwrap();
        space.add_capability(0x10, &[0; 58]).unwrap();
        space
    }

    fn read_u32(space: &ConfigSpace, offset: u16) -> u32 {
        let mut data = [0; 4];
        space.read(offset, &mut data);
        u32::from_le_bytes(data)
    }

    #[test]
    fn a_guest_sizes_a_bar_by_writing_ones() {
        let mut space = function();
        space.write(0x10, &[0xff; 8]);
        assert_eq!(read_u32(&space, 0x10), 0xffff_800c);
        assert_eq!(read_u32(&space, 0x14), 0xffff_ffff);
        space.write(0x18, &[0xff; 4]);
        assert_eq!(read_u32(&space, 0x18), 0xffff_f000);
        // There is no BAR 3.
        space.write(0x1c, &[0xff; 4]);
        assert_eq!(read_u32(&space, 0x1c), 0);
    }

    #[test]
    fn a_function_decodes_only_while_memory_is_enabled() {
        let mut space = function();
        space.write(0x10, &0x40_0000_0000u64.to_le_bytes());
        assert_eq!(space.decoded_bars(), []);
        space.write(0x04, &command::MEMORY.to_le_bytes());
        assert_eq!(space.decoded_bars(), [BarRange { bar: 0, base: 0x40_0000_0000, size: 0x8000 }]);
        space.reset();
        assert_eq!(space.decoded_bars(), []);
    }

    #[test]
    fn capabilities_form_a_chain_that_ends() {
        let space = function();
        let first = u16::from(space.u8(0x34));
        assert_eq!((space.u8(first), space.u8(first + 2)), (0x11, 7));
        let second = u16::from(space.u8(first + 1));
        assert_eq!((space.u8(second), space.u8(second + 1)), (0x10, 0));
        assert_eq!(second % 4, 0);
    }

    #[test]
    fn oversized_capability_is_rejected() {
        let mut space = function();
        let error = space.add_capability(9, &[0; 250]).unwrap_err();
        assert_eq!(error, ConfigError::NoCapabilitySpace { id: 9, len: 252 });
    }

    #[test]
    fn state_of_another_device_is_rejected() {
        let space = function();
        let mut saved = space.save();
        saved.bytes[2] ^= 1;
        assert_eq!(function().restore(&saved), Err(ConfigError::OtherDevice { offset: 2 }));
    }

    proptest! {
        /// Whatever a guest writes, in any width at any place, bits that were not declared writable keep their value,
        /// and the state goes through a save and a restore unchanged.
        #[test]
        fn hostile_writes_change_only_what_was_allowed(
            writes in prop::collection::vec((0u16..4096, prop::collection::vec(any::<u8>(), 1..9)), 0..200)
        ) {
            let fresh = function();
            let mut space = fresh.clone();
            for (offset, data) in &writes {
                space.write(*offset, data);
            }
            for at in 0..CONFIG_BYTES {
                let frozen = !(space.writable[at] | space.clear_on_one[at]);
                prop_assert_eq!(space.bytes[at] & frozen, fresh.bytes[at] & frozen, "offset {:#x}", at);
            }
            for range in space.decoded_bars() {
                prop_assert_eq!(range.base % range.size, 0);
            }
            let mut restored = function();
            restored.restore(&space.save()).unwrap();
            prop_assert_eq!(restored.bytes, space.bytes);
        }
    }
}
