//! Suspends the watchdog's reset while fencing is disarmed (docs/design/permits.md, *Disarmed fencing*).
//!
//! The log records the suspension before it begins, and its end only after the watchdog enforces leases again. A
//! leader therefore never accepts lease expiry as evidence for a host that would not reset itself.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use statemachine::command::Command;
use statemachine::ids::{HostId, Seq};
use statemachine::{State, fencing};
use tokio::sync::watch;
use tokio::time::Instant;
use watchdog::device::TIMEOUT;
use watchdog::suspension::Suspension;

use crate::background::{self, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::lease::record::ConfirmedGrant;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// From the removal of the marker to the report. A guest may have overrun its lease long before, and the leader may
/// fence as soon as it has the report, so a reset that is due must happen first.
const RESUME_DELAY: Duration = Duration::from_secs(TIMEOUT.as_secs() + 2);

/// Each seq is that of the `site fencing disarm` to which the suspension belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SuspensionAction {
    Enforce,
    RecordSuspension(Seq),
    Suspend,
    RecordResumption(Seq),
}

fn next_action(state: &State, host: HostId, is_supported: bool) -> SuspensionAction {
    let recorded = state.suspended_watchdogs.get(&host).copied();
    match (fencing::watchdog_suspension(state), recorded) {
        (Some(_), _) if !is_supported => SuspensionAction::Enforce,
        (Some(disarmed_at), _) if recorded == Some(disarmed_at) => SuspensionAction::Suspend,
        (Some(disarmed_at), _) => SuspensionAction::RecordSuspension(disarmed_at),
        (None, Some(ended_suspension)) => SuspensionAction::RecordResumption(ended_suspension),
        (None, None) => SuspensionAction::Enforce,
    }
}

/// Keeps the marker and the log in step with the fencing switch.
pub fn task(
    cluster: Arc<dyn Cluster>,
    grants: watch::Receiver<Option<ConfirmedGrant>>,
    suspension: Suspension,
) -> Task {
    let (local_host, folds) = (cluster.host(), cluster.watch_fold());
    let marker = MarkerSync { cluster, grants: grants.clone(), suspension, first_grant_seq: None, step: None };
    Task::new("watchdog-suspension", RETRY_DELAY, marker, |marker| marker.pass().boxed())
        .on_change_of(folds, move |fold| next_action(&fold.state, local_host, true))
        .on_change_of(grants, |grant| grant.is_some())
        .without_time_scale()
}

struct MarkerSync {
    cluster: Arc<dyn Cluster>,
    grants: watch::Receiver<Option<ConfirmedGrant>>,
    suspension: Suspension,
    /// The seq on which the first grant to this process was based.
    first_grant_seq: Option<Seq>,
    /// The current step, and since when the marker has matched it.
    step: Option<(SuspensionAction, Instant)>,
}

impl MarkerSync {
    async fn pass(&mut self) -> PassResult {
        let (host, fold) = (self.cluster.host(), self.cluster.fold());
        // A restarted hostd replays old switches. The marker stays as it is until the state is as new as a grant to
        // this process, and thus at least as new as any state on which an earlier process acted.
        self.first_grant_seq = self.first_grant_seq.or(self.grants.borrow().as_ref().map(|grant| grant.applied));
        if self.first_grant_seq.is_none_or(|granted| fold.head.seq < granted) {
            return Ok(Pass::Skipped);
        }
        let step = next_action(&fold.state, host, self.suspension.is_supported());
        let unchanged_step = self.step.take().filter(|(previous, _)| *previous == step);
        let update_result =
            if step == SuspensionAction::Suspend { self.suspension.activate() } else { self.suspension.deactivate() };
        update_result.map_err(|error| format!("cannot update {}: {error}", self.suspension.marker().display()))?;
        let (_, since) = *self.step.insert(unchanged_step.unwrap_or((step, Instant::now())));
        let (disarmed_at, is_suspended) = match step {
            SuspensionAction::RecordSuspension(seq) => (seq, true),
            SuspensionAction::RecordResumption(seq) if since.elapsed() >= RESUME_DELAY => (seq, false),
            SuspensionAction::Enforce | SuspensionAction::Suspend | SuspensionAction::RecordResumption(_) => {
                return Ok(Pass::Done);
            }
        };
        let command = Command::ReportWatchdog { host, disarmed_at, is_suspended };
        background::report(self.cluster.as_ref(), "the watchdog's mode", command).await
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
            let (cluster, suspension) = (TestCluster::new(&site, site.hosts[0]), Suspension::new(run_dir.path()));
            let (grants, granted) = watch::channel(None);
            tokio::spawn(task(cluster.clone(), granted, suspension.clone()).run());
            Fixture { cluster, suspension, grants, _run_dir: run_dir }
        }

        /// A grant from a leader that is `ahead` batches ahead of this host.
        fn grant(&self, ahead: u64) {
            let applied = Seq(self.cluster.fold().head.seq.0 + ahead);
            let deadline = Boottime::from_clock(self.cluster.platform().clock.as_ref());
            let grant = ConfirmedGrant { deadline, applied, epochs: [].into(), session: 1 };
            self.grants.send_replace(Some(grant));
        }

        fn switch(&self, armed: bool) {
            self.cluster.site.run_as_root(Command::FencingSwitch { armed });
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
