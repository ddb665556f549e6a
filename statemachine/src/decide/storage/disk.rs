//! Disk commands: create, upload, copy, resize, move, merge, delete and adopt.

use super::draft::{Draft, state_error, unique_name, validate_new_name};
use super::job::{self, JobRequest};
use super::{RuleResult, attach, disk_settings, domain};
use crate::command::{DiskOrigin, NewDisk};
use crate::decide::chosen_id::ChosenId;
use crate::decide::context::wrong_state;
use crate::decide::validate;
use crate::event::{DiskClusterAssigned, DiskDefined, DiskRemoved, VolumeDefined};
use crate::ids::VmId;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::settings::Derivation;
use crate::state::{Created, Disk, DiskFormat};
use crate::storage::usage::VolumeUsage;
use crate::storage::{
    Allocation, DiskContent, DiskId, DiskOwner, DomainId, DomainPhase, Image, ImageFormat, Job, JobKind, JobProduct,
    JobStep, MIB, NewVolume, Source, StepEffect, StoredDisk, StoredVolume, Task, format_size,
};

const SECTOR_BYTES: u64 = 512;
const SHA256_HEX_DIGITS: usize = 64;

pub(super) fn create(draft: &mut Draft<'_>, new_disk: &NewDisk, from: &DiskOrigin) -> RuleResult {
    let name = validate_new_name(EntityKind::Disk, &new_disk.name, |name| draft.state.disk_names.get(name).is_some())?;
    let (content, source_domain) = match from {
        DiskOrigin::Upload(Image { format: ImageFormat::Iso, .. }) | DiskOrigin::BlankIso => (DiskContent::Iso, None),
        DiskOrigin::Copy(original) => draft.disk(*original).map(|disk| (disk.content, Some(disk.domain)))?,
        DiskOrigin::Snapshot { disk, .. } => (DiskContent::Data, Some(draft.disk(*disk)?.domain)),
        DiskOrigin::Blank | DiskOrigin::Upload(_) => (DiskContent::Data, None),
    };
    let domain = domain::choose(draft, new_disk.domain.or(source_domain))?;
    let allocation = match (new_disk.allocation, new_disk.shareable || content != DiskContent::Data) {
        (Some(Allocation::Thin), true) => {
            return Err(validate::invalid("allocation", reasons::DISK_MUST_BE_RAW));
        }
        (None, true) => Allocation::Sparse,
        (specified, _) => specified.unwrap_or_default(),
    };
    let owner = if new_disk.delete_with_vm { DiskOwner::Vm } else { DiskOwner::Nobody };
    let definition = StoredDisk {
        shareable: new_disk.shareable,
        wipe: new_disk.wipe,
        ..new_empty_disk(&name, content, domain, owner)
    };
    let disk = define(draft, definition)?;
    if let Some(original) = from.source_disk() {
        disk_settings::inherit(draft, disk, &draft.base.state.settings_of_disk(original), Derivation::Clone)?;
    }
    let creator_roles = draft.base.roles_unless_site_admin().filter(|_| draft.base.project.is_none());
    if let Some(cluster) = creator_roles.and_then(|roles| roles.cluster_for_disk(&draft.state, domain)) {
        draft.emit(DiskClusterAssigned { disk, cluster });
    }
    let bytes = match new_disk.bytes {
        // Padding would change the checksum of the image.
        Some(bytes @ 1..=StoredDisk::MAX_BYTES) if *from == DiskOrigin::BlankIso => {
            bytes.next_multiple_of(SECTOR_BYTES)
        }
        bytes => bytes.map(rounded_size).transpose()?.unwrap_or(0),
    };
    let volume = NewVolume { disk, domain, allocation, bytes, source: Source::Zeros };
    let mut job_request = match from {
        DiskOrigin::Blank | DiskOrigin::BlankIso if bytes == 0 => {
            return Err(validate::invalid("size", reasons::DISK_SIZE_REQUIRED));
        }
        DiskOrigin::Blank | DiskOrigin::BlankIso => {
            JobRequest::new(JobKind::Create, &name).create_volumes(vec![volume], StepEffect::Nothing)
        }
        DiskOrigin::Upload(image) => upload_job(&name, volume, image)?,
        DiskOrigin::Copy(original) => copy_job(draft, volume, *original)?,
        DiskOrigin::Snapshot { vm, snapshot, disk, overlay } => {
            super::snapshot_disks::copy_job(draft, volume, (*vm, *snapshot), *disk, *overlay)?
        }
    };
    (job_request.0.subject, job_request.0.product) = (name, Some(JobProduct::Disk(disk)));
    draft.set_created(Created::Disk(disk));
    job_request.submit(draft)
}

