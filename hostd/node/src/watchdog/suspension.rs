//! Suspends the watchdog's reset while fencing is disarmed (docs/design/permits.md, *Disarmed fencing*).
//!
//! The log records the suspension before it begins, and its end only after the watchdog enforces leases again. A
//! leader therefore never accepts lease expiry as evidence for a host that would not reset itself.

use std::sync::Arc;
use std::time::Duration;

use statemachine::command::{Actor, Command, Request};
use statemachine::ids::{HostId, Seq};
use statemachine::{State, fencing};
use tokio::sync::watch;
use watchdog::device::TIMEOUT;
use watchdog::suspension::Suspension;

use crate::cluster::Cluster;
use crate::lease::record::ConfirmedGrant;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// From the removal of the marker to the report. A guest may have overrun its lease long before, and the leader may
/// fence as soon as it has the report, so a reset that is due must happen first.
const RESUME_DELAY: Duration = Duration::from_secs(TIMEOUT.as_secs() + 2);

/// Each seq is that of the `fencing disarm` to which the suspension belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Enforce,
    RecordSuspension(Seq),
    Suspend,
    RecordResumption(Seq),
}

fn next_step(state: &State, host: HostId, is_supported: bool) -> Step {
    let recorded = state.suspended_watchdogs.get(&host).copied();
    match (fencing::watchdog_suspension(state), recorded) {
        (Some(_), _) if !is_supported => Step::Enforce,
        (Some(wanted), _) if recorded == Some(wanted) => Step::Suspend,
        (Some(wanted), _) => Step::RecordSuspension(wanted),
        (None, Some(ended)) => Step::RecordResumption(ended),
        (None, None) => Step::Enforce,
    }
}

/// Keeps the marker and the log in step with the fencing switch. Never returns while the node runs.
pub async fn reconcile(
    cluster: Arc<dyn Cluster>,
    mut grants: watch::Receiver<Option<ConfirmedGrant>>,
    suspension: Suspension,
) {
    let (own, mut folds) = (cluster.host(), cluster.watch_fold());
    // A restarted hostd replays old switches. The marker stays as it is until the state is as new as a grant to this
    // process, and thus at least as new as any state on which an earlier process acted.
    let granted = grants.wait_for(Option::is_some).await.ok().and_then(|grant| grant.as_ref().map(|it| it.applied));
    let Some(current) = granted else { return };
    let mut is_running = folds.wait_for(|fold| fold.head.seq >= current).await.is_ok();
    while is_running {
        let is_supported = suspension.is_supported();
        let step = next_step(&folds.borrow().state, own, is_supported);
        let attempt = async {
            execute(cluster.as_ref(), &suspension, step).await;
            tokio::time::sleep(RETRY_DELAY).await;
        };
        let outdated = async { folds.wait_for(|fold| next_step(&fold.state, own, is_supported) != step).await.is_ok() };
        is_running = tokio::select! {
            () = attempt => true,
            is_open = outdated => is_open,
        };
    }
}

async fn execute(cluster: &dyn Cluster, suspension: &Suspension, step: Step) {
    let updated = if step == Step::Suspend { suspension.activate() } else { suspension.deactivate() };
    if let Err(error) = updated {
        let path = suspension.marker();
        tracing::error!(path = %path.display(), "cannot update the watchdog's suspension marker; retrying: {error}");
        return;
    }
    let (disarmed_at, is_suspended) = match step {
        Step::Enforce | Step::Suspend => return,
        Step::RecordSuspension(seq) => (seq, true),
        Step::RecordResumption(seq) => {
            tokio::time::sleep(RESUME_DELAY).await;
            (seq, false)
        }
    };
    let host = cluster.host();
    let command = Command::ReportWatchdog { host, disarmed_at, is_suspended };
    let request = Request { actor: Actor::Host(host), origin: host, idempotency: None, command };
    while let Err(error) = cluster.propose(request.clone()).await {
        tracing::debug!(is_suspended, "cannot record the watchdog's mode; retrying: {error}");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::lease::clock::Boottime;
    use crate::test_site::{Site, TestCluster};

    /// The only host of a site. Tests pause the clock, so a sleep returns when the task has done all that is due.
    struct Fixture {
        cluster: Arc<TestCluster>,
        suspension: Suspension,
        grants: watch::Sender<Option<ConfirmedGrant>>,
        _run_dir: tempfile::TempDir,
    }

    impl Fixture {
        fn start() -> Fixture {
            let (site, run_dir) = (Arc::new(Site::with_hosts(1)), tempfile::tempdir().unwrap());
            let (cluster, suspension) = (TestCluster::of(&site, site.hosts[0]), Suspension::new(run_dir.path()));
            let (grants, granted) = watch::channel(None);
            tokio::spawn(reconcile(cluster.clone(), granted, suspension.clone()));
            Fixture { cluster, suspension, grants, _run_dir: run_dir }
        }

        /// A grant from a leader that is `ahead` batches ahead of this host.
        fn grant(&self, ahead: u64) {
            let applied = Seq(self.cluster.fold().head.seq.0 + ahead);
            let deadline = Boottime::of(self.cluster.platform().clock.as_ref());
            let grant = ConfirmedGrant { deadline, applied, epochs: [].into(), session: 1 };
            self.grants.send_replace(Some(grant));
        }

        fn switch(&self, armed: bool) {
            self.cluster.site.root(Command::FencingSwitch { armed });
        }

        /// Whether the marker exists, and whether the log records a suspension.
        async fn after(&self, delay: Duration) -> (bool, bool) {
            tokio::time::sleep(delay).await;
            (self.suspension.is_active(), !self.cluster.fold().state.suspended_watchdogs.is_empty())
        }
    }

    const SETTLED: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn the_log_records_a_suspension_before_it_begins_and_until_a_due_reset_has_happened() {
        let host = Fixture::start();
        host.grant(0);
        host.switch(false);
        assert_eq!(host.after(SETTLED).await, (false, false), "an older watchdog process");
        host.cluster.has_majority.store(false, Ordering::SeqCst);
        host.suspension.announce_support().unwrap();
        assert_eq!(host.after(SETTLED).await, (false, false), "the suspension cannot be recorded");
        host.cluster.has_majority.store(true, Ordering::SeqCst);
        assert_eq!(host.after(SETTLED).await, (true, true));

        host.switch(true);
        assert_eq!(host.after(TIMEOUT).await, (false, true), "a reset may still be pending");
        host.switch(false);
        assert_eq!(host.after(RETRY_DELAY).await, (true, true), "a new disarm does not wait for the resumption");
        host.switch(true);
        assert_eq!(host.after(SETTLED).await, (false, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_hostd_leaves_the_marker_alone_until_its_state_is_current() {
        let host = Fixture::start();
        host.suspension.announce_support().unwrap();
        host.suspension.activate().unwrap();
        assert_eq!(host.after(SETTLED).await, (true, false), "no grant yet");
        host.grant(2);
        host.switch(false);
        assert_eq!(host.after(SETTLED).await, (true, false), "the log is still being replayed");
        host.switch(true);
        assert_eq!(host.after(SETTLED).await, (false, false));
    }
}
