//! Filters: what excludes a host. Names and order follow oVirt's units; the first objection counts.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::affinity::About;
use super::{Candidate, Question};
use crate::mutant::{self, Mutant};
use crate::state::{Administrative, Host, Liveness, Migration, PolicyName, SchedulingPolicy};
use crate::storage::disks_of;

/// Append-only: it is stored in explanations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub enum FilterName {
    /// The host is not `Up`: oVirt looks at such hosts before any unit.
    HostStatus,
    ClusterInMaintenance,
    PinToHost,
    Cpu,
    CpuOverload,
    Memory,
    /// Level 3: a running guest does not go to its own host, nor where enough are on their way to already.
    Migration,
    /// Level 3: the host's processor has not what the guest's is to have.
    Processor,
    /// Level 4: the host was asked and cannot: no such file, no such bridge, no answer.
    HostRefuses,
    /// Level 4: it could not be started there, and others are left.
    StartFailed,
    /// Level 5: a VM of one of its affinity groups is there, or is not.
    VmAffinity,
    /// Level 5: the host is of one of its affinity groups, or is not.
    VmToHostAffinity,
    /// Level 5: the host lacks a label that it asks for.
    Labels,
    /// Level 5: its processors have been busy for minutes, and others are left.
    Busy,
    /// Level 5: its room is kept for highly available guests of a host that is lost.
    HaReservation,
    /// Level 11: the host does not reach a storage domain of its disks, or a required one.
    Storage,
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
            FilterName::HostRefuses => "HostRefuses",
            FilterName::StartFailed => "StartFailed",
            FilterName::VmAffinity => "VmAffinity",
            FilterName::VmToHostAffinity => "VmToHostAffinity",
            FilterName::Labels => "Labels",
            FilterName::Busy => "Busy",
            FilterName::HaReservation => "HaReservation",
            FilterName::Storage => "Storage",
        })
    }
}

type Objection = Option<String>;
type Filter = fn(&Question<'_>, &Candidate<'_>) -> Objection;

const FILTERS: &[(FilterName, Filter)] = &[
    (FilterName::PinToHost, pin_to_host),
    (FilterName::Migration, migration),
    (FilterName::HostStatus, host_status),
    (FilterName::ClusterInMaintenance, cluster_in_maintenance),
    (FilterName::Storage, storage),
    (FilterName::Labels, labels),
    (FilterName::VmToHostAffinity, vm_to_host_affinity),
    (FilterName::VmAffinity, vm_affinity),
    (FilterName::Processor, processor),
    (FilterName::Cpu, cpu),
    (FilterName::CpuOverload, cpu_overload),
    (FilterName::Memory, memory),
    (FilterName::HostRefuses, host_refuses),
];

pub(super) fn first_objection(question: &Question<'_>, candidate: &Candidate<'_>) -> Option<(FilterName, String)> {
    if mutant::is_on(Mutant::WitnessSchedulable) && candidate.host.is_witness() {
        return None;
    }
    FILTERS.iter().find_map(|(name, filter)| filter(question, candidate).map(|reason| (*name, reason)))
}

fn pin_to_host(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let pinned = question.pinned?;
    (pinned != candidate.id).then(|| "another host was asked for".to_owned())
}

fn migration(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let permit = question.vm.permit?;
    if permit.host == candidate.id {
        return Some("the guest is there".to_owned());
    }
    let into = question.state.all_moving().filter(|(_, other)| other.to == candidate.id).count();
    (into >= Migration::MAX_INTO_HOST).then(|| format!("{into} guests are on their way to it"))
}

/// A host whose processors are busy takes no new guest while another can. Returns those that are left out.
pub(super) fn leave_out_busy<'a>(question: &Question<'_>, passed: &mut Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
    let is_busy = |candidate: &Candidate<'_>| question.state.busy_hosts.contains(&candidate.id);
    if passed.iter().all(is_busy) {
        return Vec::new();
    }
    let (left_out, kept) = std::mem::take(passed).into_iter().partition(is_busy);
    *passed = kept;
    left_out
}

/// A VM that could not be started goes to a host where it was not tried; if there is none, to the one that failed longest ago.
/// Returns those that are left out.
pub(super) fn leave_out_failed<'a>(question: &Question<'_>, passed: &mut Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
    let setback = question.state.setbacks.get(&question.id);
    let Some(setback) = setback.filter(|_| question.vm.permit.is_none()) else { return Vec::new() };
    let failed_at = |candidate: &Candidate<'_>| setback.hosts.iter().position(|host| *host == candidate.id);
    let Some(best) = passed.iter().map(failed_at).min() else { return Vec::new() };
    let (kept, left_out) = std::mem::take(passed).into_iter().partition(|candidate| failed_at(candidate) == best);
    *passed = kept;
    left_out
}

