//! The topology reports of hosts, and the booking of host CPUs and NUMA nodes for a placed guest (ADR 46).

use std::collections::BTreeSet;

use super::context::wrong_state;
use super::{Context, Decided, validate};
use crate::event::{Event, HostTopologyReported, VmPinned};
use crate::ids::{BootId, HostId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::scheduler::FreeTopology;
use crate::state::{HostTopology, Vm};

pub(super) fn report_topology(
    context: &Context<'_>,
    host: HostId,
    boot: BootId,
    topology: &HostTopology,
) -> Result<Decided, Rejection> {
    if context.host(host)?.facts.boot != boot {
        return Err(Rejection::StaleReport);
    }
    let cores = || topology.nodes.iter().flat_map(|node| &node.cores);
    let is_valid = are_distinct_below(topology.nodes.iter().map(|node| node.id), HostTopology::MAX_NODES)
        && are_distinct_below(cores().flatten().copied(), HostTopology::MAX_CPUS)
        && !cores().any(Vec::is_empty);
    if !is_valid {
        return Err(validate::invalid("topology", reasons::HOST_TOPOLOGY_INVALID));
    }
    if context.state.topologies.get(&host) == Some(topology) {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(HostTopologyReported { host, topology: topology.clone() }))
}

fn are_distinct_below(mut ids: impl Iterator<Item = u16>, limit: u16) -> bool {
    let mut seen = BTreeSet::new();
    ids.all(|id| id < limit && seen.insert(id))
}

/// The booking on the host that the scheduler has chosen. `None` for a guest that needs none.
pub(super) fn reserve_pinning(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    host: HostId,
) -> Result<Option<Event>, Rejection> {
    let spec = stored_vm.granted_spec.as_ref().unwrap_or(&stored_vm.spec);
    if !spec.needs_pinning() {
        return Ok(None);
    }
    let policy = &context.cluster(context.host(host)?.cluster)?.scheduling;
    let pinning = FreeTopology::on_host(context.state, host, policy)
        .fit(spec)
        .map_err(|why| wrong_state(stored_vm, why.to_string()))?;
    Ok(Some(VmPinned { vm, host, pinning }.into()))
}
