//! Tracks where the tables of an image are. Unused, but exported by release 0.3.

#![allow(deprecated)]

use std::collections::HashSet;
use std::ops::Range;

use super::header::Header;
use super::tables::Tables;

/// Fields of an L1 entry: the L2 table's offset, and the flag that the table is not shared.
const L2_OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const COPIED: u64 = 1 << 63;
const BLOCK_OFFSET: u64 = !0x1ff;
/// Header offset of two fields: the refcount table's offset (8 bytes) and its length in clusters (4 bytes).
const REFTABLE_FIELDS: u64 = 48;

/// The on-disk state of an image's tables.
#[derive(Debug)]
#[deprecated(note = "`Image` orders its own writes")]
pub struct Order {
    pub cluster_bits: u32,
    pub refcount_order: u32,
    l1_offset: u64,
    l1: Vec<u64>,
    reftable_offset: u64,
    /// Offsets of the refcount blocks, by refcount table index; zero for none.
    pub blocks: Vec<u64>,
    /// Clusters that hold an L2 table or a refcount block, or held one.
    tables: HashSet<u64>,
}

/// The pointers that a table write changes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Pointers {
    l1: Vec<(usize, u64)>,
    blocks: Vec<(usize, u64)>,
    /// The new offset and cluster count of a relocated refcount table.
    pub reftable: Option<(u64, u64)>,
}

impl Order {
    pub fn new(header: &Header, tables: &Tables) -> Self {
        let bits = header.cluster_bits;
        let blocks: Vec<u64> = tables.refblocks.iter().map(|cluster| cluster << bits).collect();
        let clusters = tables.l2_tables.iter().chain(tables.refblocks.iter().filter(|cluster| **cluster != 0));
        Self {
            cluster_bits: bits,
            refcount_order: header.refcount_order,
            l1_offset: header.l1_offset,
            l1: tables.l1.clone(),
            reftable_offset: header.reftable_offset,
            blocks,
            tables: clusters.copied().collect(),
        }
    }

    /// Whether a write touches header or tables.
    pub fn concerns(&self, write: &Range<u64>) -> bool {
        let mut clusters = write.start >> self.cluster_bits..write.end.div_ceil(1 << self.cluster_bits);
        self.touches_top_level(write) || clusters.any(|cluster| self.tables.contains(&cluster))
    }

    /// Whether a range of bytes touches the header, the L1 table or the refcount table.
    fn touches_top_level(&self, range: &Range<u64>) -> bool {
        let overlaps = |table: Range<u64>| range.start < table.end && table.start < range.end;
        range.start >> self.cluster_bits == 0 || overlaps(self.l1_range()) || overlaps(self.reftable_range())
    }

    fn l1_range(&self) -> Range<u64> {
        self.l1_offset..self.l1_offset + self.l1.len() as u64 * 8
    }

    fn reftable_range(&self) -> Range<u64> {
        self.reftable_offset..self.reftable_offset + self.blocks.len() as u64 * 8
    }

    /// Returns the pointers that writing `bytes` at `offset` changes.
    pub fn pointers(&self, offset: u64, bytes: &[u8]) -> Pointers {
        let reftable = REFTABLE_FIELDS.checked_sub(offset).and_then(|skip| {
            let fields = bytes.get(usize::try_from(skip).ok()?..)?;
            let at = u64::from_be_bytes(fields.get(..8)?.try_into().ok()?);
            let clusters = u32::from_be_bytes(fields.get(8..12)?.try_into().ok()?);
            (at != self.reftable_offset).then_some((at, u64::from(clusters)))
        });
        Pointers {
            l1: changed(self.l1_offset, &self.l1, offset, bytes),
            blocks: changed(self.reftable_offset, &self.blocks, offset, bytes),
            reftable,
        }
    }

    /// The clusters of the new tables to which `pointers` refer.
    pub fn new_tables(&self, pointers: &Pointers) -> Vec<u64> {
        let l2 = pointers.l1.iter().map(|(_, entry)| entry & L2_OFFSET);
        let offsets = l2.chain(pointers.blocks.iter().map(|(_, entry)| entry & BLOCK_OFFSET));
        let clusters = offsets.filter(|offset| *offset != 0).map(|offset| offset >> self.cluster_bits);
        clusters.filter(|cluster| !self.tables.contains(cluster)).collect()
    }

    /// Records that `pointers` were written. `blocks` is the content of a relocated refcount table.
    pub fn follow(&mut self, pointers: &Pointers, blocks: Option<Vec<u64>>) {
        self.tables.extend(self.new_tables(pointers));
        for (at, entry) in &pointers.l1 {
            self.l1[*at] = *entry;
        }
        for (at, entry) in &pointers.blocks {
            self.blocks[*at] = *entry;
        }
        if let (Some((offset, _)), Some(blocks)) = (pointers.reftable, blocks) {
            self.reftable_offset = offset;
            for cluster in blocks.iter().filter(|block| **block != 0).map(|block| block >> self.cluster_bits) {
                self.tables.insert(cluster);
            }
            self.blocks = blocks;
        }
    }

    /// Whether this L1 entry has a writable L2 table.
    pub fn has_l2_table(&self, index: u64) -> bool {
        let entry = usize::try_from(index).ok().and_then(|index| self.l1.get(index)).copied().unwrap_or(0);
        entry & L2_OFFSET != 0 && entry & COPIED != 0
    }
}

/// The entries of a table at `table_offset` that a write changes.
fn changed(table_offset: u64, table: &[u64], offset: u64, bytes: &[u8]) -> Vec<(usize, u64)> {
    let end = offset + bytes.len() as u64;
    let first = offset.saturating_sub(table_offset).div_ceil(8);
    let entries = (first..table.len() as u64).take_while(|at| table_offset + at * 8 + 8 <= end);
    let entry = |at: u64| {
        let start = (table_offset + at * 8).checked_sub(offset)? as usize;
        let word = bytes.get(start..start + 8)?.try_into().ok()?;
        let value = u64::from_be_bytes(word);
        (value != table[at as usize]).then_some((at as usize, value))
    };
    entries.filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_entries_are_found_at_any_write_offset() {
        let table = [1u64, 2, 3, 4];
        let words = |words: &[u64]| words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<u8>>();
        assert_eq!(changed(512, &table, 512, &words(&[1, 7, 3, 4])), [(1, 7)]);
        assert_eq!(changed(512, &table, 520, &words(&[2, 8])), [(2, 8)]);
        assert_eq!(changed(512, &table, 496, &words(&[9, 9, 5])), [(0, 5)]);
        assert_eq!(changed(512, &table, 536, &words(&[4, 9, 9])), []);
        assert_eq!(changed(512, &table, 0, &words(&[9; 4])), []);
        assert_eq!(changed(512, &table, 4096, &words(&[9; 4])), []);
    }
}
