//! Removes deleted VMs and hosts from affinity groups.

use crate::ids::{AffinityGroupId, HostId, VmId};
use crate::mutant::SiteMutant;
use crate::state::{AffinityGroup, State};

pub(super) fn remove_vm(state: &mut State, vm: VmId) {
    for group in groups_where(state, |group| group.has_vm(vm) && !SiteMutant::DeletedVmStaysInGroup.is_on()) {
        state.affinity_groups.update(&group, |group| group.vms.retain(|it| *it != vm));
    }
}

pub(super) fn remove_host(state: &mut State, host: HostId) {
    for group in groups_where(state, |group| group.has_host(host)) {
        state.affinity_groups.update(&group, |group| group.hosts.retain(|it| *it != host));
    }
}

fn groups_where(state: &State, predicate: impl Fn(&AffinityGroup) -> bool) -> Vec<AffinityGroupId> {
    state.affinity_groups.iter().filter(|(_, group)| predicate(group)).map(|(id, _)| *id).collect()
}
