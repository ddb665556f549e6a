//! Overwrites parts of an existing disk (ADR 53, ADR 83).
//!
//! By default the client writes to a raw copy, or to an image file. The disk keeps its top volume until the last step,
//! so a canceled job has nothing to undo. In place, the client writes to the top, and the job keeps its lock until no
//! write can land any more.

use super::draft::{Draft, state_error};
use super::job::{self, JobRequest};
use super::{RuleResult, attach, generation};
use crate::decide::context::or_not_found;
use crate::decide::validate;
use crate::event::{DiskOverwriteBegan, JobAdvanced};
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::State;
use crate::storage::{
    Allocation, DiskContent, DiskId, DiskOwner, Image, JobId, JobKind, JobStep, MIB, NewVolume, OverwriteMode, Source,
    StagedImage, StepEffect, StoredDisk, VolumeId, format_size, qcow2_file_limit,
};

pub(super) fn begin(draft: &mut Draft<'_>, disk: DiskId, mode: Option<OverwriteMode>) -> RuleResult {
    let stored_disk = draft.disk(disk)?;
    if stored_disk.content == DiskContent::Variables || matches!(stored_disk.owner, DiskOwner::Template(_)) {
        return Err(state_error(EntityKind::Disk, &stored_disk.name, reasons::DISK_NOT_OVERWRITABLE));
    }
    if draft.state.is_refreshed_image(disk) {
        return Err(state_error(EntityKind::Disk, &stored_disk.name, reasons::IMAGE_NOT_OVERWRITABLE));
    }
    draft.state.vms_using_disk(disk).try_for_each(|(id, vm)| attach::check_vm_down(&draft.state, id, vm))?;
    // Restore tools fill all disks of a VM in parallel, so each job locks only its own.
    draft.state.jobs.retain(|_, job| job.kind != JobKind::Overwrite || job.locks.contains(&disk));
    let mut job_request = JobRequest::on_disk(draft, JobKind::Overwrite, disk)?;
    job_request.0.locks = [disk].into();
    draft.state.jobs = draft.base.state.jobs.clone();
    let final_volume = new_volume_copy(draft, disk, draft.top_volume(disk)?.0)?;
    let staged = NewVolume { allocation: Allocation::Sparse, ..final_volume.clone() };
    match mode {
        None => {
            job::check_space(draft, vec![staged.clone(), final_volume])?;
            job_request.create_volumes(vec![staged], StepEffect::Stage).submit(draft)
        }
        Some(OverwriteMode::InPlace) => begin_in_place(draft, job_request, disk),
        Some(OverwriteMode::Image { format, bytes }) => {
            let bytes = bytes.unwrap_or_else(|| qcow2_file_limit(final_volume.bytes).min(StoredDisk::MAX_BYTES));
            if !(1..=StoredDisk::MAX_BYTES).contains(&bytes) {
                let why = reasons::image_size_invalid(&format_size(StoredDisk::MAX_BYTES));
                return Err(validate::invalid("image", why));
            }
            // A client skips the holes of its file.
            let image_volume = NewVolume { bytes: bytes.next_multiple_of(MIB), source: Source::Zeros, ..staged };
            let image = StagedImage { volume: None, image: Image { format, bytes, sha256: None } };
            let final_volume = NewVolume { source: Source::Staged(Box::new(image)), ..final_volume };
            job_request
                .create_volumes(vec![image_volume], StepEffect::Stage)
                .create_volumes(vec![final_volume], StepEffect::RenewGeneration)
                .submit(draft)
        }
    }
}

/// A cancellation keeps the writes, so the change is recorded before the first one.
fn begin_in_place(draft: &mut Draft<'_>, job_request: JobRequest, disk: DiskId) -> RuleResult {
    if draft.state.has_stale_header_risk(disk) {
        return Err(state_error(EntityKind::Disk, &draft.disk(disk)?.name, reasons::DISK_NEEDS_NEW_LAYER));
    }
    job_request.add_step(JobStep::Overwrite { disk, staged: draft.top_volume(disk)?.0 }).submit(draft)?;
    draft.emit(DiskOverwriteBegan { disk });
    if draft.disk(disk)?.content == DiskContent::Data {
        draft.base.state.vms_using_disk(disk).for_each(|(vm, _)| generation::renew(draft, vm));
    }
    Ok(())
}

