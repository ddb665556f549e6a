//! An in-memory disk that simulates power loss: unsynced data is lost entirely or in part.
//!
//! The model: until `sync_data` returns, a write reaches the medium in sectors of 512 bytes, in any order. A created,
//! renamed or removed name is volatile until `sync_dir` returns. At a power cut, a seeded coin flip keeps or loses each
//! unsynced sector, and unsynced name changes are undone. Handles from before the cut become invalid, like their
//! process.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::store::disk::{Disk, DiskError, DiskFile};

const SPLITMIX64_INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;
const SPLITMIX64_MULTIPLIER_1: u64 = 0xbf58_476d_1ce4_e5b9;
const SPLITMIX64_MULTIPLIER_2: u64 = 0x94d0_49bb_1331_11eb;

const SECTOR_BYTES: usize = 512;

/// Clones share the same storage.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    state: Arc<Mutex<MemoryDiskState>>,
    is_stalled: Arc<watch::Sender<bool>>,
}

#[derive(Default)]
struct MemoryDiskState {
    files: BTreeMap<u64, FileContent>,
    next_file: u64,
    names: BTreeMap<PathBuf, u64>,
    synced_names: BTreeMap<PathBuf, u64>,
    /// Paths of the files that are held open, as they were named when they were opened.
    open_paths: Vec<PathBuf>,
    /// Incremented at each power cut.
    incarnation: u64,
    /// How many more changes succeed before the power fails.
    changes_until_failure: Option<u64>,
    /// The first change that failed.
    failed_operation: Option<(&'static str, PathBuf)>,
    change_count: u64,
}

#[derive(Default, Clone)]
struct FileContent {
    bytes: Vec<u8>,
    synced: Vec<u8>,
    pending: Vec<PendingChange>,
}

#[derive(Clone)]
enum PendingChange {
    Write { offset: usize, bytes: Vec<u8> },
    SetLen(usize),
}

impl FileContent {
    fn apply(bytes: &mut Vec<u8>, change: &PendingChange) {
        match change {
            PendingChange::SetLen(len) => bytes.resize(*len, 0),
            PendingChange::Write { offset, bytes: written } => {
                let end = offset + written.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[*offset..end].copy_from_slice(written);
            }
        }
    }

    fn lose_power(&mut self, coin_flip: &mut impl FnMut() -> bool) {
        for change in std::mem::take(&mut self.pending) {
            match change {
                PendingChange::SetLen(_) => {
                    if coin_flip() {
                        Self::apply(&mut self.synced, &change);
                    }
                }
                PendingChange::Write { offset, bytes } => {
                    let mut position = 0;
                    while position < bytes.len() {
                        let sector_end = (offset + position) / SECTOR_BYTES * SECTOR_BYTES + SECTOR_BYTES;
                        let end = (sector_end - offset).min(bytes.len());
                        if coin_flip() {
                            let piece = PendingChange::Write {
                                offset: offset + position,
                                bytes: bytes[position..end].to_vec(),
                            };
                            Self::apply(&mut self.synced, &piece);
                        }
                        position = end;
                    }
                }
            }
        }
        self.bytes = self.synced.clone();
    }
}

struct MemoryFile {
    disk: MemoryDisk,
    path: PathBuf,
    file: u64,
    incarnation: u64,
}

impl MemoryDisk {
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    fn lock_state(&self) -> MutexGuard<'_, MemoryDiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates a process kill: invalidates the open handles, but keeps all written data.
    pub fn invalidate_handles(&self) {
        self.lock_state().incarnation += 1;
    }

    /// Cuts and restores the power. The same seed loses the same sectors. Returns the number of unsynced changes.
    pub fn power_cut(&self, seed: u64) -> u64 {
        let mut rng_state = seed;
        let mut coin_flip = move || {
            // splitmix64
            rng_state = rng_state.wrapping_add(SPLITMIX64_INCREMENT);
            let mut mixed = rng_state;
            mixed = (mixed ^ (mixed >> 30)).wrapping_mul(SPLITMIX64_MULTIPLIER_1);
            mixed = (mixed ^ (mixed >> 27)).wrapping_mul(SPLITMIX64_MULTIPLIER_2);
            (mixed ^ (mixed >> 31)) & 1 == 0
        };
        let mut disk_state = self.lock_state();
        self.is_stalled.send_replace(false);
        disk_state.incarnation += 1;
        disk_state.changes_until_failure = None;
        disk_state.names = disk_state.synced_names.clone();
        let linked_files: Vec<u64> = disk_state.names.values().copied().collect();
        disk_state.files.retain(|file, _| linked_files.contains(file));
        let unsynced = disk_state.files.values().map(|content| content.pending.len() as u64).sum();
        disk_state.files.values_mut().for_each(|content| content.lose_power(&mut coin_flip));
        unsynced
    }

