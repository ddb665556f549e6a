//! Affinity groups, labels and priorities. Rules that no placement could satisfy are rejected when they are defined.

use std::collections::{BTreeMap, BTreeSet};

use super::{Context, Decided, validate};
use crate::collect::CollectMap;
use crate::command::{AffinityGroupChange, VmSchedulingChange};
use crate::event::{AffinityGroupDefined, AffinityGroupRemoved, HostLabelsChanged, VmSchedulingChanged};
use crate::ids::{AffinityGroupId, ClusterId, HostId, VmId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Affinity, AffinityGroup, Created, Probe, State, VmScheduling};

const MAX_PRIORITY: u8 = 100;

pub(super) fn create(
    context: &Context<'_>,
    name: &str,
    cluster: Option<ClusterId>,
    change: &AffinityGroupChange,
) -> Result<Decided, Rejection> {
    let groups = &context.state.affinity_groups;
    if groups.len() >= AffinityGroup::MAX {
        return Err(validate::invalid("affinity group", reasons::too_many_affinity_groups(&AffinityGroup::MAX)));
    }
    let empty_group = AffinityGroup {
        name: String::new(),
        cluster: context.cluster_or_default(cluster)?,
        priority: AffinityGroup::DEFAULT_PRIORITY,
        among_vms: Affinity::None,
        with_hosts: Affinity::None,
        vms: Vec::new(),
        hosts: Vec::new(),
    };
    let group = AffinityGroupId(context.seq.0);
    let named_change = AffinityGroupChange { name: Some(name.to_owned()), ..change.clone() };
    let definition = apply_change(context, group, &empty_group, &named_change)?;
    if definition.among_vms == Affinity::None && definition.with_hosts == Affinity::None {
        return Err(validate::invalid("affinity group", reasons::AFFINITY_GROUP_WITHOUT_RULE));
    }
    Ok(Decided::one(AffinityGroupDefined { group, definition }).with_created(Created::AffinityGroup(group)))
}

pub(super) fn change(
    context: &Context<'_>,
    group: AffinityGroupId,
    change: &AffinityGroupChange,
) -> Result<Decided, Rejection> {
    let current = find_group(context, group)?;
    let definition = apply_change(context, group, current, change)?;
    match definition == *current {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(AffinityGroupDefined { group, definition })),
    }
}

pub(super) fn remove(context: &Context<'_>, group: AffinityGroupId) -> Result<Decided, Rejection> {
    find_group(context, group)?;
    Ok(Decided::one(AffinityGroupRemoved { group }))
}

fn find_group<'a>(context: &Context<'a>, group: AffinityGroupId) -> Result<&'a AffinityGroup, Rejection> {
    let not_found = || Rejection::NotFound { noun: EntityKind::AffinityGroup, name: group.to_string() };
    context.state.affinity_groups.get(&group).ok_or_else(not_found)
}

