//! Chooses guests to migrate automatically, to fix an affinity violation or to balance a cluster that has balancing
//! enabled.
//!
//! Balancing uses allocated resources, not current load, and a migration must bring its two hosts closer to the
//! policy's goal ([`improves_balance`]). So migrations converge, and none undoes another.

use crate::ids::{ClusterId, HostId, Seq, VmId};
use crate::scheduler::affinity::{self, RuleKind, Rules};
use crate::scheduler::filters::{memory_limit_mib, vcpu_limit};
use crate::scheduler::pinning::FreeTopology;
use crate::scheduler::{place, place_with_ranking};
use crate::state::{
    Cluster, CpuModel, Desired, GuestStatus, Host, HostUsage, Liveness, PolicyName, SchedulingPolicy, State, Vm, VmSpec,
};
use crate::storage::passthrough::held_passthrough_disk;

/// Hosts whose allocation, in thousandths, differs by at most this are balanced.
const MIN_LOAD_GAP_PERMILLE: u64 = 200;
/// oVirt's `MigrationThreshold` and `HighVmCount`.
const MIN_GUEST_COUNT_GAP: u64 = 5;
const HIGH_GUEST_COUNT: u64 = 10;
/// To save power, hosts below the first are evacuated, and none is filled beyond the second: `LowUtilization`,
/// `HighUtilization`.
const LOW_LOAD_PERMILLE: u64 = 200;
const HIGH_LOAD_PERMILLE: u64 = 800;
/// The most source hosts, and guests on each, that one scan considers. The next scan starts with other guests.
const MAX_HOSTS_TRIED: usize = 16;
const MAX_GUESTS_TRIED: usize = 8;
/// The most guests of violated groups that one scan considers.
const MAX_VIOLATORS_TRIED: usize = 64;

/// The next guest of the cluster to migrate, among those that `may` allows, with a target host if the reason is
/// balancing.
pub fn next_migration(
    state: &State,
    cluster: ClusterId,
    may_migrate: impl Fn(VmId) -> bool,
    seq: Seq,
) -> Option<(VmId, Option<HostId>)> {
    let may_migrate = |vm: &VmId, stored_vm: &Vm| may_migrate(*vm) && is_migratable(state, *vm, stored_vm);
    let find_violation = || find_violation(state, cluster, &may_migrate, seq).map(|vm| (vm, None));
    find_violation()
        .or_else(|| find_balancing_migration(state, cluster, &may_migrate, seq).map(|(vm, to)| (vm, Some(to))))
}

type VmPredicate<'a> = &'a dyn Fn(&VmId, &Vm) -> bool;

/// Finds a guest that violates a hard rule of its groups, such as one that was added while it ran.
fn find_violation(state: &State, cluster: ClusterId, may_migrate: VmPredicate<'_>, seq: Seq) -> Option<VmId> {
    let groups = state.affinity_groups.iter().filter(|(_, group)| group.cluster == cluster);
    let violated_groups = groups
        .filter(|(id, _)| affinity::find_violations(state, **id).iter().any(|violation| violation.affinity.is_hard()));
    let mut members: Vec<VmId> = violated_groups.flat_map(|(_, group)| group.vms.iter().copied()).collect();
    rotate(&mut members, seq);
    let misplaced = members.into_iter().filter_map(|vm| Some((vm, state.vms.get(&vm)?)));
    let mut misplaced = misplaced.filter(|(vm, stored_vm)| may_migrate(vm, stored_vm)).take(MAX_VIOLATORS_TRIED);
    misplaced
        .find(|(vm, stored_vm)| is_misplaced(state, *vm, stored_vm) && place(state, stored_vm, None, seq).is_ok())
        .map(|it| it.0)
}

/// Rotates the list, so that the next scan starts with other guests.
fn rotate<T>(guests: &mut [T], seq: Seq) {
    let first = usize::try_from(seq.0).unwrap_or_default() % guests.len().max(1);
    guests.rotate_left(first);
}

fn find_balancing_migration(
    state: &State,
    id: ClusterId,
    may_migrate: VmPredicate<'_>,
    seq: Seq,
) -> Option<(VmId, HostId)> {
    let cluster = state.clusters.get(&id).filter(|_| state.cluster_options.get(&id).is_some_and(|it| it.balance))?;
    let members = state.hosts.iter().filter(|(host, entry)| entry.cluster == id && state.accepts_guests(**host));
    let members = members.filter(|(_, entry)| entry.usage.vms > 0);
    let mut hosts: Vec<(u64, HostId)> =
        members.map(|(host, entry)| (host_load(state, cluster, *host, entry), *host)).collect();
    hosts.sort_unstable();
    if cluster.scheduling.policy != PolicyName::PowerSaving {
        hosts.reverse();
    }
    hosts.into_iter().take(MAX_HOSTS_TRIED).find_map(|(_, from)| {
        let mut guests: Vec<(VmId, &Vm)> = state
            .permits_on(from)
            .filter(|(vm, entry, _)| may_migrate(vm, entry))
            .map(|(vm, entry, _)| (vm, entry))
            .collect();
        rotate(&mut guests, seq);
        guests.into_iter().take(MAX_GUESTS_TRIED).find_map(|(vm, entry)| {
            let (_, ranked) = place_with_ranking(state, entry, None, seq);
            let preferences = Rules::for_vm(state, vm);
            let is_better_target = |to: &HostId| improves_balance_with_rules(state, entry, &preferences, from, *to);
            ranked.iter().map(|ranked| ranked.host).find(is_better_target).map(|to| (vm, to))
        })
    })
}

