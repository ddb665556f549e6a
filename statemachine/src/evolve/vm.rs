//! Applies VM events: definition, desired state, permits, and the status that hosts report.

use std::sync::Arc;

use super::{BatchPosition, affinity, devices, host, inventory, path_binding, suspension, usage};
use crate::event;
use crate::ids::{Epoch, VmId};
use crate::state::{
    Cpu, Desired, EntryOwner, Exit, ExitReason, FailedShutdown, GuestStatus, MigrationPhase, Observed, Permit,
    RunStrategy, Scope, ShutdownPurpose, State, StopMode, Vm, VmSpec,
};

const RESTART_BACKOFF_LEVEL: u32 = 4;
const DISK_FAULT_BACKOFF_LEVEL: u32 = 6;
const FIRST_RUN_LEVEL: u32 = 8;

pub(super) fn defined(state: &mut State, e: &event::VmDefined, at: BatchPosition) {
    let vm = Vm {
        name: e.name.clone(),
        cluster: e.cluster,
        spec: e.spec.clone(),
        run_strategy: e.run_strategy,
        desired: match e.run_strategy {
            RunStrategy::Always => Desired::Running,
            RunStrategy::Manual | RunStrategy::Halted => Desired::Stopped(StopMode::PowerOff),
        },
        desired_at: at.seq,
        reset_at: None,
        permit: None,
        granted_spec: None,
        observed: None,
        last_exit: None,
        placement: None,
    };
    state.vm_names.insert(e.name.clone(), e.vm);
    state.vms.insert(e.vm, vm);
    inventory::record_creation(state, e.vm, at);
    inventory::assign_disks_to_cluster(state, e.vm, None);
}

pub(super) fn renamed(state: &mut State, e: &event::VmRenamed) {
    if let Some(vm) = state.vms.get(&e.vm) {
        state.vm_names.remove(&vm.name);
        state.vm_names.insert(e.name.clone(), e.vm);
    }
    state.vms.update(&e.vm, |vm| vm.name = e.name.clone());
}

pub(super) fn spec_changed(state: &mut State, e: &event::VmSpecChanged) {
    state.restart_backoffs.remove(&e.vm);
    if state.vms.get(&e.vm).is_some_and(|vm| vm.spec == e.spec) {
        devices::reinsert_media(state, e.vm);
    }
    let old_spec = state.vms.get(&e.vm).map(|vm| vm.spec.clone());
    state.vms.update(&e.vm, |vm| vm.spec = e.spec.clone());
    inventory::assign_disks_to_cluster(state, e.vm, old_spec.as_deref());
    change_media(state, e.vm);
}

/// Applies a media change immediately to a running guest with the same number of drives. Also applies it to a suspended
/// guest, which can resume only if its medium is available, so a wrong one must be fixable beforehand.
fn change_media(state: &mut State, vm: VmId) {
    let Some(stored_vm) = state.vms.get(&vm) else { return };
    let (Some(held_spec), cdroms) = (state.active_or_suspended_spec(&vm, stored_vm), &stored_vm.spec.cdroms) else {
        return;
    };
    if held_spec.cdroms == *cdroms || held_spec.cdroms.len() != cdroms.len() || state.has_run_once_media(vm) {
        return;
    }
    let changed_spec = Arc::new(VmSpec { cdroms: cdroms.clone(), ..VmSpec::clone(held_spec) });
    if stored_vm.granted_spec.is_some() {
        state.update_open_volumes(vm, Some(&changed_spec));
        state.vms.update(&vm, |vm| vm.granted_spec = Some(changed_spec));
    } else {
        suspension::change_spec(state, vm, changed_spec);
    }
}

/// The first event of a run applies the settings to the new permit. A later one only ends the run-once media.
pub(super) fn run_once_changed(state: &mut State, e: &event::VmRunOnceChanged) {
    let is_start = state.run_once.remove(&e.vm).is_none();
    if state.vms.get(&e.vm).is_none_or(|vm| state.active_or_suspended_spec(&e.vm, vm).is_none()) {
        return;
    }
    if !e.settings.is_empty() {
        state.run_once.insert(e.vm, e.settings.clone());
    }
    if let Some(granted) = running_spec(state, e.vm).filter(|_| is_start) {
        let spec = Arc::new(e.settings.applied_to(&granted));
        state.update_open_volumes(e.vm, Some(&spec));
        state.vms.update(&e.vm, |vm| vm.granted_spec = Some(spec));
    }
    change_media(state, e.vm);
}

pub(super) fn run_once_initialized(state: &mut State, e: &event::VmRunOnceInitialized) {
    if state.vms.get(&e.vm).is_none_or(|vm| state.active_or_suspended_spec(&e.vm, vm).is_none()) {
        return;
    }
    if !state.run_once.contains(&e.vm) {
        state.run_once.insert(e.vm, crate::state::RunOnce::default());
    }
    state.vms.update(&e.vm, |vm| {
        if let Some(spec) = vm.granted_spec.as_mut().map(Arc::make_mut) {
            spec.first_boot = e.first_boot.as_deref().cloned();
            spec.names_cards = e.names_nics;
            spec.unattend.clone_from(&e.unattend);
            e.extras.clone().apply_to(spec);
        }
    });
}

