//! Overwrites parts of an existing disk, all or nothing (ADR 53).
//!
//! The client writes to a raw copy. The disk keeps its top volume until the last step, so a canceled job has nothing to
//! undo.

use super::draft::{Draft, state_error};
use super::job::{self, JobRequest};
use super::{RuleResult, attach};
use crate::decide::context::found;
use crate::event::JobAdvanced;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::State;
use crate::storage::{
    Allocation, DiskContent, DiskId, DiskOwner, JobId, JobKind, JobStep, NewVolume, Source, StepEffect, VolumeId,
};

pub(super) fn begin(draft: &mut Draft<'_>, disk: DiskId) -> RuleResult {
    let known = draft.disk(disk)?;
    if known.content == DiskContent::Variables || matches!(known.owner, DiskOwner::Template(_)) {
        return Err(state_error(EntityKind::Disk, &known.name, reasons::DISK_NOT_OVERWRITABLE));
    }
    draft.state.vms_with(disk).try_for_each(|(id, vm)| attach::check_down(&draft.state, id, vm))?;
    // Restore tools fill all disks of a VM in parallel, so each job locks only its own.
    draft.state.jobs.retain(|_, job| job.kind != JobKind::Overwrite || job.locks.contains(&disk));
    let mut order = JobRequest::on_disk(draft, JobKind::Overwrite, disk)?;
    order.0.locks = [disk].into();
    draft.state.jobs = draft.base.state.jobs.clone();
    let result = copy(draft, disk, draft.top(disk)?.0)?;
    let staged = NewVolume { allocation: Allocation::Sparse, ..result.clone() };
    job::check_space(draft, vec![staged.clone(), result])?;
    order.make(vec![staged], StepEffect::Stage).submit(draft)
}

/// With the allocation of the disk's first volume, because a snapshot makes every top thin.
fn copy(draft: &Draft<'_>, disk: DiskId, from: VolumeId) -> RuleResult<NewVolume> {
    let (_, top) = draft.top(disk)?;
    let first = draft.state.chain_of_disk(disk).into_iter().flatten().rfind(|(_, volume)| volume.disk == disk);
    let allocation = first.map_or(top.allocation, |(_, volume)| volume.allocation);
    Ok(NewVolume { disk, domain: top.domain, allocation, bytes: top.bytes, source: Source::Copy(from) })
}

/// A write is never superseded, not even that of a fenced host: it could still land on top of a later one.
pub(super) fn is_being_written(state: &State, job: JobId, staged: VolumeId) -> bool {
    state.attempts.values().any(|attempt| attempt.job == job && attempt.written().any(|volume| volume == staged))
}

pub(super) fn commit(draft: &mut Draft<'_>, id: JobId) -> RuleResult {
    let job = found(draft.base.state.jobs.get(&id), EntityKind::Job, id)?;
    let (disk, staged) = match job.steps.first() {
        Some(JobStep::Overwrite { disk, staged }) if !is_being_written(&draft.state, id, *staged) => (*disk, *staged),
        Some(JobStep::Make { then: StepEffect::RenewGeneration, .. }) if job.kind == JobKind::Overwrite => {
            return Ok(());
        }
        _ => {
            let why = reasons::OVERWRITE_NOT_WAITING;
            return Err(state_error(EntityKind::Job, &id.to_string(), why));
        }
    };
    let volumes = vec![copy(draft, disk, staged)?];
    // A rejection keeps what was written, whereas a failure of the last step discards it.
    job::check_space(draft, volumes.clone())?;
    draft.emit(JobAdvanced { job: id, steps: vec![JobStep::Make { volumes, then: StepEffect::RenewGeneration }] });
    Ok(())
}
