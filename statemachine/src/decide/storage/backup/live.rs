//! Live restore: a restore whose guest starts on overlays above backup volumes ([`crate::backup`]).
//!
//! The first step gives every disk its top. From then on the job counts as having created them, so neither a failure
//! nor a cancellation removes anything that the guest has written. The disks that it overwrites stay in a
//! [`super::fallback`] snapshot.

use super::{repository, restore};
use crate::backup::BackupWork;
use crate::command::{RestoreParams, RestoreTarget};
use crate::decide::context::wrong_state;
use crate::decide::storage::RuleResult;
use crate::decide::storage::draft::{Draft, state_error};
use crate::decide::storage::job::JobRequest;
use crate::decide::{validate, vm};
use crate::event::{BackupVolumeDefined, VolumeDefined};
use crate::ids::{DomainId, VmId};
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::{State, Vm};
use crate::storage::{
    Allocation, BackupSource, DiskContent, DiskId, Job, JobKind, JobStep, NewVolume, Source, StepEffect, StoredVolume,
    VolumeId, disks_of, exclusive_disks_of,
};

pub(super) fn restore(draft: &mut Draft<'_>, params: &RestoreParams) -> RuleResult {
    let (mut job, bases) = start_on_overlays(draft, params)?;
    check_backup_usable(&draft.state, params)?;
    check_no_other_live_restore(draft, params)?;
    job.0.kind = JobKind::LiveRestore;
    submit_fetch_job(draft, job, &bases).map(|()| crate::decide::storage::tpm::reset_if_copy(draft, params))
}

/// A fallback snapshot of incomplete disks would itself depend on a backup.
fn check_no_other_live_restore(draft: &Draft<'_>, params: &RestoreParams) -> RuleResult {
    let RestoreTarget::Disks { vm, .. } = &params.target else { return Ok(()) };
    let stored_vm = draft.vm(*vm)?;
    match draft.state.runs_from_backup(&stored_vm.spec) {
        true => Err(wrong_state(&stored_vm, reasons::live_restore_repeated(&stored_vm.name))),
        false => Ok(()),
    }
}

/// The guest's writes are useless without the backup, so it must not be about to expire, or be known as damaged.
fn check_backup_usable(state: &State, RestoreParams { repository, backup, .. }: &RestoreParams) -> RuleResult {
    let expires = |work: &BackupWork| matches!(work, BackupWork::Maintain(it) if it.expire);
    let why = if let Some((task, _)) = state.tasks_in(repository).find(|(_, task)| expires(&task.work)) {
        reasons::repository_in_maintenance(&task)
    } else if state.repository_health.get(repository).is_some_and(|it| it.damaged_backups.contains(backup)) {
        reasons::LIVE_RESTORE_BACKUP_DAMAGED.to_owned()
    } else {
        return Ok(());
    };
    Err(state_error(EntityKind::Repository, repository, why))
}

/// Returns the job that creates the overlays and starts the VM, and the backup volumes. UEFI variables cannot have an
/// overlay, and are restored by this job.
pub(super) fn start_on_overlays(
    draft: &mut Draft<'_>,
    params: &RestoreParams,
) -> RuleResult<(JobRequest, Vec<VolumeId>)> {
    let (mut job, mut bases) = (restore::prepare(draft, params)?, Vec::new());
    job.0.vm.get_or_insert_with(|| vm::new_id(draft.base));
    for step in &mut job.0.steps {
        let JobStep::CreateVolumes { volumes, effect } = step else { continue };
        *effect = StepEffect::Start;
        for new_volume in volumes {
            let NewVolume { disk, domain, allocation, bytes, source } = new_volume.clone();
            let (Source::Backup(source), DiskContent::Data) = (source, draft.disk(disk)?.content) else { continue };
            let volume = VolumeId(draft.new_id());
            // A mounted backup is a raw image.
            let allocation = if allocation == Allocation::Thin { Allocation::Sparse } else { allocation };
            let definition =
                StoredVolume { domain, disk, parent: None, allocation, bytes, extents: Vec::new(), wipe: false };
            draft.emit(VolumeDefined { volume, definition });
            draft.emit(BackupVolumeDefined { volume, source: *source });
            (new_volume.allocation, new_volume.source) = (Allocation::Thin, Source::Overlay(volume));
            bases.push(volume);
        }
    }
    Ok((job, bases))
}

/// Submits the job with steps that copy these backup volumes, and then merge the overlays.
fn submit_fetch_job(draft: &mut Draft<'_>, mut job: JobRequest, bases: &[VolumeId]) -> RuleResult {
    let mut disks = Vec::new();
    for (base, source) in bases.iter().filter_map(|id| Some((*id, draft.state.backup_volumes.get(id)?))) {
        repository::find_repository(draft, &source.repository)?;
        let StoredVolume { disk, domain, allocation, bytes, .. } = draft.volume(base)?;
        let allocation = restore::choose_allocation(draft, (disk, domain), allocation, bytes)?;
        let copy = NewVolume { disk, domain, allocation, bytes, source: Source::Backup(Box::new(source.clone())) };
        job = job.add_step(JobStep::Fetch { base, copy });
        disks.push(disk);
    }
    job.merge(disks).submit(draft)
}

