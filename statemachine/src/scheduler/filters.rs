//! Filters that exclude hosts from a placement. Names and order follow oVirt's units; the first failing filter is
//! reported.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::affinity::RuleKind;
use super::pinning::{FreeTopology, extra_vcpus_on, shared_threads_on};
use super::reservation::Resources;
use super::{Candidate, FreeDevices, PlacementQuery};
use crate::ids::HostId;
use crate::mutant::{self, Mutant};
use crate::reasons;
use crate::state::{AdministrativeState, Host, Liveness, Migration, PolicyName, SchedulingPolicy, VmSpec};
use crate::storage::disks_of;
use crate::storage::passthrough::held_passthrough_disk;

/// Append-only: it is stored in explanations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub enum FilterName {
    /// The host is not `Up`. oVirt excludes such hosts before any unit.
    HostStatus,
    ClusterInMaintenance,
    PinToHost,
    Cpu,
    CpuOverload,
    Memory,
    /// Level 3: the guest already runs on the host, or the host has reached its limit of incoming migrations.
    Migration,
    /// Level 3: the host's CPU does not support the guest's CPU model.
    Processor,
    /// Level 4: the host failed a preflight check, such as a missing file, a missing bridge or no response.
    #[serde(rename = "HostRefuses")]
    Preflight,
    /// Level 4: the VM failed to start on the host, and other hosts remain.
    StartFailed,
    /// Level 5: the placement would violate a VM-to-VM affinity or anti-affinity rule.
    VmAffinity,
    /// Level 5: the placement would violate a VM-to-host affinity or anti-affinity rule.
    VmToHostAffinity,
    /// Level 5: the host lacks a label that the VM requires.
    Labels,
    /// Level 5: the host's CPUs have been overloaded for minutes, and other hosts remain.
    Busy,
    /// Level 5: the host's capacity is reserved for HA failover.
    HaReservation,
    /// Level 11: the host cannot reach a storage domain of the VM's disks, or a required one.
    Storage,
    /// Level 12: the host lacks a network of the VM or a required one, or is cut off on it.
    Network,
    /// Level 12: the host lacks free cores for dedicated vCPUs, or capacity on its NUMA nodes.
    CpuPinning,
    /// Level 13: the host has no free device of a mapping that the VM requests.
    HostDevice,
}

impl fmt::Display for FilterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FilterName::HostStatus => "HostStatus",
            FilterName::ClusterInMaintenance => "ClusterInMaintenance",
            FilterName::PinToHost => "PinToHost",
            FilterName::Cpu => "CPU",
            FilterName::CpuOverload => "CpuOverload",
            FilterName::Memory => "Memory",
            FilterName::Migration => "Migration",
            FilterName::Processor => "Processor",
            FilterName::Preflight => "HostRefuses",
            FilterName::StartFailed => "StartFailed",
            FilterName::VmAffinity => "VmAffinity",
            FilterName::VmToHostAffinity => "VmToHostAffinity",
            FilterName::Labels => "Labels",
            FilterName::Busy => "Busy",
            FilterName::HaReservation => "HaReservation",
            FilterName::Storage => "Storage",
            FilterName::Network => "Network",
            FilterName::CpuPinning => "CpuPinning",
            FilterName::HostDevice => "HostDevice",
        })
    }
}

type FilterFailure = Option<String>;
type Filter = fn(&PlacementQuery<'_>, &Candidate<'_>) -> FilterFailure;

const FILTERS: &[(FilterName, Filter)] = &[
    (FilterName::PinToHost, pin_to_host),
    (FilterName::Migration, migration),
    (FilterName::HostStatus, host_status),
    (FilterName::ClusterInMaintenance, cluster_in_maintenance),
    (FilterName::Storage, storage),
    (FilterName::Storage, passthrough),
    (FilterName::Network, network),
    (FilterName::Labels, labels),
    (FilterName::HostDevice, host_device),
    (FilterName::VmToHostAffinity, vm_to_host_affinity),
    (FilterName::VmAffinity, vm_affinity),
    (FilterName::Processor, cpu_model),
    (FilterName::Cpu, cpu),
    (FilterName::CpuOverload, cpu_overload),
    (FilterName::Memory, memory),
    (FilterName::Memory, guaranteed_memory),
    (FilterName::CpuPinning, cpu_pinning),
    (FilterName::Preflight, preflight),
];