fn apply_change(
    context: &Context<'_>,
    id: AffinityGroupId,
    current: &AffinityGroup,
    change: &AffinityGroupChange,
) -> Result<AffinityGroup, Rejection> {
    let group = AffinityGroup {
        name: change.name.clone().unwrap_or_else(|| current.name.clone()),
        cluster: current.cluster,
        priority: change.priority.unwrap_or(current.priority),
        among_vms: change.among_vms.unwrap_or(current.among_vms),
        with_hosts: change.with_hosts.unwrap_or(current.with_hosts),
        vms: merge_members(&current.vms, &change.add_vms, &change.remove_vms),
        hosts: merge_members(&current.hosts, &change.add_hosts, &change.remove_hosts),
    };
    validate::name("affinity group", &group.name)?;
    check_priority(group.priority)?;
    if group.vms.len() > AffinityGroup::MAX_VMS {
        return Err(validate::invalid("affinity group", reasons::affinity_group_full(&AffinityGroup::MAX_VMS)));
    }
    for vm in &change.add_vms {
        let vm = context.vm(*vm)?;
        check_in_cluster(context, &vm.name, vm.cluster, group.cluster)?;
    }
    for host in &change.add_hosts {
        let host = context.host(*host)?;
        check_in_cluster(context, &host.name, host.cluster, group.cluster)?;
    }
    let other_groups =
        || context.state.affinity_groups.iter().filter(|(other, _)| **other != id).map(|(_, group)| group);
    if other_groups().any(|other| other.name == group.name) {
        return Err(Rejection::NameTaken { noun: EntityKind::AffinityGroup, name: group.name });
    }
    let group_count_of = |vm: &VmId| other_groups().filter(|other| other.has_vm(*vm)).count();
    if let Some(vm) = change.add_vms.iter().find(|vm| group_count_of(vm) >= AffinityGroup::MAX_PER_VM) {
        let reason = reasons::vm_affinity_group_limit(&context.vm(*vm)?.name, &AffinityGroup::MAX_PER_VM);
        return Err(validate::invalid("affinity group", reason));
    }
    let cluster_groups: Vec<&AffinityGroup> =
        other_groups().chain([&group]).filter(|it| it.cluster == group.cluster).collect();
    // If the other groups already conflict, for example after a host was removed, this group is not the cause.
    let existing_conflict = || find_conflict(context.state, &cluster_groups[..cluster_groups.len() - 1]);
    match find_conflict(context.state, &cluster_groups).filter(|_| existing_conflict().is_none()) {
        Some(reason) => Err(validate::invalid("affinity group", reason)),
        None => Ok(group),
    }
}

fn merge_members<T: Ord + Copy>(current: &[T], add: &[T], remove: &[T]) -> Vec<T> {
    let members: BTreeSet<T> = current.iter().chain(add).filter(|it| !remove.contains(it)).copied().collect();
    members.into_iter().collect()
}

fn check_in_cluster(
    context: &Context<'_>,
    name: &str,
    member_cluster: ClusterId,
    group_cluster: ClusterId,
) -> Result<(), Rejection> {
    let cluster = context.cluster(group_cluster)?;
    match member_cluster == group_cluster {
        true => Ok(()),
        false => {
            Err(validate::invalid("affinity group", reasons::affinity_member_outside_cluster(&name, &cluster.name)))
        }
    }
}

/// Describes a conflict between the rules of these groups that no amount of host capacity could resolve.
fn find_conflict(state: &State, groups: &[&AffinityGroup]) -> Option<String> {
    let vm_name = |vm: VmId| state.vms.get(&vm).map_or_else(|| vm.to_string(), |vm| vm.name.clone());
    // Union-find: VMs with direct or transitive affinity form one set, identified by one of its members.
    let mut parents: BTreeMap<VmId, VmId> = BTreeMap::new();
    for group in groups.iter().filter(|group| group.among_vms == Affinity::Together) {
        for pair in group.vms.windows(2) {
            let (a, b) = (find_root(&parents, pair[0]), find_root(&parents, pair[1]));
            if a != b {
                parents.insert(b, a);
            }
        }
    }
    for group in groups.iter().filter(|group| group.among_vms == Affinity::Apart) {
        let mut vm_by_root: BTreeMap<VmId, VmId> = BTreeMap::new();
        for vm in &group.vms {
            if let Some(other) = vm_by_root.insert(find_root(&parents, *vm), *vm) {
                let together_group = groups.iter().find(|it| it.among_vms == Affinity::Together && it.has_vm(*vm));
                let together_group = together_group.map_or("", |it| &it.name);
                let (a, b) = (vm_name(other), vm_name(*vm));
                return Some(reasons::affinity_conflict(&a, &b, &group.name, &together_group));
            }
        }
    }
    // The groups that restrict the hosts of each set. Sets with the same groups have the same result.
    let mut host_rules: BTreeMap<VmId, Vec<usize>> = BTreeMap::new();
    for (index, group) in groups.iter().enumerate().filter(|(_, group)| group.with_hosts.is_hard()) {
        for vm in &group.vms {
            let rule_groups = host_rules.entry(find_root(&parents, *vm)).or_default();
            if rule_groups.last() != Some(&index) {
                rule_groups.push(index);
            }
        }
    }
    let host_rules: BTreeMap<Vec<usize>, VmId> =
        host_rules.into_iter().map(|(vm, rule_groups)| (rule_groups, vm)).collect_map();
    for (rule_groups, vm) in host_rules {
        let rule_groups: Vec<&AffinityGroup> = rule_groups.into_iter().map(|index| groups[index]).collect();
        let is_allowed = |host| rule_groups.iter().all(|group| group.has_host(host) == group.with_hosts.is_together());
        let mut hosts =
            state.hosts.iter().filter(|(_, host)| rule_groups.iter().all(|group| group.cluster == host.cluster));
        if !hosts.any(|(id, _)| is_allowed(*id)) {
            let rule_groups: Vec<&str> = rule_groups.iter().map(|group| &*group.name).collect();
            return Some(reasons::affinity_unsatisfiable(&vm_name(vm), &rule_groups.join(" and ")));
        }
    }
    None
}

