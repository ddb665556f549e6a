//! The run directory of one VM on this host, `<run_dir>/vm/<vm>`. It holds `lock`, `config.json`, `vmm.log`,
//! `no-ignored-disk-errors`, `passed-probes`, `incoming-probes`, `reservation-<wwid>` for a passthrough disk, and
//! `migration` while a guest is incoming. The subdirectory `vmm` belongs to the VMM's user and holds `control.sock`,
//! `console.log` and `exit.json`. Root never opens a file there for writing.
//!
//! The lock file is authoritative for whether the VMM is alive. Its `flock` is taken before the VMM starts and held
//! until it exits, through an inherited descriptor. The file is therefore never removed while a process may hold it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use rustix::fs::{FlockOperation, flock};
use statemachine::ids::{MigrationId, VmId};
use statemachine::state::Probe;
use thiserror::Error;
use vmm_control::{ExitReport, OnError, VmmConfig};

use super::directories;
use super::user::GuestUser;

const LOG_TAIL_BYTES: usize = 1024;

const RESERVATION_KEY_PREFIX: &str = "reservation-";

#[derive(Debug, Error)]
pub enum RunDirError {
    #[error("cannot {operation} {path}: {source}")]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

fn run_dir_error<'a>(operation: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> RunDirError + 'a {
    move |source| RunDirError::Io { operation, path: path.to_owned(), source }
}

/// The VM's held lock. Dropping it releases the lock unless a VMM has inherited it.
#[derive(Debug)]
pub struct Lock {
    pub file: File,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunDir {
    path: PathBuf,
}

impl RunDir {
    /// `vms` is `<run_dir>/vm`.
    pub fn for_vm(vms_dir: &Path, vm: VmId) -> RunDir {
        RunDir { path: vms_dir.join(vm.to_string()) }
    }

    /// The VMs that have a run directory.
    pub fn list(vms_dir: &Path) -> Result<Vec<VmId>, RunDirError> {
        let entries = match fs::read_dir(vms_dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(run_dir_error("list", vms_dir)(error)),
        };
        let parse_vm_id = |entry: io::Result<fs::DirEntry>| entry.ok()?.file_name().to_str()?.parse().ok();
        Ok(entries.filter_map(parse_vm_id).collect())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory that the VMM writes to.
    pub fn vmm_dir(&self) -> PathBuf {
        self.path.join("vmm")
    }

    pub fn control_socket(&self) -> PathBuf {
        self.vmm_dir().join("control.sock")
    }

    pub fn config_file(&self) -> PathBuf {
        self.path.join("config.json")
    }

    /// The cloud-init seed disk.
    pub fn seed_file(&self) -> PathBuf {
        self.path.join("seed.img")
    }

    /// The CD-ROM image with the Windows unattend file.
    pub(crate) fn unattend_file(&self) -> PathBuf {
        self.path.join("unattend.iso")
    }

    /// The key that the guest has registered on a LUN.
    pub(super) fn reservation_key_file(&self, wwid: &str) -> PathBuf {
        self.path.join(format!("{RESERVATION_KEY_PREFIX}{wwid}"))
    }

    /// The VM may have been fenced and registered on another host since, so a new guest must register by itself.
    fn remove_reservation_keys(&self) -> Result<(), RunDirError> {
        let entries = fs::read_dir(&self.path).map_err(run_dir_error("list", &self.path))?.flatten();
        let mut keys = entries.filter(|it| it.file_name().to_string_lossy().starts_with(RESERVATION_KEY_PREFIX));
        keys.try_for_each(|it| remove(&it.path()))
    }

    pub fn vmm_log(&self) -> PathBuf {
        self.path.join("vmm.log")
    }

    fn exit_report(&self) -> PathBuf {
        ExitReport::path(&self.vmm_dir())
    }

    fn lock_file(&self) -> PathBuf {
        self.path.join("lock")
    }

    /// Creates the directory. It is traversable, so that the VMM's user can reach its subdirectory.
    pub fn create(&self) -> Result<(), RunDirError> {
        directories::create_traversable_dir(&self.path).map_err(run_dir_error("create", &self.path))
    }

    /// Creates the VMM's subdirectory, owned by `user`.
    pub fn create_vmm_dir(&self, user: Option<GuestUser>) -> Result<(), RunDirError> {
        let path = self.vmm_dir();
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&path).map_err(run_dir_error("create", &path))?;
        user.map_or(Ok(()), |user| user.chown(&path)).map_err(run_dir_error("change the owner of", &path))
    }