    /// Another disk with the same content, all of it synced.
    pub fn copy(&self) -> MemoryDisk {
        let disk_state = self.lock_state();
        let mut files = disk_state.files.clone();
        for content in files.values_mut() {
            content.pending.clear();
            content.synced = content.bytes.clone();
        }
        let (names, next_file) = (disk_state.names.clone(), disk_state.next_file);
        let copied =
            MemoryDiskState { files, next_file, synced_names: names.clone(), names, ..MemoryDiskState::default() };
        MemoryDisk { state: Arc::new(Mutex::new(copied)), is_stalled: Arc::default() }
    }

    /// Every file and its size in bytes.
    pub fn files(&self) -> Vec<(PathBuf, usize)> {
        let disk_state = self.lock_state();
        let size = |file| disk_state.files.get(file).map_or(0, |content| content.bytes.len());
        disk_state.names.iter().map(|(path, file)| (path.clone(), size(file))).collect()
    }

    /// Lets this many changes (writes, syncs, names) succeed; all I/O after them fails until [`Self::power_cut`].
    pub fn fail_after(&self, changes: u64) {
        self.lock_state().changes_until_failure = Some(changes);
    }

    /// Makes all I/O hang until this is called with `false`.
    pub fn set_stalled(&self, hangs: bool) {
        self.is_stalled.send_replace(hangs);
    }

    /// Cancels a scheduled failure.
    pub fn clear_failure(&self) {
        self.lock_state().changes_until_failure = None;
    }

    /// The number of changes so far, for injecting a failure at each.
    pub fn change_count(&self) -> u64 {
        self.lock_state().change_count
    }

    /// The operation and the path of the first change that failed.
    pub fn failed_at(&self) -> Option<(&'static str, PathBuf)> {
        self.lock_state().failed_operation.clone()
    }

    /// The open files. A closed store must have none.
    pub fn open_files(&self) -> Vec<PathBuf> {
        self.lock_state().open_paths.clone()
    }

    /// Flips one bit of a file, in both the cached and the synced content.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> bool {
        let mut disk_state = self.lock_state();
        let Some(file) = disk_state.names.get(path).copied() else { return false };
        let Some(content) = disk_state.files.get_mut(&file) else { return false };
        let byte_index = (bit / 8) as usize;
        for bytes in [&mut content.bytes, &mut content.synced] {
            match bytes.get_mut(byte_index) {
                Some(byte) => *byte ^= 1 << (bit % 8),
                None => return false,
            }
        }
        true
    }

    fn apply_change<T>(
        &self,
        operation: &'static str,
        path: &Path,
        change: impl FnOnce(&mut MemoryDiskState) -> io::Result<T>,
    ) -> Result<T, DiskError> {
        let mut disk_state = self.lock_state();
        let power_check = match disk_state.changes_until_failure {
            Some(0) => {
                disk_state.failed_operation.get_or_insert_with(|| (operation, path.to_owned()));
                Err(io::Error::other("the power is gone"))
            }
            remaining => {
                disk_state.changes_until_failure = remaining.map(|remaining| remaining - 1);
                Ok(())
            }
        };
        disk_state.change_count += 1;
        power_check.and_then(|()| change(&mut disk_state)).map_err(|source| DiskError::new(operation, path, source))
    }

