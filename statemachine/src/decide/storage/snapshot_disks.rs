//! Single disks of snapshots: a new disk from one, and the removal of one.

use std::sync::Arc;

use super::backup::standby;
use super::draft::{Draft, state_error};
use super::job::{self, JobRequest};
use super::{RuleResult, attach, disk, snapshot};
use crate::backup::BackupWork;
use crate::decide::context::wrong_state;
use crate::decide::{references, validate};
use crate::event::{SnapshotDefined, SnapshotRemoved};
use crate::ids::{DiskId, SnapshotId, VmId, VolumeId};
use crate::reasons;
use crate::references::Target;
use crate::rejection::EntityKind;
use crate::state::VmSpec;
use crate::storage::{
    Allocation, DiskContent, JobKind, NewVolume, Snapshot, SnapshotKind, Source, StepEffect, exclusive_disks_of,
    format_size,
};

/// The volume with which a snapshot includes a hard disk.
fn volume_of(draft: &Draft<'_>, snapshot: &Snapshot, disk: DiskId) -> RuleResult<VolumeId> {
    let stored_disk = draft.disk(disk)?;
    let volume = snapshot.volumes.get(&disk).copied().filter(|_| stored_disk.content == DiskContent::Data);
    volume.ok_or_else(|| {
        state_error(EntityKind::Snapshot, &snapshot.name, reasons::snapshot_lacks_disk(&stored_disk.name))
    })
}

/// The job that fills `volume` with the content that `original` has in a snapshot.
pub(super) fn copy_job(
    draft: &Draft<'_>,
    volume: NewVolume,
    (vm, snapshot): (VmId, SnapshotId),
    original: DiskId,
    overlay: bool,
) -> RuleResult<JobRequest> {
    let source = volume_of(draft, &draft.snapshot(vm, snapshot)?, original)?;
    let bytes = draft.volume(source)?.bytes;
    if volume.bytes != 0 && volume.bytes < bytes {
        let why = reasons::copy_too_small(&draft.disk(original)?.name, &format_size(bytes));
        return Err(validate::invalid("size", why));
    }
    // The locks keep the backing chain from being merged or moved meanwhile.
    let mut job_request = JobRequest::on_vm(draft, JobKind::Copy, vm)?;
    job_request.0.locks.insert(original);
    // Each domain is self-contained, and a migration replaces the volumes on a local one.
    let is_on_same_shared_domain =
        draft.state.backing_chain(source).into_iter().flatten().all(|(_, it)| it.domain == volume.domain)
            && draft.domain(volume.domain)?.location.local_host().is_none();
    let is_overlay = overlay && is_on_same_shared_domain && volume.allocation == Allocation::Thin;
    let source = if is_overlay { Source::Overlay(source) } else { Source::Copy(source) };
    Ok(job_request
        .create_volumes(vec![NewVolume { bytes: volume.bytes.max(bytes), source, ..volume }], StepEffect::Nothing))
}

/// Saved memory goes too, because it is consistent only with all disks.
fn without_volume(mut snapshot: Snapshot, disk: DiskId) -> Snapshot {
    snapshot.volumes.remove(&disk);
    Snapshot { memory: None, ..snapshot }
}

/// The definition keeps the disk, as in a snapshot that never included it.
pub(super) fn remove(draft: &mut Draft<'_>, vm: VmId, id: SnapshotId, disk: DiskId) -> RuleResult {
    let (stored_snapshot, mut job_request) = (draft.snapshot(vm, id)?, JobRequest::on_vm(draft, JobKind::Merge, vm)?);
    volume_of(draft, &stored_snapshot, disk)?;
    if matches!(stored_snapshot.kind, SnapshotKind::BeforePreview | SnapshotKind::Checkpoint) {
        return Err(state_error(EntityKind::Snapshot, &stored_snapshot.name, reasons::SNAPSHOT_NEEDS_ITS_DISKS));
    }
    snapshot::check_no_reader(draft, &stored_snapshot)?;
    draft.emit(SnapshotDefined { vm, snapshot: id, definition: without_volume(stored_snapshot, disk) });
    job_request.0.locks.insert(disk);
    job_request.merge([disk]).submit(draft)
}

/// Deletes a detached disk, and removes it from the snapshots that would otherwise prevent that.
pub(super) fn remove_with_snapshots(draft: &mut Draft<'_>, disk: DiskId) -> RuleResult {
    let (state, path) = (draft.base.state, disk.path());
    let is_hard_disk = draft.disk(disk)?.content == DiskContent::Data;
    let references_disk =
        |it: &Snapshot| it.volumes.contains_key(&disk) || it.spec.disks.iter().any(|it| it.path == path);
    for (&(vm, snapshot), stored_snapshot) in
        state.snapshots.iter().filter(|(_, it)| is_hard_disk && references_disk(it))
    {
        check_snapshots_idle(draft, vm)?;
        let mut spec = VmSpec::clone(&stored_snapshot.spec);
        spec.disks.retain(|it| it.path != path);
        spec.prune_boot_order();
        // A restore is a job on the snapshot's disks, so it needs at least one.
        if exclusive_disks_of(&spec).next().is_none() {
            draft.emit(SnapshotRemoved { vm, snapshot, name: stored_snapshot.name.clone() });
        } else {
            let definition = Snapshot { spec: Arc::new(spec), ..without_volume(stored_snapshot.clone(), disk) };
            draft.emit(SnapshotDefined { vm, snapshot, definition });
        }
    }
    job::check_unlocked(&draft.state, disk)?;
    references::check_unreferenced(&draft.context(), Target::Disk(disk))?;
    disk::remove(draft, disk)
}

fn check_snapshots_idle(draft: &Draft<'_>, id: VmId) -> RuleResult {
    let (vm, state) = (draft.vm(id)?, draft.base.state);
    attach::check_idle(state, id, &vm)?;
    standby::check_primary(state, id)?;
    if state.spec_before_preview(id).is_some() {
        return Err(wrong_state(&vm, reasons::snapshot_preview_active(&vm.name)));
    }
    match state.backup_tasks.values().any(|task| matches!(task.work, BackupWork::Backup { vm, .. } if vm == id)) {
        true => Err(wrong_state(&vm, reasons::SNAPSHOTS_READ_BY_BACKUP)),
        false => Ok(()),
    }
}
