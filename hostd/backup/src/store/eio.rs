//! The store of a verification, which distinguishes an unreadable file from an outage. Both cause EIO.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use rustic_core::{FileType, Id};

use super::{NamedStore, Store};
use crate::error::{Error, Result};
use crate::parallel::lock;

/// Reports a file as damaged if reading it fails twice with EIO, and the config file is readable after each attempt.
pub(crate) struct EioClassifier {
    store: Arc<dyn Store>,
    /// The original errors of the files that were reported as damaged.
    unreadable: Mutex<HashMap<Id, Error>>,
    has_read_pack: AtomicBool,
}

impl EioClassifier {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, unreadable: Mutex::default(), has_read_pack: AtomicBool::new(false) }
    }

    /// Fails if the repository is down as a whole. The page cache may still have the config file of a failed disk, so
    /// several unreadable files without any readable pack also count as an outage.
    pub(crate) fn check_available(&self) -> Result<()> {
        self.read_config()?;
        let unreadable = lock(&self.unreadable);
        match unreadable.values().next() {
            Some(error) if unreadable.len() > 1 && !self.has_read_pack.load(Ordering::Relaxed) => {
                Err(error.clone().context(format_args!("{} files are unreadable", unreadable.len())))
            }
            _ => Ok(()),
        }
    }

    fn read_config(&self) -> Result<()> {
        self.store.read(FileType::Config, &Id::default()).map(drop)
    }

    fn classify(&self, kind: FileType, id: &Id, read: impl Fn() -> Result<Bytes>) -> Result<Bytes> {
        let mut is_retry = false;
        loop {
            match read() {
                Err(error) if error.is_eio && kind != FileType::Config => {
                    self.read_config()?;
                    if is_retry {
                        lock(&self.unreadable).insert(*id, error.clone());
                        return Err(error.into_damage());
                    }
                    is_retry = true;
                }
                result => {
                    self.has_read_pack.fetch_or(kind == FileType::Pack && result.is_ok(), Ordering::Relaxed);
                    return result;
                }
            }
        }
    }
}

impl Store for EioClassifier {
    fn location(&self) -> String {
        self.store.location()
    }

    fn named_files(&self) -> &dyn NamedStore {
        self.store.named_files()
    }

    fn probe_repository_exists(&self) -> Result<bool> {
        self.store.probe_repository_exists()
    }

    fn create(&self) -> Result<()> {
        self.store.create()
    }

    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        self.store.list(kind)
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        self.classify(kind, id, || self.store.read(kind, id))
    }

    fn read_range(&self, kind: FileType, id: &Id, offset: u32, length: u32) -> Result<Bytes> {
        self.classify(kind, id, || self.store.read_range(kind, id, offset, length))
    }

    fn write(&self, kind: FileType, id: &Id, content: Vec<Bytes>) -> Result<()> {
        self.store.write(kind, id, content)
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.store.remove(kind, id)
    }

    fn remove_temporary_files(&self, min_age: Duration) -> Result<()> {
        self.store.remove_temporary_files(min_age)
    }

    fn record_cache_read(&self) {
        self.store.record_cache_read();
    }
}
