//! Stores the serial console output of this host's guests (docs/design/guest-access.md).
//!
//! The VMM writes `console.log` in its run directory, which is in memory. The end of each VMM's output is copied to the
//! segment `<data_dir>/serial/<vm>/<seq>`. All functions block.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use futures::FutureExt;
use hostd_api::serial_log::SerialLog;
use statemachine::Fold;
use statemachine::ids::{Epoch, VmId};
use tokio::sync::watch;

use super::Guests;
use super::run_dir::RunDir;
use crate::background::{Pass, PassResult, Task};

/// A host that loses power loses the output since the last copy.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
const MIN_SAVE_GAP: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(super) struct SerialLogs {
    vms_dir: PathBuf,
    directory: PathBuf,
    /// Keeps a start from changing the segment during a copy.
    lock: Arc<Mutex<()>>,
}

impl SerialLogs {
    pub(super) fn new(vms_dir: PathBuf, directory: PathBuf) -> SerialLogs {
        SerialLogs { vms_dir, directory, lock: Arc::default() }
    }

    pub(super) fn task(self, fold: watch::Receiver<Arc<Fold>>, guests: watch::Receiver<Guests>) -> Task {
        let task = Task::new("serial-logs", SAVE_INTERVAL, (self, fold.clone()), |(logs, fold)| {
            let (logs, fold) = (logs.clone(), fold.borrow().clone());
            let pass = move || logs.save_all(fold.head.seq.0, |vm| fold.state.vms.contains(&vm));
            async move { tokio::task::spawn_blocking(pass).await.map_err(|error| error.to_string())? }.boxed()
        });
        task.on_change_of(fold, |fold| fold.state.vms.len())
            .on_change_of(guests, |guests| guests.len())
            .min_gap(MIN_SAVE_GAP)
            .without_time_scale()
    }

    /// Stores the output of the previous VMM, and assigns that of the next one to `epoch`. No VMM may be running.
    pub(super) fn begin_segment(&self, vm: VmId, epoch: Epoch) -> io::Result<()> {
        let _lock = self.lock();
        let saved = self.save(vm);
        self.remove_live(vm)?;
        fs::write(self.seq_file(vm), epoch.0.to_string()).and(saved)
    }

    /// The raw output by the seq of its segment.
    pub(super) fn read(&self, vm: VmId) -> io::Result<BTreeMap<u64, Vec<u8>>> {
        let _lock = self.lock();
        let mut segments = BTreeMap::new();
        for (seq, path) in self.stored_segments(vm)? {
            segments.insert(seq, fs::read(path)?);
        }
        let output = self.live_output(vm)?;
        if !output.is_empty() {
            segments.insert(self.live_seq(vm), output);
        }
        Ok(segments)
    }

    fn save_all(&self, applied_seq: u64, exists: impl Fn(VmId) -> bool) -> PassResult {
        let mut vms = BTreeSet::new();
        for directory in [&self.vms_dir, &self.directory] {
            vms.extend(RunDir::list(directory).map_err(|error| error.to_string())?);
        }
        let mut result = Ok(Pass::Done);
        for vm in vms {
            let _lock = self.lock();
            let updated = if exists(vm) { self.save(vm) } else { self.remove(vm, applied_seq) };
            if let Err(error) = updated {
                result = Err(format!("cannot update the serial log of VM {vm}: {error}"));
            }
        }
        result
    }

