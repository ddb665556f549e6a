//! The affinity rules that constrain a VM's placement, computed once for all hosts.

use std::collections::{BTreeMap, BTreeSet};

use crate::collect::CollectMap;
use crate::ids::{AffinityGroupId, HostId, VmId};
use crate::reasons;
use crate::scheduler::reservation::Resources;
use crate::state::{AdministrativeState, Affinity, AffinityGroup, Host, Liveness, State};

/// The placement rules from the groups of one VM, and of the VMs that must share its host.
pub(crate) struct Rules<'a> {
    rules: Vec<Rule<'a>>,
    /// If this VM is the first of its affinity set to start, the capacity that the waiting members need on the same
    /// host.
    pub pending_peer_resources: Resources,
    /// The labels that any VM of the affinity set requires.
    pub labels: BTreeSet<&'a str>,
    vm: VmId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RuleKind {
    OtherVms,
    Hosts,
}

struct Rule<'a> {
    group: &'a AffinityGroup,
    kind: RuleKind,
    affinity: Affinity,
    /// Where the group's other VMs are, or the group's hosts.
    hosts: BTreeMap<HostId, GroupMembers>,
}

/// The VMs of a group on one host: one representative, and their count.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct GroupMembers {
    first: VmId,
    count: u32,
}

impl<'a> Rules<'a> {
    pub(crate) fn for_vm(state: &'a State, vm: VmId) -> Rules<'a> {
        let vm_groups: Vec<&AffinityGroup> = state.affinity_groups.values().filter(|group| group.has_vm(vm)).collect();
        let affinity_set = match vm_groups.iter().any(|group| group.among_vms == Affinity::Together) {
            true => affinity_set(state, vm),
            false => BTreeSet::from([vm]),
        };
        let candidate_groups = match affinity_set.len() {
            1 => vm_groups.clone(),
            _ => state.affinity_groups.values().collect(),
        };
        let mut rules: Vec<Rule<'a>> = Vec::new();
        for group in candidate_groups.into_iter().filter(|group| group.with_hosts != Affinity::None) {
            let binds_affinity_set = group.with_hosts.is_hard() && affinity_set.iter().any(|vm| group.has_vm(*vm));
            if binds_affinity_set || group.has_vm(vm) {
                let hosts = group.hosts.iter().map(|host| (*host, GroupMembers::default())).collect();
                rules.push(Rule { group, kind: RuleKind::Hosts, affinity: group.with_hosts, hosts });
            }
        }
        let is_allowed_host =
            |host: &HostId| rules.iter().all(|rule| !rule.affinity.is_hard() || rule.is_satisfied_on(*host));
        let mut among_vms = Vec::new();
        let mut is_first_of_set = affinity_set.len() > 1;
        for group in vm_groups.into_iter().filter(|group| group.among_vms != Affinity::None) {
            let affinity = group.among_vms;
            let members: Vec<VmId> = match affinity == Affinity::Together {
                true => affinity_set.iter().copied().collect(),
                false => group.vms.clone(),
            };
            let other_placements = placements(state, members, affinity).filter(|(other, _)| *other != vm);
            // A VM does not follow another to a host that its rules exclude. The first VM of a group can go anywhere.
            let other_placements =
                other_placements.filter(|(_, host)| affinity != Affinity::Together || is_allowed_host(host));
            let hosts = hosts_for_affinity(affinity, group_by_host(other_placements));
            is_first_of_set &= affinity != Affinity::Together || hosts.is_empty();
            if let Some(hosts) = same_failure_domain(state, &hosts).filter(|_| !affinity.is_together()) {
                among_vms.push(Rule { group, kind: RuleKind::OtherVms, affinity: Affinity::PreferApart, hosts });
            }
            if !hosts.is_empty() {
                among_vms.push(Rule { group, kind: RuleKind::OtherVms, affinity, hosts });
            }
        }
        rules.extend(among_vms);
        let scheduling = affinity_set.iter().filter_map(|vm| state.vm_scheduling.get(vm));
        let labels = scheduling.flat_map(|it| &it.labels).map(String::as_str).collect();
        let waiting = affinity_set
            .iter()
            .filter(|other| **other != vm && is_first_of_set)
            .filter_map(|other| state.vms.get(other));
        let pending_peer_resources = waiting
            .filter(|other| other.awaits_placement())
            .filter_map(|other| {
                Some(Resources::required_by(state, &state.clusters.get(&other.cluster)?.scheduling, &other.spec))
            })
            .sum();
        Rules { rules, pending_peer_resources, labels, vm }
    }

    /// The hard rule that a placement on `host` would violate, as a message.
    pub(crate) fn hard_rule_failure(&self, state: &State, kind: RuleKind, host: HostId) -> Option<String> {
        let is_hard_rule = |rule: &&Rule<'_>| rule.kind == kind && rule.affinity.is_hard();
        let violated_rule = self.rules.iter().filter(is_hard_rule).find(|rule| !rule.is_satisfied_on(host))?;
        let group = &violated_rule.group.name;
        let peer_vm =
            violated_rule.hosts.get(&host).or_else(|| violated_rule.hosts.values().next()).map(|members| members.first);
        let peer_vm = peer_vm.filter(|peer_vm| state.project_of_vm(*peer_vm) == state.project_of_vm(self.vm));
        let peer_vm = peer_vm.and_then(|vm| state.vms.get(&vm)).map_or("another VM", |vm| &vm.name);
        Some(match (kind, violated_rule.affinity.is_together()) {
            (RuleKind::OtherVms, true) => reasons::affinity_requires_same_host(&peer_vm, &group),
            (RuleKind::OtherVms, false) => reasons::affinity_requires_other_host(&peer_vm, &group),
            (RuleKind::Hosts, true) => reasons::affinity_requires_listed_hosts(&group),
            (RuleKind::Hosts, false) => reasons::affinity_excludes_host(&group),
        })
    }

    pub(crate) fn must_avoid(&self, host: HostId) -> bool {
        self.rules.iter().any(|rule| rule.affinity == Affinity::Apart && !rule.is_satisfied_on(host))
    }

    pub(crate) fn has_preferences(&self) -> bool {
        self.pending_peer_resources != Resources::default() || self.rules.iter().any(|rule| !rule.affinity.is_hard())
    }

    /// The total priority of the soft rules that a placement on `host` would violate.
    pub(crate) fn soft_rule_penalty(&self, host: HostId) -> u64 {
        let violated = self.rules.iter().filter(|rule| !rule.affinity.is_hard() && !rule.is_satisfied_on(host));
        violated.map(|rule| u64::from(rule.group.priority)).sum()
    }
}

impl Rule<'_> {
    fn is_satisfied_on(&self, host: HostId) -> bool {
        self.hosts.contains_key(&host) == self.affinity.is_together()
    }
}