/// With the allocation of the disk's first volume, because a snapshot makes every top thin.
fn new_volume_copy(draft: &Draft<'_>, disk: DiskId, from: VolumeId) -> RuleResult<NewVolume> {
    let (_, top) = draft.top_volume(disk)?;
    let base_volume = draft.state.chain_of_disk(disk).into_iter().flatten().rfind(|(_, volume)| volume.disk == disk);
    let allocation = base_volume.map_or(top.allocation, |(_, volume)| volume.allocation);
    Ok(NewVolume { disk, domain: top.domain, allocation, bytes: top.bytes, source: Source::Copy(from) })
}

/// A write is never superseded, not even that of a fenced host: it could still land on top of a later one.
pub(super) fn is_being_written(state: &State, job: JobId, staged: VolumeId) -> bool {
    state
        .attempts
        .values()
        .any(|attempt| attempt.job == job && attempt.written_volumes().any(|volume| volume == staged))
}

fn has_attempt(state: &State, job: JobId) -> bool {
    state.attempts.values().any(|attempt| attempt.job == job)
}

/// Defers the cancellation of a job while its write may still land on the disk. Returns whether it did.
pub(super) fn try_defer_cancel(draft: &mut Draft<'_>, id: JobId) -> bool {
    let Some(job) = draft.state.jobs.get(&id).filter(|_| has_attempt(&draft.state, id)) else { return false };
    if draft.state.disk_written_in_place(job).is_none() {
        return job.is_draining();
    }
    draft.emit(JobAdvanced { job: id, steps: vec![JobStep::Drain] });
    true
}

/// Ends a draining job after its last attempt. Returns whether it did.
pub(super) fn try_finish_cancel(draft: &mut Draft<'_>, id: JobId) -> bool {
    let is_drained = draft.state.jobs.get(&id).is_some_and(|job| job.is_draining()) && !has_attempt(&draft.state, id);
    if is_drained {
        job::end(draft, id, Some(reasons::JOB_CANCELED.to_owned()));
    }
    is_drained
}

pub(super) fn commit(draft: &mut Draft<'_>, id: JobId) -> RuleResult {
    let state = draft.base.state;
    if state.ended_jobs.get(&id).is_some_and(|job| job.kind == JobKind::Overwrite && job.failure.is_none()) {
        return Ok(());
    }
    let job = or_not_found(state.jobs.get(&id), EntityKind::Job, id)?;
    let reject = |why| Err(state_error(EntityKind::Job, &id.to_string(), why));
    let (disk, staged) = match job.steps.first() {
        Some(JobStep::Overwrite { disk, staged }) if !is_being_written(state, id, *staged) => (*disk, *staged),
        Some(JobStep::CreateVolumes { effect: StepEffect::RenewGeneration, .. }) if job.kind == JobKind::Overwrite => {
            return Ok(());
        }
        _ => return reject(reasons::OVERWRITE_NOT_WAITING),
    };
    if state.disk_written_in_place(job).is_some() {
        job::end(draft, id, None);
        return Ok(());
    }
    let mut final_volume = new_volume_copy(draft, disk, staged)?;
    if let Some(image) = job.staged_image() {
        // The progress is the end of the highest write.
        let image = Image { bytes: job.progress.done_bytes, ..image.clone() };
        if image.bytes == 0 {
            return reject(reasons::OVERWRITE_HAS_NO_IMAGE);
        }
        final_volume.source = Source::Staged(Box::new(StagedImage { volume: Some(staged), image }));
    }
    let volumes = vec![final_volume];
    // A rejection keeps what was written, whereas a failure of the last step discards it.
    job::check_space(draft, volumes.clone())?;
    draft.emit(JobAdvanced {
        job: id,
        steps: vec![JobStep::CreateVolumes { volumes, effect: StepEffect::RenewGeneration }],
    });
    Ok(())
}
