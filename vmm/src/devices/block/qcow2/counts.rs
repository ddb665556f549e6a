//! Reads an image's on-disk refcounts, and repairs those of used clusters that are marked free.

use std::io;

use super::tables::ReadAt;

/// The layout of the refcount blocks.
#[derive(Debug, Clone, Copy)]
pub struct RefcountTable<'a> {
    pub cluster_bits: u32,
    pub refcount_order: u32,
    /// Offsets of the refcount blocks; zero for none.
    pub blocks: &'a [u64],
}

/// A file to which refcounts can be written.
pub trait WriteAt: ReadAt {
    /// The data is on stable storage when this returns.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
}

impl RefcountTable<'_> {
    fn refcounts_per_block(&self) -> u64 {
        (8 << self.cluster_bits) >> self.refcount_order
    }

    /// Returns the offset of a cluster's refcount block and its index in that block.
    pub fn locate(&self, cluster: u64) -> Option<(u64, u64)> {
        let block = *self.blocks.get(usize::try_from(cluster / self.refcounts_per_block()).ok()?)?;
        (block != 0).then_some((block, cluster % self.refcounts_per_block()))
    }

    /// Sets a cluster's refcount to 1 if it is 0. Returns false if no refcount block covers the cluster.
    pub fn ensure_referenced(&self, file: &impl WriteAt, cluster: u64) -> io::Result<bool> {
        let Some((block, index)) = self.locate(cluster) else {
            return Ok(false);
        };
        let bits = 1u64 << self.refcount_order;
        let (offset, len) = (index * bits / 8, (bits / 8).max(1));
        // A malicious image can have any value here. Saturating is safe, because no file is that large.
        let offset = block.saturating_add(offset);
        let mut bytes = file.read_at(offset, len as usize)?;
        let index_in_byte = index * bits % 8 / bits;
        if !has_nonzero_refcount(&bytes, index_in_byte, self.refcount_order) {
            set_to_one(&mut bytes, index_in_byte, self.refcount_order);
            file.write_at(offset, &bytes)?;
        }
        Ok(true)
    }
}

/// Whether the count at `index` of a refcount block is not zero.
pub fn has_nonzero_refcount(block: &[u8], index: u64, order: u32) -> bool {
    let bits = 1u64 << order;
    let first_bit = index * bits;
    let Ok(byte_index) = usize::try_from(first_bit / 8) else {
        return false;
    };
    if bits < 8 {
        let mask = ((1u16 << bits) - 1) as u8;
        return block.get(byte_index).is_some_and(|byte| byte >> (first_bit % 8) & mask != 0);
    }
    block.get(byte_index..byte_index + (bits / 8) as usize).is_some_and(|bytes| bytes.iter().any(|byte| *byte != 0))
}

/// Sets a refcount that is currently zero to 1.
fn set_to_one(block: &mut [u8], index: u64, order: u32) {
    let bits = 1u64 << order;
    let first_bit = index * bits;
    // Sub-byte refcounts start at the lowest bit of their byte; wider ones are big-endian.
    let (byte_index, value) = match bits {
        ..8 => (first_bit / 8, 1 << (first_bit % 8)),
        _ => (first_bit / 8 + bits / 8 - 1, 1),
    };
    if let Some(byte) = block.get_mut(byte_index as usize) {
        *byte |= value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refcounts_of_every_width_are_found_and_set() {
        for order in 0..=6 {
            for index in [0u64, 1, 5, 7, 31] {
                let mut block = [0u8; 512];
                set_to_one(&mut block, index, order);
                for other in 0..32u64 {
                    assert_eq!(has_nonzero_refcount(&block, other, order), other == index, "{order} {index} {other}");
                }
            }
        }
    }
}