fn host_refuses(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    question.objections.iter().find(|objection| objection.host == candidate.id).map(|objection| objection.why.clone())
}

fn host_status(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    if candidate.host.is_witness() {
        return Some("is a witness".to_owned());
    }
    if question.state.shutdowns.contains(&candidate.id) {
        return Some("shuts down".to_owned());
    }
    if candidate.host.administrative == Administrative::Maintenance {
        return Some("in maintenance".to_owned());
    }
    match candidate.host.liveness {
        Liveness::Alive => None,
        Liveness::New => Some("has not reported yet".to_owned()),
        Liveness::Suspected | Liveness::Unreachable => Some("does not answer".to_owned()),
    }
}

fn cluster_in_maintenance(question: &Question<'_>, _: &Candidate<'_>) -> Objection {
    let maintenance = question.cluster.scheduling.policy == PolicyName::ClusterMaintenance;
    (maintenance && question.vm.permit.is_none() && !question.vm.spec.highly_available)
        .then(|| "the cluster is in maintenance and starts highly available VMs only".to_owned())
}

fn storage(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let state = question.state;
    let domains = state.domains_under(disks_of(question.spec()));
    let lacking = domains.into_iter().find_map(|domain| state.out_of_reach(domain, candidate.id));
    lacking.or_else(|| state.lacks_storage(candidate.id))
}

fn labels(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let wanted = &question.affinity.labels;
    let there = question.state.host_labels.get(&candidate.id);
    let missing = wanted.iter().find(|label| there.is_none_or(|there| !there.contains(**label)))?;
    Some(format!("it has no label {missing}"))
}

fn vm_to_host_affinity(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    question.affinity.objection(question.state, About::Hosts, candidate.id)
}

fn vm_affinity(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    question.affinity.objection(question.state, About::OtherVms, candidate.id)
}

/// Hosts that have not said what they can run are taken at their word later: their vmm refuses what it cannot be.
fn processor(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let there = question.state.processors.get(&candidate.id)?;
    let model = question.model;
    if !there.runs(model) {
        return Some(format!("its processor cannot be {}", model.name()));
    }
    let from = question.state.processors.get(&question.vm.permit?.host)?;
    there.takes(model, from).err().map(str::to_owned)
}

/// A guest never has more vCPUs than its host has threads.
fn cpu(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let (wanted, threads) = (question.spec().vcpus, candidate.host.facts.capacity.cpu_threads);
    (wanted > threads).then(|| format!("{wanted} vCPUs wanted, {threads} CPU threads there"))
}

fn cpu_overload(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let limit = vcpu_limit(candidate.host, &question.cluster.scheduling);
    let used = u64::from(candidate.host.usage.vcpus);
    let wanted = u64::from(question.spec().vcpus);
    (used + wanted > limit).then(|| format!("{wanted} vCPUs wanted, {} of {limit} free", limit.saturating_sub(used)))
}

fn memory(question: &Question<'_>, candidate: &Candidate<'_>) -> Objection {
    let limit = memory_limit_mib(candidate.host, &question.cluster.scheduling);
    let used = if mutant::is_on(Mutant::CapacityIgnoresPending) { 0 } else { candidate.host.usage.memory_mib };
    let wanted = question.state.booked_mib(question.spec());
    (used.saturating_add(wanted) > limit)
        .then(|| format!("{wanted} MiB wanted, {} of {limit} MiB free", limit.saturating_sub(used)))
}

/// vCPUs that may be promised on a host (invariant R3).
pub(crate) fn vcpu_limit(host: &Host, policy: &SchedulingPolicy) -> u64 {
    u64::from(host.facts.capacity.cpu_threads) * u64::from(policy.cpu_overcommit_percent) / 100
}

/// Memory that may be promised on a host, MiB (invariant R3).
pub(crate) fn memory_limit_mib(host: &Host, policy: &SchedulingPolicy) -> u64 {
    host.facts.capacity.memory_mib.saturating_mul(u64::from(policy.memory_overcommit_percent)) / 100
}

/// Do the promises made on a host stay within its policy?
pub(crate) fn within_limits(host: &Host, policy: &SchedulingPolicy) -> bool {
    u64::from(host.usage.vcpus) <= vcpu_limit(host, policy) && host.usage.memory_mib <= memory_limit_mib(host, policy)
}