/// Ends the run-once settings of a guest that is neither running nor suspended any more.
pub(super) fn end_run_once(state: &mut State, vm: VmId) {
    if state.vms.get(&vm).is_none_or(|stored_vm| state.active_or_suspended_spec(&vm, stored_vm).is_none()) {
        state.run_once.remove(&vm);
    }
}

pub(super) fn deleted(state: &mut State, e: &event::VmDeleted) {
    state.update_open_volumes(e.vm, None);
    state.index_permit(e.vm, None);
    if let Some(vm) = state.vms.remove(&e.vm) {
        state.vm_names.remove(&vm.name);
        state.remove_owned_by(EntryOwner::Vm(&e.vm));
        state.annotations.remove(&crate::state::AnnotatedObject::Vm(e.vm));
        state.retain_roles(|_, scope| scope != Scope::Vm(e.vm));
        affinity::remove_vm(state, e.vm);
        super::backup::remove_vm(state, e.vm);
        super::drill::remove_vm(state, e.vm);
        state.vm_imports.remove(&e.vm);
    }
}

pub(super) fn import_progressed(state: &mut State, e: &event::VmImportProgressed, at: BatchPosition) {
    state.vm_imports.update(&e.vm, |record| {
        (record.revision, record.changed_ms) = (e.revision, at.at_ms);
        (record.progress, record.summary) = (e.progress.clone(), e.summary.clone());
    });
}

pub(super) fn desired_changed(state: &mut State, e: &event::VmDesiredChanged, at: BatchPosition) {
    state.reboots.remove(&e.vm);
    state.shutdown_options.remove(&e.vm);
    state.failed_shutdowns.remove(&e.vm);
    state.restart_backoffs.remove(&e.vm);
    state.vms.update(&e.vm, |vm| {
        vm.desired = e.desired;
        vm.desired_at = at.seq;
    });
}

pub(super) fn run_strategy_changed(state: &mut State, e: &event::VmRunStrategyChanged) {
    state.vms.update(&e.vm, |vm| vm.run_strategy = e.run_strategy);
    // The late completion of an earlier shutdown must not override this choice.
    if state.failed_shutdowns.get(&e.vm).is_some_and(|failed| failed.purpose == ShutdownPurpose::Halt) {
        state.failed_shutdowns.update(&e.vm, |failed| failed.purpose = ShutdownPurpose::Stop);
    }
}

pub(super) fn shutdown_timed_out(state: &mut State, e: &event::VmShutdownTimedOut, at: BatchPosition) {
    host::record_report_counter(state, e.host, e.counter);
    // An evacuation does not change the desired state.
    if e.purpose != ShutdownPurpose::Evacuation {
        desired_changed(state, &event::VmDesiredChanged { vm: e.vm, desired: crate::state::Desired::Running }, at);
    }
    // A host skips a reset that a stop has overtaken, and must not catch up on it now.
    state.vms.update(&e.vm, |vm| vm.reset_at = None);
    let failed = FailedShutdown { purpose: e.purpose, timeout_ms: e.timeout_ms, at: at.seq, at_ms: at.at_ms };
    state.failed_shutdowns.insert(e.vm, failed);
}

pub(super) fn permit_granted(state: &mut State, e: &event::VmPermitGranted, at: BatchPosition) {
    let epoch = Epoch::from(at.seq);
    // A new placement supersedes any failback.
    state.evacuees.remove(&e.vm);
    let resumed_spec = suspension::start_resume(state, e.vm, epoch);
    let is_resume = resumed_spec.is_some();
    let Some(spec) = resumed_spec.or_else(|| spec_with_resolved_cpu(state, e.vm)) else { return };
    if !is_resume {
        inventory::record_start(state, e.vm, at);
    }
    path_binding::initialize(state, e.vm);
    state.update_open_volumes(e.vm, Some(&spec));
    state.index_permit(e.vm, Some(e.host));
    state.vms.update(&e.vm, |vm| {
        vm.permit = Some(Permit { epoch, host: e.host, boot: e.boot, release: e.release });
        vm.granted_spec = Some(spec.clone());
        vm.observed = None;
    });
    usage::allocate(state, e.host, &spec);
}

pub(super) fn permit_changed(state: &mut State, e: &event::VmPermitChanged) {
    host::record_report_counter(state, e.host, e.counter);
    state.vms.update(&e.vm, |vm| {
        let Some(permit) = vm.permit.as_mut().filter(|permit| permit.epoch == e.epoch) else { return };
        permit.release = e.release;
        // The HA settings of the definition are in effect now, so they no longer count as a pending change.
        if let Some(granted) = vm.granted_spec.as_mut().filter(|_| vm.spec.release_class() == e.release) {
            let granted = Arc::make_mut(granted);
            granted.highly_available = vm.spec.highly_available;
            granted.release = vm.spec.release;
        }
    });
}

