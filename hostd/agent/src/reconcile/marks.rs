//! Marks of used epochs, `<data_dir>/marks/<vm>/<epoch>`, on a disk that survives a reboot.
//!
//! A mark means that the epoch was, or may have been, started on this host, or that its exit was reported. A marked
//! epoch is never started. The VMM creates the mark before the guest's first instruction. If an exit has no mark, hostd
//! creates one before reporting it.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use statemachine::ids::{Epoch, VmId};
use thiserror::Error;

use super::directories;
use super::user::GuestUser;

/// Number of marks kept per VM. Older epochs cannot return, because every grant is based on a state in which they were
/// released.
const MAX_MARKS_PER_VM: usize = 8;

#[derive(Debug, Error)]
#[error("cannot {operation} {path}: {source}")]
pub struct MarkError {
    operation: &'static str,
    path: PathBuf,
    #[source]
    source: io::Error,
}

fn mark_error<'a>(operation: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> MarkError + 'a {
    move |source| MarkError { operation, path: path.to_owned(), source }
}

#[derive(Debug, Clone)]
pub struct EpochMarks {
    dir: PathBuf,
}

impl EpochMarks {
    /// `dir` is `<data_dir>/marks`.
    pub fn new(dir: impl Into<PathBuf>) -> EpochMarks {
        EpochMarks { dir: dir.into() }
    }

    pub fn path(&self, vm: VmId, epoch: Epoch) -> PathBuf {
        self.dir.join(vm.to_string()).join(epoch.to_string())
    }

    pub fn contains(&self, vm: VmId, epoch: Epoch) -> bool {
        // Do not follow symlinks, because another user may have created the entry.
        self.path(vm, epoch).symlink_metadata().is_ok()
    }

    /// All marks of this host.
    pub fn load(&self) -> Result<BTreeSet<(VmId, Epoch)>, MarkError> {
        let mut marks = BTreeSet::new();
        for vm in parse_entry_names::<VmId>(&self.dir)? {
            marks.extend(self.used_epochs(vm)?.into_iter().map(|epoch| (vm, epoch)));
        }
        Ok(marks)
    }

    /// The epochs of one VM that were used here.
    pub fn used_epochs(&self, vm: VmId) -> Result<Vec<Epoch>, MarkError> {
        parse_entry_names(&self.dir.join(vm.to_string()))
    }

    /// Durably creates the directory for the VMM's mark, and deletes old marks.
    pub fn prepare(&self, vm: VmId) -> Result<(), MarkError> {
        let dir = self.dir.join(vm.to_string());
        if !dir.exists() {
            directories::create_traversable_dir(&self.dir).map_err(mark_error("open", &self.dir))?;
            fs::create_dir_all(&dir).map_err(mark_error("create", &dir))?;
            for created_dir in [&dir, &self.dir].into_iter().map(PathBuf::as_path).chain(self.dir.parent()) {
                sync(created_dir)?;
            }
        }
        let mut epochs = parse_entry_names::<Epoch>(&dir)?;
        epochs.sort_unstable();
        for old_epoch in epochs.iter().rev().skip(MAX_MARKS_PER_VM) {
            let path = self.path(vm, *old_epoch);
            fs::remove_file(&path).map_err(mark_error("remove", &path))?;
        }
        Ok(())
    }

    /// Like [`EpochMarks::prepare`], and makes `user` the owner of the directory.
    pub fn prepare_for(&self, vm: VmId, user: Option<GuestUser>) -> Result<(), MarkError> {
        self.prepare(vm)?;
        let dir = self.dir.join(vm.to_string());
        user.map_or(Ok(()), |user| user.chown(&dir)).map_err(mark_error("change the owner of", &dir))
    }

    /// Removes the marks of a deleted VM. No grant can name its epochs again.
    pub(super) fn remove(&self, vm: VmId) -> Result<(), MarkError> {
        let dir = self.dir.join(vm.to_string());
        match fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(mark_error("remove", &dir)(error)),
            _ => Ok(()),
        }
    }

    /// Removes the empty directories that a power loss during a start leaves. The VMMs of `in_use` may still need theirs.
    pub(super) fn remove_empty(&self, in_use: impl Fn(VmId) -> bool) -> Result<(), MarkError> {
        for vm in parse_entry_names::<VmId>(&self.dir)?.into_iter().filter(|vm| !in_use(*vm)) {
            // This fails for a directory with marks.
            let _ = fs::remove_dir(self.dir.join(vm.to_string()));
        }
        Ok(())
    }

    /// Marks an epoch as used. Durable when this returns.
    pub fn mark_used(&self, vm: VmId, epoch: Epoch) -> Result<(), MarkError> {
        self.prepare(vm)?;
        let path = self.path(vm, epoch);
        match OpenOptions::new().create_new(true).write(true).open(&path) {
            Ok(file) => file.sync_all().map_err(mark_error("sync", &path))?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(mark_error("create", &path)(error)),
        }
        sync(&self.dir.join(vm.to_string()))
    }
}

fn sync(dir: &Path) -> Result<(), MarkError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(mark_error("sync", dir))
}

/// The entries of a directory whose names parse as `T`. Empty if the directory does not exist.
fn parse_entry_names<T: std::str::FromStr>(dir: &Path) -> Result<Vec<T>, MarkError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(mark_error("list", dir)(error)),
    };
    Ok(entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_burnt_epoch_is_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let marks = EpochMarks::new(dir.path().join("marks"));
        let vm = VmId(Uuid::from_u128(1));
        assert_eq!(marks.load().unwrap(), BTreeSet::new());
        marks.mark_used(vm, Epoch(41)).unwrap();
        marks.mark_used(vm, Epoch(41)).unwrap();
        let elsewhere = dir.path().join("elsewhere");
        std::os::unix::fs::symlink(&elsewhere, marks.path(vm, Epoch(43))).unwrap();
        marks.mark_used(vm, Epoch(43)).unwrap();
        assert!(marks.contains(vm, Epoch(43)) && !elsewhere.exists(), "a symlink is not followed");
        std::fs::remove_file(marks.path(vm, Epoch(43))).unwrap();
        assert!(marks.contains(vm, Epoch(41)) && !marks.contains(vm, Epoch(42)));
        assert_eq!(marks.load().unwrap(), BTreeSet::from([(vm, Epoch(41))]));
    }

    #[test]
    fn only_the_newest_marks_of_a_vm_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let marks = EpochMarks::new(dir.path());
        let vm = VmId(Uuid::from_u128(1));
        for epoch in 95..=110 {
            marks.mark_used(vm, Epoch(epoch)).unwrap();
        }
        marks.prepare(vm).unwrap();
        let left: Vec<u64> = marks.load().unwrap().iter().map(|(_, epoch)| epoch.0).collect();
        assert_eq!(left, (103..=110).collect::<Vec<_>>());
    }
}