pub(super) fn new_empty_disk(name: &str, content: DiskContent, domain: DomainId, owner: DiskOwner) -> StoredDisk {
    StoredDisk { name: name.to_owned(), content, domain, top: None, shareable: false, wipe: false, owner }
}

pub(super) fn check_limit(draft: &Draft<'_>) -> RuleResult {
    if draft.state.disks.len() >= StoredDisk::MAX {
        return Err(validate::invalid("disk", reasons::too_many_disks(&StoredDisk::MAX)));
    }
    Ok(())
}

/// Defines the disk under its name, or under the closest unused name.
pub(super) fn define(draft: &mut Draft<'_>, mut definition: StoredDisk) -> RuleResult<DiskId> {
    check_limit(draft)?;
    definition.name = unique_name(&definition.name, |name| draft.state.disk_names.get(name).is_some());
    let disk = match draft.base.chosen_id {
        Some(ChosenId::Disk(chosen)) => chosen,
        _ => DiskId(draft.new_id()),
    };
    draft.emit(DiskDefined { disk, definition });
    Ok(disk)
}

/// Validates a disk size and rounds it up to whole MiB.
fn rounded_size(bytes: u64) -> RuleResult<u64> {
    match (MIB..=StoredDisk::MAX_BYTES).contains(&bytes) {
        true => Ok(bytes.next_multiple_of(MIB)),
        false => {
            let (requested, max) = (format_size(bytes), format_size(StoredDisk::MAX_BYTES));
            Err(validate::invalid("size", reasons::disk_size_out_of_range(&requested, &max)))
        }
    }
}

fn upload_job(name: &str, volume: NewVolume, image: &Image) -> RuleResult<JobRequest> {
    if !(1..=StoredDisk::MAX_BYTES).contains(&image.bytes) {
        return Err(validate::invalid("image", reasons::image_size_invalid(&format_size(StoredDisk::MAX_BYTES))));
    }
    if image.sha256.as_ref().is_some_and(|checksum| {
        checksum.len() != SHA256_HEX_DIGITS || !checksum.bytes().all(|digit| digit.is_ascii_hexdigit())
    }) {
        return Err(validate::invalid("sha256", reasons::SHA256_INVALID));
    }
    let upload_volume =
        NewVolume { allocation: Allocation::Sparse, bytes: image.bytes, source: Source::Unwritten, ..volume };
    let receive_job = JobRequest::new(JobKind::Upload, name)
        .create_volumes(vec![upload_volume], StepEffect::Nothing)
        .add_step(JobStep::Receive { disk: volume.disk });
    Ok(receive_job
        .create_volumes(vec![NewVolume { source: Source::Upload(image.clone()), ..volume }], StepEffect::Nothing))
}

fn copy_job(draft: &Draft<'_>, volume: NewVolume, original: DiskId) -> RuleResult<JobRequest> {
    let job_request = JobRequest::on_disk(draft, JobKind::Copy, original)?;
    let ((top, top_volume), disk) = (draft.top_volume(original)?, draft.disk(original)?);
    if volume.bytes != 0 && volume.bytes < top_volume.bytes {
        return Err(validate::invalid("size", reasons::copy_too_small(&disk.name, &format_size(top_volume.bytes))));
    }
    let copy = vec![NewVolume { bytes: volume.bytes.max(top_volume.bytes), source: Source::Copy(top), ..volume }];
    if !job_request.0.live || disk.content != DiskContent::Data {
        return Ok(job_request.create_volumes(copy, StepEffect::Nothing));
    }
    Ok(job_request
        .create_volumes(vec![job::new_overlay(draft, original)?], StepEffect::Nothing)
        .create_volumes(copy, StepEffect::Nothing)
        .merge([original]))
}

pub(super) fn change(draft: &mut Draft<'_>, disk: DiskId, name: Option<&str>, wipe: Option<bool>) -> RuleResult {
    let (before, state) = (draft.disk(disk)?, draft.base.state);
    let is_taken = |name: &str| state.disk_names.get(name).is_some_and(|other| *other != disk);
    let (name, wipe) =
        (validate_new_name(EntityKind::Disk, name.unwrap_or(&before.name), is_taken)?, wipe.unwrap_or(before.wipe));
    if (&name, wipe) != (&before.name, before.wipe) {
        check_not_detached(draft, disk)?;
        draft.emit(DiskDefined { disk, definition: StoredDisk { name, wipe, ..before } });
    }
    for (volume, stored_volume) in state.volumes.iter().filter(|(_, volume)| volume.disk == disk && volume.wipe != wipe)
    {
        draft.emit(VolumeDefined { volume: *volume, definition: StoredVolume { wipe, ..stored_volume.clone() } });
    }
    Ok(())
}

