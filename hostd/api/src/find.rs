//! Hosts, VMs, clusters and affinity groups by name or id. A name wins: it is what people type, and a host may well be called `7`.

use std::sync::Arc;

use statemachine::rejection::Noun;
use statemachine::state::Directory;
use statemachine::{AffinityGroupId, ClusterId, HostId, Rejection, State, VmId, names};

pub fn host(state: &State, text: &str) -> Result<HostId, Rejection> {
    if let Some((id, _)) = state.host_by_name(text) {
        return Ok(id);
    }
    match text.parse::<HostId>() {
        Ok(id) if state.hosts.contains(&id) => Ok(id),
        _ => Err(Rejection::NotFound { noun: Noun::Host, name: shortened(text) }),
    }
}

pub fn vm(state: &State, text: &str) -> Result<VmId, Rejection> {
    // Names are kept in their normal form, and ids have no other.
    if let Some((id, _)) = state.vm_by_name(text).or_else(|| state.vm_by_name(&names::normal(text))) {
        return Ok(id);
    }
    match text.parse::<VmId>() {
        Ok(id) if state.vms.contains(&id) => Ok(id),
        _ => Err(no_vm(text)),
    }
}

/// Also what somebody is told of a VM that they may not see.
pub fn no_vm(text: &str) -> Rejection {
    Rejection::NotFound { noun: Noun::Vm, name: shortened(text) }
}

pub fn directory(state: &State, text: &str) -> Result<Arc<Directory>, Rejection> {
    state
        .directories
        .get(text)
        .cloned()
        .ok_or_else(|| Rejection::NotFound { noun: Noun::Directory, name: shortened(text) })
}

pub fn cluster(state: &State, text: &str) -> Result<ClusterId, Rejection> {
    if let Some((id, _)) = state.clusters.iter().find(|(_, cluster)| cluster.name == text) {
        return Ok(*id);
    }
    match text.parse().map(ClusterId) {
        Ok(id) if state.clusters.contains(&id) => Ok(id),
        _ => Err(Rejection::NotFound { noun: Noun::Cluster, name: shortened(text) }),
    }
}

pub fn affinity_group(state: &State, text: &str) -> Result<AffinityGroupId, Rejection> {
    if let Some((id, _)) = state.affinity_groups.iter().find(|(_, group)| group.name == text) {
        return Ok(*id);
    }
    match text.parse::<AffinityGroupId>() {
        Ok(id) if state.affinity_groups.contains(&id) => Ok(id),
        _ => Err(Rejection::NotFound { noun: Noun::AffinityGroup, name: shortened(text) }),
    }
}

/// What was asked for goes back in an error; not more of it than a name may have, and nothing that moves a cursor.
pub(crate) fn shortened(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(64).collect()
}