/// The VM and all VMs that must share its host, directly or transitively.
fn affinity_set(state: &State, vm: VmId) -> BTreeSet<VmId> {
    let mut affinity_set = BTreeSet::from([vm]);
    let mut groups: Vec<&AffinityGroup> =
        state.affinity_groups.values().filter(|group| group.among_vms == Affinity::Together).collect();
    loop {
        let (overlapping, remaining): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|group| affinity_set.iter().any(|vm| group.has_vm(*vm)));
        if overlapping.is_empty() {
            return affinity_set;
        }
        affinity_set.extend(overlapping.into_iter().flat_map(|group| &group.vms));
        groups = remaining;
    }
}

/// The hosts of these VMs. A migrating VM counts on both hosts for anti-affinity, and on its target for affinity.
/// Affinity ignores hosts that are about to lose their guests. A suspended VM counts on the host where it resumes.
fn placements(state: &State, vms: Vec<VmId>, affinity: Affinity) -> impl Iterator<Item = (VmId, HostId)> + '_ {
    let stays_available = |host: &HostId| {
        let stays_available =
            |it: &Host| it.administrative == AdministrativeState::Active && it.liveness != Liveness::Unreachable;
        state.hosts.get(host).is_some_and(stays_available) && !state.host_shutdowns.contains(host)
    };
    vms.into_iter().flat_map(move |id| {
        let permit = state.vms.get(&id).and_then(|vm| vm.permit).map(|permit| permit.host);
        let current_host = permit.or_else(|| state.suspensions.get(&id).map(|suspension| suspension.host));
        let target_host = state.active_migration(id).map(|migration| migration.to);
        let hosts = match affinity.is_together() {
            true => [target_host.or(current_host).filter(stays_available), None],
            false => [current_host, target_host],
        };
        hosts.into_iter().flatten().map(move |host| (id, host))
    })
}

