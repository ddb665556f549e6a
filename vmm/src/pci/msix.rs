//! MSI-X: a function's vector table, pending bits, and per-vector and function masks.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::config_space::{ConfigError, ConfigSpace};
use crate::bus::read_registers;
use crate::interrupt::MsiVectors;
use crate::state::Version;

pub const CAPABILITY_ID: u8 = 0x11;
/// Message control, counted from the capability.
pub const CONTROL: u16 = 2;
pub(crate) const CONTROL_ENABLE: u16 = 1 << 15;
pub(crate) const CONTROL_MASK_ALL: u16 = 1 << 14;

/// Bytes of one table entry: address (8), data (4), vector control (4).
pub(crate) const ENTRY_BYTES: u64 = 16;
pub(crate) const VECTOR_MASKED: u32 = 1;
/// The pending bits fit in one `u64`; no function here needs more vectors.
pub const MAX_VECTORS: u16 = 64;

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum MsixError {
    #[error("saved MSI-X state has {found} vectors, the function has {expected}")]
    VectorCount { found: usize, expected: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub address: u64,
    pub data: u32,
    pub control: u32,
}

impl Entry {
    pub(crate) const RESET: Self = Self { address: 0, data: 0, control: VECTOR_MASKED };
}

/// The MSI-X state of a function.
pub struct Msix {
    vectors: Arc<dyn MsiVectors>,
    state: SavedMsix,
}

/// Saved state of [`Msix`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMsix {
    pub version: Version<1>,
    entries: Vec<Entry>,
    pending: u64,
    enabled: bool,
    masked: bool,
}

impl SavedMsix {
    fn after_reset(vectors: usize) -> Self {
        Self { version: Version, entries: vec![Entry::RESET; vectors], pending: 0, enabled: false, masked: false }
    }
}

impl Msix {
    /// `count` vectors, 1..=[`MAX_VECTORS`].
    pub fn new(vectors: Arc<dyn MsiVectors>, count: u16) -> Self {
        Self { vectors, state: SavedMsix::after_reset(count.clamp(1, MAX_VECTORS).into()) }
    }

    /// Declares the capability. Table and pending bits lie in `bar` at 8-byte aligned offsets. Returns its offset.
    pub fn add_capability(
        space: &mut ConfigSpace,
        count: u16,
        bar: u8,
        table_offset: u32,
        pending_offset: u32,
    ) -> Result<u16, ConfigError> {
        let mut body = Vec::with_capacity(10);
        body.extend((count.clamp(1, MAX_VECTORS) - 1).to_le_bytes());
        body.extend((table_offset & !7 | u32::from(bar)).to_le_bytes());
        body.extend((pending_offset & !7 | u32::from(bar)).to_le_bytes());
        let capability = space.add_capability(CAPABILITY_ID, &body)?;
        space.set_writable_u16(capability + CONTROL, CONTROL_ENABLE | CONTROL_MASK_ALL);
        Ok(capability)
    }

    pub fn table_bytes(&self) -> u64 {
        self.state.entries.len() as u64 * ENTRY_BYTES
    }

    /// The number of vectors.
    pub fn count(&self) -> u16 {
        self.state.entries.len() as u16
    }

    pub fn enabled(&self) -> bool {
        self.state.enabled
    }

    /// Applies a write to the message control register.
    pub fn set_control(&mut self, control: u16) {
        let (enabled, masked) = (control & CONTROL_ENABLE != 0, control & CONTROL_MASK_ALL != 0);
        if (enabled, masked) != (self.state.enabled, self.state.masked) {
            (self.state.enabled, self.state.masked) = (enabled, masked);
            self.apply_all();
        }
    }

    /// Reads the table. Only aligned accesses of 4 or 8 bytes are valid; others read as all ones.
    pub fn table_read(&self, offset: u64, data: &mut [u8]) {
        let Some((entry, field_offset)) = self.locate(offset, data.len()) else {
            data.fill(0xff);
            return;
        };
        let bytes = encode(&self.state.entries[entry]);
        data.copy_from_slice(&bytes[field_offset..field_offset + data.len()]);
    }

    pub fn table_write(&mut self, offset: u64, data: &[u8]) {
        let Some((index, field_offset)) = self.locate(offset, data.len()) else {
            return;
        };
        let mut bytes = encode(&self.state.entries[index]);
        bytes[field_offset..field_offset + data.len()].copy_from_slice(data);
        let entry = decode(&bytes);
        if entry != self.state.entries[index] {
            self.state.entries[index] = entry;
            self.apply(index as u16);
        }
    }

    /// The pending bits, read-only to the guest.
    pub fn pending_read(&self, offset: u64, data: &mut [u8]) {
        read_registers(&self.state.pending.to_le_bytes(), offset, data);
    }

    /// Delivers a vector, or marks it pending while it is masked. An out-of-range index means "no vector" and is
    /// ignored.
    pub fn trigger(&mut self, index: u16) {
        let Some(entry) = self.state.entries.get(usize::from(index)) else {
            return;
        };
        if !self.state.enabled {
            return;
        }
        if self.state.masked || entry.control & VECTOR_MASKED != 0 {
            self.state.pending |= 1 << index;
            return;
        }
        if let Err(error) = self.vectors.trigger(index) {
            tracing::warn!(vector = index, %error, "cannot deliver an MSI-X interrupt");
        }
    }

    pub fn reset(&mut self) {
        self.state = SavedMsix::after_reset(self.state.entries.len());
        self.apply_all();
    }

    pub fn save(&self) -> SavedMsix {
        self.state.clone()
    }