    fn save(&self, vm: VmId) -> io::Result<()> {
        let (output, directory) = (self.live_output(vm)?, self.directory_of(vm));
        let path = directory.join(self.live_seq(vm).to_string());
        if output.is_empty() || fs::read(&path).is_ok_and(|stored| stored == output) {
            return Ok(());
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let temporary = directory.join(".new");
        AtomicFile::new(&path, Fsync::Nothing).temporary(TemporaryName::Reused(&temporary)).write(&output)?;
        let stored = self.stored_segments(vm)?;
        let sizes = stored.values().map(|path| Ok(path.metadata()?.len() as usize)).collect::<io::Result<Vec<_>>>()?;
        stored.values().take(SerialLog::excess_segment_count(&sizes)).try_for_each(fs::remove_file)
    }

    fn remove(&self, vm: VmId, applied_seq: u64) -> io::Result<()> {
        // A state that is older than the output may only lack the VM because this host is catching up.
        let newest = self.stored_segments(vm)?.into_keys().fold(self.live_seq(vm), u64::max);
        if applied_seq < newest || RunDir::for_vm(&self.vms_dir, vm).config_file().exists() {
            return Ok(());
        }
        ignore_not_found(fs::remove_dir_all(self.directory_of(vm)))?;
        self.remove_live(vm)
    }

    fn stored_segments(&self, vm: VmId) -> io::Result<BTreeMap<u64, PathBuf>> {
        let mut segments = BTreeMap::new();
        for entry in ignore_not_found(fs::read_dir(self.directory_of(vm)))?.into_iter().flatten() {
            let entry = entry?;
            if let Ok(seq) = entry.file_name().to_string_lossy().parse() {
                segments.insert(seq, entry.path());
            }
        }
        Ok(segments)
    }

    fn live_output(&self, vm: VmId) -> io::Result<Vec<u8>> {
        let [current, rotated] = self.live_files(vm);
        let (inode, newer) = ignore_not_found(read_tail(&current, SerialLog::MAX_SEGMENT_BYTES))?.unwrap_or_default();
        // After a concurrent rotation, both names have led to the same file.
        let older = ignore_not_found(read_tail(&rotated, SerialLog::MAX_SEGMENT_BYTES - newer.len()))?;
        let (_, older) = older.filter(|(rotated_inode, _)| *rotated_inode != inode).unwrap_or_default();
        Ok([older, newer].concat())
    }

    fn remove_live(&self, vm: VmId) -> io::Result<()> {
        self.live_files(vm).iter().try_for_each(|path| ignore_not_found(fs::remove_file(path)).map(|_| ()))
    }

    fn live_files(&self, vm: VmId) -> [PathBuf; 2] {
        ["console.log", "console.log.1"].map(|name| RunDir::for_vm(&self.vms_dir, vm).vmm_dir().join(name))
    }

    /// 0 if an earlier release started the VMM.
    fn live_seq(&self, vm: VmId) -> u64 {
        fs::read_to_string(self.seq_file(vm)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    fn seq_file(&self, vm: VmId) -> PathBuf {
        RunDir::for_vm(&self.vms_dir, vm).path().join("serial-seq")
    }

    fn directory_of(&self, vm: VmId) -> PathBuf {
        self.directory.join(vm.to_string())
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.lock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The inode and the last bytes of a file. The VMM's user owns its directory, and must not be able to make root read
/// another file or wait on a FIFO.
fn read_tail(path: &Path, max_bytes: usize) -> io::Result<(u64, Vec<u8>)> {
    let mut file = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.nlink() > 1 {
        return Err(io::Error::other("the console log is not a regular file with one link"));
    }
    file.seek(SeekFrom::Start(metadata.len().saturating_sub(max_bytes as u64)))?;
    let mut bytes = Vec::new();
    file.take(max_bytes as u64).read_to_end(&mut bytes)?;
    Ok((metadata.ino(), bytes))
}

fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VM: VmId = VmId(uuid::Uuid::from_u128(7));

    fn logs() -> (tempfile::TempDir, SerialLogs) {
        let dir = tempfile::tempdir().unwrap();
        let logs = SerialLogs::new(dir.path().join("run"), dir.path().join("serial"));
        fs::create_dir_all(RunDir::for_vm(&logs.vms_dir, VM).vmm_dir()).unwrap();
        (dir, logs)
    }

    fn run_guest(logs: &SerialLogs, epoch: u64, output: &[u8]) {
        logs.begin_segment(VM, Epoch(epoch)).unwrap();
        fs::write(&logs.live_files(VM)[0], output).unwrap();
    }

    #[test]
    fn output_survives_a_restart_and_a_host_reboot() {
        let (_dir, logs) = logs();
        run_guest(&logs, 9, b"panic");
        fs::write(&logs.live_files(VM)[1], "kernel ").unwrap();
        run_guest(&logs, 10, b"login");
        let expected = BTreeMap::from([(9, b"kernel panic".to_vec()), (10, b"login".to_vec())]);
        assert_eq!(logs.read(VM).unwrap(), expected);
        logs.save_all(10, |_| true).unwrap();
        fs::remove_dir_all(&logs.vms_dir).unwrap();
        assert_eq!(logs.read(VM).unwrap(), expected);
    }

    #[test]
    fn the_log_is_bounded_and_removed_with_its_vm() {
        let (_dir, logs) = logs();
        let flood = "x".repeat(300 << 10) + "end";
        (1..=6).for_each(|epoch| run_guest(&logs, epoch, flood.as_bytes()));
        logs.save_all(6, |_| true).unwrap();
        // This state is too old to prove a deletion.
        logs.save_all(5, |_| false).unwrap();
        let segments = logs.read(VM).unwrap();
        assert!(segments.values().all(|output| output.len() == 256 << 10 && output.ends_with(b"end")));
        assert_eq!(Vec::from_iter(segments.into_keys()), [3, 4, 5, 6]);
        logs.save_all(7, |_| false).unwrap();
        assert!(logs.read(VM).unwrap().is_empty() && !logs.directory_of(VM).exists());
    }

    #[test]
    fn links_are_not_followed() {
        let (dir, logs) = logs();
        let (other, [log, _]) = (dir.path().join("other"), logs.live_files(VM));
        fs::write(&other, "private").unwrap();
        std::os::unix::fs::symlink(&other, &log).unwrap();
        assert!(logs.read(VM).is_err());
        fs::remove_file(&log).unwrap();
        fs::hard_link(&other, &log).unwrap();
        assert!(logs.read(VM).is_err());
    }
}
