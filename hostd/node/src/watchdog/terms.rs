//! Passes the failover terms of this host's grants to the watchdog, and confirms them in the log once no guest can have
//! longer ones (docs/design/permits.md, *Failover profiles*).
//!
//! The terms come only from a grant. The applied state may be newer than the one by which the leader times its wait.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use statemachine::command::Command;
use statemachine::fencing::profile;
use statemachine::ids::{BootId, Seq};
use statemachine::state::FailoverConfirmation;
use tokio::sync::watch;
use vmm_control::MAX_LEASE_NS;
use watchdog::terms::{TimerFiles, WatchdogTimers};

use crate::background::{self, NO_PERIOD, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::grants::wire::GrantTerms;
use crate::lease::GrantedTerms;
use crate::lease::clock::Boottime;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub fn task(
    cluster: Arc<dyn Cluster>,
    granted: watch::Receiver<Option<GrantedTerms>>,
    files: TimerFiles,
    boot: BootId,
) -> Task {
    let sync = TermsSync { cluster, granted: granted.clone(), files, boot, timer: ConfirmationTimer::default() };
    Task::new("failover-terms", CHECK_INTERVAL, sync, |sync| sync.pass().boxed())
        .on_change_of(granted, |granted| granted.map(|granted| granted.terms))
        .without_time_scale()
}

struct TermsSync {
    cluster: Arc<dyn Cluster>,
    granted: watch::Receiver<Option<GrantedTerms>>,
    files: TimerFiles,
    boot: BootId,
    timer: ConfirmationTimer,
}

impl TermsSync {
    async fn pass(&mut self) -> PassResult {
        // A restarted hostd leaves the request as it is until it has a grant.
        let Some(granted) = *self.granted.borrow() else { return Ok(Pass::Skipped) };
        let request = granted.terms.map(|terms| watchdog_terms(terms, self.boot));
        let write_result = self.files.request(request.as_ref());
        write_result.map_err(|error| format!("cannot update {}: {error}", self.files.request_path().display()))?;
        let Some(request) = request else { return Ok(Pass::RunAgainAfter(NO_PERIOD)) };

        let (host, setting_seq, fold) = (self.cluster.host(), Seq(request.setting), self.cluster.fold());
        let is_current = fold.head.seq >= granted.applied
            && profile::setting(&fold.state).is_some_and(|current| current.since == setting_seq)
            && fold.state.hosts.get(&host).is_some_and(|stored_host| stored_host.facts.boot == self.boot);
        if !is_current || fold.state.is_witness(host) {
            return Ok(Pass::Skipped);
        }
        let actual = FailoverConfirmation { watchdog_timeout_ms: self.files.acknowledged_timeout_ms(&request) };
        let now = Boottime::from_clock(self.cluster.platform().clock.as_ref());
        let logged = fold.state.failover_confirmations.get(&host).copied();
        let Some(FailoverConfirmation { watchdog_timeout_ms }) =
            self.timer.due_confirmation(setting_seq, actual, logged, granted.deadline, now)
        else {
            return Ok(Pass::Done);
        };
        let command = Command::ReportFailoverTimers { host, boot: self.boot, setting_seq, watchdog_timeout_ms };
        background::report(self.cluster.as_ref(), "the failover profile of this host", command).await
    }
}

fn watchdog_terms(GrantTerms { profile_seq, terms }: GrantTerms, boot: BootId) -> WatchdogTimers {
    WatchdogTimers {
        boot_id: boot.0.to_string(),
        setting: profile_seq.0,
        lease_ms: terms.lease_ms.saturating_add(terms.unreported_deadline_grace_ms),
        drain_ms: terms.io_drain_ms,
        timeout_ms: terms.watchdog_ms,
    }
}

#[derive(Default)]
struct ConfirmationTimer {
    /// The setting and the watchdog's acknowledgement, and since when this process has seen both.
    observed: Option<(Seq, FailoverConfirmation, Boottime)>,
}

impl ConfirmationTimer {
    /// The report that the log lacks. `deadline` is that of the last grant.
    fn due_confirmation(
        &mut self,
        setting: Seq,
        actual: FailoverConfirmation,
        logged: Option<FailoverConfirmation>,
        deadline: Boottime,
        now: Boottime,
    ) -> Option<FailoverConfirmation> {
        let unchanged_observation =
            self.observed.filter(|(seq, confirmation, _)| (*seq, *confirmation) == (setting, actual));
        let (.., since) = *self.observed.insert(unchanged_observation.unwrap_or((setting, actual, now)));
        if logged == Some(actual) {
            return None;
        }
        // The leader counts from its last grant, so that grant must outlast every deadline that any hostd has set, or
        // that the watchdog has assumed, under the former terms. Waiting without grants would not be enough.
        if deadline.as_ns() >= since.as_ns() + MAX_LEASE_NS {
            return Some(actual);
        }
        // A watchdog that no longer keeps the confirmed timeout is reported at once.
        logged?.watchdog_timeout_ms.map(|_| FailoverConfirmation { watchdog_timeout_ms: None })
    }
}

#[cfg(test)]
mod tests {
    use statemachine::state::FailoverProfile;
    use watchdog::suspension::Suspension;

    use super::*;
    use crate::test_site::{Site, TestCluster, boot};

    const LEASE_ONLY: FailoverConfirmation = FailoverConfirmation { watchdog_timeout_ms: None };
    const FULL: FailoverConfirmation = FailoverConfirmation { watchdog_timeout_ms: Some(5_000) };

    #[test]
    fn a_confirmation_needs_a_grant_that_outlasts_every_longer_lease() {
        let mut timer = ConfirmationTimer::default();
        let mut due = |setting, actual, logged, deadline_ms, now_ms| {
            timer.due_confirmation(
                Seq(setting),
                actual,
                logged,
                Boottime::from_ms(deadline_ms),
                Boottime::from_ms(now_ms),
            )
        };
        assert_eq!(due(7, LEASE_ONLY, None, 105_000, 100_000), None);
        assert_eq!(due(7, FULL, None, 106_000, 101_000), None);
        assert_eq!(due(7, FULL, None, 106_000, 200_000), None, "time alone is not enough");
        assert_eq!(due(7, FULL, None, 113_499, 200_000), None, "counted from the acknowledgement");
        assert_eq!(due(7, FULL, None, 113_500, 200_000), Some(FULL));
        assert_eq!(due(7, FULL, Some(FULL), 205_000, 200_000), None);

        assert_eq!(due(7, LEASE_ONLY, Some(FULL), 205_000, 200_000), Some(LEASE_ONLY), "withdrawn at once");
        assert_eq!(due(7, FULL, Some(LEASE_ONLY), 206_000, 201_000), None);
        assert_eq!(due(9, FULL, None, 305_000, 300_000), None, "a long lease may have come in between");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_grant_changes_the_terms_of_the_watchdog() {
        let (site, run_dir) = (Arc::new(Site::with_hosts(1)), tempfile::tempdir().unwrap());
        let (host, files) = (site.hosts[0], TimerFiles::new(run_dir.path()));
        let cluster = TestCluster::new(&site, host);
        Suspension::new(run_dir.path()).announce_support().unwrap();
        let start = || {
            let (grants, granted) = watch::channel(None);
            (grants, tokio::spawn(task(cluster.clone(), granted, files.clone(), boot(1)).run()))
        };
        let grant = |ahead_ms| {
            let (fold, deadline) = (site.current_fold(), Boottime::now().plus_ms(ahead_ms));
            Some(GrantedTerms { deadline, applied: fold.head.seq, terms: GrantTerms::from_state(&fold.state) })
        };
        // The clock is paused, so the sleep returns when the task has done all that is due.
        let settled = async || {
            tokio::time::sleep(Duration::from_secs(60)).await;
            (files.request_path().exists(), site.current_fold().state.failover_confirmations.get(&host).copied())
        };

        let (grants, running) = start();
        site.run_as_root(Command::FailoverProfileSet { profile: FailoverProfile::Fast });
        assert_eq!(settled().await, (false, None));
        grants.send_replace(grant(5_000));
        assert_eq!(settled().await, (true, None));
        grants.send_replace(grant(12_500));
        assert_eq!(settled().await, (true, Some(LEASE_ONLY)), "the watchdog is of an older release");

        site.run_as_root(Command::FailoverProfileSet { profile: FailoverProfile::Default });
        assert_eq!(settled().await, (true, None), "the leader may still time its wait by the confirmation");
        running.abort();
        let (grants, _running) = start();
        assert_eq!(settled().await, (true, None), "a restarted hostd");
        grants.send_replace(grant(12_000));
        assert_eq!(settled().await, (false, None));
    }
}