    /// Restores a saved state, updates the routes and delivers pending interrupts.
    pub fn restore(&mut self, saved: &SavedMsix) -> Result<(), MsixError> {
        if saved.entries.len() != self.state.entries.len() {
            return Err(MsixError::VectorCount { found: saved.entries.len(), expected: self.state.entries.len() });
        }
        self.state.clone_from(saved);
        self.apply_all();
        Ok(())
    }

    fn apply_all(&mut self) {
        (0..self.count()).for_each(|index| self.apply(index));
    }

    /// Updates a vector's route in KVM, and delivers a pending interrupt if the vector is now unmasked.
    fn apply(&mut self, index: u16) {
        let entry = self.state.entries[usize::from(index)];
        let deliverable = self.state.enabled && !self.state.masked && entry.control & VECTOR_MASKED == 0;
        if let Err(error) = self.vectors.configure(index, entry.address, entry.data, !deliverable) {
            tracing::warn!(vector = index, %error, "cannot route an MSI-X vector");
        }
        let bit = 1 << index;
        if deliverable && self.state.pending & bit != 0 {
            self.state.pending &= !bit;
            self.trigger(index);
        }
    }

    fn locate(&self, offset: u64, len: usize) -> Option<(usize, usize)> {
        let aligned = matches!(len, 4 | 8) && offset.is_multiple_of(len as u64);
        if !aligned || offset >= self.table_bytes() {
            return None;
        }
        Some(((offset / ENTRY_BYTES) as usize, (offset % ENTRY_BYTES) as usize))
    }
}

pub(crate) fn encode(entry: &Entry) -> [u8; ENTRY_BYTES as usize] {
    let mut bytes = [0; ENTRY_BYTES as usize];
    bytes[..8].copy_from_slice(&entry.address.to_le_bytes());
    bytes[8..12].copy_from_slice(&entry.data.to_le_bytes());
    bytes[12..].copy_from_slice(&entry.control.to_le_bytes());
    bytes
}

pub(crate) fn decode(bytes: &[u8; ENTRY_BYTES as usize]) -> Entry {
    let dword = |field_offset: usize| {
        u32::from_le_bytes([
            bytes[field_offset],
            bytes[field_offset + 1],
            bytes[field_offset + 2],
            bytes[field_offset + 3],
        ])
    };
    Entry {
        // A message address is a multiple of four; the reserved bits of the control word stay zero.
        address: u64::from(dword(0) & !3) | u64::from(dword(4)) << 32,
        data: dword(8),
        control: dword(12) & VECTOR_MASKED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interrupt::MsiSink;
    use crate::interrupt::fake::{FakeMsi, FakeVectors};

    fn msix(count: u16) -> (Msix, Arc<FakeVectors>) {
        let sink = FakeMsi::new();
        let vectors = sink.allocate(count).unwrap();
        (Msix::new(vectors, count), sink.function(0).unwrap())
    }

    fn program(msix: &mut Msix, index: u64, masked: bool) {
        msix.table_write(index * 16, &0xfee0_1000u32.to_le_bytes());
        msix.table_write(index * 16 + 4, &0u32.to_le_bytes());
        msix.table_write(index * 16 + 8, &0x41u32.to_le_bytes());
        msix.table_write(index * 16 + 12, &u32::from(masked).to_le_bytes());
    }

    #[test]
    fn a_vector_raised_while_masked_is_delivered_once_when_unmasked() {
        let (mut msix, kvm) = msix(2);
        msix.set_control(CONTROL_ENABLE);
        program(&mut msix, 1, true);
        msix.trigger(1);
        msix.trigger(1);
        let mut pending = [0; 8];
        msix.pending_read(0, &mut pending);
        assert_eq!(pending[0], 0b10);
        assert_eq!(kvm.vector(1).unwrap().delivered, 0);

        program(&mut msix, 1, false);
        assert_eq!(kvm.vector(1).unwrap().delivered, 1);
        msix.pending_read(0, &mut pending);
        assert_eq!(pending[0], 0);
    }

    #[test]
    fn the_function_mask_holds_everything_back() {
        let (mut msix, kvm) = msix(2);
        program(&mut msix, 0, false);
        msix.set_control(CONTROL_ENABLE | CONTROL_MASK_ALL);
        msix.trigger(0);
        assert_eq!(kvm.vector(0).unwrap().delivered, 0);
        msix.set_control(CONTROL_ENABLE);
        let vector = kvm.vector(0).unwrap();
        assert_eq!((vector.delivered, vector.address, vector.data), (1, 0xfee0_1000, 0x41));
    }

    #[test]
    fn accesses_outside_the_table_or_across_words_find_nothing() {
        let (mut msix, _) = msix(2);
        msix.table_write(32, &[0; 4]);
        msix.table_write(2, &[0; 4]);
        msix.table_write(u64::MAX, &[0; 4]);
        msix.trigger(7);
        msix.trigger(u16::MAX);
        let mut data = [0; 4];
        msix.table_read(30, &mut data);
        assert_eq!(data, [0xff; 4]);
        msix.table_read(12, &mut data);
        assert_eq!(data, [1, 0, 0, 0]);
    }

    #[test]
    fn a_restored_function_delivers_what_was_pending() {
        let (mut old, _) = msix(2);
        old.set_control(CONTROL_ENABLE);
        program(&mut old, 0, false);
        program(&mut old, 1, true);
        old.trigger(1);
        let (mut new, kvm) = msix(2);
        new.restore(&old.save()).unwrap();
        assert!(kvm.vector(0).unwrap().unmasked);
        program(&mut new, 1, false);
        assert_eq!(kvm.vector(1).unwrap().delivered, 1);
    }
}
