//! Enforces two guarantees of docs/design/permits.md, *Start*: one VMM per VM (a lock held for the life of the
//! process), and at most one start per epoch (a marker that is durable before the guest's first instruction).

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, FlockOperation, flock, fstat};

use crate::sys;

/// The lock file that the VMM uses if it inherits no lock.
const LOCK_FILE_NAME: &str = "vmm.lock";

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the VM lock descriptor {fd} is not open")]
    NoLockFd {
        fd: RawFd,
        #[source]
        source: io::Error,
    },
    #[error("the VM lock descriptor {fd} is not a regular file")]
    NotAFile { fd: RawFd },
    #[error("another process holds the VM's lock: a VMM is already running for this VM")]
    Locked,
    #[error("cannot lock {lock_name}")]
    Lock {
        lock_name: String,
        #[source]
        source: io::Error,
    },
    #[error("epoch {epoch} was already started (marker {path}); a new permit is required")]
    AlreadyStarted { epoch: u64, path: PathBuf },
    #[error("cannot write the start marker {path}, which is required to start the guest")]
    Marker {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// The VM's lock, held until the process exits.
#[derive(Debug)]
pub struct VmLock {
    _file: OwnedFd,
}

impl VmLock {
    /// Adopts hostd's descriptor and verifies that it holds the lock.
    pub fn inherit(fd: RawFd) -> Result<Self, StartError> {
        let file = sys::inherit_fd(fd).map_err(|source| StartError::NoLockFd { fd, source })?;
        let kind = fstat(&file).map(|s| FileType::from_raw_mode(s.st_mode));
        if kind != Ok(FileType::RegularFile) {
            return Err(StartError::NotAFile { fd });
        }
        Self::lock(file, format!("descriptor {fd}"))
    }

    /// Takes the lock in the run directory, for a manually started VMM.
    pub fn take(run_dir: &Path) -> Result<Self, StartError> {
        let path = run_dir.join(LOCK_FILE_NAME);
        let lock_name = path.display().to_string();
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&path)
            .map_err(|source| StartError::Lock { lock_name: lock_name.clone(), source })?;
        Self::lock(file.into(), lock_name)
    }

    /// Succeeds if the descriptor shares hostd's lock, or if the lock is free.
    fn lock(file: OwnedFd, lock_name: String) -> Result<Self, StartError> {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { _file: file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(StartError::Locked),
            Err(source) => Err(StartError::Lock { lock_name, source: source.into() }),
        }
    }
}

/// Consumes the epoch. After this returns, no process can start it again, even after a host crash.
pub fn mark_started(path: &Path, epoch: u64) -> Result<(), StartError> {
    let marker_error = |source| StartError::Marker { path: path.to_owned(), source };
    let file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(StartError::AlreadyStarted { epoch, path: path.to_owned() });
        }
        Err(source) => return Err(marker_error(source)),
    };
    file.sync_all().map_err(marker_error)?;
    // The directory entry is durable only after the directory is synced.
    let directory = path.parent().unwrap_or(Path::new("/"));
    File::open(directory).and_then(|d| d.sync_all()).map_err(marker_error)
}

#[cfg(test)]
mod tests {
    use std::os::fd::IntoRawFd;

    use super::*;

    #[test]
    fn an_epoch_starts_once() {
        let dir = tempfile::tempdir().unwrap();
        let marker = dir.path().join("41");
        mark_started(&marker, 41).unwrap();
        assert!(matches!(mark_started(&marker, 41), Err(StartError::AlreadyStarted { epoch: 41, .. })));
        let nowhere = dir.path().join("gone").join("42");
        assert!(matches!(mark_started(&nowhere, 42), Err(StartError::Marker { .. })));
    }

    #[test]
    fn a_vm_has_one_vmm() {
        let dir = tempfile::tempdir().unwrap();
        let first = VmLock::take(dir.path()).unwrap();
        assert!(matches!(VmLock::take(dir.path()), Err(StartError::Locked)));
        drop(first);
        VmLock::take(dir.path()).unwrap();
    }

    #[test]
    fn only_a_descriptor_holding_the_lock_is_inherited() {
        let dir = tempfile::tempdir().unwrap();
        let open = || File::create(dir.path().join("lock")).unwrap();
        let hostd = open();
        flock(&hostd, FlockOperation::LockExclusive).unwrap();
        let inherited = hostd.try_clone().unwrap().into_raw_fd();
        VmLock::inherit(inherited).unwrap();
        assert!(matches!(VmLock::inherit(open().into_raw_fd()), Err(StartError::Locked)));
        let directory = File::open(dir.path()).unwrap().into_raw_fd();
        assert!(matches!(VmLock::inherit(directory), Err(StartError::NotAFile { .. })));
    }
}
