//! The cache of L2 table slices of one chain.
//!
//! It grows with the part of the disk that is in use, by 1 MiB for each 8 GiB with 64 KiB clusters. All disks of the
//! process share one limit, because they share the guest's memory cgroup.

use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Limits;

/// Bounds the work of one insertion while most slices are pinned.
const MAX_EVICTION_STEPS: usize = 64;

/// The size of all caches of this process.
static PROCESS_CACHE_BYTES: AtomicU64 = AtomicU64::new(0);

/// The layer, and the guest offset at which the slice starts. Copying a shared table changes neither.
pub(super) type Key = (usize, u64);

/// Each further reference pins the slice. A modified slice is pinned until it is written.
pub(super) type Slice = Rc<[Cell<u64>]>;

struct CachedSlice {
    slice: Slice,
    was_used: bool,
}

pub(super) struct SliceCache {
    slices: HashMap<Key, CachedSlice>,
    /// The order in which slices are considered for eviction. One that was used since its last turn stays.
    clock: VecDeque<Key>,
    bytes: u64,
    limits: Limits,
}

impl SliceCache {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { slices: HashMap::new(), clock: VecDeque::new(), bytes: 0, limits }
    }

    pub(crate) fn get(&mut self, key: Key) -> Option<Slice> {
        let cached = self.slices.get_mut(&key)?;
        cached.was_used = true;
        Some(Rc::clone(&cached.slice))
    }

    /// The key must not be cached yet.
    pub(crate) fn insert(&mut self, key: Key, slice: Slice) {
        let bytes = size_of_val(&*slice) as u64;
        self.bytes += bytes;
        PROCESS_CACHE_BYTES.fetch_add(bytes, Ordering::Relaxed);
        self.slices.insert(key, CachedSlice { slice, was_used: false });
        self.clock.push_back(key);
        for _ in 0..MAX_EVICTION_STEPS {
            if self.bytes <= self.limits.disk_cache_bytes
                || PROCESS_CACHE_BYTES.load(Ordering::Relaxed) <= self.limits.total_cache_bytes
            {
                break;
            }
            self.evict_next();
        }
    }

    fn evict_next(&mut self) {
        let Some(key) = self.clock.pop_front() else { return };
        let Some(cached) = self.slices.get_mut(&key) else { return };
        if std::mem::take(&mut cached.was_used) || Rc::strong_count(&cached.slice) > 1 {
            return self.clock.push_back(key);
        }
        let bytes = size_of_val(&*cached.slice) as u64;
        self.slices.remove(&key);
        self.bytes -= bytes;
        PROCESS_CACHE_BYTES.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for SliceCache {
    fn drop(&mut self) {
        PROCESS_CACHE_BYTES.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