    /// Takes the lock; `None` when a process holds it. The directory must exist.
    pub fn try_lock(&self) -> Result<Option<Lock>, RunDirError> {
        let path = self.lock_file();
        let mut options = OpenOptions::new();
        let opened = options.create(true).truncate(false).write(true).mode(0o600).open(&path);
        let file = opened.map_err(run_dir_error("open", &path))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Lock { file })),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(run_dir_error("lock", &path)(error.into())),
        }
    }

    /// Whether a process holds the lock. False if the directory or file does not exist.
    pub fn is_locked(&self) -> Result<bool, RunDirError> {
        if !self.lock_file().exists() {
            return Ok(false);
        }
        // Closing is not enough: a child that another thread has just forked would keep the lock until its exec.
        Ok(self.try_lock()?.map(|lock| lock.file.unlock()).is_none())
    }

    /// Exists while the VMM is receiving a guest, and contains the migration id.
    fn migration_file(&self) -> PathBuf {
        self.path.join("migration")
    }

    /// Exists while the VMM is known to have no disk with `on-error=ignore`. Without it, quorate-watchdog aborts no
    /// iSCSI or Fibre Channel request, because such a disk would acknowledge the failed writes.
    fn no_ignored_errors_file(&self) -> PathBuf {
        self.path.join("no-ignored-disk-errors")
    }

    /// Must succeed before the VMM gets a disk with `on-error=ignore`.
    pub(crate) fn record_ignored_disk_errors(&self) -> Result<(), RunDirError> {
        remove(&self.no_ignored_errors_file())
    }

    /// The liveness probes that the current guest has passed, so that the next hostd resets it if it hangs.
    fn passed_probes_file(&self) -> PathBuf {
        self.path.join("passed-probes")
    }

    /// The id of a migration or suspension, followed by the probes that its guest had passed before.
    fn incoming_probes_file(&self) -> PathBuf {
        self.path.join("incoming-probes")
    }

    pub(super) fn record_passed_probes(&self, probes: &[Probe]) -> Result<(), RunDirError> {
        let path = self.passed_probes_file();
        write(&path, probe_lines(probes).as_bytes()).map_err(run_dir_error("write", &path))
    }

    pub(super) fn passed_probes(&self) -> Option<String> {
        fs::read_to_string(self.passed_probes_file()).ok()
    }

    pub(super) fn has_passed_probes(&self, probes: &[Probe]) -> bool {
        self.passed_probes() == Some(probe_lines(probes))
    }

    /// Stores the [`Self::passed_probes`] of a guest for the VMM that will receive or resume it.
    pub(super) fn record_incoming_probes(&self, id: MigrationId, probes: &str) -> Result<(), RunDirError> {
        let path = self.incoming_probes_file();
        write(&path, format!("{id}\n{probes}").as_bytes()).map_err(run_dir_error("write", &path))
    }

    pub(super) fn adopt_incoming_probes(&self) -> Result<(), RunDirError> {
        let text = fs::read_to_string(self.incoming_probes_file()).unwrap_or_default();
        let Some(probes) = self.incoming().and_then(|id| text.strip_prefix(&format!("{id}\n"))) else { return Ok(()) };
        let path = self.passed_probes_file();
        write(&path, probes.as_bytes()).map_err(run_dir_error("write", &path))
    }

    /// The migration that the last VMM was started to receive, unless its guest is recorded as running.
    pub fn incoming(&self) -> Option<MigrationId> {
        fs::read_to_string(self.migration_file()).ok()?.trim().parse().ok()
    }

    /// The configuration that the last VMM was started with. `None` if it is missing or invalid.
    pub fn config(&self) -> Option<VmmConfig> {
        let path = self.config_file();
        match self.incoming() {
            Some(_) => VmmConfig::load_incoming(&path).ok(),
            None => VmmConfig::load(&path).ok(),
        }
    }

    /// Atomically writes the configuration and removes the files of an earlier epoch. Requires the lock.
    pub fn prepare(&self, _lock: &Lock, config: &VmmConfig, incoming: Option<MigrationId>) -> Result<(), RunDirError> {
        for stale in [self.control_socket(), self.exit_report(), self.migration_file(), self.passed_probes_file()] {
            remove(&stale)?;
        }
        self.remove_reservation_keys()?;
        if let Some(migration) = incoming {
            let path = self.migration_file();
            write(&path, migration.to_string().as_bytes()).map_err(run_dir_error("write", &path))?;
        }
        if config.disks.iter().any(|disk| disk.on_error == OnError::Ignore) {
            self.record_ignored_disk_errors()?;
        } else {
            let path = self.no_ignored_errors_file();
            write(&path, b"").map_err(run_dir_error("write", &path))?;
        }
        self.write_config(config)
    }

    /// Writes the cloud-init seed, before the configuration that refers to it. Requires the lock.
    pub fn write_seed(&self, _lock: &Lock, image: &[u8]) -> Result<(), RunDirError> {
        let path = self.seed_file();
        write(&path, image).map_err(run_dir_error("write", &path))
    }

    /// Writes the unattend CD-ROM, before the configuration that refers to it. Requires the lock.
    pub(crate) fn write_unattend(&self, _lock: &Lock, image: &[u8]) -> Result<(), RunDirError> {
        let path = self.unattend_file();
        write(&path, image).map_err(run_dir_error("write", &path))
    }

    /// Records that the incoming guest now runs under the permit in `config`.
    pub fn commit_config(&self, config: &VmmConfig) -> Result<(), RunDirError> {
        self.write_config(config)?;
        self.adopt_incoming_probes()?;
        remove(&self.migration_file())
    }

    fn write_config(&self, config: &VmmConfig) -> Result<(), RunDirError> {
        let path = self.config_file();
        let text = serde_json::to_vec_pretty(config)
            .map_err(|error| run_dir_error("encode", &path)(io::Error::other(error)))?;
        let temporary_path = self.path.join(".config.json.new");
        let file = AtomicFile::new(&path, Fsync::Nothing).temporary(TemporaryName::Reused(&temporary_path));
        file.write(&text).map_err(run_dir_error("write", &path))
    }

    /// Removes the files of the last epoch. Logs are kept unless the VM has been deleted.
    pub fn clear(&self, _lock: &Lock, vm_exists: bool) -> Result<(), RunDirError> {
        for leftover in
            [self.control_socket(), self.config_file(), self.exit_report(), self.migration_file(), self.seed_file()]
        {
            remove(&leftover)?;
        }
        remove(&self.unattend_file())?;
        remove(&self.passed_probes_file())?;
        remove(&self.no_ignored_errors_file())?;
        match vm_exists {
            true => Ok(()),
            false => fs::remove_dir_all(&self.path).map_err(run_dir_error("remove", &self.path)),
        }
    }

    /// The last line of the VMM's log, for a process that exited without a report.
    pub fn last_log_line(&self) -> String {
        let text = fs::read(self.vmm_log()).unwrap_or_default();
        let tail = &text[text.len().saturating_sub(LOG_TAIL_BYTES)..];
        let tail = String::from_utf8_lossy(tail);
        tail.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or_default().to_owned()
    }
}

fn probe_lines(probes: &[Probe]) -> String {
    probes.iter().map(Probe::to_string).collect::<Vec<_>>().join("\n")
}

/// Readable only by root, because a seed contains passwords and other users can traverse the directory.
fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.create(true).truncate(true).write(true).mode(0o600).open(path)?.write_all(content)
}

fn remove(path: &Path) -> Result<(), RunDirError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(run_dir_error("remove", path)(error)),
        _ => Ok(()),
    }
}