fn group_by_host(vm_hosts: impl Iterator<Item = (VmId, HostId)>) -> BTreeMap<HostId, GroupMembers> {
    let mut hosts: BTreeMap<HostId, GroupMembers> = BTreeMap::new();
    for (vm, host) in vm_hosts {
        let members = hosts.entry(host).or_insert(GroupMembers { first: vm, count: 0 });
        members.count += 1;
    }
    hosts
}

/// The hosts in the same failure domains as `hosts`, which anti-affinity VMs prefer to avoid too.
fn same_failure_domain(
    state: &State,
    hosts: &BTreeMap<HostId, GroupMembers>,
) -> Option<BTreeMap<HostId, GroupMembers>> {
    let domain = |host: &HostId| state.hosts.get(host).map(|host| &*host.failure_domain).filter(|it| !it.is_empty());
    let domains: BTreeMap<&str, GroupMembers> =
        hosts.iter().filter_map(|(host, members)| Some((domain(host)?, *members))).collect_map();
    if domains.is_empty() {
        return None;
    }
    let members = |host: &Host| domains.get(&*host.failure_domain).copied();
    Some(state.hosts.iter().filter_map(|(id, host)| Some((*id, members(host)?))).collect())
}

/// For an affinity group that is spread out, keeps only the hosts that run most of its VMs.
fn hosts_for_affinity(affinity: Affinity, mut hosts: BTreeMap<HostId, GroupMembers>) -> BTreeMap<HostId, GroupMembers> {
    let max = hosts.values().map(|members| members.count).max().unwrap_or_default();
    hosts.retain(|_, members| !affinity.is_together() || members.count == max);
    hosts
}

/// A VM whose placement violates a rule of its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffinityViolation {
    pub vm: VmId,
    pub host: HostId,
    pub affinity: Affinity,
    /// The other VM in the violated rule, or `None` if the rule is about hosts.
    pub peer_vm: Option<VmId>,
}

/// The current violations of a group's rules by running VMs.
pub fn find_violations(state: &State, group: AffinityGroupId) -> Vec<AffinityViolation> {
    let Some(group) = state.affinity_groups.get(&group) else { return Vec::new() };
    let running = || {
        let host_of = |id: &VmId| Some((*id, state.vms.get(id)?.permit?.host));
        group.vms.iter().filter_map(host_of)
    };
    let mut violations = Vec::new();
    if group.among_vms != Affinity::None {
        let affinity = group.among_vms;
        let hosts = group_by_host(running());
        let majority_host =
            hosts.iter().rev().max_by_key(|(_, members)| members.count).map(|(host, members)| (*host, members.first));
        for (vm, host) in running() {
            let peer_vm = match affinity.is_together() {
                true => majority_host.filter(|(majority_host, _)| *majority_host != host).map(|(_, peer_vm)| peer_vm),
                false => hosts.get(&host).filter(|members| members.first != vm).map(|members| members.first),
            };
            violations.extend(peer_vm.map(|peer_vm| AffinityViolation { vm, host, affinity, peer_vm: Some(peer_vm) }));
        }
    }
    if group.with_hosts != Affinity::None {
        let affinity = group.with_hosts;
        let misplaced = running().filter(|(_, host)| group.has_host(*host) != affinity.is_together());
        violations.extend(misplaced.map(|(vm, host)| AffinityViolation { vm, host, affinity, peer_vm: None }));
    }
    violations
}
