//! Sizes of disks and their file systems. Hung storage blocks one thread here but never a sample: the cached values
//! expire and are omitted.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hostd_api::sample::StorageSample;
use rustix::fs::SeekFrom;
use statemachine::storage::DiskId;

use crate::reconcile::resolve::DiskResolver;

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

const SCAN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_AGE: Duration = Duration::from_secs(300);

/// The size of a disk and the space allocated to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSize {
    pub bytes: u64,
    pub allocated_bytes: u64,
}

#[derive(Default)]
pub struct DiskSizeCache(Arc<Mutex<Cache>>);

#[derive(Default)]
struct Cache {
    /// The disks requested since the last scan.
    requested_paths: BTreeSet<PathBuf>,
    disks: BTreeMap<PathBuf, DiskSize>,
    storage: BTreeMap<String, StorageSample>,
    scanned_at: Option<Instant>,
    is_scanning: bool,
}

impl DiskSizeCache {
    /// The size from the last scan. Requesting a disk adds it to the next scan.
    pub fn disk(&self, path: &str) -> Option<DiskSize> {
        let mut cache = lock(&self.0);
        cache.requested_paths.insert(PathBuf::from(path));
        cache.disks.get(Path::new(path)).copied().filter(|_| cache.is_fresh())
    }

    pub fn storage(&self) -> BTreeMap<String, StorageSample> {
        let cache = lock(&self.0);
        if cache.is_fresh() { cache.storage.clone() } else { BTreeMap::new() }
    }

    /// Starts a scan if one is due and the last has finished.
    pub fn scan_if_due(&self, dirs: &[PathBuf], resolver: &DiskResolver) {
        let requested_paths = {
            let mut cache = lock(&self.0);
            if cache.is_scanning || cache.scanned_at.is_some_and(|scanned_at| scanned_at.elapsed() < SCAN_INTERVAL) {
                return;
            }
            cache.is_scanning = true;
            std::mem::take(&mut cache.requested_paths)
        };
        let (shared, dirs, resolver) = (self.0.clone(), dirs.to_owned(), resolver.clone());
        // Use a plain thread, because the runtime would wait for its own at shutdown.
        std::thread::spawn(move || {
            let disks = requested_paths
                .into_iter()
                .filter_map(|path| Some((path.clone(), measure_disk(&path, &resolver)?)))
                .collect();
            let storage = dirs
                .iter()
                .filter_map(|directory| Some((directory.display().to_string(), measure_storage(directory)?)));
            let storage = storage.collect();
            let mut cache = lock(&shared);
            *cache = Cache {
                disks,
                storage,
                scanned_at: Some(Instant::now()),
                requested_paths: BTreeSet::new(),
                is_scanning: false,
            };
        });
    }
}

impl Cache {
    fn is_fresh(&self) -> bool {
        self.scanned_at.is_some_and(|scanned_at| scanned_at.elapsed() < MAX_AGE)
    }
}

fn measure_disk(path: &Path, resolver: &DiskResolver) -> Option<DiskSize> {
    if let Some(id) = path.to_str().and_then(DiskId::from_path) {
        return resolver.size_and_allocation(id).map(|(bytes, allocated_bytes)| DiskSize { bytes, allocated_bytes });
    }
    if let Some(wwid) = path.to_str().and_then(statemachine::storage::direct_lun_wwid) {
        return storage::direct_lun::size_bytes(wwid).map(|bytes| DiskSize { bytes, allocated_bytes: bytes });
    }
    let file = std::fs::File::open(path).ok()?;
    let metadata = file.metadata().ok()?;
    // A block device reports no length in its metadata, and is fully allocated.
    let bytes = rustix::fs::seek(&file, SeekFrom::End(0)).ok()?;
    let allocated_bytes = if metadata.is_file() { metadata.blocks() * STAT_BLOCK_BYTES } else { bytes };
    Some(DiskSize { bytes, allocated_bytes })
}

fn measure_storage(directory: &Path) -> Option<StorageSample> {
    let stats = rustix::fs::statvfs(directory).ok()?;
    let to_bytes = |blocks: u64| blocks * stats.f_frsize;
    Some(StorageSample { total_bytes: to_bytes(stats.f_blocks), available_bytes: to_bytes(stats.f_bavail) })
}

/// Poisoning is ignored, because the data behind this lock is consistent after every statement.
fn lock(cache: &Mutex<Cache>) -> std::sync::MutexGuard<'_, Cache> {
    cache.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_disk_allocates_less_than_its_size() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk.raw");
        std::fs::File::create(&path).unwrap().set_len(1 << 30).unwrap();
        let sizes = DiskSizeCache::default();
        let (name, dirs) = (path.to_str().unwrap(), [dir.path().to_owned()]);
        assert_eq!((sizes.disk(name), sizes.storage().len()), (None, 0), "there has been no scan yet");
        sizes.scan_if_due(&dirs, &DiskResolver::default());
        let until = Instant::now() + Duration::from_secs(20);
        while sizes.disk(name).is_none() && Instant::now() < until {
            std::thread::yield_now();
        }
        let disk = sizes.disk(name).unwrap();
        assert!(disk.bytes == 1 << 30 && disk.allocated_bytes < 1 << 20, "{disk:?}");
        assert!(sizes.storage()[dir.path().to_str().unwrap()].total_bytes > 0);
    }
}
