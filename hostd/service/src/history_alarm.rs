//! The alarm for a site in which no data warehouse records the samples, which the hosts keep for only a day (ADR 87).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hostd_api::rows::Message;
use hostd_api::warehouse::{WarehouseElection, history_hosts};
use statemachine::{HostId, State};
use tokio::sync::watch;

use crate::background::{Pass, PassResult, Task};
use crate::member::Member;
use crate::samples::warehouse::WarehouseClient;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Outlasts the reboot of a site's only history host, and the time that dwhd needs to catch up afterwards.
const FAILURES_BEFORE_ALARM: u32 = 15;
/// `systemctl mask dwhd`, the documented way to turn the history off, links this file to `/dev/null`.
const DWHD_UNIT_OVERRIDE: &str = "/etc/systemd/system/dwhd.service";

/// The number of consecutive checks that found no recording warehouse.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WarehouseFailureCount {
    consecutive: u32,
}

impl WarehouseFailureCount {
    fn record(&mut self, has_failed: bool) {
        self.consecutive = if has_failed { self.consecutive.saturating_add(1) } else { 0 };
    }

    pub(crate) fn alarm(self, state: &State, local_host: HostId) -> Option<Message> {
        (self.consecutive >= FAILURES_BEFORE_ALARM).then(|| {
            let hosts = WarehouseElection::of(state, local_host).history_hosts.join(", ");
            let text = format!(
                "no data warehouse on the history hosts ({hosts}) is recording, so usage samples are lost when they \
                 expire; run `quorate site history` for the cause"
            );
            Message::new("history-not-recorded", [("hosts", hosts)], text)
        })
    }
}

struct WarehouseMonitor {
    member: Arc<Member>,
    warehouse: WarehouseClient,
    failed_checks: watch::Sender<WarehouseFailureCount>,
}

pub(crate) fn task(member: Arc<Member>, failed_checks: watch::Sender<WarehouseFailureCount>) -> Task {
    let monitor = WarehouseMonitor { member, warehouse: WarehouseClient::default(), failed_checks };
    Task::new("history-check", CHECK_INTERVAL, monitor, |monitor| monitor.check().boxed())
        .delay_first_pass()
        .without_time_scale()
}

impl WarehouseMonitor {
    async fn check(&self) -> PassResult {
        let member = &self.member;
        let is_due = is_checked_by(&member.current_fold().state, member.local_host_id(), member.raft_view().leader)
            && !is_masked(Path::new(DWHD_UNIT_OVERRIDE));
        let has_failed = is_due && !self.warehouse.is_recording(member).await;
        self.failed_checks.send_modify(|failed| failed.record(has_failed));
        Ok(Pass::Done)
    }
}

/// A check that fails queries every host, so only a few hosts run it. The leader covers the loss of all history hosts.
/// A host without a leader may be partitioned from a working warehouse, and has an alarm already.
fn is_checked_by(state: &State, local_host: HostId, leader: Option<HostId>) -> bool {
    leader.is_some_and(|leader| leader == local_host || history_hosts(state).contains(&local_host))
}

fn is_masked(unit: &Path) -> bool {
    std::fs::read_link(unit).is_ok_and(|target| target == Path::new("/dev/null"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::Site;

    #[test]
    fn the_alarm_needs_consecutive_failed_checks_and_clears_with_one_success() {
        let site = Site::with_hosts(4);
        let (fold, mut failed) = (site.current_fold(), WarehouseFailureCount::default());
        let mut alarm_after = |checks: u32, has_failed: bool| {
            (0..checks).for_each(|_| failed.record(has_failed));
            failed.alarm(&fold.state, site.hosts[3])
        };
        assert!(alarm_after(FAILURES_BEFORE_ALARM - 1, true).is_none());
        assert!(alarm_after(1, false).is_none());
        assert!(alarm_after(FAILURES_BEFORE_ALARM - 1, true).is_none());
        let alarm = alarm_after(1, true).expect("an alarm");
        let names: Vec<_> = site.hosts[..3].iter().map(|id| fold.state.hosts.get(id).unwrap().name.clone()).collect();
        assert_eq!(alarm.params["hosts"], names.join(", "));
        assert!(alarm_after(1, false).is_none());
    }

    #[test]
    fn only_the_history_hosts_and_the_leader_check() {
        let site = Site::with_hosts(5);
        let checking = |leader: Option<HostId>| -> Vec<bool> {
            site.hosts.iter().map(|host| is_checked_by(&site.current_fold().state, *host, leader)).collect()
        };
        assert_eq!(checking(Some(site.hosts[4])), [true, true, true, false, true]);
        assert_eq!(checking(None), [false; 5]);
    }

    #[test]
    fn only_a_link_to_dev_null_masks_the_unit() {
        let directory = tempfile::tempdir().unwrap();
        let is_masked_by = |name: &str, target: &str| {
            let unit = directory.path().join(name);
            std::os::unix::fs::symlink(target, &unit).unwrap();
            is_masked(&unit)
        };
        assert!(is_masked_by("masked", "/dev/null"));
        assert!(!is_masked_by("linked", "/opt/dwhd.service"));
        assert!(!is_masked(&directory.path().join("absent")));
    }
}
