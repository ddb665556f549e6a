//! Why a guest stopped: the report that the VMM writes to `exit.json`, and the process exit code.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Name of the report in the run directory.
pub const EXIT_REPORT_FILE: &str = "exit.json";
/// A report with the registers of 254 vCPUs stays below this.
const MAX_REPORT_BYTES: u64 = 1 << 20;
/// Fault descriptions are truncated to this length.
pub const MAX_DETAIL_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExitReason {
    /// The guest entered S5: shut down from inside, or after the power button.
    GuestPoweredOff,
    /// `power_off` over the control socket, or SIGTERM.
    PoweredOff,
    /// The epoch's marker exists, so this permit was already used. Nothing was started; a new permit is needed.
    AlreadyStarted,
    /// The guest did something that KVM or the machine model cannot execute. `detail` holds the registers.
    GuestFault,
    /// The guest kernel panicked, and the configured action is to power off.
    GuestPanicked,
    /// The guest's watchdog expired, and the configured action is to power off.
    WatchdogExpired,
    /// The VMM could not start the guest. `detail` has the cause.
    StartFailed,
    /// The VMM failed while the guest was running. `detail` has the cause.
    Internal,
    /// An incoming guest could not be restored. It never ran here, and no epoch was used. `detail` has the cause.
    RestoreFailed,
}

impl ExitReason {
    /// The process exit code. 0 means an intentional power-off.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::GuestPoweredOff | Self::PoweredOff => 0,
            Self::StartFailed => 2,
            Self::AlreadyStarted => 3,
            Self::GuestFault => 4,
            Self::Internal => 5,
            Self::RestoreFailed => 6,
            Self::GuestPanicked => 7,
            Self::WatchdogExpired => 8,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitReport {
    pub vm: Uuid,
    pub epoch: u64,
    pub reason: ExitReason,
    /// Human-readable description and cause, at most [`MAX_DETAIL_BYTES`].
    #[serde(default)]
    pub detail: String,
    /// Whether the guest executed anything under this epoch.
    pub ran: bool,
    /// Whether all I/O had completed at exit. If false, a write may still be in flight in the kernel.
    pub drained: bool,
    /// Number of guest kernel panics in this epoch, regardless of the action taken.
    #[serde(default)]
    pub panics: u64,
    /// The [`ExitReason::PoweredOff`] was caused by a signal rather than a request, for example at host shutdown.
    #[serde(default)]
    pub by_signal: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ExitError {
    #[error("cannot write the exit report {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot read the exit report {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the exit report {path} is corrupt")]
    Parse {
        path: PathBuf,
        #[source]
        source: serde_json::Error,
    },
}

impl ExitReport {
    /// Path of the report in a run directory.
    pub fn path(run_dir: &Path) -> PathBuf {
        run_dir.join(EXIT_REPORT_FILE)
    }

    /// Writes the report atomically: syncs the file, renames it, and syncs the directory.
    pub fn write(&self, run_dir: &Path) -> Result<(), ExitError> {
        let path = Self::path(run_dir);
        self.write_at(run_dir, &path).map_err(|source| ExitError::Write { path, source })
    }

    fn write_at(&self, run_dir: &Path, path: &Path) -> io::Result<()> {
        let text = serde_json::to_vec(self).map_err(io::Error::other)?;
        let temporary = run_dir.join(".exit.json.new");
        let mut file = File::create(&temporary)?;
        file.write_all(&text)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(run_dir)?.sync_all()
    }

    /// The report of a run directory; `None` when there is none.
    pub fn read(run_dir: &Path) -> Result<Option<Self>, ExitError> {
        let path = Self::path(run_dir);
        // The writer may have replaced the file with something else, such as a symlink or FIFO.
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let file = match File::options().read(true).custom_flags(flags.bits() as i32).open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(ExitError::Read { path, source }),
        };
        let mut text = Vec::new();
        if let Err(source) = file.take(MAX_REPORT_BYTES).read_to_end(&mut text) {
            return Err(ExitError::Read { path, source });
        }
        serde_json::from_slice(&text).map(Some).map_err(|source| ExitError::Parse { path, source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_is_readable_after_process_exit() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ExitReport::read(dir.path()).unwrap(), None);
        let report = ExitReport {
            vm: Uuid::nil(),
            epoch: 7,
            reason: ExitReason::GuestFault,
            detail: "rip=0x10".into(),
            ran: true,
            drained: true,
            panics: 1,
            by_signal: false,
        };
        report.write(dir.path()).unwrap();
        assert_eq!(ExitReport::read(dir.path()).unwrap(), Some(report));
        let path = ExitReport::path(dir.path());
        fs::write(&path, b"{").unwrap();
        assert!(matches!(ExitReport::read(dir.path()), Err(ExitError::Parse { .. })));
        fs::rename(&path, dir.path().join("elsewhere")).unwrap();
        std::os::unix::fs::symlink("elsewhere", &path).unwrap();
        assert!(matches!(ExitReport::read(dir.path()), Err(ExitError::Read { .. })), "symlinks are not followed");
    }
}