fn is_migratable(state: &State, vm: VmId, stored_vm: &Vm) -> bool {
    // Any other pause is for a memory dump or after a panic, and a migration would end it.
    let is_paused_on_request = state.pauses.get(&vm).is_some_and(|pause| pause.is_requested);
    let is_up = stored_vm.observed.is_some_and(|observed| {
        observed.status == GuestStatus::Up || observed.status == GuestStatus::PausedUser && is_paused_on_request
    });
    let is_nested = stored_vm.granted_spec.as_ref().is_some_and(|spec| spec.cpu.model == CpuModel::HostNested);
    let host = stored_vm.permit.and_then(|permit| state.hosts.get(&permit.host));
    stored_vm.desired == Desired::Running
        && host.is_some_and(|host| host.liveness == Liveness::Alive)
        && is_up
        && !is_nested
        && state.held_host_device(stored_vm).is_none()
        && held_passthrough_disk(stored_vm).is_none()
        && !state.migrations.contains(&vm)
        && state.migration_policy(stored_vm).automatic == Some(true)
}

/// Whether the guest violates a hard rule of its groups on its current host.
pub(crate) fn is_misplaced(state: &State, id: VmId, vm: &Vm) -> bool {
    let Some(permit) = vm.permit else { return false };
    let rules = Rules::for_vm(state, id);
    [RuleKind::OtherVms, RuleKind::Hosts]
        .into_iter()
        .any(|kind| rules.hard_rule_failure(state, kind, permit.host).is_some())
}

/// Whether the migration brings both hosts closer to the policy's goal without violating more soft rules.
pub(crate) fn improves_balance(state: &State, id: VmId, vm: &Vm, from: HostId, to: HostId) -> bool {
    improves_balance_with_rules(state, vm, &Rules::for_vm(state, id), from, to)
}

fn improves_balance_with_rules(state: &State, vm: &Vm, preferences: &Rules<'_>, from: HostId, to: HostId) -> bool {
    if preferences.soft_rule_penalty(to) > preferences.soft_rule_penalty(from) {
        return false;
    }
    let (hosts, cluster) = (&state.hosts, state.clusters.get(&vm.cluster));
    let is_balancing = state.cluster_options.get(&vm.cluster).is_some_and(|options| options.balance);
    let (Some(cluster), Some(source), Some(target)) =
        (cluster.filter(|_| is_balancing), hosts.get(&from), hosts.get(&to))
    else {
        return false;
    };
    let policy = &cluster.scheduling;
    let spec = vm.granted_spec.as_ref().unwrap_or(&vm.spec);
    let (source_load, target_load) = (host_load(state, cluster, from, source), host_load(state, cluster, to, target));
    match policy.policy {
        PolicyName::None | PolicyName::ClusterMaintenance => false,
        PolicyName::EvenlyDistributed => {
            let added_load = guest_load_permille(state, spec, to, target, policy);
            source_load > target_load + MIN_LOAD_GAP_PERMILLE && target_load + added_load < source_load
        }
        PolicyName::VmEvenlyDistributed => {
            source_load >= HIGH_GUEST_COUNT && source_load > target_load + MIN_GUEST_COUNT_GAP
        }
        PolicyName::PowerSaving => {
            let added_load = guest_load_permille(state, spec, to, target, policy);
            source_load < LOW_LOAD_PERMILLE
                && (target_load, to) > (source_load, from)
                && target_load + added_load <= HIGH_LOAD_PERMILLE
        }
    }
}

/// The host's load as the policy measures it, excluding guests that are migrating away.
fn host_load(state: &State, cluster: &Cluster, id: HostId, host: &Host) -> u64 {
    let mut usage = host.usage;
    let staying = state
        .pinnings_on(id)
        .filter(|(vm, _)| state.active_migration(*vm).is_none_or(|migration| migration.from != id));
    let extra_vcpus = staying.map(|(_, pinning)| pinning.forfeited_overcommit_vcpus(&cluster.scheduling)).sum();
    for (vm, _) in state.active_migrations().filter(|(_, migration)| migration.from == id) {
        let Some(spec) = state.vms.get(&vm).and_then(|vm| vm.granted_spec.as_ref()) else { continue };
        usage.vcpus = usage.vcpus.saturating_sub(spec.vcpus);
        usage.memory_mib = usage.memory_mib.saturating_sub(state.allocated_mib(spec));
        usage.vms = usage.vms.saturating_sub(1);
    }
    match cluster.scheduling.policy {
        PolicyName::VmEvenlyDistributed => {
            let is_spm = state.data_centers.values().any(|it| it.spm.is_some_and(|spm| spm.host == id));
            u64::from(usage.vms) + if is_spm { u64::from(cluster.scheduling.spm_vm_grace) } else { 0 }
        }
        _ => load_permille(usage, extra_vcpus, host, &cluster.scheduling),
    }
}

/// The larger of the host's allocated shares of vCPUs and of memory, in thousandths.
fn load_permille(usage: HostUsage, extra_vcpus: u64, host: &Host, policy: &SchedulingPolicy) -> u64 {
    let vcpus = (u64::from(usage.vcpus) + extra_vcpus) * 1000 / vcpu_limit(host, policy).max(1);
    let memory = usage.memory_mib.saturating_mul(1000) / memory_limit_mib(host, policy).max(1);
    vcpus.max(memory)
}

fn guest_load_permille(state: &State, spec: &VmSpec, id: HostId, host: &Host, policy: &SchedulingPolicy) -> u64 {
    let pinning = spec.needs_pinning().then(|| FreeTopology::on_host(state, id, policy).fit(spec).ok()).flatten();
    let extra_vcpus = pinning.map_or(0, |pinning| pinning.forfeited_overcommit_vcpus(policy));
    load_permille(
        HostUsage { vcpus: spec.vcpus, memory_mib: state.allocated_mib(spec), vms: 1 },
        extra_vcpus,
        host,
        policy,
    )
}
