//! Applies migration events. During a migration, the guest's resources are allocated on both hosts.

use super::vm::running_spec;
use super::{BatchPosition, host, network, path_binding, usage};
use crate::event;
use crate::ids::{Epoch, VmId};
use crate::state::{AdministrativeState, Evacuee, Migration, MigrationPhase, Permit, State};

const FAILBACK_LEVEL: u32 = 5;

pub(super) fn started(state: &mut State, e: &event::MigrationStarted, at: BatchPosition) {
    let migration = Migration {
        id: at.seq.into(),
        epoch: e.epoch,
        from: e.from,
        to: e.to,
        to_boot: e.to_boot,
        phase: MigrationPhase::Moving,
        progress: None,
    };
    state.migrations.insert(e.vm, migration);
    state.vms.update(&e.vm, |vm| vm.placement = Some(e.explanation.clone()));
    if let Some(spec) = running_spec(state, e.vm) {
        usage::allocate(state, e.to, &spec);
    }
}

pub(super) fn progressed(state: &mut State, e: &event::MigrationProgressed) {
    host::record_report_counter(state, e.host, e.counter);
    state.migrations.update(&e.vm, |migration| migration.progress = Some(e.progress));
}

pub(super) fn committed(state: &mut State, e: &event::MigrationCommitted, at: BatchPosition) {
    let epoch = Epoch::from(at.seq);
    host::record_report_counter(state, e.to, e.counter);
    path_binding::migrated(state, e.vm, e.to);
    state.index_permit(e.vm, Some(e.to));
    state.vms.update(&e.vm, |vm| {
        vm.permit = Some(Permit { epoch, host: e.to, boot: e.boot, release: e.release });
        vm.observed = None;
    });
    state.migrations.update(&e.vm, |migration| migration.phase = MigrationPhase::Committed { epoch });
    update_evacuee(state, e);
    network::record_former_gateway(state, e);
    state.pinnings.remove(&(e.from, e.vm));
    if let Some(spec) = running_spec(state, e.vm) {
        usage::release(state, e.from, &spec);
    }
}

/// Tracks where an evacuated guest came from. After a second evacuation it still belongs to the first host.
fn update_evacuee(state: &mut State, e: &event::MigrationCommitted) {
    let in_maintenance =
        |host| state.hosts.get(host).is_some_and(|it| it.administrative == AdministrativeState::Maintenance);
    let is_evacuating = in_maintenance(&e.from) || state.host_shutdowns.contains(&e.from);
    let original_host = state.evacuees.get(&e.vm).map(|evacuee| evacuee.from);
    if !is_evacuating || original_host == Some(e.to) {
        state.evacuees.remove(&e.vm);
    } else if original_host.is_none() && state.feature_level() >= FAILBACK_LEVEL {
        state.evacuees.insert(e.vm, Evacuee { from: e.from, is_failback_requested: false });
    }
}

pub(super) fn failback_requested(state: &mut State, e: &event::HostGuestsCalledBack) {
    let evacuated_vms: Vec<VmId> =
        state.evacuees.iter().filter(|(_, it)| it.from == e.host).map(|(vm, _)| *vm).collect();
    for vm in evacuated_vms {
        state.evacuees.update(&vm, |evacuee| evacuee.is_failback_requested = true);
    }
}

pub(super) fn aborted(state: &mut State, e: &event::MigrationAborted) {
    if let Some(spec) = running_spec(state, e.vm).filter(|_| state.active_migration(e.vm).is_some()) {
        usage::release(state, e.to, &spec);
        state.pinnings.remove(&(e.to, e.vm));
    }
    state.migrations.remove(&e.vm);
}
