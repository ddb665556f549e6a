//! Aborts hung iSCSI and Fibre Channel requests, so that a guest whose lease has expired can quiesce before the
//! watchdog resets the host (docs/design/permits.md, *Aborted storage requests*).
//!
//! This is a separate task, because it starts before a guest is overdue, when nothing may delay a ping.
//!
//! - `scan` reads from sysfs which sessions and multipath maps carry the guests' disks.
//! - `plan` decides what to change, without I/O.

mod plan;
mod scan;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use self::plan::{Action, Planner};
use self::scan::Scanner;
use crate::files::StateFile;
use crate::guests::{ExpiringGuests, GuestRegistry, now_ns};
use crate::suspension::Suspension;
use crate::{program, sockets};

const SCAN_INTERVAL: Duration = Duration::from_millis(250);

/// The main loop's handle to the task.
pub(crate) struct SanMonitor {
    /// A guest, and the time from which one of its failed writes may be in a socket.
    guest_and_safe_until_ns: watch::Receiver<(String, u64)>,
    _task: AbortOnDropHandle<()>,
}

impl SanMonitor {
    pub(crate) fn start(root: &Path, run_dir: &Path, guests: Arc<GuestRegistry>) -> SanMonitor {
        let (mut aborter, suspension) = (SanAborter::new(root.to_owned(), run_dir), Suspension::new(run_dir));
        let guest_and_safe_until_ns = aborter.guest_and_safe_until_ns.subscribe();
        let task = tokio::spawn(async move {
            loop {
                aborter.step(guests.expiring().filter(|_| !suspension.is_active()), now_ns()).await;
                tokio::time::sleep(SCAN_INTERVAL).await;
            }
        });
        SanMonitor { guest_and_safe_until_ns, _task: AbortOnDropHandle::new(task) }
    }

    /// False while a session that is logged in has a shortened timer, or a failed one may have a socket left.
    pub(crate) fn is_idle(&self) -> bool {
        let (_, safe_until_ns) = *self.guest_and_safe_until_ns.borrow();
        safe_until_ns == u64::MAX
    }

    /// The guest for which the host must be reset although it may have quiesced.
    pub(crate) fn tainted_guest(&self) -> Option<String> {
        let (guest, safe_until_ns) = &*self.guest_and_safe_until_ns.borrow();
        (now_ns() >= *safe_until_ns).then(|| guest.clone())
    }
}

struct SanAborter {
    scanner: Scanner,
    dmsetup: PathBuf,
    planner: Planner,
    state_file: StateFile,
    guest_and_safe_until_ns: watch::Sender<(String, u64)>,
}

impl SanAborter {
    /// `root` contains `sys` and `proc`. A mock has its own `dmsetup`, because the real one would change real maps.
    fn new(root: PathBuf, run_dir: &Path) -> SanAborter {
        let state_file = StateFile::new(run_dir, "iscsi-sessions.json");
        let (guest, sessions) = state_file.load().unwrap_or_default();
        let planner = Planner::new(sessions);
        let guest_and_safe_until_ns = watch::Sender::new((guest, planner.safe_until_ns()));
        let dmsetup = if root == Path::new("/") { "dmsetup".into() } else { root.join("dmsetup") };
        SanAborter { scanner: Scanner::new(root, run_dir), dmsetup, planner, state_file, guest_and_safe_until_ns }
    }

    async fn step(&mut self, expiring: Option<ExpiringGuests>, now_ns: u64) {
        let previous_changes = self.planner.changes();
        if expiring.is_none() && previous_changes.is_empty() {
            return;
        }
        let pids = expiring.as_ref().map(|guests| guests.pids.clone()).unwrap_or_default();
        let (scanner, tracked, undrained) =
            (self.scanner.clone(), previous_changes.clone(), self.planner.undrained_sessions());
        let scan = move || scanner.scan(&pids, tracked.into_keys().collect(), &undrained);
        let snapshot = match tokio::task::spawn_blocking(scan).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(snapshot) => snapshot,
            Err(error) => return tracing::error!("cannot scan the storage paths, so the host may be reset: {error}"),
        };
        let actions = self.planner.plan(&snapshot, expiring.as_ref().map(|guests| guests.overdue_at_ns), now_ns);
        let guest =
            expiring.map_or_else(|| self.guest_and_safe_until_ns.borrow().0.clone(), |guests| guests.first_name);
        // Both come before the actions, which make requests fail.
        let changes = self.planner.changes();
        if changes != previous_changes {
            self.state_file.store((!changes.is_empty()).then_some((&guest, changes)));
        }
        self.guest_and_safe_until_ns.send_replace((guest, self.planner.safe_until_ns()));
        // Each action runs up to its first wait in this order, so a timeout is set before a connection is destroyed.
        let results = join_all(actions.iter().map(|action| self.execute(action))).await;
        for error in results.into_iter().filter_map(Result::err) {
            tracing::warn!("cannot abort the requests of an iSCSI or Fibre Channel disk: {error}");
        }
    }

    async fn execute(&self, action: &Action) -> io::Result<()> {
        match action {
            Action::SetRecoveryTimeout { session, value } => {
                tracing::info!(session, value, "setting recovery_tmo of an iSCSI session");
                let path = self.scanner.session_directory(session).join("recovery_tmo");
                std::fs::write(&path, value)
                    .map_err(|error| io::Error::other(format!("cannot write {}: {error}", path.display())))
            }
            Action::DestroyConnections(connections) => {
                tracing::warn!(?connections, "destroying stalled iSCSI connections");
                sockets::request_destroy(connections).await
            }
            Action::FailIfNoPath { map } => {
                tracing::warn!(map, "a guest has not quiesced: failing the queued requests of a multipath map");
                let mut dmsetup = Command::new(&self.dmsetup);
                dmsetup.args(["message", map, "0", "fail_if_no_path"]);
                program::output(&mut dmsetup, distro::Package::DeviceMapper).await.map(drop)
            }
        }
    }
}
