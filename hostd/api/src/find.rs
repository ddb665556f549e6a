//! Lookup of hosts, VMs, clusters and affinity groups by name or id. Names take precedence, because users type names
//! and a host may be named `7`.

use std::sync::Arc;

use statemachine::rejection::EntityKind;
use statemachine::state::Directory;
use statemachine::{AffinityGroupId, ClusterId, DataCenterId, HostId, Rejection, State, VmId, names};

const ECHOED_NAME_MAX_CHARS: usize = 64;

pub fn host(state: &State, text: &str) -> Result<HostId, Rejection> {
    if let Some((id, _)) = state.host_by_name(text) {
        return Ok(id);
    }
    match text.parse::<HostId>() {
        Ok(id) if state.hosts.contains(&id) => Ok(id),
        _ => Err(Rejection::NotFound { noun: EntityKind::Host, name: truncate_name(text) }),
    }
}

pub fn vm(state: &State, text: &str) -> Result<VmId, Rejection> {
    // Names are stored normalized; ids have only one form.
    if let Some((id, _)) = state.vm_by_name(text).or_else(|| state.vm_by_name(&names::to_nfc(text))) {
        return Ok(id);
    }
    match text.parse::<VmId>() {
        Ok(id) if state.vms.contains(&id) => Ok(id),
        _ => Err(vm_not_found(text)),
    }
}

/// The not-found error, which is also returned for a VM that the caller may not see.
pub fn vm_not_found(text: &str) -> Rejection {
    Rejection::NotFound { noun: EntityKind::Vm, name: truncate_name(text) }
}

pub fn directory(state: &State, text: &str) -> Result<Arc<Directory>, Rejection> {
    state
        .directories
        .get(text)
        .cloned()
        .ok_or_else(|| Rejection::NotFound { noun: EntityKind::Directory, name: truncate_name(text) })
}

pub fn cluster(state: &State, text: &str) -> Result<ClusterId, Rejection> {
    let name = names::to_nfc(&text.to_lowercase());
    if let Some((id, _)) = state.clusters.iter().find(|(_, cluster)| cluster.name.to_lowercase() == name) {
        return Ok(*id);
    }
    match text.parse().map(ClusterId) {
        Ok(id) if state.clusters.contains(&id) => Ok(id),
        _ => Err(cluster_not_found(text)),
    }
}

/// The not-found error, which is also returned for a cluster that the caller may not see.
pub fn cluster_not_found(text: &str) -> Rejection {
    Rejection::NotFound { noun: EntityKind::Cluster, name: truncate_name(text) }
}

pub fn data_center(state: &State, text: &str) -> Result<DataCenterId, Rejection> {
    let name = names::to_nfc(&text.to_lowercase());
    let by_name = state.data_centers.iter().find(|(_, it)| it.name.to_lowercase() == name).map(|(id, _)| *id);
    let by_id = || text.parse().ok().filter(|id| state.data_centers.contains(id));
    by_name
        .or_else(by_id)
        .ok_or_else(|| Rejection::NotFound { noun: EntityKind::DataCenter, name: truncate_name(text) })
}

pub fn affinity_group(state: &State, text: &str) -> Result<AffinityGroupId, Rejection> {
    if let Some((id, _)) = state.affinity_groups.iter().find(|(_, group)| group.name == text) {
        return Ok(*id);
    }
    match text.parse::<AffinityGroupId>() {
        Ok(id) if state.affinity_groups.contains(&id) => Ok(id),
        _ => Err(Rejection::NotFound { noun: EntityKind::AffinityGroup, name: truncate_name(text) }),
    }
}

/// Sanitizes input that is echoed in an error: truncates it to the length of a name and removes control characters.
pub(crate) fn truncate_name(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(ECHOED_NAME_MAX_CHARS).collect()
}
