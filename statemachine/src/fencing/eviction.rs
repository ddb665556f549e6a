//! Fencing through storage: from which domains an unreachable host is evicted, by whom, and what that releases
//! (docs/design/permits.md, *Eviction from storage*).

use std::collections::BTreeSet;

use super::protection::ProtectionGap;
use super::{disarmed_reason, is_in_network_trial, manages_storage, suspected_partition};
use crate::ids::{DiskId, DomainId, HostId};
use crate::reasons;
use crate::state::{ReleaseClass, RunStrategy, State, Vm};
use crate::storage::reservation::{Registration, RegistrationStatus};
use crate::view::is_up;

/// More than one, so that a host that cannot preempt prevents no failover.
const MAX_EVICTORS: usize = 3;

/// The domains that the guest writes. `None` unless it writes to LUNs or Ceph and to nothing else.
pub(crate) fn written_domains(state: &State, vm: &Vm) -> Option<BTreeSet<DomainId>> {
    let spec = vm.granted_spec.as_ref().unwrap_or(&vm.spec);
    let writable_volumes = spec.volumes().filter(|volume| !volume.read_only);
    let disks = writable_volumes.map(|volume| DiskId::from_path(volume.path).filter(|disk| state.disks.contains(disk)));
    let domains = state.domains_of_disks(disks.collect::<Option<Vec<_>>>()?.into_iter());
    let can_evict =
        |id: &DomainId| state.domains.get(id).is_some_and(|domain| domain.location.supports_storage_fencing());
    (!domains.is_empty() && domains.iter().all(can_evict)).then_some(domains)
}

pub(crate) fn is_evicted(state: &State, host: HostId, domain: DomainId) -> bool {
    state.registrations.get(&(domain, host)) == Some(&Registration::Evicted)
}

/// The domains that the host would write as the SPM.
pub(crate) fn shared_domains(state: &State, host: HostId) -> impl Iterator<Item = DomainId> {
    let shared =
        state.domains.iter().filter(|(_, domain)| domain.is_attached() && domain.location.local_host().is_none());
    shared.filter(move |(_, domain)| !state.is_outside_data_center(host, domain.data_center)).map(|(id, _)| *id)
}

/// The hosts that preempt the key of `host`, in the order in which they try.
pub fn evictors(state: &State, host: HostId, domain: DomainId) -> impl Iterator<Item = HostId> {
    let other_hosts = state.registrations_on(domain).map(|(other, _)| other).filter(move |other| *other != host);
    let can_evict = move |other: &HostId| {
        is_up(state, *other)
            && state.is_registered(domain, *other)
            && state.domain_access_error(domain, *other).is_none()
    };
    other_hosts.filter(can_evict).take(MAX_EVICTORS)
}

/// Why a preempt would not prove that the host cannot write to the domain.
pub(crate) fn eviction_blocker(state: &State, host: HostId, domain: DomainId) -> Option<String> {
    let name = &state.domains.get(&domain)?.name;
    if !state.domain_reservations.contains(&domain) {
        return Some(reasons::reservations_off(name));
    }
    match state.registrations.get(&(domain, host)) {
        Some(Registration::Granted(_)) => Some(reasons::host_is_registering(name)),
        Some(Registration::Evicted | Registration::Reported(RegistrationStatus::CephClient { .. })) => None,
        // A reservation shuts out unknown writers, but a blocklist does not. A stopped VM has no host yet.
        _ => (state.is_on_ceph(domain) && state.hosts.contains(&host)).then(|| reasons::ceph_client_unknown(name)),
    }
}

/// Why the host could not be evicted from the domain if it failed now.
fn readiness_problem(state: &State, host: HostId, domain: DomainId) -> Option<String> {
    let name = &state.domains.get(&domain)?.name;
    let unreserved_reason = || {
        let Some(unregistered_host) = state.unregistered_host(domain) else {
            return reasons::domain_not_reserved(name);
        };
        let cause = match state.registrations.get(&(domain, unregistered_host)) {
            Some(Registration::Reported(RegistrationStatus::Failed { why })) => reasons::registration_failed(name, why),
            _ => reasons::host_not_registered(name),
        };
        reasons::reservation_waits_for_host(&state.hosts.get(&unregistered_host).map_or("", |host| &host.name), &cause)
    };
    eviction_blocker(state, host, domain).or_else(|| match is_evicted(state, host, domain) {
        true => None,
        false if !state.is_reserved(domain) && !state.is_on_ceph(domain) => Some(unreserved_reason()),
        false => evictors(state, host, domain).next().is_none().then(|| reasons::no_evictor(name)),
    })
}

/// Why storage fencing would not release a guest of class `storage` on this host.
pub(super) fn protection_gap(state: &State, vm: &Vm, host: Option<HostId>) -> Option<ProtectionGap> {
    let Some(domains) = written_domains(state, vm) else { return Some(ProtectionGap::StorageClass) };
    let problem = |domain: DomainId| readiness_problem(state, host.unwrap_or_default(), domain);
    let why = domains.into_iter().find_map(problem).or_else(|| suspected_partition(state, host?));
    why.map(|why| ProtectionGap::NoStorageFencing { why })
}

/// The domains from which this unreachable host is to be evicted now. An eviction also pauses its other guests there,
/// so it takes a guest that then restarts, or an SPM without guests.
pub fn domains_to_evict_from(state: &State, host: HostId) -> BTreeSet<DomainId> {
    let is_fencing_blocked = || {
        disarmed_reason(state).is_some()
            || is_in_network_trial(state, host)
            || suspected_partition(state, host).is_some()
    };
    if !state.lost_hosts.contains(&host) || state.domain_reservations.is_empty() || is_fencing_blocked() {
        return BTreeSet::new();
    }
    let are_ready =
        |domains: &BTreeSet<DomainId>| domains.iter().all(|it| readiness_problem(state, host, *it).is_none());
    let guests = state.permits_on(host).filter(|(_, vm, permit)| {
        permit.release == ReleaseClass::Storage && (vm.spec.highly_available || vm.run_strategy == RunStrategy::Always)
    });
    let mut due_domains: BTreeSet<DomainId> =
        guests.filter_map(|(_, vm, _)| written_domains(state, vm)).filter(are_ready).flatten().collect();
    let has_eviction_begun = || shared_domains(state, host).any(|domain| is_evicted(state, host, domain));
    if manages_storage(state, host)
        && (!due_domains.is_empty() || has_eviction_begun() || state.permits_on(host).next().is_none())
    {
        due_domains.extend(Some(shared_domains(state, host).collect()).filter(are_ready).unwrap_or_default());
    }
    due_domains
}

/// The number of guests that an eviction of the host releases, and why it does not release its others of that class.
pub(super) fn failover_coverage(state: &State, host: HostId) -> (usize, Option<String>) {
    let guests = state.permits_on(host).filter(|(_, _, permit)| permit.release == ReleaseClass::Storage);
    let (mut covered_count, mut uncovered) = (0, Vec::new());
    for (_, vm, _) in guests.filter(|(_, vm, _)| vm.spec.highly_available || vm.run_strategy == RunStrategy::Always) {
        match protection_gap(state, vm, Some(host)).map(|gap| gap.to_string()).or_else(|| disarmed_reason(state)) {
            Some(why) => uncovered.push((vm.name.as_str(), why)),
            None => covered_count += 1,
        }
    }
    let uncovered = uncovered.first().map(|(name, why)| match uncovered.len() {
        1 => reasons::no_failover_by_eviction(name, why),
        count => reasons::no_failover_by_eviction(&super::format_guest_count(count), why),
    });
    (covered_count, uncovered)
}
