//! Progress reports for every access to the repository.
//!
//! hostd kills a worker that reports no progress. Reports follow completed work and never a timer, so that a worker
//! with a stalled store stays silent.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use backup_protocol::{DiskInput, FailureKind};
use bytes::Bytes;
use rustic_core::{FileType, Id};

use crate::error::Result;
use crate::parallel::lock;
use crate::store::{NamedStore, Store};
use crate::{DiskSource, DiskTarget, Environment, OverlayTarget};

/// Wraps both the environment and the store of a request: it records the figures that an operation reports, and repeats
/// them after each store call and cache read.
pub(crate) struct ProgressReporter {
    environment: Arc<dyn Environment>,
    store: Arc<dyn Store>,
    /// The last `done_bytes` and `total_bytes`. The lock is held during a report, so old figures never follow new ones.
    last_progress: Arc<Mutex<(u64, u64)>>,
}

impl ProgressReporter {
    pub(crate) fn new(environment: Arc<dyn Environment>, store: Arc<dyn Store>) -> Self {
        Self { environment, store, last_progress: Arc::default() }
    }

    /// For a second repository of the same request.
    pub(crate) fn with_store(&self, store: Arc<dyn Store>) -> Self {
        Self { environment: self.environment.clone(), store, last_progress: self.last_progress.clone() }
    }

    fn repeat_progress(&self) {
        let progress_bytes = lock(&self.last_progress);
        let (done_bytes, total_bytes) = *progress_bytes;
        self.environment.progress(done_bytes, total_bytes);
    }

    /// A call that did not reach the store is not progress.
    fn report_activity<T>(&self, result: Result<T>) -> Result<T> {
        if !result.as_ref().is_err_and(|error| error.kind == FailureKind::Unreachable) {
            self.repeat_progress();
        }
        result
    }
}

impl Environment for ProgressReporter {
    fn open_source(&self, input: &DiskInput, size_bytes: u64) -> io::Result<Box<dyn DiskSource>> {
        self.environment.open_source(input, size_bytes)
    }

    fn open_target(&self, path: &Path, size_bytes: u64) -> io::Result<Box<dyn DiskTarget>> {
        self.environment.open_target(path, size_bytes)
    }

    fn open_overlay(&self, path: &Path, size_bytes: u64) -> io::Result<Box<dyn OverlayTarget>> {
        self.environment.open_overlay(path, size_bytes)
    }

    fn mount_nfs(&self, export: &str, version: Option<&str>) -> io::Result<PathBuf> {
        self.environment.mount_nfs(export, version)
    }

    fn progress(&self, done_bytes: u64, total_bytes: u64) {
        let mut progress_bytes = lock(&self.last_progress);
        *progress_bytes = (done_bytes, total_bytes);
        self.environment.progress(done_bytes, total_bytes);
    }

    fn may_commit(&self) -> bool {
        self.environment.may_commit()
    }
}

impl Store for ProgressReporter {
    fn location(&self) -> String {
        self.store.location()
    }

    fn named_files(&self) -> &dyn NamedStore {
        self.store.named_files()
    }

    fn probe_repository_exists(&self) -> Result<bool> {
        self.report_activity(self.store.probe_repository_exists())
    }

    fn create(&self) -> Result<()> {
        self.report_activity(self.store.create())
    }

    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        self.report_activity(self.store.list_with_progress(kind, &|| self.repeat_progress()))
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        self.report_activity(self.store.read(kind, id))
    }

    fn read_range(&self, kind: FileType, id: &Id, offset: u32, length: u32) -> Result<Bytes> {
        self.report_activity(self.store.read_range(kind, id, offset, length))
    }

    fn write(&self, kind: FileType, id: &Id, content: Vec<Bytes>) -> Result<()> {
        self.report_activity(self.store.write(kind, id, content))
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.report_activity(self.store.remove(kind, id))
    }

    fn remove_temporary_files(&self, min_age: Duration) -> Result<()> {
        self.report_activity(self.store.remove_temporary_files(min_age))
    }

    fn record_cache_read(&self) {
        self.repeat_progress();
    }
}