/// The metadata of a detached domain is final, so its next import would undo a change.
pub(super) fn check_not_detached(draft: &Draft<'_>, disk: DiskId) -> RuleResult {
    let stored = draft.disk(disk)?;
    match draft.state.domains.get(&stored.domain) {
        Some(domain) if matches!(domain.phase, DomainPhase::Detaching | DomainPhase::Detached) => {
            Err(state_error(EntityKind::Disk, &stored.name, reasons::disk_domain_detached(&domain.name)))
        }
        _ => Ok(()),
    }
}

/// Adds a larger overlay and merges it, so that nothing that a guest or a snapshot reads is changed in place.
pub(super) fn resize(draft: &mut Draft<'_>, disk: DiskId, bytes: u64) -> RuleResult {
    let (stored_disk, job_request) = (draft.disk(disk)?, JobRequest::on_disk(draft, JobKind::Resize, disk)?);
    let (layer, bytes) = (job::new_overlay(draft, disk)?, rounded_size(bytes)?);
    let reject = |why: String| Err(state_error(EntityKind::Disk, &stored_disk.name, why));
    if !stored_disk.is_resizable() {
        return reject(reasons::DISK_NOT_RESIZABLE.to_owned());
    }
    if bytes < layer.bytes {
        return reject(reasons::disk_cannot_shrink(&format_size(layer.bytes)));
    }
    if job_request.0.vm.is_some_and(|vm| draft.state.suspensions.contains(&vm)) {
        return reject(reasons::DISK_VM_SUSPENDED.to_owned());
    }
    match bytes == layer.bytes {
        true => Ok(()),
        false => job_request
            .create_volumes(vec![NewVolume { bytes, ..layer }], StepEffect::Nothing)
            .merge([disk])
            .submit(draft),
    }
}

/// Moves a disk to another domain. A running guest writes to the new domain from the first step on.
pub(super) fn move_disk(draft: &mut Draft<'_>, disk: DiskId, domain: DomainId) -> RuleResult {
    // This move is queued behind the jobs on the VM's other disks (`State::is_queued`), so they do not block it.
    let vms: Vec<_> = draft.state.vms_using_disk(disk).map(|(vm, _)| Some(vm)).collect();
    draft.state.jobs.retain(|_, job| !(vms.len() == 1 && vms.contains(&job.vm) && is_on_another_disk(job, disk)));
    let (stored_disk, mut job_request) = (draft.disk(disk)?, JobRequest::on_disk(draft, JobKind::Move, disk)?);
    let layer = NewVolume { domain, ..job::new_overlay(draft, disk)? };
    // A snapshot on another branch may be elsewhere while the disk's own chain is on the target.
    job_request.0.domains = draft.state.split_disks().remove(&disk).unwrap_or_default();
    if job_request.0.domains.is_empty() && draft.state.domains_of_disks([disk].into_iter()).into_iter().eq([domain]) {
        return Ok(());
    }
    check_not_backing(draft, disk, &stored_disk)?;
    // The disks that are queued ahead will be on their new domains, which the same host has to reach.
    let earlier_jobs = draft.base.state.jobs.values().filter(|job| job.vm.is_some() && job.vm == job_request.0.vm);
    job_request.0.domains.extend(earlier_jobs.flat_map(|job| job.domains.iter().copied()).collect::<Vec<_>>());
    if job_request.0.live && stored_disk.content != DiskContent::Data {
        return Err(state_error(EntityKind::Disk, &stored_disk.name, reasons::VARIABLES_MOVE_NEEDS_STOP));
    }
    let rebases_this_disk = |task: &Task| matches!(task, Task::Rebase { volume, .. } if draft.state.volumes.get(volume).is_some_and(|it| it.disk == disk));
    if let Some(stale_attempt) =
        draft.state.attempts.values().find(|attempt| attempt.tasks.iter().any(rebases_this_disk))
    {
        let why = reasons::layer_change_host_failed(&draft.context().host(stale_attempt.host)?.name);
        return Err(state_error(EntityKind::Disk, &stored_disk.name, why));
    }
    if job_request.0.live {
        job_request = job_request.create_volumes(vec![layer], StepEffect::Nothing);
    }
    job_request.add_step(JobStep::Move { disk, domain }).merge([disk]).submit(draft)
}

