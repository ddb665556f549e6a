//! Decodes the guest's memory statistics (virtio 1.2, 5.5.6.4): pairs of a 16-bit tag and a 64-bit value, without
//! padding.

use vmm_control::balloon::GuestMemoryStats;

const TAG_SWAP_IN: u16 = 0;
const TAG_SWAP_OUT: u16 = 1;
const TAG_MAJOR_FAULTS: u16 = 2;
const TAG_MINOR_FAULTS: u16 = 3;
const TAG_FREE: u16 = 4;
const TAG_TOTAL: u16 = 5;
const TAG_AVAILABLE: u16 = 6;
const TAG_CACHES: u16 = 7;
const TAG_HUGETLB_ALLOCATIONS: u16 = 8;
const TAG_HUGETLB_FAILURES: u16 = 9;
const TAG_OOM_KILLS: u16 = 10;
const TAG_ALLOCATION_STALLS: u16 = 11;

const PAIR_BYTES: usize = 10;
/// Maximum pairs decoded. There are 16 tags.
const MAX_PAIRS: usize = 64;
/// Maximum bytes read from a statistics buffer.
pub const MAX_BYTES: usize = MAX_PAIRS * PAIR_BYTES;
/// The value that Linux uses for "unknown".
const UNKNOWN_VALUE: u64 = u64::MAX;

/// Skips unknown tags. If a tag repeats, the last value wins.
pub fn decode(bytes: &[u8]) -> GuestMemoryStats {
    let mut stats = GuestMemoryStats::default();
    for pair in bytes.as_chunks::<PAIR_BYTES>().0.iter().take(MAX_PAIRS) {
        let (tag, value) = pair.split_at(2);
        let tag = u16::from_le_bytes([tag[0], tag[1]]);
        let mut bytes = [0; 8];
        bytes.copy_from_slice(value);
        let value = Some(u64::from_le_bytes(bytes)).filter(|value| *value != UNKNOWN_VALUE);
        let field = match tag {
            TAG_SWAP_IN => &mut stats.swap_in_bytes,
            TAG_SWAP_OUT => &mut stats.swap_out_bytes,
            TAG_MAJOR_FAULTS => &mut stats.major_faults,
            TAG_MINOR_FAULTS => &mut stats.minor_faults,
            TAG_FREE => &mut stats.free_bytes,
            TAG_TOTAL => &mut stats.total_bytes,
            TAG_AVAILABLE => &mut stats.available_bytes,
            TAG_CACHES => &mut stats.disk_caches_bytes,
            TAG_HUGETLB_ALLOCATIONS => &mut stats.hugetlb_allocations,
            TAG_HUGETLB_FAILURES => &mut stats.hugetlb_failures,
            TAG_OOM_KILLS => &mut stats.oom_kills,
            TAG_ALLOCATION_STALLS => &mut stats.allocation_stalls,
            _ => continue,
        };
        *field = value;
    }
    stats
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn pairs(pairs: &[(u16, u64)]) -> Vec<u8> {
        pairs.iter().flat_map(|(tag, value)| [&tag.to_le_bytes()[..], &value.to_le_bytes()].concat()).collect()
    }

    #[test]
    fn known_tags_are_decoded_and_unknown_ones_skipped() {
        let bytes = pairs(&[(4, 100), (0x8000, 1), (5, 200), (6, UNKNOWN_VALUE), (11, 7), (4, 101)]);
        let wanted = GuestMemoryStats {
            free_bytes: Some(101),
            total_bytes: Some(200),
            allocation_stalls: Some(7),
            ..GuestMemoryStats::default()
        };
        assert_eq!(decode(&bytes), wanted);
        assert_eq!(decode(&bytes[..19]).free_bytes, Some(100), "a pair that is cut off does not count");
    }

    proptest! {
        #[test]
        fn any_bytes_decode(bytes in prop::collection::vec(any::<u8>(), 0..2000)) {
            let whole = decode(&bytes);
            prop_assert_eq!(decode(&bytes[..bytes.len().min(MAX_BYTES)]), whole);
        }
    }
}
