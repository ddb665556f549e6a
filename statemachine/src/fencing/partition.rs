//! Distinguishes a network failure from host failures (docs/design/hazards.md, *storm*).

use crate::event::ReleaseEvidence;
use crate::ids::{HostId, Seq};
use crate::reasons;
use crate::state::{AdministrativeState, Host, Liveness, PowerAction, PowerOutcome, State};

/// If half of the hosts are unreachable, a network failure is more likely than host failures, and guests that paused
/// without a leader resume when it returns. That must hold for the host's cluster, which the outage of another does not
/// concern, and for the site, because a cluster that spans two rooms loses half of its hosts with one of them.
pub(super) fn suspected_partition(state: &State, failed_host: HostId) -> Option<String> {
    let cluster = state.hosts.get(&failed_host)?.cluster;
    partition_among(state, failed_host, |_| true)?;
    partition_among(state, failed_host, |host| host.cluster == cluster)
}

/// `failed` counts as unreachable, so that the prediction for a running host equals the outcome. Hosts whose absence has
/// another known cause are left out of both numbers.
fn partition_among(state: &State, failed_host: HostId, is_counted: impl Fn(&Host) -> bool) -> Option<String> {
    let lost_at = state.lost_hosts.get(&failed_host).map(|loss| loss.at);
    let (mut lost, mut responding) = (0, 0);
    for (id, host) in state.hosts.iter().filter(|(_, host)| is_counted(host)) {
        if *id != failed_host && host.liveness != Liveness::Unreachable {
            responding += 1;
        } else if !is_planned_downtime(state, *id, host) && !is_fenced_separately(state, *id, lost_at) {
            lost += 1;
        }
    }
    let total = lost + responding;
    let has_failed = state.hosts.get(&failed_host)?.liveness == Liveness::Unreachable;
    (lost > 1 && lost >= responding).then(|| match has_failed {
        true => reasons::partition_suspected(&lost, &total),
        false => reasons::partition_predicted(&lost, &total),
    })
}

fn is_planned_downtime(state: &State, id: HostId, host: &Host) -> bool {
    let is_evacuated = host.administrative == AdministrativeState::Maintenance && host.usage.vms == 0;
    let is_powered_off = state.power_orders.get(&id).is_some_and(|request| {
        request.is_requested
            && request.action == PowerAction::Off
            && !matches!(request.outcome, Some(PowerOutcome::Failed(_)))
    });
    is_evacuated || is_powered_off || state.host_shutdowns.contains(&id) || state.stopped_services.contains(&id)
}

/// Whether the host is fenced, and is no part of the outage that began at `lost_at`. Fence devices also act during a
/// partition, so a host that was power-cycled since then is part of it. The retries of a failed order do not date an
/// outage, because they continue until the host is repaired.
fn is_fenced_separately(state: &State, id: HostId, lost_at: Option<Seq>) -> bool {
    let Some(evidence) = state.lost_hosts.get(&id).and_then(|loss| loss.evidence) else { return false };
    let request = state.power_orders.get(&id).filter(|request| !request.is_requested && request.previous_failures == 0);
    evidence != ReleaseEvidence::Power || request.zip(lost_at).is_none_or(|(request, lost_at)| request.at < lost_at)
}