/// The volumes of a template never change their headers, so its thin clones simply keep them.
fn check_not_backing(draft: &Draft<'_>, disk: DiskId, stored_disk: &StoredDisk) -> RuleResult {
    if matches!(stored_disk.owner, DiskOwner::Template(_)) {
        return Ok(());
    }
    let (state, shared) = (&draft.state, VolumeUsage::from_state(&draft.state).shared_volumes());
    let mut own_shared_volumes =
        shared.into_iter().filter(|(id, _)| state.volumes.get(id).is_some_and(|volume| volume.disk == disk));
    match own_shared_volumes.find_map(|(_, other)| state.disks.get(&other)) {
        Some(other) => Err(state_error(EntityKind::Disk, &stored_disk.name, reasons::disk_backs_other(&other.name))),
        None => Ok(()),
    }
}

/// A move or a merge, which locks all disks of its VM but changes only the one that its last step merges.
fn is_on_another_disk(job: &Job, disk: DiskId) -> bool {
    matches!(job.kind, JobKind::Move | JobKind::Merge | JobKind::CheckpointMerge)
        && matches!(job.steps.last(), Some(JobStep::Merge { disk: other, .. }) if *other != disk)
}

pub(super) fn merge(draft: &mut Draft<'_>, disk: DiskId) -> RuleResult {
    let mut job_request = JobRequest::on_disk(draft, JobKind::Merge, disk)?;
    if draft.state.has_stale_header_risk(disk) {
        return job_request.create_volumes(vec![job::new_overlay(draft, disk)?], StepEffect::Nothing).submit(draft);
    }
    let is_due = VolumeUsage::from_state(&draft.state).mergeable_pairs().any(|(merge_disk, ..)| merge_disk == disk);
    // A pending VM start takes priority over an optional merge.
    let is_vm_waiting =
        job_request.0.vm.and_then(|vm| draft.state.vms.get(&vm)).is_some_and(|vm| vm.awaits_placement());
    if job_request
        .0
        .vm
        .is_some_and(|vm| draft.state.protections_of(vm).next().is_some() || draft.state.replicas.contains(&vm))
    {
        job_request.0.kind = JobKind::CheckpointMerge;
    }
    // The leader would cancel it at once, and then order it again.
    let would_delay_placement = job_request.0.kind == JobKind::CheckpointMerge
        && job_request.0.vm.is_some_and(|vm| crate::backup::needs_placement(&draft.state, vm));
    if is_due && !is_vm_waiting && !would_delay_placement { job_request.merge([disk]).submit(draft) } else { Ok(()) }
}

pub(super) fn remove(draft: &mut Draft<'_>, disk: DiskId) -> RuleResult {
    let name = draft.disk(disk)?.name;
    job::check_unlocked(&draft.state, disk)?;
    draft.emit(DiskRemoved { disk, name });
    Ok(())
}

pub(super) fn adopt(draft: &mut Draft<'_>, id: VmId, domain: Option<DomainId>) -> RuleResult {
    let (vm, domain) = (draft.vm(id)?, domain::choose_for_cluster(draft, domain, Some(draft.vm(id)?.cluster))?);
    attach::check_vm_down(&draft.state, id, &vm)?;
    let mut job_request = JobRequest::on_vm(draft, JobKind::Adopt, id)?;
    job_request.0.host = Some(draft.base.request.origin);
    let exclusive_disks = vm.spec.disks.iter().filter(|disk| !disk.read_only && !disk.shareable);
    let variables = vm
        .spec
        .uefi_variables
        .iter()
        .map(|path| (Disk::raw(attach::UEFI_VARIABLES_DEVICE, path), DiskContent::Variables));
    let mut volumes = Vec::new();
    for (file, content) in exclusive_disks.map(|disk| (disk.clone(), DiskContent::Data)).chain(variables) {
        if DiskId::from_path(&file.path).is_some() || crate::storage::direct_lun_wwid(&file.path).is_some() {
            continue;
        }
        let uses_file = |spec: &crate::state::VmSpec| {
            file.volumes().take(1).any(|exclusive_disks| spec.volumes().any(|it| it.conflicts_with(&exclusive_disks)))
        };
        let state = draft.base.state;
        if let Some((_, other)) =
            state.vms.iter().find(|(other, it)| **other != id && state.specs_of(other, it).any(uses_file))
        {
            return Err(wrong_state(&vm, reasons::file_used_by_other_vm(&other.name, &file.path)));
        }
        let disk = define(draft, new_empty_disk(&format!("{}-{}", vm.name, file.id), content, domain, DiskOwner::Vm))?;
        let allocation = if file.format == DiskFormat::Qcow2 { Allocation::Thin } else { Allocation::Sparse };
        let bytes = if content == DiskContent::Variables { StoredDisk::VARIABLES_BYTES } else { 0 };
        volumes.push(NewVolume { disk, domain, allocation, bytes, source: Source::Path(Box::new(file)) });
    }
    if volumes.is_empty() { Ok(()) } else { job_request.create_volumes(volumes, StepEffect::Adopt).submit(draft) }
}
