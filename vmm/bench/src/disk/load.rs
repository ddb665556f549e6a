//! A disk load, and the offsets that it accesses.

use super::content::{BLOCK_BYTES, CLUSTER_BYTES};

#[derive(Clone, Copy)]
pub(crate) struct Workload {
    /// The size of each read and write.
    pub request_bytes: u64,
    pub pattern: AccessPattern,
    /// The number of reads in flight.
    pub readers: u16,
    /// The number of writes in flight.
    pub writers: u16,
    /// Whether each write is followed by a flush.
    pub flush_after_write: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessPattern {
    Random,
    Sequential,
    /// Stops at the end of the disk.
    SequentialOnce,
    /// One block of each cluster in scattered order, so that every write allocates.
    EachClusterOnce,
}

impl AccessPattern {
    pub(crate) fn repeats(self) -> bool {
        matches!(self, Self::Random | Self::Sequential)
    }
}

impl Workload {
    /// The offset of request `number`, or `None` after the last one. `disk_bytes` is a power of two.
    pub(crate) fn offset(&self, request_index: u64, disk_bytes: u64) -> Option<u64> {
        let slot_count = disk_bytes / self.request_bytes;
        match self.pattern {
            AccessPattern::Random => Some(hash(request_index) % slot_count * self.request_bytes),
            AccessPattern::Sequential => Some(request_index % slot_count * self.request_bytes),
            AccessPattern::SequentialOnce => (request_index < slot_count).then(|| request_index * self.request_bytes),
            AccessPattern::EachClusterOnce => {
                let clusters = disk_bytes / CLUSTER_BYTES;
                // Multiplication by an odd number permutes the residues of a power of two.
                let cluster = request_index.wrapping_mul(GOLDEN_RATIO) % clusters;
                let block = hash(request_index) % (CLUSTER_BYTES / BLOCK_BYTES);
                (request_index < clusters).then_some(cluster * CLUSTER_BYTES + block * BLOCK_BYTES)
            }
        }
    }
}

const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// A pseudorandom function, so that every side gets the same requests.
fn hash(number: u64) -> u64 {
    let mix = |value: u64| (value ^ value >> 32).wrapping_mul(GOLDEN_RATIO);
    mix(mix(mix(number + 1))) >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allocating_load_writes_to_each_cluster_once() {
        let load = Workload {
            request_bytes: 4096,
            pattern: AccessPattern::EachClusterOnce,
            readers: 0,
            writers: 1,
            flush_after_write: false,
        };
        let mut clusters: Vec<_> = (0..).map_while(|n| load.offset(n, 64 << 20)).map(|at| at >> 16).collect();
        assert!(!clusters.is_sorted());
        clusters.sort_unstable();
        assert_eq!(clusters, (0..1024).collect::<Vec<_>>());
    }
}
