//! The arithmetic of qcow2 and the encoding of its table entries. No I/O.

use std::ops::Range;

const COMPRESSED_DESCRIPTOR_BITS: u32 = 62;

const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
/// The flag that a cluster's refcount is 1, so it can be written in place. The specification calls it COPIED.
const COPIED_FLAG: u64 = 1 << 63;
const COMPRESSED_FLAG: u64 = 1 << 62;
const ZERO_FLAG: u64 = 1;
const SECTOR_BYTES: u64 = 512;
/// Offsets in table entries have 56 bits.
pub(super) const MAX_FILE_BYTES: u64 = 1 << 56;
/// A multiple of every O_DIRECT alignment.
pub(super) const PAGE_BYTES: u64 = 4096;

#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub cluster_bits: u32,
    /// Version 2 has no zero flag.
    pub has_zero_flag: bool,
}

/// A decoded L2 entry. Offsets are those of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    /// The content comes from the backing image.
    Unallocated,
    /// Reads as zeros. The offset is that of a preallocated cluster, or 0.
    Zero {
        offset: u64,
        is_owned: bool,
    },
    Data {
        offset: u64,
        is_owned: bool,
    },
    Compressed {
        offset: u64,
        len: u64,
    },
}

impl Entry {
    /// The cluster that a write can use without allocating.
    pub(crate) fn owned_offset(self) -> Option<u64> {
        match self {
            Self::Zero { offset, is_owned: true } | Self::Data { offset, is_owned: true } if offset != 0 => {
                Some(offset)
            }
            _ => None,
        }
    }
}

/// An L1 or L2 entry that points to a cluster with a refcount of 1.
pub(super) fn owned_entry(offset: u64) -> u64 {
    COPIED_FLAG | offset
}

/// An L2 entry that reads as zeros, and may keep an owned cluster.
pub(super) fn zero_entry(kept_offset: Option<u64>) -> u64 {
    kept_offset.map_or(0, owned_entry) | ZERO_FLAG
}

/// The offset of the L2 table of an L1 entry.
pub(super) fn table_offset(l1_entry: u64) -> Option<u64> {
    Some(l1_entry & OFFSET_MASK).filter(|offset| *offset != 0)
}

/// False if there is no L2 table, or an internal snapshot shares it.
pub(super) fn is_table_owned(l1_entry: u64) -> bool {
    l1_entry & COPIED_FLAG != 0 && table_offset(l1_entry).is_some()
}

impl Layout {
    pub(crate) fn cluster_bytes(self) -> u64 {
        1 << self.cluster_bits
    }

    /// The unit in which tables are read and written.
    pub(crate) fn slice_bytes(self) -> u64 {
        self.cluster_bytes().min(PAGE_BYTES)
    }

    /// The guest bytes that a slice of an L2 table maps.
    pub(crate) fn slice_span(self) -> u64 {
        (self.slice_bytes() / 8) << self.cluster_bits
    }

    /// The guest bytes that an L2 table maps.
    pub(crate) fn table_span(self) -> u64 {
        1 << (2 * self.cluster_bits - 3)
    }

    pub(crate) fn table_index(self, guest_offset: u64) -> usize {
        (guest_offset / self.table_span()) as usize
    }

    pub(crate) fn index_in_slice(self, guest_offset: u64) -> usize {
        ((guest_offset % self.slice_span()) >> self.cluster_bits) as usize
    }

    pub(crate) fn slice_offset_in_table(self, guest_offset: u64) -> u64 {
        guest_offset % self.table_span() / self.slice_span() * self.slice_bytes()
    }

    /// `None` for an invalid entry. Reserved bits are ignored, as in QEMU.
    pub(crate) fn decode(self, entry: u64) -> Option<Entry> {
        if entry & COMPRESSED_FLAG != 0 {
            // The bits above the offset count the sectors after the one in which the data starts.
            let offset_bits = COMPRESSED_DESCRIPTOR_BITS - (self.cluster_bits - 8);
            let offset = entry & ((1 << offset_bits) - 1) & (MAX_FILE_BYTES - 1);
            let sectors = ((entry & (COMPRESSED_FLAG - 1)) >> offset_bits) + 1;
            return Some(Entry::Compressed { offset, len: sectors * SECTOR_BYTES - offset % SECTOR_BYTES });
        }
        let (offset, is_owned) = (entry & OFFSET_MASK, entry & COPIED_FLAG != 0);
        match (offset, entry & ZERO_FLAG != 0) {
            _ if !offset.is_multiple_of(self.cluster_bytes()) => None,
            (_, true) => self.has_zero_flag.then_some(Entry::Zero { offset, is_owned }),
            (0, false) => Some(Entry::Unallocated),
            (_, false) => Some(Entry::Data { offset, is_owned }),
        }
    }

    /// The clusters of the file in whose refcounts an entry is counted.
    pub(crate) fn clusters_of(self, entry: Entry) -> Range<u64> {
        let (offset, len) = match entry {
            Entry::Unallocated | Entry::Zero { offset: 0, .. } => return 0..0,
            Entry::Zero { offset, .. } | Entry::Data { offset, .. } => (offset, 1),
            Entry::Compressed { offset, len } => (offset, len),
        };
        offset >> self.cluster_bits..(offset + len).div_ceil(self.cluster_bytes())
    }
}

/// The smallest range of whole units that contains `range`.
pub(super) fn align_outward(range: &Range<u64>, unit: u64) -> Range<u64> {
    range.start / unit * unit..range.end.next_multiple_of(unit)
}

/// Splits a range at the multiples of `unit`.
pub(super) fn split(range: Range<u64>, unit: u64) -> impl Iterator<Item = Range<u64>> {
    let starts = align_outward(&range, unit).step_by(unit as usize);
    starts.map(move |start| start.max(range.start)..(start + unit).min(range.end)).filter(|part| !part.is_empty())
}

/// Writes table entries to the start of `bytes`, as many as fit.
pub(super) fn encode_entries(entries: impl IntoIterator<Item = u64>, bytes: &mut [u8]) {
    for (slot, entry) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(entries) {
        *slot = entry.to_be_bytes();
    }
}

/// The bytes of a refcount block that hold one refcount of `2^order` bits.
pub(super) fn refcount_byte_range(index: u64, order: u32) -> Range<u64> {
    (index << order) / 8..((index + 1) << order).div_ceil(8)
}

/// Refcounts below a byte start at its lowest bit; wider ones are big-endian.
pub(super) fn refcount(block: &[u8], index: u64, order: u32) -> u64 {
    let byte_range = refcount_byte_range(index, order);
    let bytes = &block[byte_range.start as usize..byte_range.end as usize];
    let word = bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    word >> ((index << order) % 8) & u64::MAX >> (64 - (1 << order))
}

pub(super) fn set_refcount(block: &mut [u8], index: u64, order: u32, count: u64) {
    let difference = (refcount(block, index, order) ^ count) << ((index << order) % 8);
    let byte_range = refcount_byte_range(index, order);
    let bytes = block[byte_range.start as usize..byte_range.end as usize].iter_mut().rev();
    for (byte, change) in bytes.zip(difference.to_le_bytes()) {
        *byte ^= change;
    }
}