    fn open_handle(&self, disk_state: &mut MemoryDiskState, path: &Path, file: u64) -> Arc<dyn DiskFile> {
        disk_state.open_paths.push(path.to_owned());
        let incarnation = disk_state.incarnation;
        Arc::new(MemoryFile { disk: self.clone(), path: path.to_owned(), file, incarnation })
    }
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl Disk for MemoryDisk {
    fn create_dir_all(&self, _dir: &Path) -> Result<(), DiskError> {
        Ok(())
    }

    fn open(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
        let mut disk_state = self.lock_state();
        match disk_state.names.get(path).copied() {
            Some(file) => Ok(self.open_handle(&mut disk_state, path, file)),
            None => Err(DiskError::new("open", path, not_found())),
        }
    }

    fn create(&self, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.apply_change("create", path, |disk_state| {
            let file = match disk_state.names.get(path) {
                Some(file) => *file,
                None => {
                    disk_state.next_file += 1;
                    disk_state.next_file
                }
            };
            disk_state.names.insert(path.to_owned(), file);
            let content = disk_state.files.entry(file).or_default();
            content.bytes.clear();
            content.pending.push(PendingChange::SetLen(0));
            Ok(self.open_handle(disk_state, path, file))
        })
    }

    fn preallocate(&self, path: &Path, len: u64) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file = self.create(path)?;
        file.set_len(len)?;
        file.sync_data()?;
        Ok(file)
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, DiskError> {
        let disk_state = self.lock_state();
        let content = disk_state.names.get(path).and_then(|file| disk_state.files.get(file));
        content.map(|content| content.bytes.clone()).ok_or_else(|| DiskError::new("read", path, not_found()))
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        // A directory exists if it contains a file.
        Ok(self.lock_state().names.keys().any(|name| name.starts_with(path)))
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>, DiskError> {
        let disk_state = self.lock_state();
        let children = disk_state.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(children.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.apply_change("rename", from, |disk_state| {
            let file = disk_state.names.remove(from).ok_or_else(not_found)?;
            disk_state.names.insert(to.to_owned(), file);
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> Result<(), DiskError> {
        self.apply_change("remove", path, |disk_state| disk_state.names.remove(path).map(drop).ok_or_else(not_found))
    }

    fn remove_dir_all(&self, dir: &Path) -> Result<(), DiskError> {
        self.apply_change("remove directory", dir, |disk_state| {
            disk_state.names.retain(|path, _| !path.starts_with(dir));
            Ok(())
        })
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        self.apply_change("sync directory", dir, |disk_state| {
            disk_state.synced_names.retain(|path, _| path.parent() != Some(dir));
            let current_entries = disk_state.names.iter().filter(|(path, _)| path.parent() == Some(dir));
            let current_entries: Vec<(PathBuf, u64)> =
                current_entries.map(|(path, file)| (path.clone(), *file)).collect();
            disk_state.synced_names.extend(current_entries);
            Ok(())
        })
    }

    fn lock(&self, _path: &Path) -> Result<Box<dyn Any + Send + Sync>, DiskError> {
        Ok(Box::new(()))
    }

    fn pending_stall(&self) -> Option<BoxFuture<'static, ()>> {
        let mut hangs = self.is_stalled.subscribe();
        if !*hangs.borrow_and_update() {
            return None;
        }
        // An error means that the disk was dropped, which also ends the wait.
        Some(async move { drop(hangs.wait_for(|hangs| !hangs).await) }.boxed())
    }

    fn is_real(&self) -> bool {
        false
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        let open = &mut self.disk.lock_state().open_paths;
        if let Some(at) = open.iter().position(|path| *path == self.path) {
            open.swap_remove(at);
        }
    }
}

impl MemoryFile {
    fn apply_change(
        &self,
        operation: &'static str,
        change: impl FnOnce(&mut FileContent) -> io::Result<()>,
    ) -> Result<(), DiskError> {
        self.disk.apply_change(operation, &self.path, |disk_state| {
            if disk_state.incarnation != self.incarnation {
                return Err(io::Error::other("the power was cut since this file was opened"));
            }
            change(disk_state.files.get_mut(&self.file).ok_or_else(not_found)?)
        })
    }
}

impl DiskFile for MemoryFile {
    fn len(&self) -> Result<u64, DiskError> {
        let disk_state = self.disk.lock_state();
        let content = disk_state.files.get(&self.file);
        content.map(|c| c.bytes.len() as u64).ok_or_else(|| DiskError::new("size of", &self.path, not_found()))
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> Result<(), DiskError> {
        let disk_state = self.disk.lock_state();
        let offset = offset as usize;
        let source = disk_state.files.get(&self.file).and_then(|c| c.bytes.get(offset..offset + bytes.len()));
        let Some(source) = source else {
            let error = io::Error::from(io::ErrorKind::UnexpectedEof);
            return Err(DiskError::new("read", &self.path, error));
        };
        bytes.copy_from_slice(source);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.apply_change("write", |content| {
            let change = PendingChange::Write { offset: offset as usize, bytes: bytes.to_vec() };
            FileContent::apply(&mut content.bytes, &change);
            content.pending.push(change);
            Ok(())
        })
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.apply_change("resize", |content| {
            let change = PendingChange::SetLen(len as usize);
            FileContent::apply(&mut content.bytes, &change);
            content.pending.push(change);
            Ok(())
        })
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.apply_change("sync", |content| {
            for change in std::mem::take(&mut content.pending) {
                FileContent::apply(&mut content.synced, &change);
            }
            Ok(())
        })
    }
}