/// The spec for a guest that starts now: its definition, with the CPU model resolved for its cluster.
fn spec_with_resolved_cpu(state: &State, vm: VmId) -> Option<Arc<VmSpec>> {
    let Vm { cluster, spec, .. } = state.vms.get(&vm)?;
    let model = state.resolved_cpu_model(*cluster, spec.cpu.model);
    if model == spec.cpu.model {
        return Some(spec.clone());
    }
    Some(Arc::new(VmSpec { cpu: Cpu { model, ..spec.cpu }, ..VmSpec::clone(spec) }))
}

/// The spec with which the permit was granted.
pub(super) fn running_spec(state: &State, vm: VmId) -> Option<Arc<VmSpec>> {
    state.vms.get(&vm)?.granted_spec.clone()
}

pub(super) fn permit_released(state: &mut State, e: &event::VmPermitReleased) {
    let permit = state.vms.get(&e.vm).and_then(|vm| vm.permit);
    let Some(permit) = permit.filter(|permit| permit.epoch == e.epoch) else { return };
    if let Some(spec) = running_spec(state, e.vm) {
        usage::release(state, permit.host, &spec);
    }
    state.update_open_volumes(e.vm, None);
    state.index_permit(e.vm, None);
    state.vms.update(&e.vm, |vm| {
        vm.permit = None;
        vm.granted_spec = None;
        vm.observed = None;
    });
    state.pinnings.remove(&(permit.host, e.vm));
    state.remove_owned_by(EntryOwner::Permit(&e.vm));
    if state.suspensions.get(&e.vm).is_some_and(|it| it.epoch() == Some(e.epoch)) {
        state.suspensions.remove(&e.vm);
    }
    end_run_once(state, e.vm);
}

pub(super) fn observed_status(state: &mut State, e: &event::VmObservedStatus, at: BatchPosition) {
    host::record_report_counter(state, e.host, e.counter);
    if e.status != GuestStatus::PoweringUp {
        let committed_phase = MigrationPhase::Committed { epoch: e.epoch };
        if state.migrations.get(&e.vm).is_some_and(|migration| migration.phase == committed_phase) {
            state.migrations.remove(&e.vm);
        }
        if suspension::resuming_guest_file(state, e.vm, e.epoch).is_some() {
            state.suspensions.remove(&e.vm);
        }
        record_first_run(state, e.vm, at);
    }
    state.vms.update(&e.vm, |vm| {
        vm.observed = Some(Observed { epoch: e.epoch, host: e.host, status: e.status, at: at.seq });
    });
}

fn record_first_run(state: &mut State, vm: VmId, at: BatchPosition) {
    let has_variables = running_spec(state, vm).is_some_and(|spec| spec.machine.has_uefi_variables());
    if has_variables && state.feature_level() >= FIRST_RUN_LEVEL && !state.uefi_first_runs.contains(&vm) {
        state.uefi_first_runs.insert(vm, at.seq);
    }
}

pub(super) fn observed_exit(state: &mut State, e: &event::VmObservedExit, at: BatchPosition) {
    // An exit caused by a host failure is not the guest's fault, and was not reported by that host.
    if !matches!(e.reason, ExitReason::HostRebooted | ExitReason::HostGone | ExitReason::HostFenced) {
        record_restart_backoff(state, e, at);
        host::record_report_counter(state, e.host, e.counter);
    }
    if e.reason == ExitReason::StartFailed {
        suspension::cancel_resume(state, e.vm, e.epoch);
    }
    let exit = Exit { epoch: e.epoch, host: e.host, reason: e.reason, detail: e.detail.clone(), at: at.seq };
    state.vms.update(&e.vm, |vm| {
        vm.observed = None;
        vm.last_exit = Some(exit);
    });
}

/// An unexpected exit increases the restart backoff.
fn record_restart_backoff(state: &mut State, exit: &event::VmObservedExit, at: BatchPosition) {
    let should_run = state.vms.get(&exit.vm).is_some_and(|vm| vm.desired == Desired::Running);
    if state.feature_level() < RESTART_BACKOFF_LEVEL || !should_run || state.host_shutdowns.contains(&exit.host) {
        return;
    }
    let backoff = state.restart_backoffs.get(&exit.vm).cloned().unwrap_or_default();
    // Its storage may be accessible from another host.
    let lost_storage = state.feature_level() >= DISK_FAULT_BACKOFF_LEVEL && state.disk_faults.contains(&exit.vm);
    let failed_on = (lost_storage || exit.reason == ExitReason::StartFailed).then_some(exit.host);
    state.restart_backoffs.insert(exit.vm, backoff.record_failure(at.at_ms, failed_on));
}

pub(super) fn observed_guest(state: &mut State, e: &event::VmObservedGuest) {
    host::record_report_counter(state, e.host, e.counter);
    state.guests.insert(e.vm, e.facts.clone());
}
