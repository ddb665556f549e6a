//! Host resource accounting: the allocations of guests that run on a host or migrate to it (R3).

use crate::ids::{HostId, VmId};
use crate::state::{ExplicitGuarantees, HostUsage, Migration, State, Vm, VmSpec};

pub(crate) fn allocate(state: &mut State, host: HostId, spec: &VmSpec) {
    let memory_mib = state.allocated_mib(spec);
    state.hosts.update(&host, |host| {
        host.usage.vcpus += spec.vcpus;
        host.usage.memory_mib += memory_mib;
        host.usage.vms += 1;
    });
    account_guarantee(state, host, spec, u64::saturating_add);
}

pub(crate) fn release(state: &mut State, host: HostId, spec: &VmSpec) {
    let memory_mib = state.allocated_mib(spec);
    state.hosts.update(&host, |host| {
        host.usage.vcpus = host.usage.vcpus.saturating_sub(spec.vcpus);
        host.usage.memory_mib = host.usage.memory_mib.saturating_sub(memory_mib);
        host.usage.vms = host.usage.vms.saturating_sub(1);
    });
    account_guarantee(state, host, spec, u64::saturating_sub);
}

/// A host without explicit guarantees has no entry, so the state of a site that does not use them is unchanged.
fn account_guarantee(state: &mut State, host: HostId, spec: &VmSpec, apply: fn(u64, u64) -> u64) {
    let (before, guest) = (state.explicit_guarantees_on(host), ExplicitGuarantees::for_spec(state, spec));
    let after = ExplicitGuarantees {
        memory_mib: apply(before.memory_mib, guest.memory_mib),
        guaranteed_mib: apply(before.guaranteed_mib, guest.guaranteed_mib),
    };
    match after == ExplicitGuarantees::default() {
        true => drop(state.explicit_guarantees.remove(&host)),
        false => state.explicit_guarantees.insert(host, after),
    }
}

/// Recomputes all allocations, because the accounting rules depend on the feature level.
pub(super) fn recompute(state: &mut State) {
    let running_allocation = |(_, vm): (_, &Vm)| Some((vm.permit?.host, vm.granted_spec.clone()?));
    let incoming_allocation =
        |(vm, migration): (VmId, &Migration)| Some((migration.to, state.vms.get(&vm)?.granted_spec.clone()?));
    let allocations = state
        .vms
        .iter()
        .filter_map(running_allocation)
        .chain(state.active_migrations().filter_map(incoming_allocation))
        .collect::<Vec<_>>();
    for host in state.hosts.iter().map(|(id, _)| *id).collect::<Vec<_>>() {
        state.hosts.update(&host, |host| host.usage = HostUsage::default());
        state.explicit_guarantees.remove(&host);
    }
    for (host, spec) in allocations {
        allocate(state, host, &spec);
    }
}