pub(super) fn first_failure(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> Option<(FilterName, String)> {
    if mutant::is_on(Mutant::WitnessSchedulable) && candidate.host.is_witness() {
        return None;
    }
    FILTERS.iter().find_map(|(name, filter)| filter(query, candidate).map(|reason| (*name, reason)))
}

/// Applies the capacity filters of the resources of which the guest needs more than `running` has.
pub(super) fn first_growth_failure(
    query: &PlacementQuery<'_>,
    candidate: &Candidate<'_>,
    running: &VmSpec,
) -> FilterFailure {
    let applies = |name: FilterName| match name {
        FilterName::Cpu | FilterName::CpuOverload => query.spec().vcpus > running.vcpus,
        FilterName::Memory => query.spec().memory_mib > running.memory_mib,
        _ => false,
    };
    FILTERS.iter().filter(|(name, _)| applies(*name)).find_map(|(_, filter)| filter(query, candidate))
}

fn pin_to_host(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let pinned = query.pinned_host?;
    (pinned != candidate.id).then(|| reasons::OTHER_HOST_REQUESTED.to_owned())
}

fn migration(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let permit = query.vm.permit?;
    if permit.host == candidate.id {
        return Some(reasons::HOST_IS_SOURCE.to_owned());
    }
    let incoming_count = query.state.active_migrations().filter(|(_, other)| other.to == candidate.id).count();
    (incoming_count >= Migration::MAX_INCOMING_PER_HOST).then(|| reasons::host_incoming_migrations(&incoming_count))
}

/// Excludes hosts with overloaded CPUs, unless no other host remains. Returns the excluded hosts.
pub(super) fn exclude_busy<'a>(query: &PlacementQuery<'_>, passed: &mut Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
    exclude_unless_all(passed, |candidate| query.state.busy_hosts.contains(&candidate.id))
}

/// Excludes hosts on which the guest would be cut off, unless no other host remains. Returns the excluded hosts.
pub(super) fn exclude_isolated<'a>(query: &PlacementQuery<'_>, passed: &mut Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
    exclude_unless_all(passed, |candidate| isolation_reason(query, candidate.id).is_some())
}

fn exclude_unless_all<'a>(
    passed: &mut Vec<Candidate<'a>>,
    is_avoided: impl Fn(&Candidate<'_>) -> bool,
) -> Vec<Candidate<'a>> {
    if passed.iter().all(&is_avoided) {
        return Vec::new();
    }
    let (excluded, kept) = std::mem::take(passed).into_iter().partition(is_avoided);
    *passed = kept;
    excluded
}

/// After a failed start, prefers hosts that were not tried, or else the one that failed longest ago. Returns the
/// excluded hosts.
pub(super) fn exclude_failed<'a>(query: &PlacementQuery<'_>, passed: &mut Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
    let backoff = query.state.restart_backoffs.get(&query.id);
    let Some(backoff) = backoff.filter(|_| query.vm.permit.is_none()) else { return Vec::new() };
    let failure_position = |candidate: &Candidate<'_>| backoff.hosts.iter().position(|host| *host == candidate.id);
    let Some(best) = passed.iter().map(failure_position).min() else { return Vec::new() };
    let (kept, excluded) =
        std::mem::take(passed).into_iter().partition(|candidate| failure_position(candidate) == best);
    *passed = kept;
    excluded
}

fn preflight(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    query.preflight_failures.iter().find(|failure| failure.host == candidate.id).map(|failure| failure.reason.clone())
}

fn host_status(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    if candidate.host.is_witness() {
        return Some(reasons::HOST_IS_WITNESS.to_owned());
    }
    if query.state.host_shutdowns.contains(&candidate.id) {
        return Some(reasons::HOST_SHUTTING_DOWN.to_owned());
    }
    if candidate.host.administrative == AdministrativeState::Maintenance {
        return Some(reasons::HOST_IN_MAINTENANCE.to_owned());
    }
    match candidate.host.liveness {
        Liveness::Alive => None,
        Liveness::New => Some(reasons::HOST_NOT_REPORTED.to_owned()),
        Liveness::Suspected | Liveness::Unreachable => Some(reasons::HOST_NOT_RESPONDING.to_owned()),
    }
}

fn cluster_in_maintenance(query: &PlacementQuery<'_>, _: &Candidate<'_>) -> FilterFailure {
    let maintenance = query.cluster.scheduling.policy == PolicyName::ClusterMaintenance;
    (maintenance && query.vm.permit.is_none() && !query.vm.spec.highly_available)
        .then(|| reasons::CLUSTER_IN_MAINTENANCE.to_owned())
}

fn storage(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let state = query.state;
    let domains = state.domains_of_disks(disks_of(query.spec()));
    let access_error = domains.into_iter().find_map(|domain| state.domain_access_error(domain, candidate.id));
    access_error.or_else(|| state.required_storage_problem(candidate.id))
}

fn passthrough(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    match query.vm.permit.and(held_passthrough_disk(query.vm)) {
        Some(disk) => Some(reasons::passthrough_blocks_migration(&disk)),
        None => query.state.passthrough_conflict(query.id, &query.spec().disks, candidate.id),
    }
}

/// A migration to an isolated host would disconnect a guest that is connected now.
fn network(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let (state, spec) = (query.state, query.spec());
    let is_connected_now = || query.vm.permit.is_some_and(|permit| isolation_reason(query, permit.host).is_none());
    let problem = state.network_problem(candidate.id, spec).or_else(|| state.required_network_problem(candidate.id));
    problem.or_else(|| isolation_reason(query, candidate.id).filter(|_| is_connected_now()))
}

/// Why the guest would run on `host`, but be cut off from its network or lose a floating address.
pub(super) fn isolation_reason(query: &PlacementQuery<'_>, host: HostId) -> Option<String> {
    query.state.isolation_reason(host, query.spec()).or_else(|| query.state.floating_network_problem(host, query.id))
}

