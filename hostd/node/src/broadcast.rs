//! Sends a host's report of a fault to the other hosts directly, for faults that may keep it out of the log.

use std::time::Duration;

use bytes::Bytes;
use consensus::transport::PeerKind;
use futures::future::join_all;
use statemachine::HostId;

use crate::background::{Pass, PassResult};
use crate::known_peers::REPORT_LIFETIME;
use crate::member::Member;

/// The interval, and the timeout of one report. One lost report does not clear the alarm.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(REPORT_LIFETIME.as_secs() / 5);
/// Further hosts with a fault report only to the Raft members. Otherwise a fault of all hosts, such as a storage outage,
/// would connect each host to every other.
const SITE_WIDE_REPORTERS_MAX: usize = 8;

/// `is_reporting` selects the hosts from which this one has a current report of the same kind.
pub(crate) fn report_recipients(member: &Member, is_reporting: impl Fn(HostId) -> bool) -> Vec<HostId> {
    let hosts: Vec<HostId> = member.current_fold().state.hosts.iter().map(|(id, _)| *id).collect();
    let raft = member.raft_view();
    recipients(member.local_host_id(), hosts, &[raft.voters, raft.learners].concat(), is_reporting)
}

/// Fails only if no recipient accepts the report, because some may be down or run an older release.
pub(crate) async fn broadcast(member: &Member, recipients: &[HostId], kind: PeerKind, body: Bytes) -> PassResult {
    let calls = recipients.iter().map(|host| member.node().peer_call(*host, kind, body.clone(), REPORT_INTERVAL));
    match join_all(calls).await.into_iter().reduce(Result::or) {
        Some(Err(error)) => Err(format!("no other host accepts the report: {error}")),
        _ => Ok(Pass::Done),
    }
}

fn recipients(
    local_host: HostId,
    mut hosts: Vec<HostId>,
    members: &[HostId],
    is_reporting: impl Fn(HostId) -> bool,
) -> Vec<HostId> {
    let earlier_reporters = hosts.iter().filter(|host| **host < local_host && is_reporting(**host)).count();
    hosts.retain(|host| *host != local_host && (earlier_reporters < SITE_WIDE_REPORTERS_MAX || members.contains(host)));
    hosts
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The pairs of sender and recipient in the second of two rounds, in which the highest ID reports first.
    fn settled_reports(hosts: u64, failing: &[u64], members: &[HostId]) -> BTreeSet<(HostId, HostId)> {
        let mut reports = BTreeSet::new();
        for _ in 0..2 {
            let received = std::mem::take(&mut reports);
            for own in failing.iter().rev().copied().map(HostId) {
                let all = (1..=hosts).map(HostId).collect();
                let sent = recipients(own, all, members, |from| received.contains(&(from, own)));
                reports.extend(sent.into_iter().map(|to| (own, to)));
            }
        }
        reports
    }

    #[test]
    fn a_few_faults_reach_every_host() {
        let reports = settled_reports(50, &[3, 20, 21, 22, 30, 31, 49, 50], &[HostId(1)]);
        assert_eq!(reports.len(), 8 * 49);
    }

    #[test]
    fn a_fault_of_all_hosts_needs_linear_traffic_and_the_members_have_each_report() {
        let (members, all) = ([40, 41, 42].map(HostId), (1..=100).collect::<Vec<_>>());
        let reports = settled_reports(100, &all, &members);
        assert_eq!(reports.len(), 8 * 99 + 92 * 3 - 3);
        for member in members {
            assert_eq!(reports.iter().filter(|(_, to)| *to == member).count(), 99);
        }
    }
}
