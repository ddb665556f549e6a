//! Whether the placement rules leave a running VM another host, regardless of free capacity.

use super::affinity::{RuleKind, Rules};
use crate::ids::{HostId, VmId};
use crate::state::{CpuModel, State, Vm};

/// `is_in_hard_group` spares the other VMs a scan of all affinity groups.
pub(crate) fn has_eligible_host(
    state: &State,
    (id, vm): (VmId, &Vm),
    is_in_hard_group: bool,
    mut hosts: impl Iterator<Item = HostId>,
) -> bool {
    let has_labels = state.vm_scheduling.get(&id).is_some_and(|it| !it.labels.is_empty());
    let rules = (is_in_hard_group || has_labels).then(|| Rules::for_vm(state, id));
    let cluster_model = state.cluster_settings.get(&vm.cluster).map(|settings| settings.cpu_model);
    // Without a chosen model, the restart picks one that every host supports.
    let model = [vm.spec.cpu.model].into_iter().chain(cluster_model).find(|model| *model != CpuModel::Cluster);
    hosts.any(|host| {
        state.network_problem(host, &vm.spec).is_none()
            && state.passthrough_conflict(id, &vm.spec.disks, host).is_none()
            && state.processors.get(&host).zip(model).is_none_or(|(processor, model)| processor.supports_model(model))
            && rules.as_ref().is_none_or(|rules| satisfies_hard_rules(state, rules, host))
    })
}

/// VMs that must share a host fail over together, so only anti-affinity to other VMs counts.
fn satisfies_hard_rules(state: &State, rules: &Rules<'_>, host: HostId) -> bool {
    let labels = state.host_labels.get(&host);
    rules.labels.iter().all(|label| labels.is_some_and(|labels| labels.contains(*label)))
        && rules.hard_rule_failure(state, RuleKind::Hosts, host).is_none()
        && !rules.must_avoid(host)
}
