//! Whether a cluster needs one of its hosts that are off. The scheduler decides that, on copies of the state in which
//! those hosts run.

use super::{has_booted_again, is_enabled};
use crate::command::{Command, PreflightFailure};
use crate::fencing::protection::HaProtection;
use crate::ids::{ClusterId, HostId, Seq};
use crate::state::{
    AdministrativeState, Affinity, Host, Liveness, PowerSavingPhase, State, UpgradeStep, Vm, WakeReason, history_hosts,
};
use crate::storage::reservation::Registration;
use crate::{planner, scheduler, upgrade, view};

/// The most waiting VMs of a cluster that one pass considers, by priority.
const MAX_WAITING_VMS_TRIED: usize = 64;
/// The most hosts that one pass tries singly for their effect on failover.
const MAX_HOSTS_TRIED: usize = 8;
/// A running host has renewed its certificate before this, and cannot connect with an expired one.
const CERTIFICATE_MARGIN_MS: u64 = 60 * 24 * 3600 * 1000;

/// The state in which these hosts are active and running.
fn state_with_running_hosts(state: &State, hosts: impl IntoIterator<Item = HostId>) -> State {
    let mut state = state.clone();
    for host in hosts {
        state
            .hosts
            .update(&host, |it| (it.administrative, it.liveness) = (AdministrativeState::Active, Liveness::Alive));
        state.power_saving_hosts.remove(&host);
        state.host_shutdowns.remove(&host);
        state.lost_hosts.remove(&host);
        // A host registers on reserved domains when it has booted, which a grant stands in for.
        for domain in state.domain_reservations.iter().map(|(id, _)| *id).collect::<Vec<_>>() {
            if !state.registrations.contains(&(domain, host)) {
                state.registrations.insert((domain, host), Registration::Granted(Seq(0)));
            }
        }
    }
    state
}

/// Whether a VM that fits on no running host fits on one that power saving can bring back.
pub(crate) fn fits_after_wake(state: &State, vm: &Vm, preflight_failures: &[PreflightFailure]) -> bool {
    let entries = state.power_saving_hosts.iter().filter(|(_, entry)| entry.phase != PowerSavingPhase::PowerOnFailed);
    let hosts: Vec<HostId> = entries.map(|(host, _)| *host).collect();
    // The planner does not know of failed preflight checks, so it would power no host on for them.
    !hosts.is_empty()
        && scheduler::place(state, vm, None, Seq(0)).is_err()
        && scheduler::place_with_preflight(
            &state_with_running_hosts(state, hosts),
            vm,
            None,
            preflight_failures,
            Seq(0),
        )
        .is_ok()
}

/// The one of `candidates` to power on next. Hosts that are already starting count as running.
pub(super) fn host_to_wake(
    state: &State,
    cluster: ClusterId,
    candidates: &[HostId],
    now_ms: u64,
) -> Option<(HostId, WakeReason)> {
    let first_candidate = *candidates.first()?;
    if !is_enabled(state, cluster) {
        return Some((first_candidate, WakeReason::Disabled));
    }
    let returning = state.power_saving_hosts.iter().filter(|(host, entry)| match entry.phase {
        PowerSavingPhase::Starting => true,
        PowerSavingPhase::Off | PowerSavingPhase::PowerOnFailed => has_booted_again(state, **host),
        PowerSavingPhase::PowerOffFailed => false,
    });
    let mut expected_state = state_with_running_hosts(state, returning.map(|(host, _)| *host));
    if let Some(host) = place_waiting_vms(&mut expected_state, cluster, candidates) {
        return Some((host, WakeReason::WaitingVm));
    }
    if let Some(host) = host_for_failover(&expected_state, cluster, candidates) {
        return Some((host, WakeReason::HighAvailability));
    }
    let history_host_ids = history_hosts(state);
    let required_host = candidates
        .iter()
        .find_map(|host| Some((*host, reason_to_wake(&expected_state, *host, &history_host_ids, now_ms)?)));
    let is_idle =
        |id: &HostId, host: &Host| host.cluster == cluster && host.usage.vms == 0 && expected_state.accepts_guests(*id);
    let idle_count = expected_state.hosts.iter().filter(|(id, host)| is_idle(id, host)).count();
    let lacks_reserve = idle_count < usize::from(state.power_saving_of(cluster).hosts_in_reserve);
    required_host.or(lacks_reserve.then_some((first_candidate, WakeReason::Reserve)))
}

