//! The files of a disk, either opened by path or passed to the process as descriptors.
//!
//! A sandboxed process cannot open files. It has those that it opened before entering the sandbox or received with a
//! hot plug, and keeps them across guest resets. After closing them, it must request them again from hostd:
//!
//! ```text
//!            the lease expires, the disk is unplugged, another host still writes it
//!   Open -----------------------------------------------------------------------> Closed
//!     ^                                                                              |  the lease is confirmed,
//!     |  `disk_files`                                                                |  the guest will run here
//!     +-------------------------------- Wanted <-------------------------------------+
//! ```
//!
//! Unrequested files are rejected, because the disk may no longer belong to this guest (S2).

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use rustix::fs::{OFlags, fcntl_getfl};
use vmm_control::DiskConfig;

use super::dirty::DirtyLog;
use super::disk::FileInfo;
use crate::sync::locked;

/// Called when a disk requests its files. Must not block.
pub type FileRequestCallback = Arc<dyn Fn(&str) + Send + Sync>;

/// Why passed files were rejected. Their descriptors are closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilesRejection {
    #[error("disk {disk} did not request its files: they are already open, or the guest may not run now")]
    NotRequested { disk: String },
    #[error("disk {disk} needs {expected} files, but {received} were passed")]
    WrongCount { disk: String, expected: usize, received: usize },
    #[error("disk {disk} is writable, but its file was opened read-only")]
    ReadOnly { disk: String },
}

/// The files of one disk, for as long as it is attached to the guest.
pub enum DiskFiles {
    /// The process opens the files by path when it needs them.
    ByPath,
    Passed(PassedFiles),
}

pub struct PassedFiles {
    disk: String,
    layer_count: AtomicUsize,
    is_writable: bool,
    state: Mutex<PassedFilesState>,
    on_request: FileRequestCallback,
    /// Outlives the open files, so that no write after a reset or a lease pause is missed.
    dirty_log: Arc<DirtyLog>,
}

#[derive(Default)]
struct PassedFilesState {
    /// Empty while the files are closed.
    files: Vec<File>,
    is_requested: bool,
    /// hostd is modifying the files and will pass them without a request.
    is_revoked: bool,
    /// The highest end offset of any write to the image.
    written_end: Arc<AtomicU64>,
    /// The result of the disk's last probe.
    file_info: Option<FileInfo>,
}

impl DiskFiles {
    pub fn by_path() -> Arc<Self> {
        Arc::new(Self::ByPath)
    }

    /// Wraps descriptors that were passed to a sandboxed process. They may be read-only, for probing.
    pub fn passed(
        config: &DiskConfig,
        files: Vec<OwnedFd>,
        on_request: FileRequestCallback,
    ) -> Result<Arc<Self>, FilesRejection> {
        let passed_files = PassedFiles {
            disk: config.id.clone(),
            layer_count: AtomicUsize::new(config.backing.len() + 1),
            is_writable: !config.read_only,
            state: Mutex::default(),
            on_request,
            dirty_log: Arc::default(),
        };
        locked(&passed_files.state).files = passed_files.check_count(files)?;
        Ok(Arc::new(Self::Passed(passed_files)))
    }

    fn lock_state(&self) -> Option<MutexGuard<'_, PassedFilesState>> {
        match self {
            Self::ByPath => None,
            Self::Passed(passed_files) => Some(locked(&passed_files.state)),
        }
    }

    /// Returns a new descriptor for one layer: 0 is the top, the others are backing images. `None` while the files are
    /// closed.
    pub fn open(&self, layer: usize, path: &Path, write: bool) -> io::Result<Option<File>> {
        match self.lock_state() {
            None => OpenOptions::new().read(true).write(write).open(path).map(Some),
            Some(state) => state.files.get(layer).map(File::try_clone).transpose(),
        }
    }

    /// Whether the disk can be opened now.
    pub fn are_available(&self) -> bool {
        self.lock_state().is_none_or(|state| !state.files.is_empty())
    }

    /// Requests the files if they are closed, and accepts them from now on.
    pub fn request(&self) {
        let Self::Passed(passed_files) = self else {
            return;
        };
        {
            let mut state = locked(&passed_files.state);
            state.is_requested = state.files.is_empty() && !state.is_revoked;
            if !state.is_requested {
                return;
            }
        }
        (passed_files.on_request)(&passed_files.disk);
    }

    pub fn is_requested(&self) -> bool {
        self.lock_state().is_some_and(|state| state.is_requested)
    }

    /// Accepts requested files.
    pub fn provide(&self, files: Vec<OwnedFd>) -> Result<(), FilesRejection> {
        match self {
            // Not reached: a process that opens files by path never requests any.
            Self::ByPath => Err(FilesRejection::NotRequested { disk: String::new() }),
            Self::Passed(passed_files) => passed_files.accept(files),
        }
    }

    /// Closes the files. Duplicates held by an open disk are not affected.
    pub fn release(&self) {
        if let Some(mut state) = self.lock_state() {
            state.files.clear();
            state.is_requested = false;
        }
    }

    /// Closes the files and stops requesting them until [`replace`](Self::replace) is called.
    pub fn revoke(&self) {
        if let Some(mut state) = self.lock_state() {
            *state = PassedFilesState { is_revoked: true, file_info: state.file_info, ..PassedFilesState::default() };
        }
    }

    pub fn is_revoked(&self) -> bool {
        self.lock_state().is_some_and(|state| state.is_revoked)
    }

    /// Accepts the files of a different backing chain.
    pub fn replace(&self, config: &DiskConfig, files: Vec<OwnedFd>) -> Result<(), FilesRejection> {
        let Self::Passed(passed_files) = self else {
            return Err(FilesRejection::NotRequested { disk: config.id.clone() });
        };
        passed_files.layer_count.store(config.backing.len() + 1, Ordering::SeqCst);
        let files = passed_files.validate(files)?;
        let mut state = locked(&passed_files.state);
        (state.files, state.is_revoked) = (files, false);
        Ok(())
    }

    pub fn written_end(&self) -> Option<Arc<AtomicU64>> {
        self.lock_state().map(|state| Arc::clone(&state.written_end))
    }

    pub(crate) fn dirty_log(&self) -> Option<Arc<DirtyLog>> {
        match self {
            Self::ByPath => None,
            Self::Passed(passed_files) => Some(Arc::clone(&passed_files.dirty_log)),
        }
    }

    /// The result of the last probe.
    pub fn file_info(&self) -> Option<FileInfo> {
        self.lock_state()?.file_info
    }

    pub fn set_file_info(&self, info: FileInfo) {
        if let Some(mut state) = self.lock_state() {
            state.file_info = Some(info);
        }
    }
}

