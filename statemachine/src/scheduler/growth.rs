//! Whether a running guest can grow on its host.

use std::sync::Arc;

use super::{Candidate, PlacementQuery, affinity, failover_shortage, filters};
use crate::evolve::usage;
use crate::ids::VmId;
use crate::reasons;
use crate::state::{State, Vm, VmSpec};

/// Why the guest's host lacks the capacity for `grown`. Only the resources that grow are checked, so that a host above
/// its vCPU limit can still provide memory.
pub(crate) fn growth_failure(state: &State, id: VmId, grown: &VmSpec) -> Option<String> {
    let stored_vm = state.vms.get(&id)?;
    let (host, running) = (stored_vm.permit?.host, stored_vm.granted_spec.as_deref()?);
    let mut without_guest = state.clone();
    usage::release(&mut without_guest, host, running);
    let vm = Vm { granted_spec: Some(Arc::new(grown.clone())), ..stored_vm.clone() };
    let query = PlacementQuery {
        state: &without_guest,
        cluster: state.clusters.get(&stored_vm.cluster)?,
        id,
        vm: &vm,
        pinned_host: None,
        preflight_failures: &[],
        affinity: affinity::Rules::for_vm(state, id),
        cpu_model: grown.cpu.model,
    };
    let candidate = Candidate { id: host, host: without_guest.hosts.get(&host)? };
    let shortage_at = |size: &VmSpec| {
        let mut resized_state = without_guest.clone();
        usage::allocate(&mut resized_state, host, size);
        // The reservation reads the definitions of HA guests, and this one already has the increase.
        let spec =
            Arc::new(VmSpec { vcpus: size.vcpus, memory_mib: size.memory_mib, ..VmSpec::clone(&stored_vm.spec) });
        resized_state.vms.insert(id, Vm { spec, granted_spec: Some(Arc::new(size.clone())), ..stored_vm.clone() });
        failover_shortage(&resized_state, stored_vm.cluster).map_or(0, |found_shortage| found_shortage.total_unplaced)
    };
    filters::first_growth_failure(&query, &candidate, running).or_else(|| {
        let has_reservation =
            state.cluster_options.get(&stored_vm.cluster).is_some_and(|options| options.ha_reservation);
        (has_reservation && shortage_at(grown) > shortage_at(running)).then(|| reasons::HOST_RESERVED_FOR_HA.to_owned())
    })
}

/// Whether the definition has more vCPUs or memory than any host of its cluster could provide without other guests.
pub fn exceeds_every_host(state: &State, vm: &Vm) -> bool {
    let Some(cluster) = state.clusters.get(&vm.cluster) else { return false };
    state.hosts.values().filter(|host| host.cluster == vm.cluster && !host.is_witness()).all(|host| {
        vm.spec.vcpus > host.facts.capacity.cpu_threads
            || state.allocated_mib(&vm.spec) > filters::memory_limit_mib(host, &cluster.scheduling)
    })
}
