//! The import record of a VM, and the hold that keeps the VM from running on both sites (ADR 81).

use std::collections::BTreeSet;

use super::context::wrong_state;
use super::storage::attach;
use super::table::command_table;
use super::{Context, Decided, validate, vm};
use crate::command::VmImportCommand;
use crate::event::{Event, SiteImportRunRequested, VmImportChanged, VmImportProgressed, VmImportRemoved};
use crate::ids::VmId;
use crate::mutant::SiteMutant;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Desired, RunStrategy, State, Vm, VmImportPhase, VmImportRecord, VmSpec};
use crate::storage::{DiskId, Job, JobKind, JobStep, StepEffect};

const NAME_MAX_BYTES: usize = 255;

command_table! {
    pub(super) fn dispatch(context: &Context<'_>, &VmImportCommand) -> Result<Decided, Rejection>;

    Set { vm, name, source, phase, progress, summary, revision }: level 13, role Admin
        => set(context.state, *vm, VmImportRecord {
            name: name.clone(),
            source: source.clone(),
            phase: *phase,
            revision: revision.saturating_add(1),
            progress: progress.clone(),
            summary: summary.clone(),
            changed_ms: context.stamp.at_ms,
        });
    Remove { vm, force }: level 13, role Admin => remove(context.state, *vm, *force);
    AuditRun { source, source_user, step }: level 13, role Admin => audit_run(source, source_user, step);
}

fn set(state: &State, vm: VmId, record: VmImportRecord) -> Result<Decided, Rejection> {
    validate::text("name", &record.name, NAME_MAX_BYTES)?;
    check_source(&record.source)?;
    validate::text("summary", &record.summary, VmImportRecord::SUMMARY_MAX_BYTES)?;
    if record.progress.len() > VmImportRecord::PROGRESS_MAX_BYTES {
        let why = reasons::text_too_long(&record.progress.len(), &VmImportRecord::PROGRESS_MAX_BYTES);
        return Err(validate::invalid("progress", why));
    }
    let before = state.vm_imports.get(&vm);
    let revision = before.map_or(0, |it| it.revision);
    if record.revision != revision + 1 {
        return Err(reject(state, vm, &record, reasons::import_revision_stale(&revision)));
    }
    match before {
        None => check_new(state, vm, &record)?,
        Some(before) if before.source != record.source => {
            return Err(reject(state, vm, before, reasons::import_source_differs(&before.source)));
        }
        Some(before) if before.phase != record.phase => check_phase_change(state, vm, before, record.phase)?,
        Some(before) if before.name == record.name => {
            let VmImportRecord { revision, progress, summary, .. } = record;
            return Ok(Decided::one(VmImportProgressed { vm, revision, progress, summary }));
        }
        Some(_) => {}
    }
    Ok(Decided::one(VmImportChanged { vm, record }))
}

fn check_source(source: &str) -> Result<(), Rejection> {
    validate::text("source", source, VmImportRecord::SOURCE_MAX_BYTES)?;
    if source.is_empty() || source.contains(char::is_whitespace) {
        return Err(validate::invalid("source", reasons::IMPORT_SOURCE_INVALID));
    }
    Ok(())
}

/// The importer overwrites the disks of a VM that has a record, so an existing VM never gets one.
fn check_new(state: &State, vm: VmId, record: &VmImportRecord) -> Result<(), Rejection> {
    if vm.0.is_nil() || vm.0.is_max() {
        Err(validate::invalid("id", reasons::ID_RESERVED))
    } else if record.phase != VmImportPhase::Creating {
        Err(reject(state, vm, record, reasons::IMPORT_NEEDS_CREATING))
    } else if state.vms.contains(&vm) || state.replicas.contains(&vm) {
        Err(reject(state, vm, record, reasons::IMPORT_ID_IN_USE))
    } else if state.vm_imports.len() >= vm::VMS_MAX {
        Err(validate::invalid("VM", reasons::too_many_imports(&vm::VMS_MAX)))
    } else {
        Ok(())
    }
}

fn check_phase_change(state: &State, vm: VmId, before: &VmImportRecord, next: VmImportPhase) -> Result<(), Rejection> {
    if !before.phase.can_change_to(next) {
        return Err(reject(state, vm, before, reasons::import_phase_change(&before.phase.name(), &next.name())));
    }
    match (state.vms.get(&vm), next) {
        (None, VmImportPhase::CuttingOver | VmImportPhase::Moved) => {
            Err(reject(state, vm, before, reasons::IMPORT_NEEDS_VM))
        }
        (Some(stored_vm), VmImportPhase::Moved) => attach::check_idle(state, vm, stored_vm),
        (Some(stored_vm), _) if !before.phase.locks_vm() => check_can_hold(state, vm, stored_vm),
        _ => Ok(()),
    }
}

fn check_can_hold(state: &State, vm: VmId, stored_vm: &Vm) -> Result<(), Rejection> {
    if !SiteMutant::ImportSkipsStopCheck.is_on() {
        super::context::check_not_shutting_down(stored_vm)?;
    }
    if (stored_vm.permit.is_some() || stored_vm.desired == Desired::Running)
        && !SiteMutant::ImportSkipsStopCheck.is_on()
    {
        Err(wrong_state(stored_vm, reasons::vm_may_be_running(&stored_vm.name)))
    } else if state.suspensions.contains(&vm) {
        Err(wrong_state(stored_vm, reasons::vm_suspended(&stored_vm.name)))
    } else if state.replicas.contains(&vm) {
        Err(wrong_state(stored_vm, reasons::IMPORT_NEEDS_UNREPLICATED))
    } else if state.jobs.values().any(|job| conflicts_with_import(job) && job_involves_vm(job, vm, &stored_vm.spec)) {
        // A restore can end with a start or with saved memory.
        attach::check_idle(state, vm, stored_vm)
    } else {
        Ok(())
    }
}

fn remove(state: &State, vm: VmId, force: bool) -> Result<Decided, Rejection> {
    let Some(record) = state.vm_imports.get(&vm) else { return Ok(Decided::nothing()) };
    match record.phase {
        _ if !state.vms.contains(&vm) => {}
        VmImportPhase::Creating => return Err(reject(state, vm, record, reasons::IMPORT_RECORD_IN_CREATION)),
        phase if phase.locks_vm() && !force => {
            return Err(reject(state, vm, record, reasons::IMPORT_RECORD_NEEDS_FORCE));
        }
        _ => {}
    }
    Ok(Decided::one(VmImportRemoved { vm, name: state.import_name(vm, record).to_owned(), phase: record.phase }))
}

fn audit_run(source: &str, source_user: &str, step: &str) -> Result<Decided, Rejection> {
    check_source(source)?;
    validate::text("user", source_user, NAME_MAX_BYTES)?;
    validate::text("step", step, NAME_MAX_BYTES)?;
    let (source, source_user, step) = (source.to_owned(), source_user.to_owned(), step.to_owned());
    Ok(Decided::one(SiteImportRunRequested { source, source_user, step }))
}

fn reject(state: &State, vm: VmId, record: &VmImportRecord, why: impl Into<String>) -> Rejection {
    Rejection::VmState { name: state.import_name(vm, record).to_owned(), why: why.into() }
}

pub(super) fn check_not_held(state: &State, vm: VmId) -> Result<(), Rejection> {
    match state.vm_imports.get(&vm).zip(state.import_lock_reason(vm)) {
        Some((record, why)) => Err(reject(state, vm, record, why)),
        None => Ok(()),
    }
}

/// Runs after every rule, so that no command, present or future, starts a held VM.
pub(super) fn check_events(context: &Context<'_>, events: &[Event]) -> Result<(), Rejection> {
    let state = context.state;
    if state.vm_imports.is_empty() {
        return Ok(());
    }
    events.iter().try_for_each(|event| match event {
        Event::VmDefined(e) if e.run_strategy == RunStrategy::Always => check_not_held(state, e.vm),
        Event::VmDesiredChanged(e) if e.desired == Desired::Running => check_not_held(state, e.vm),
        Event::VmPermitGranted(e) => {
            check_not_held(state, e.vm)?;
            check_opened_disks(context, events, e.vm)
        }
        Event::VmSpecChanged(e) if state.vms.get(&e.vm).is_some_and(|stored_vm| stored_vm.permit.is_some()) => {
            check_opened_disks(context, events, e.vm)
        }
        Event::ReplicaChanged(e) if !state.replicas.contains(&e.vm) => check_not_held(state, e.vm),
        _ => Ok(()),
    })
}

/// Rejects a guest that would open a disk of a held VM for writing, at its start or by a hot plug.
fn check_opened_disks(context: &Context<'_>, events: &[Event], vm: VmId) -> Result<(), Rejection> {
    let after = context.state_after(events);
    let Some(stored_vm) = after.vms.get(&vm) else { return Ok(()) };
    let running_spec = context.state.vms.get(&vm).and_then(|before| before.granted_spec.as_deref());
    let mut newly_opened: Vec<&str> = after.specs_of(&vm, stored_vm).flat_map(writable_paths).collect();
    newly_opened.retain(|path| running_spec.is_none_or(|spec| writable_paths(spec).all(|old| old != *path)));
    match held_vms(&after).find(|(_, held_vm)| writable_paths(&held_vm.spec).any(|path| newly_opened.contains(&path))) {
        Some((_, held_vm)) => Err(wrong_state(stored_vm, reasons::import_disk_held(&context.visible_vm_name(held_vm)))),
        None => Ok(()),
    }
}

pub(super) fn check_delete(state: &State, vm: VmId) -> Result<(), Rejection> {
    match state.vm_imports.get(&vm) {
        Some(record) if matches!(record.phase, VmImportPhase::CuttingOver | VmImportPhase::RollingBack) => {
            let why = reasons::import_record_needed(&record.source, &state.import_name(vm, record));
            Err(reject(state, vm, record, why))
        }
        _ => Ok(()),
    }
}

/// An incremental copy is correct only if the disks still equal the previous one, and a half-written disk must not
/// pass for a snapshot, a backup or a template.
pub(super) fn check_job(state: &State, job: &Job) -> Result<(), Rejection> {
    if !conflicts_with_import(job) {
        return Ok(());
    }
    let held_vm = held_vms(state).find(|(vm, stored_vm)| job_involves_vm(job, *vm, &stored_vm.spec));
    held_vm.map_or(Ok(()), |(vm, _)| check_not_held(state, vm))
}

fn conflicts_with_import(job: &Job) -> bool {
    // The importer writes in place. Every other overwrite stages a copy.
    let stages_copy = |step: &JobStep| matches!(step, JobStep::CreateVolumes { effect: StepEffect::Stage, .. });
    matches!(job.kind, JobKind::Snapshot | JobKind::Restore | JobKind::LiveRestore | JobKind::Template)
        || job.steps.iter().any(stages_copy)
}

fn job_involves_vm(job: &Job, vm: VmId, spec: &VmSpec) -> bool {
    job.vm == Some(vm) || writable_paths(spec).filter_map(DiskId::from_path).any(|disk| job.locks.contains(&disk))
}

fn held_vms(state: &State) -> impl Iterator<Item = (VmId, &Vm)> {
    let held_imports = state.vm_imports.iter().filter(|(_, record)| record.phase.locks_vm());
    held_imports.filter_map(|(vm, _)| Some((*vm, state.vms.get(vm)?)))
}

/// Omits shareable direct LUNs. No copy overwrites them, and their VMs can run on both sites between two cutovers.
fn writable_paths(spec: &VmSpec) -> impl Iterator<Item = &str> {
    let is_shared_lun = |path: &str| {
        crate::storage::direct_lun_wwid(path).is_some() && spec.disks.iter().any(|it| it.path == path && it.shareable)
    };
    spec.volumes().filter(move |volume| !volume.read_only && !is_shared_lun(volume.path)).map(|volume| volume.path)
}

/// The source does not go back in time with a restored site, so the newest records apply. They stay even without their
/// VM, which the import of a storage domain can bring back. Even the newest record may predate a cutover, so the
/// importer is told not to trust the progress of a held VM.
pub(super) fn after_site_restore(state: &State, newest: &State) -> Vec<Event> {
    let change_event = |vm: VmId| -> Option<Event> {
        let restored_record = state.vm_imports.get(&vm);
        let mut record = match (newest.vm_imports.get(&vm), restored_record) {
            (Some(record), _) => record.clone(),
            (None, Some(restored_record)) if newest.vms.contains(&vm) => {
                return Some(
                    VmImportRemoved { vm, name: restored_record.name.clone(), phase: restored_record.phase }.into(),
                );
            }
            // The VM was deleted later, perhaps after a rollback.
            (None, Some(restored_record)) if !restored_record.phase.locks_vm() => VmImportRecord {
                phase: VmImportPhase::RollingBack,
                revision: restored_record.revision + 1,
                ..restored_record.clone()
            },
            (None, restored_record) => restored_record?.clone(),
        };
        if record.phase.locks_vm() && !record.progress.starts_with(VmImportRecord::RESTORED_PREFIX) {
            record.progress.insert_str(0, VmImportRecord::RESTORED_PREFIX);
            record.revision += 1;
        }
        if restored_record == Some(&record) { None } else { Some(VmImportChanged { vm, record }.into()) }
    };
    let vms: BTreeSet<VmId> = state.vm_imports.iter().chain(newest.vm_imports.iter()).map(|(vm, _)| *vm).collect();
    vms.into_iter().filter_map(change_event).collect()
}