impl PassedFiles {
    fn validate(&self, files: Vec<OwnedFd>) -> Result<Vec<File>, FilesRejection> {
        let files = self.check_count(files)?;
        let may_write = |file: &File| fcntl_getfl(file).is_ok_and(|flags| flags.contains(OFlags::RDWR));
        if self.is_writable && !files.first().is_some_and(may_write) {
            return Err(FilesRejection::ReadOnly { disk: self.disk.clone() });
        }
        Ok(files)
    }

    fn accept(&self, files: Vec<OwnedFd>) -> Result<(), FilesRejection> {
        let files = self.validate(files)?;
        let mut state = locked(&self.state);
        if !state.is_requested {
            return Err(FilesRejection::NotRequested { disk: self.disk.clone() });
        }
        state.is_requested = false;
        state.files = files;
        Ok(())
    }

    fn check_count(&self, files: Vec<OwnedFd>) -> Result<Vec<File>, FilesRejection> {
        let (expected, received) = (self.layer_count.load(Ordering::SeqCst), files.len());
        match received == expected {
            true => Ok(files.into_iter().map(File::from).collect()),
            false => Err(FilesRejection::WrongCount { disk: self.disk.clone(), expected, received }),
        }
    }
}

#[cfg(test)]
mod tests {
    use vmm_control::open::{Access, open_files};

    use super::*;

    fn disk(dir: &tempfile::TempDir) -> DiskConfig {
        let path = dir.path().join("disk");
        std::fs::write(&path, [7; 4096]).unwrap();
        // The test opens the file more than once.
        DiskConfig { id: "data".to_owned(), path, shareable: true, ..DiskConfig::default() }
    }

    #[test]
    fn files_are_accepted_only_when_requested() {
        let dir = tempfile::tempdir().unwrap();
        let disk = disk(&dir);
        let wants = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&wants);
        let on_request: FileRequestCallback = Arc::new(move |disk| {
            assert_eq!(disk, "data");
            counted.fetch_add(1, Ordering::SeqCst);
        });
        let usable = || open_files(&disk, Access::Locked).unwrap();
        let files = DiskFiles::passed(&disk, usable(), on_request).unwrap();
        assert!(files.are_available() && files.open(0, Path::new("/nowhere"), true).unwrap().is_some());
        let not_wanted = FilesRejection::NotRequested { disk: "data".to_owned() };
        assert_eq!(files.provide(usable()), Err(not_wanted.clone()), "the files are already open");
        files.release();
        assert!(files.open(0, &disk.path, true).unwrap().is_none(), "the path is not used");
        assert_eq!(files.provide(usable()), Err(not_wanted.clone()), "the files were not requested");
        files.request();
        assert!(!files.are_available() && files.is_requested());
        assert_eq!(wants.load(Ordering::SeqCst), 1);
        let read_only = open_files(&disk, Access::Inspect).unwrap();
        assert_eq!(files.provide(read_only), Err(FilesRejection::ReadOnly { disk: "data".to_owned() }));
        let two = usable().into_iter().chain(usable()).collect();
        assert_eq!(
            files.provide(two),
            Err(FilesRejection::WrongCount { disk: "data".to_owned(), expected: 1, received: 2 })
        );
        files.provide(usable()).unwrap();
        assert!(files.are_available() && !files.is_requested());
        files.release();
        files.request();
        files.release();
        assert_eq!(files.provide(usable()), Err(not_wanted), "the lease expired again before the files arrived");
    }
}