/// Unlike other jobs, this one is accepted while the guest is paused on an error, and continues when it stops.
pub(super) fn resume(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    let (stored_vm, state) = (draft.vm(vm)?, &draft.state);
    let mut job = JobRequest::new(JobKind::LiveRestore, &stored_vm.name);
    (job.0.vm, job.0.locks) = (Some(vm), state.specs_of(&vm, &stored_vm).flat_map(exclusive_disks_of).collect());
    let bases: Vec<_> = job.0.locks.iter().filter_map(|disk| Some(state.backing_backup(*disk)?.0)).collect();
    if bases.is_empty() {
        return Err(wrong_state(&stored_vm, reasons::NO_LIVE_RESTORE));
    }
    if state.has_pending_disk_hot_plug(vm) {
        return Err(wrong_state(&stored_vm, reasons::LIVE_RESTORE_DURING_HOT_PLUG));
    }
    crate::decide::suspension::check_not_suspending(&draft.context(), vm, &stored_vm)?;
    submit_fetch_job(draft, job, &bases)
}

/// Whether a live restore should leave its merges to the background tasks, so that they delay no start.
pub(in crate::decide::storage) fn defers_merge(state: &State, job: &Job) -> bool {
    let is_in_transition =
        |id: VmId| state.vms.get(&id).is_some_and(|vm| vm.awaits_placement() || !state.is_in_steady_state(id, vm));
    job.kind == JobKind::LiveRestore
        && matches!(job.steps.first(), Some(JobStep::Merge { .. }))
        && job.vm.is_some_and(is_in_transition)
}

/// Rejects the jobs that would read a backup volume, or keep it in a snapshot.
pub(in crate::decide::storage) fn check_job(state: &State, job: &Job) -> RuleResult {
    let reverts = |step: &JobStep| {
        matches!(step, JobStep::CreateVolumes { effect: StepEffect::Restore { preview: false, .. }, .. })
    };
    match job.kind {
        JobKind::LiveRestore | JobKind::Merge | JobKind::CheckpointMerge => Ok(()),
        // Another backup or a snapshot is the way out if the backup turns out to be damaged.
        JobKind::Restore if job.backup_sources().next().is_some() || job.steps.iter().any(reverts) => Ok(()),
        _ => job.locks.iter().try_for_each(|disk| check_disk(state, *disk)),
    }
}

pub(in crate::decide) fn check_restored(state: &State, vm: &Vm) -> RuleResult {
    disks_of(&vm.spec).try_for_each(|disk| check_disk(state, disk))
}

/// Once the domain has left the site, nothing would keep the backup from expiring.
pub(in crate::decide::storage) fn check_detachable(state: &State, domain: DomainId) -> RuleResult {
    let is_on_domain = |disk: &DiskId| state.disks.get(disk).is_some_and(|it| it.domain == domain);
    state.live_restore_disks().filter(is_on_domain).try_for_each(|disk| check_disk(state, disk))
}

fn check_disk(state: &State, disk: DiskId) -> RuleResult {
    let Some(stored_disk) = state.backing_backup(disk).and(state.disks.get(&disk)) else { return Ok(()) };
    let why = match state.vms_using_disk(disk).next() {
        Some((vm, _)) if state.is_drill_guest(vm) => reasons::OWNED_BY_DRILL.to_owned(),
        Some((_, vm)) => reasons::live_restore_incomplete(&vm.name),
        None => reasons::LIVE_RESTORE_DISK_DETACHED.to_owned(),
    };
    Err(state_error(EntityKind::Disk, &stored_disk.name, why))
}

/// Checks that no disk and no drill reads this backup.
pub(super) fn check_backup_not_in_use(state: &State, repository: &str, backup: &str) -> RuleResult {
    let matches = |name: &str, id: &str| name == repository && id == backup;
    let reader = if state.drills.values().any(|it| matches(&it.repository, &it.backup)) {
        reasons::READER_DRILL
    } else if state.backup_volumes.values().any(|it| matches(&it.repository, &it.backup)) {
        reasons::READER_LIVE_RESTORE
    } else {
        return Ok(());
    };
    Err(state_error(EntityKind::Repository, repository, reasons::backup_in_use(&reader, &"this backup")))
}

/// The repository may be imported later.
pub(in crate::decide::storage) fn import(
    draft: &mut Draft<'_>,
    domain: DomainId,
    volume: VolumeId,
    source: BackupSource,
) -> RuleResult {
    validate::text("repository name", &source.repository, validate::NOTE_MAX)?;
    super::check_backup_id(&source.backup)?;
    let stored_volume = draft.volume(volume)?;
    if stored_volume.domain != domain || stored_volume.parent.is_some() || stored_volume.allocation == Allocation::Thin
    {
        return Err(validate::invalid("volume", reasons::backup_volume_invalid(&volume)));
    }
    draft.emit(BackupVolumeDefined { volume, source });
    Ok(())
}
