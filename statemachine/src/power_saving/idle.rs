//! Whether a host may be powered off.

use super::demand::{failover_deficit, host_to_wake};
use super::{hosts_in_cluster, is_enabled, is_off, wakeable_hosts};
use crate::backup::BackupPhase;
use crate::ids::{ClusterId, HostId};
use crate::state::{AdministrativeState, Liveness, State};
use crate::storage::reservation::Registration;
use crate::{fencing, upgrade};

/// The most idle hosts of a cluster whose absence one pass simulates.
const MAX_HOSTS_TRIED: usize = 16;

/// The newest host that may be powered off and is no voter.
pub(super) fn next_to_power_off(state: &State, cluster: ClusterId, voters: &[HostId], now_ms: u64) -> Option<HostId> {
    if !allows_power_off(state, cluster) {
        return None;
    }
    let members = state.hosts.iter().rev().filter(|(id, host)| host.cluster == cluster && !voters.contains(id));
    let idle = members.map(|(id, _)| *id).filter(|id| is_idle(state, *id) && has_power_control(state, *id));
    idle.take(MAX_HOSTS_TRIED).find(|id| is_spare(state, cluster, *id, now_ms))
}

/// All rules but one: the consensus layer rejects the power-off of a voter.
pub(crate) fn may_power_off(state: &State, host: HostId, now_ms: u64) -> bool {
    state.hosts.get(&host).is_some_and(|stored_host| {
        allows_power_off(state, stored_host.cluster)
            && is_idle(state, host)
            && has_power_control(state, host)
            && is_spare(state, stored_host.cluster, host, now_ms)
    })
}

/// A cluster switches one host at a time, and powers none off after a failure or during work on the site.
fn allows_power_off(state: &State, cluster: ClusterId) -> bool {
    let is_member = |host: &HostId| state.hosts.get(host).is_some_and(|it| it.cluster == cluster);
    is_enabled(state, cluster)
        && state.disarmed.is_empty()
        && !upgrade::is_in_progress(state)
        && state.power_saving_hosts.iter().all(|(host, _)| !is_member(host) || is_off(state, *host))
}

fn has_power_control(state: &State, host: HostId) -> bool {
    !fencing::working_devices(state, host).is_empty() && fencing::proxies(state, host).next().is_some()
}

/// Whether the host is up and does no work that its power-off would interrupt.
fn is_idle(state: &State, host: HostId) -> bool {
    let has_guests = || {
        state.hosts.get(&host).is_some_and(|it| it.usage.vms > 0)
            || state.migrations.values().any(|it| it.from == host || it.to == host)
            || state.suspensions.values().any(|it| it.host == host)
            || state.evacuees.values().any(|it| it.from == host)
    };
    let has_jobs = || {
        fencing::manages_storage(state, host)
            || state.jobs.values().any(|job| job.host == Some(host))
            || state.backup_tasks.values().any(|it| matches!(&it.phase, BackupPhase::Running(run) if run.host == host))
            || state
                .registrations
                .iter()
                .any(|((_, subject_host), it)| *subject_host == host && matches!(it, Registration::Granted(_)))
            || state
                .power_orders
                .iter()
                .any(|(subject_host, it)| (*subject_host == host || it.proxy_host == host) && it.outcome.is_none())
            || state.network_change(host).is_some()
    };
    // A migrated guest's open connections still pass through the router of its former host.
    let carries_traffic = || {
        state.api_address().is_some_and(|api| api.holder == Some(host))
            || state.former_gateways.values().any(|hosts| hosts.contains(&host))
    };
    state.accepts_guests(host)
        && !state.stopped_services.contains(&host)
        && !has_guests()
        && !has_jobs()
        && !carries_traffic()
}

/// Whether the cluster would need no host back once this one is off.
fn is_spare(state: &State, cluster: ClusterId, host: HostId, now_ms: u64) -> bool {
    let mut after = state.clone();
    after.hosts.update(&host, |it| {
        (it.administrative, it.liveness) = (AdministrativeState::Maintenance, Liveness::Unreachable);
    });
    let mut candidates = hosts_in_cluster(state, cluster, &wakeable_hosts(state));
    candidates.push(host);
    host_to_wake(&after, cluster, &candidates, now_ms).is_none()
        && failover_deficit(&after, cluster) <= failover_deficit(state, cluster)
}