fn labels(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let required_labels = &query.affinity.labels;
    let host_labels = query.state.host_labels.get(&candidate.id);
    let missing =
        required_labels.iter().find(|label| host_labels.is_none_or(|host_labels| !host_labels.contains(**label)))?;
    Some(reasons::host_lacks_label(&missing))
}

fn host_device(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let device = query.state.first_host_device(query.spec())?;
    match query.vm.permit {
        Some(_) => Some(reasons::host_device_blocks_migration(&device)),
        None => FreeDevices::on_host(query.state, candidate.id).fit(query.id, query.spec()).err(),
    }
}

fn vm_to_host_affinity(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    query.affinity.hard_rule_failure(query.state, RuleKind::Hosts, candidate.id)
}

fn vm_affinity(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    query.affinity.hard_rule_failure(query.state, RuleKind::OtherVms, candidate.id)
}

/// A host that has not reported its CPU passes; its VMM rejects an unsupported model at start.
fn cpu_model(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let target_cpu = query.state.processors.get(&candidate.id)?;
    let model = query.cpu_model;
    if !target_cpu.supports_model(model) {
        return Some(reasons::host_lacks_cpu_model(&model.name()));
    }
    let source_cpu = query.state.processors.get(&query.vm.permit?.host)?;
    target_cpu.check_migration_from(model, source_cpu).err().map(str::to_owned)
}

/// A guest never has more vCPUs than its host has threads for them.
fn cpu(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let (requested, threads) = (query.spec().vcpus, candidate.host.facts.capacity.cpu_threads);
    if requested > threads {
        return Some(reasons::host_lacks_threads(&requested, &threads));
    }
    let shared_threads = shared_threads_on(query.state, candidate.id, candidate.host);
    (requested > shared_threads).then(|| reasons::host_lacks_shared_threads(&requested, &shared_threads))
}

fn cpu_overload(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let policy = &query.cluster.scheduling;
    let limit = vcpu_limit(candidate.host, policy);
    let used = u64::from(candidate.host.usage.vcpus) + extra_vcpus_on(query.state, candidate.id, policy);
    let requested = u64::from(query.spec().vcpus);
    (used + requested > limit).then(|| reasons::host_lacks_vcpus(&requested, &limit.saturating_sub(used), &limit))
}

fn memory(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let limit = memory_limit_mib(candidate.host, &query.cluster.scheduling);
    let used = if mutant::is_on(Mutant::CapacityIgnoresPending) { 0 } else { candidate.host.usage.memory_mib };
    let requested = query.state.allocated_mib(query.spec());
    (used.saturating_add(requested) > limit)
        .then(|| reasons::host_lacks_mib(&requested, &limit.saturating_sub(used), &limit))
}

/// Guaranteed memory is never overcommitted.
fn guaranteed_memory(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let policy = &query.cluster.scheduling;
    let requested = Resources::required_by(query.state, policy, query.spec()).scaled_guarantee;
    let free = Resources::free_on(query.state, candidate.id, candidate.host, policy).scaled_guarantee;
    (requested > free && !mutant::is_on(Mutant::CapacityIgnoresPending)).then(|| {
        let (requested, free) = (policy.unscaled_mib(requested), policy.unscaled_mib(free));
        let capacity = candidate.host.facts.capacity.memory_mib;
        reasons::host_lacks_guaranteed_memory(&requested, &free, &capacity)
    })
}

/// Dedicated cores leave the shared pool, which must still hold the host's shared guests at the overcommit ratio.
fn cpu_pinning(query: &PlacementQuery<'_>, candidate: &Candidate<'_>) -> FilterFailure {
    let (state, spec, policy) = (query.state, query.spec(), &query.cluster.scheduling);
    if !spec.needs_pinning() {
        return None;
    }
    let requested = match FreeTopology::on_host(state, candidate.id, policy).fit(spec) {
        Ok(pinning) => Resources::required_by(state, policy, spec).with_pinning(&pinning, policy),
        Err(why) => return Some(why.to_string()),
    };
    (!Resources::free_on(state, candidate.id, candidate.host, policy).can_fit(requested))
        .then(|| reasons::HOST_LACKS_SHARED_CPUS.to_owned())
}

/// The vCPUs that may be allocated on a host (invariant R3).
pub(crate) fn vcpu_limit(host: &Host, policy: &SchedulingPolicy) -> u64 {
    u64::from(host.facts.capacity.cpu_threads) * u64::from(policy.cpu_overcommit_percent) / 100
}

/// The memory that may be allocated on a host, in MiB (invariant R3).
pub(crate) fn memory_limit_mib(host: &Host, policy: &SchedulingPolicy) -> u64 {
    host.facts.capacity.memory_mib.saturating_mul(u64::from(policy.memory_overcommit_percent)) / 100
}

/// Whether the allocations on a host are within its policy's limits.
pub(crate) fn is_within_limits(host: &Host, policy: &SchedulingPolicy) -> bool {
    u64::from(host.usage.vcpus) <= vcpu_limit(host, policy) && host.usage.memory_mib <= memory_limit_mib(host, policy)
}