fn find_root(parents: &BTreeMap<VmId, VmId>, vm: VmId) -> VmId {
    let mut vm = vm;
    while let Some(next) = parents.get(&vm) {
        vm = *next;
    }
    vm
}

fn check_priority(priority: u8) -> Result<(), Rejection> {
    match (1..=MAX_PRIORITY).contains(&priority) {
        true => Ok(()),
        false => Err(validate::invalid("priority", reasons::PRIORITY_OUT_OF_RANGE)),
    }
}

/// The event with the VM's new scheduling settings, or `None` if they are unchanged.
pub(super) fn change_scheduling(
    context: &Context<'_>,
    vm: VmId,
    change: &VmSchedulingChange,
) -> Result<Option<VmSchedulingChanged>, Rejection> {
    let current = context.state.vm_scheduling.get(&vm).cloned().unwrap_or_default();
    let scheduling = VmScheduling {
        priority: change.priority.unwrap_or(current.priority),
        labels: change.labels.clone().unwrap_or_else(|| current.labels.clone()),
        eviction: change.eviction.unwrap_or(current.eviction),
        probes: change.probes.clone().unwrap_or_else(|| current.probes.clone()),
    };
    check_scheduling(&scheduling)?;
    Ok((scheduling != current).then_some(VmSchedulingChanged { vm, scheduling }))
}

/// The limits of these settings, which do not depend on the state.
pub fn check_scheduling(scheduling: &VmScheduling) -> Result<(), Rejection> {
    if scheduling.probes.len() > Probe::MAX {
        return Err(validate::invalid("probes", reasons::too_many_probes(&Probe::MAX)));
    }
    if let Some(fault) = scheduling.probes.iter().find_map(Probe::validation_error) {
        return Err(validate::invalid("probe", fault));
    }
    check_priority(scheduling.priority)?;
    check_labels(&scheduling.labels)
}

pub(super) fn set_host_labels(
    context: &Context<'_>,
    host: HostId,
    new_labels: &BTreeSet<String>,
) -> Result<Decided, Rejection> {
    context.host(host)?;
    check_labels(new_labels)?;
    let current = context.state.host_labels.get(&host).cloned().unwrap_or_default();
    match current == *new_labels {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(HostLabelsChanged { host, labels: new_labels.clone() })),
    }
}

fn check_labels(labels: &BTreeSet<String>) -> Result<(), Rejection> {
    if labels.len() > VmScheduling::MAX_LABELS {
        return Err(validate::invalid("labels", reasons::too_many_items(&VmScheduling::MAX_LABELS)));
    }
    labels.iter().try_for_each(|label| validate::name("label", label))
}
