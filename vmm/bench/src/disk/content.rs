//! The data on the disks. Each block starts with its offset and the tag of its writer, so a block from the wrong place,
//! the wrong layer or an earlier write is recognized.

pub(crate) const BLOCK_BYTES: u64 = 4096;
/// The qcow2 default.
pub(crate) const CLUSTER_BYTES: u64 = 64 << 10;
const FILLER_BYTE: u8 = 0xa5;
const BLOCK_HEADER_BYTES: usize = 16;

/// What a block must contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpectedContent {
    Zeros,
    Tag(u64),
    /// Earlier runs may have overwritten the block.
    AnyTag,
}

/// The first bytes of a block. The remaining bytes are the same in all blocks.
pub(crate) fn block_header(offset: u64, tag: u64) -> [u64; 2] {
    [offset.to_le(), tag.to_le()]
}

/// The blocks of a range.
pub(crate) fn blocks(offset: u64, bytes: u64, tag: u64) -> Vec<u8> {
    let mut data = vec![FILLER_BYTE; bytes as usize];
    for (index, block) in (0..).zip(data.chunks_mut(BLOCK_BYTES as usize)) {
        block[..BLOCK_HEADER_BYTES]
            .copy_from_slice(block_header(offset + index * BLOCK_BYTES, tag).map(u64::to_ne_bytes).as_flattened());
    }
    data
}

impl ExpectedContent {
    pub(crate) fn matches(self, offset: u64, block: &[u8]) -> bool {
        match self {
            Self::Zeros => block == [0; BLOCK_BYTES as usize],
            Self::Tag(tag) => block == blocks(offset, BLOCK_BYTES, tag),
            Self::AnyTag => {
                block[..size_of::<u64>()] == offset.to_le_bytes()
                    && block[BLOCK_HEADER_BYTES..] == [FILLER_BYTE; BLOCK_BYTES as usize - BLOCK_HEADER_BYTES]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misplaced_stale_or_damaged_block_does_not_match() {
        let mut block = blocks(4096, 8192, 7).split_off(4096);
        assert!(ExpectedContent::Tag(7).matches(8192, &block) && ExpectedContent::AnyTag.matches(8192, &block));
        assert!(!ExpectedContent::Tag(7).matches(4096, &block) && !ExpectedContent::AnyTag.matches(4096, &block));
        assert!(!ExpectedContent::Tag(8).matches(8192, &block) && !ExpectedContent::Zeros.matches(8192, &block));
        block[4095] ^= 1;
        assert!(!ExpectedContent::Tag(7).matches(8192, &block) && !ExpectedContent::AnyTag.matches(8192, &block));
        assert!(!ExpectedContent::AnyTag.matches(0, &[0; 4096]));
    }
}
