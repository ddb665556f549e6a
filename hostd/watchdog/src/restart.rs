//! Keeps a restart of this process from postponing a reset (docs/design/hazards.md, *late write*).
//!
//! The kernel pings a watchdog device when it is closed and when it is opened (`watchdog_release` and `watchdog_open`
//! in Linux). A restarted process therefore leaves the device closed while a guest is overdue, and resets the host
//! itself at the time at which its predecessor's last ping runs out.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::task::AbortOnDropHandle;

use crate::device::TIMEOUT;
use crate::files::StateFile;
use crate::guests::now_ns;

/// Works regardless of the sysctl `kernel.sysrq`. `reboot(2)` shuts the disks down first, which hangs with the storage.
pub(crate) const SYSRQ_TRIGGER: &str = "proc/sysrq-trigger";

/// Written after each ping, and removed when the device is disarmed. Times are nanoseconds of `CLOCK_BOOTTIME`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LastPing {
    /// When the device resets the host, unless it is pinged again.
    pub(crate) reset_ns: u64,
    /// No guest's lease ends before this time.
    pub(crate) earliest_deadline_ns: u64,
}

impl LastPing {
    pub(crate) fn state_file(run_dir: &Path) -> StateFile {
        StateFile::new(run_dir, "last-ping.json")
    }

    /// Closing the device postpones its reset by at most [`TIMEOUT`]. If the host still runs after that, the device was
    /// disarmed or pinged by a release that does not maintain the file.
    pub(crate) fn is_current(&self) -> bool {
        now_ns().saturating_sub(self.reset_ns) <= TIMEOUT.as_nanos() as u64
    }

    /// Resets the host at `reset_ns`, unless the handle is dropped first.
    pub(crate) fn schedule_reset(self, sysrq_trigger: PathBuf) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::time::sleep(Duration::from_nanos(self.reset_ns.saturating_sub(now_ns()))).await;
            if let Err(error) = std::fs::write(&sysrq_trigger, "b") {
                tracing::error!(
                    "cannot reset the host through {}, so the watchdog device resets it late: {error}; use a kernel \
                     with CONFIG_MAGIC_SYSRQ",
                    sysrq_trigger.display()
                );
            }
        }))
    }
}
