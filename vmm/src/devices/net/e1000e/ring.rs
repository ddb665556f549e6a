//! A descriptor ring in guest memory. The device owns the entries from the head up to, but excluding, the tail.

use std::sync::atomic::{Ordering, fence};

use vm_memory::{Bytes, GuestAddress};

use super::registers::*;
use crate::memory::GuestMemory;

const BASE_RESERVED_BITS: u32 = 0xf;
const LENGTH_MASK: u32 = 0xf_ff80;
const INDEX_MASK: u32 = 0xffff;

/// Head and tail count entries of this size. A packet split descriptor takes two.
pub(crate) const ENTRY_BYTES: usize = 16;
pub(crate) type Entry = [u8; ENTRY_BYTES];

/// The driver gave the device an address outside guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DmaError;

pub(crate) struct Ring {
    /// The offset of the ring's first register.
    first_register: u32,
    base: u64,
    entries: u32,
    head: u32,
    tail: u32,
}

impl Ring {
    pub(crate) fn new(registers: &Registers, first_register: u32) -> Self {
        let read_register = |offset| registers.get(first_register + offset);
        Self {
            first_register,
            base: u64::from(read_register(0) & !BASE_RESERVED_BITS) | u64::from(read_register(RING_BASE_HIGH)) << 32,
            entries: (read_register(RING_LEN) & LENGTH_MASK) / ENTRY_BYTES as u32,
            head: read_register(RING_HEAD) & INDEX_MASK,
            tail: read_register(RING_TAIL) & INDEX_MASK,
        }
    }

    pub(crate) fn entries(&self) -> u32 {
        self.entries
    }

    /// The number of entries that the device owns; none while an index is outside the ring.
    pub(crate) fn available(&self) -> u32 {
        if self.head >= self.entries || self.tail >= self.entries {
            return 0;
        }
        (self.tail + self.entries - self.head) % self.entries
    }

    /// The address of byte `offset` of the `nth` available entry.
    fn address(&self, nth: u32, offset: usize) -> GuestAddress {
        let index = (self.head + nth) % self.entries;
        GuestAddress(self.base.saturating_add(u64::from(index) * ENTRY_BYTES as u64 + offset as u64))
    }

    pub(crate) fn read(&self, memory: &GuestMemory, nth: u32) -> Result<Entry, DmaError> {
        let mut entry = [0; ENTRY_BYTES];
        memory.read_slice(&mut entry, self.address(nth, 0)).map_err(|_| DmaError)?;
        Ok(entry)
    }

    pub(crate) fn write(&self, memory: &GuestMemory, nth: u32, offset: usize, bytes: &[u8]) -> Result<(), DmaError> {
        memory.write_slice(bytes, self.address(nth, offset)).map_err(|_| DmaError)
    }

    /// Writes the status byte that returns a descriptor to the driver, after all earlier accesses.
    pub(crate) fn complete(&self, memory: &GuestMemory, nth: u32, offset: usize, status: u8) -> Result<(), DmaError> {
        fence(Ordering::Release);
        self.write(memory, nth, offset, &[status])
    }

    /// Moves the head past `count` available entries.
    pub(crate) fn advance(&mut self, registers: &mut Registers, count: u32) {
        self.head = (self.head + count) % self.entries;
        registers.set(self.first_register + RING_HEAD, self.head);
    }
}

/// The two buffer addresses that an entry can hold.
pub(crate) fn addresses(entry: &Entry) -> [u64; 2] {
    let raw_entry = u128::from_le_bytes(*entry);
    [raw_entry as u64, (raw_entry >> 64) as u64]
}