/// Books the VMs that wait for a start or an evacuation on the hosts of `state`, and stops at the first that needs one
/// of `candidates`.
fn place_waiting_vms(state: &mut State, cluster: ClusterId, candidates: &[HostId]) -> Option<HostId> {
    let before = state.clone();
    let waiting =
        planner::placements(&before).chain(planner::evacuations(&before)).filter_map(|command| match command {
            // A suspended VM resumes only on its own host.
            Command::VmPlace { vm } if !before.suspensions.contains(&vm) => before.vms.get(&vm),
            Command::VmMigrate { vm, .. } if before.active_migration(vm).is_none() => before.vms.get(&vm),
            _ => None,
        });
    for vm in waiting.filter(|vm| vm.cluster == cluster).take(MAX_WAITING_VMS_TRIED) {
        let choose_host_in = |state: &State| scheduler::place(state, vm, None, Seq(0)).ok().and_then(|it| it.chosen);
        if let Some(host) = choose_host_in(state) {
            state.hosts.update(&host, |it| {
                it.usage.vms += 1;
                it.usage.vcpus += vm.spec.vcpus;
                it.usage.memory_mib += before.allocated_mib(&vm.spec);
            });
        } else if let Some(host) = choose_host_in(&state_with_running_hosts(state, candidates.iter().copied())) {
            // A running host is chosen if only the HA reservation had excluded it.
            return candidates.iter().copied().find(|it| *it == host).or(candidates.first().copied());
        }
    }
    None
}

fn host_for_failover(state: &State, cluster: ClusterId, candidates: &[HostId]) -> Option<HostId> {
    let deficit = failover_deficit(state, cluster);
    let reduces_deficit =
        |hosts: &[HostId]| failover_deficit(&state_with_running_hosts(state, hosts.iter().copied()), cluster) < deficit;
    if deficit == 0 || !reduces_deficit(candidates) {
        return None;
    }
    candidates.iter().take(MAX_HOSTS_TRIED).find(|host| reduces_deficit(&[**host])).or(candidates.first()).copied()
}

/// Counts the highly available guests that would lack capacity after a host failure, and their protection gaps.
pub(super) fn failover_deficit(state: &State, cluster: ClusterId) -> usize {
    let protection = HaProtection::new(state, &[]);
    let guests =
        state.vms.values().filter(|vm| vm.cluster == cluster && vm.spec.highly_available && vm.permit.is_some());
    let unprotected = guests.filter(|vm| !protection.gaps(vm).is_empty()).count();
    unprotected + scheduler::failover_shortage(state, cluster).map_or(0, |shortage| shortage.total_unplaced as usize)
}

/// Why this host must run even without guests.
fn reason_to_wake(state: &State, id: HostId, history_host_ids: &[HostId], now_ms: u64) -> Option<WakeReason> {
    let host = state.hosts.get(&id)?;
    let is_queued = state.upgrades.get(&id).is_some_and(|it| it.step == UpgradeStep::Queued);
    let is_outdated = state.hosts.values().any(|other| other.facts.feature_level > host.facts.feature_level);
    if is_queued && upgrade::is_in_progress(state) || is_outdated {
        return Some(WakeReason::Upgrade);
    }
    if host.certificate.as_ref().is_some_and(|it| it.not_after_ms < now_ms.saturating_add(CERTIFICATE_MARGIN_MS)) {
        return Some(WakeReason::Certificate);
    }
    let has_local_domain = state.domains.values().any(|domain| domain.location.local_host() == Some(id));
    let mut groups = state.affinity_groups.values();
    let has_pinned_vms = groups.any(|it| it.with_hosts == Affinity::Together && it.has_host(id) && !it.vms.is_empty());
    let data_center = state.clusters.get(&host.cluster)?.data_center;
    let has_spm_candidate = state
        .hosts
        .iter()
        .any(|(other, it)| view::is_spm_eligible(it) && !state.is_outside_data_center(*other, data_center));
    let must_be_spm = host.spm_priority >= 0 && !has_spm_candidate;
    (history_host_ids.contains(&id) || has_local_domain || has_pinned_vms || must_be_spm).then_some(WakeReason::Role)
}
