//! Local copies of snapshots, index files, ledger files and tree packs, encrypted as in the repository.
//!
//! `rustic_core` has a cache too, but never checks its files and panics on a truncated pack. This cache verifies each
//! file against its id and ignores all errors, so its state cannot make an operation fail.

use std::collections::HashSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use common::atomic_file::{AtomicFile, Fsync};
use rustic_core::Id;

use super::checksum;
use crate::parallel::lock;

#[derive(Clone)]
pub(crate) struct Cache {
    root: PathBuf,
    /// If set, only these files are served: those that were inserted through this value or its clones.
    fresh: Option<Arc<Mutex<HashSet<Id>>>>,
}

impl Cache {
    /// Several repositories may share one cache directory.
    pub(crate) fn new(directory: &Path, repository: &Id) -> Self {
        Self { root: directory.join(repository.to_hex()), fresh: None }
    }

    /// The same cache, as if it were empty.
    pub(crate) fn fresh(&self) -> Self {
        Self { root: self.root.clone(), fresh: Some(Arc::default()) }
    }

    /// `kind` is the name of the file's directory in the repository.
    pub(crate) fn get(&self, kind: &str, id: &Id) -> Option<Bytes> {
        if self.fresh.as_ref().is_some_and(|fresh| !lock(fresh).contains(id)) {
            return None;
        }
        let data = fs::read(self.root.join(kind).join(id.to_hex())).ok()?;
        (checksum(&data) == *id).then(|| data.into())
    }

    /// Verifies nothing, so [`Self::get`] must have returned this file during the same operation.
    pub(crate) fn get_range(&self, kind: &str, id: &Id, offset: u32, length: u32) -> Option<Bytes> {
        let mut data = vec![0; length as usize];
        File::open(self.root.join(kind).join(id.to_hex())).ok()?.read_exact_at(&mut data, offset.into()).ok()?;
        Some(data.into())
    }

    pub(crate) fn insert(&self, kind: &str, id: &Id, data: &[u8]) {
        let directory = self.root.join(kind);
        let write = || -> io::Result<()> {
            DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            AtomicFile::new(&directory.join(id.to_hex()), Fsync::Nothing).write(data)
        };
        let _ = write();
        self.fresh.iter().for_each(|fresh| lock(fresh).extend([*id]));
    }

    /// Evicts the files that are not in the repository's listing.
    pub(crate) fn evict_unlisted(&self, kind: &str, listing: impl Iterator<Item = Id>) {
        let Ok(entries) = fs::read_dir(self.root.join(kind)) else { return };
        let existing_ids: HashSet<Id> = listing.collect();
        for entry in entries.flatten() {
            if !entry.file_name().to_string_lossy().parse().is_ok_and(|id: Id| existing_ids.contains(&id)) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}
