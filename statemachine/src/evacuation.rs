//! How guests leave a host that enters maintenance, and what blocks those that stay.

use crate::ids::VmId;
use crate::reasons;
use crate::state::{AdministrativeState, CpuModel, Desired, Eviction, GuestStatus, Host, State, Vm};
use crate::storage::passthrough::held_passthrough_disk;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvacuationAction {
    /// The guest is live-migrated when a host has capacity.
    Migrate,
    /// The guest is shut down and restarted on another host.
    Restart,
    /// The guest stays, for the given reason, which may require an operator to act.
    Blocked(String),
}

/// How a guest that should be running would leave its host in an evacuation.
pub fn evacuation_action(state: &State, id: VmId, vm: &Vm) -> EvacuationAction {
    let eviction = state.vm_scheduling.get(&id).map(|scheduling| scheduling.eviction).unwrap_or_default();
    let migration_blocker = match vm.observed.map(|observed| observed.status) {
        _ if state.active_migration(id).is_some() => None,
        _ if vm.granted_spec.as_ref().is_some_and(|spec| spec.cpu.model == CpuModel::HostNested) => {
            Some(reasons::evacuation_nested(&vm.name))
        }
        _ if has_local_disk(state, vm) => {
            return EvacuationAction::Blocked(reasons::evacuation_local_disk(&vm.name));
        }
        None | Some(GuestStatus::PoweringUp) => return EvacuationAction::Blocked(reasons::VM_STARTING.to_owned()),
        _ if let Some(device) = state.held_host_device(vm) => Some(reasons::evacuation_host_device(&device, &vm.name)),
        _ if let Some(disk) = held_passthrough_disk(vm) => Some(reasons::evacuation_passthrough(&disk, &vm.name)),
        Some(GuestStatus::Up | GuestStatus::PausedUser) => None,
        Some(_) => Some(reasons::evacuation_paused_on_error(&vm.name)),
    };
    let is_automatic = state.migration_policy(vm).automatic == Some(true);
    let manual_only_reason = || Some(reasons::automatic_migration_disabled(&vm.name));
    match (eviction, migration_blocker.or_else(|| if is_automatic { None } else { manual_only_reason() })) {
        (Eviction::Restart, _) | (Eviction::MigrateOrRestart, Some(_)) => EvacuationAction::Restart,
        (Eviction::Migrate | Eviction::MigrateOrRestart, None) => EvacuationAction::Migrate,
        (Eviction::Migrate, Some(why)) => EvacuationAction::Blocked(why),
    }
}

fn has_local_disk(state: &State, vm: &Vm) -> bool {
    let domains = state.domains_of_disks(vm.granted_spec.iter().flat_map(|spec| crate::storage::disks_of(spec)));
    domains.iter().filter_map(|id| state.domains.get(id)).any(|domain| domain.location.local_host().is_some())
}

/// Whether the guest is shut down to evacuate its host. Its desired state stays running, so it restarts elsewhere.
pub fn needs_evacuation_restart(state: &State, id: VmId, vm: &Vm) -> bool {
    let is_in_maintenance = |host: &Host| host.administrative == AdministrativeState::Maintenance;
    let host = vm.permit.and_then(|permit| state.hosts.get(&permit.host));
    vm.desired == Desired::Running
        && host.is_some_and(is_in_maintenance)
        && evacuation_action(state, id, vm) == EvacuationAction::Restart
}
