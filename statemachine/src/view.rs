//! Statuses that users see, with oVirt's names. Each is folded from facts; none is an event, so none
//! can be stale.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{HostId, VmId};
use crate::mutant::{self, Mutant};
use crate::state::{
    AdministrativeState, Desired, GuestStatus, Host, Liveness, MigrationPhase, PowerSavingPhase, State,
    SuspensionPhase, Vm,
};

/// The subset of oVirt's `VDSStatus` that Quorate uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum HostStatus {
    Initializing,
    Up,
    PreparingForMaintenance,
    Maintenance,
    Connecting,
    NonResponsive,
    /// The host cannot reach a required storage domain that other hosts can.
    NonOperational,
}

/// The subset of oVirt's `VMStatus` that Quorate uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum VmStatus {
    Down,
    WaitForLaunch,
    PoweringUp,
    Up,
    Paused,
    PoweringDown,
    /// Migrating, and still running on the source.
    MigratingFrom,
    /// The target holds the permit, and has not reported the guest as running yet.
    MigratingTo,
    /// Being suspended to disk.
    SavingState,
    /// Suspended to a file on its host.
    Suspended,
    /// Resuming from a suspend.
    RestoringState,
    /// The host is unreachable, and the guest may be running.
    Unknown,
}

impl std::fmt::Display for HostStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, f)
    }
}

impl std::fmt::Display for VmStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, f)
    }
}

pub fn host_status(host: &Host) -> HostStatus {
    match (host.liveness, host.administrative) {
        (Liveness::Unreachable, _) => HostStatus::NonResponsive,
        (Liveness::Suspected, _) => HostStatus::Connecting,
        (Liveness::New, _) => HostStatus::Initializing,
        (Liveness::Alive, AdministrativeState::Active) => HostStatus::Up,
        (Liveness::Alive, AdministrativeState::Maintenance) if host.usage.vms > 0 => {
            HostStatus::PreparingForMaintenance
        }
        (Liveness::Alive, AdministrativeState::Maintenance) => HostStatus::Maintenance,
    }
}

/// Like [`host_status`], except that a host that is off to save power has not failed.
pub fn host_status_in(state: &State, id: HostId, host: &Host) -> HostStatus {
    if state.is_saving_power(id) { HostStatus::Maintenance } else { host_status(host) }
}

pub fn vm_status(state: &State, id: VmId, vm: &Vm) -> VmStatus {
    let suspension = state.suspensions.get(&id).map(|suspension| &suspension.phase);
    let Some(permit) = vm.permit else {
        return match vm.desired {
            Desired::Running => VmStatus::WaitForLaunch,
            Desired::Stopped(_) if suspension.is_some() => VmStatus::Suspended,
            Desired::Stopped(_) => VmStatus::Down,
        };
    };
    if state.hosts.get(&permit.host).is_none_or(|host| host.liveness == Liveness::Unreachable) {
        return VmStatus::Unknown;
    }
    match (state.migrations.get(&id).map(|migration| migration.phase), vm.observed) {
        (Some(MigrationPhase::Moving), _) => return VmStatus::MigratingFrom,
        (Some(MigrationPhase::Committed { .. }), None) => return VmStatus::MigratingTo,
        _ => {}
    }
    match suspension {
        Some(SuspensionPhase::Saving { .. }) => return VmStatus::SavingState,
        Some(SuspensionPhase::Resuming { .. }) => return VmStatus::RestoringState,
        Some(SuspensionPhase::Suspended(_)) | None => {}
    }
    match (vm.observed.map(|observed| observed.status), vm.desired) {
        (Some(GuestStatus::PausedLease | GuestStatus::PausedIo | GuestStatus::PausedUser), _) => VmStatus::Paused,
        (_, Desired::Stopped(_)) | (Some(GuestStatus::PoweringDown), _) => VmStatus::PoweringDown,
        (None, Desired::Running) => VmStatus::WaitForLaunch,
        (Some(GuestStatus::PoweringUp), Desired::Running) => VmStatus::PoweringUp,
        (Some(GuestStatus::Up), Desired::Running) => VmStatus::Up,
    }
}

/// Whether the host is responding, and is not shutting down or being powered off to save power.
pub fn is_up(state: &State, id: HostId) -> bool {
    state.hosts.get(&id).is_some_and(|host| host.liveness == Liveness::Alive)
        && !state.host_shutdowns.contains(&id)
        && state.power_saving_phase(id) != Some(PowerSavingPhase::Off)
}

pub fn is_spm_eligible(host: &Host) -> bool {
    let has_storage = !host.is_witness() || mutant::is_on(Mutant::WitnessManagesStorage);
    host_status(host) == HostStatus::Up && host.spm_priority >= 0 && has_storage
}
