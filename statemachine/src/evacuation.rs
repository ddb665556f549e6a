//! How guests leave a host that goes into maintenance, and what keeps those that stay.

use crate::ids::VmId;
use crate::state::{Administrative, CpuModel, Desired, Eviction, GuestStatus, Host, State, Vm};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Departure {
    /// It migrates when there is room.
    Moves,
    /// It shuts down there and starts elsewhere.
    Restarts,
    /// Somebody has to do something; the words say what.
    Stays(String),
}

/// Of a guest that is to run, whose host is being emptied or may be.
pub fn departure(state: &State, id: VmId, vm: &Vm) -> Departure {
    let eviction = state.vm_scheduling.get(&id).map(|scheduling| scheduling.eviction).unwrap_or_default();
    let obstacle = match vm.observed.map(|seen| seen.status) {
        _ if state.moving(id).is_some() => None,
        _ if vm.granted_spec.as_ref().is_some_and(|spec| spec.cpu.model == CpuModel::HostNested) => {
            Some(format!("it has nested virtualization and cannot move: `quorate vm stop {}`", vm.name))
        }
        _ if has_local_disk(state, vm) => {
            return Departure::Stays(format!(
                "it has a disk on a local storage domain, which `quorate vm migrate {}` copies to the new host",
                vm.name
            ));
        }
        None | Some(GuestStatus::PoweringUp) => return Departure::Stays("it is just starting".to_owned()),
        Some(GuestStatus::Up | GuestStatus::PausedUser) => None,
        Some(_) => Some(format!("it stands still by an error, and cannot move: `quorate vm show {}`", vm.name)),
    };
    let by_itself = state.migration_policy(vm).automatic == Some(true);
    let left_to_you = || Some(format!("it is not moved by itself: `quorate vm migrate {}`", vm.name));
    match (eviction, obstacle.or_else(|| if by_itself { None } else { left_to_you() })) {
        (Eviction::Restart, _) | (Eviction::MigrateOrRestart, Some(_)) => Departure::Restarts,
        (Eviction::Migrate | Eviction::MigrateOrRestart, None) => Departure::Moves,
        (Eviction::Migrate, Some(why)) => Departure::Stays(why),
    }
}

fn has_local_disk(state: &State, vm: &Vm) -> bool {
    let domains = state.domains_under(vm.granted_spec.iter().flat_map(|spec| crate::storage::disks_of(spec)));
    domains.iter().filter_map(|id| state.domains.get(id)).any(|domain| domain.place.only_host().is_some())
}

/// Does the guest shut down because its host is emptied? It is wanted all the same, and starts elsewhere.
pub fn is_evicted(state: &State, id: VmId, vm: &Vm) -> bool {
    let leaves = |host: &Host| host.administrative == Administrative::Maintenance;
    let host = vm.permit.and_then(|permit| state.hosts.get(&permit.host));
    vm.desired == Desired::Running && host.is_some_and(leaves) && departure(state, id, vm) == Departure::Restarts
}
