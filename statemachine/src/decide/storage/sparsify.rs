//! Sparsifies a disk: its top is rewritten into a new volume, so a failed or fenced attempt leaves the disk as it was.

use super::RuleResult;
use super::draft::{Draft, state_error};
use super::job::JobRequest;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::storage::{Allocation, DiskId, JobKind, NewVolume, Source, StepEffect};

pub(super) fn submit_job(draft: &mut Draft<'_>, disk: DiskId) -> RuleResult {
    let (stored_disk, job_request) = (draft.disk(disk)?, JobRequest::on_disk(draft, JobKind::Sparsify, disk)?);
    let (top, volume) = draft.top_volume(disk)?;
    let reject = |why: &str| Err(state_error(EntityKind::Disk, &stored_disk.name, why));
    if !stored_disk.is_resizable() {
        return reject(reasons::SPARSIFY_NEEDS_HARD_DISK);
    }
    let is_device = draft.state.must_encrypt(disk, volume.domain) || draft.domain(volume.domain)?.location.is_block();
    if is_device && volume.allocation != Allocation::Thin || draft.state.is_preallocated(disk) {
        return reject(reasons::SPARSIFY_FULLY_ALLOCATED);
    }
    if job_request.0.live {
        return reject(reasons::SPARSIFY_NEEDS_STOP);
    }
    let source = if volume.parent.is_some() { Source::Layer(top) } else { Source::Copy(top) };
    let copy = NewVolume { disk, domain: volume.domain, allocation: volume.allocation, bytes: volume.bytes, source };
    job_request.create_volumes(vec![copy], StepEffect::Nothing).submit(draft)
}
