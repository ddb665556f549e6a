//! Storage checks for VM commands: which stored disks a definition may use, and when its guest may open them.

use super::draft::{Draft, state_error};
use super::job::{self, JobRequest};
use super::{RuleResult, disk};
use crate::decide::context::{or_not_found, wrong_state};
use crate::decide::{Context, validate};
use crate::event::{DiskDefined, DiskRemoved, Event, SnapshotRemoved};
use crate::ids::{ClusterId, VmId};
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::{Disk, DiskFormat, State, Vm, VmSpec};
use crate::storage::{
    Allocation, DISK_PREFIX, DiskContent, DiskId, DiskOwner, DomainId, DomainPhase, JobKind, JobStep, NewVolume,
    Source, StepEffect, StoredDisk, VmPool, disk_paths_mut, disks_of, exclusive_disks_of,
};

/// The suffix after the VM name in the name of the disk with its UEFI variables.
pub(super) const UEFI_VARIABLES_DEVICE: &str = "efivars";

/// Resolves disk names to ids and validates the newly attached disks. For a UEFI VM, the returned events create a disk
/// for the variables on the domain of its first disk.
pub(in crate::decide) fn resolve_disks(
    context: &Context<'_>,
    vm: VmId,
    name: &str,
    spec: &mut VmSpec,
) -> RuleResult<Vec<Event>> {
    let state = context.state;
    let stored_vm = state.vms.get(&vm);
    let variables_upload = uploaded_variables(state, spec)?;
    for (path, content) in disk_paths_mut(spec) {
        let Some(disk_reference) = path.strip_prefix(DISK_PREFIX) else { continue };
        // A disk that was removed with its domain does not block other changes.
        if state.find_disk(disk_reference).is_none()
            && stored_vm.is_some_and(|vm| vm.spec.volumes().any(|it| it.path == *path))
        {
            continue;
        }
        validate::text("disk", disk_reference, validate::NOTE_MAX)?;
        let id = or_not_found(state.find_disk(disk_reference), EntityKind::Disk, disk_reference)?;
        let variables_disk = variables_upload.as_ref().filter(|it| it.disk == id).map(|it| &it.definition);
        check_content(
            or_not_found(variables_disk.or(state.disks.get(&id)), EntityKind::Disk, disk_reference)?,
            content,
        )?;
        // A guest would change the image of later VMs, and a refresh would delete what it wrote.
        if content != DiskContent::Iso && state.is_refreshed_image(id) {
            let name = state.disks.get(&id).map_or(disk_reference, |disk| disk.name.as_str());
            return Err(state_error(EntityKind::Disk, name, reasons::IMAGE_NOT_ATTACHABLE));
        }
        // The adopting VM lists the disk only when its job ends, so `check_exclusive` cannot see that use yet.
        let is_empty = state.disks.get(&id).is_some_and(|disk| disk.top.is_none());
        if is_empty && state.job_of_disk(id).is_some_and(|(_, job)| job.kind == JobKind::Adopt) {
            job::check_unlocked(state, id)?;
        }
        *path = id.path();
    }
    for device in &mut spec.disks {
        if let Some(disk) = DiskId::from_path(&device.path).and_then(|id| state.disks.get(&id)) {
            (device.shareable, device.format, device.backing) = (disk.shareable, DiskFormat::default(), Vec::new());
        }
    }
    check_exclusive(state, vm, spec)?;
    if let Some(stored_vm) = stored_vm.filter(|stored_vm| !stored_vm.spec.volumes().eq(spec.volumes())) {
        check_idle(state, vm, stored_vm)?;
        if let Some(held_spec) = state.active_or_suspended_spec(&vm, stored_vm) {
            let added_disk = disks_of(spec).filter(|added_disk| disks_of(held_spec).all(|old| old != *added_disk));
            check_usable(state, stored_vm, &added_disk.collect::<Vec<_>>())?;
        }
    }
    let mut disk_events =
        stored_vm.map(|stored_vm| clear_owner_of_removed(state, &stored_vm.spec, spec)).unwrap_or_default();
    disk_events.extend(variables_upload.map(Event::from));
    let first_private_disk = spec.disks.iter().find(|disk| !disk.read_only && !disk.shareable);
    let first_private_disk = first_private_disk.and_then(|disk| state.disks.get(&DiskId::from_path(&disk.path)?));
    let Some(domain) = first_private_disk
        .map(|disk| disk.domain)
        .filter(|_| spec.machine.has_uefi_variables() && spec.uefi_variables.is_none())
    else {
        return Ok(disk_events);
    };
    let decided = Draft::decide(context, |draft| {
        let name = format!("{name}-{UEFI_VARIABLES_DEVICE}");
        let disk = disk::define(draft, disk::new_empty_disk(&name, DiskContent::Variables, domain, DiskOwner::Vm))?;
        spec.uefi_variables = Some(disk.path());
        JobRequest::new(JobKind::Create, &name)
            .create_volumes(vec![empty_uefi_variables(disk, domain)], StepEffect::Nothing)
            .submit(draft)
    });
    decided.map(|decided| [disk_events, decided.events].concat())
}

/// Checks that the stored disks among these CD-ROM media exist and are ISO images.
pub(in crate::decide) fn check_media<'a>(state: &State, paths: impl Iterator<Item = &'a String>) -> RuleResult {
    for disk_reference in paths.filter_map(|path| path.strip_prefix(DISK_PREFIX)) {
        validate::text("disk", disk_reference, validate::NOTE_MAX)?;
        let disk = state.find_disk(disk_reference).and_then(|id| state.disks.get(&id));
        check_content(or_not_found(disk, EntityKind::Disk, disk_reference)?, DiskContent::Iso)?;
    }
    Ok(())
}

/// An upload of saved UEFI variables gives a hard disk, which changes its type when a definition names it as variables.
fn uploaded_variables(state: &State, spec: &VmSpec) -> RuleResult<Option<DiskDefined>> {
    let variables_id = spec.uefi_variables.as_deref().and_then(|path| state.find_disk(path.strip_prefix(DISK_PREFIX)?));
    let Some((disk, stored_disk)) = variables_id.and_then(|id| Some((id, state.disks.get(&id)?))) else {
        return Ok(None);
    };
    let is_in_use = || {
        let mut snapshots = state.snapshots.values();
        state.vms_using_disk(disk).next().is_some() || snapshots.any(|it| disks_of(&it.spec).any(|id| id == disk))
    };
    if stored_disk.content != DiskContent::Data || matches!(stored_disk.owner, DiskOwner::Template(_)) || is_in_use() {
        return Ok(None);
    }
    job::check_unlocked(state, disk)?;
    match state.chain_of_disk(disk).as_deref() {
        Some([(_, volume)])
            if volume.allocation != Allocation::Thin
                && volume.bytes == StoredDisk::VARIABLES_BYTES
                && !stored_disk.shareable =>
        {
            Ok(Some(DiskDefined {
                disk,
                definition: StoredDisk { content: DiskContent::Variables, ..stored_disk.clone() },
            }))
        }
        _ => {
            let why = reasons::DISK_NOT_VARIABLES;
            Err(state_error(EntityKind::Disk, &stored_disk.name, why))
        }
    }
}

/// Ends "delete with its VM" for disks that leave their VM. Otherwise they would be deleted with the next VM that they
/// are attached to.
pub(super) fn clear_owner(state: &State, disks: impl Iterator<Item = DiskId>) -> Vec<Event> {
    let disowned = disks.filter_map(|disk| {
        let stored_disk = state.disks.get(&disk).filter(|it| it.owner == DiskOwner::Vm)?;
        Some(DiskDefined { disk, definition: StoredDisk { owner: DiskOwner::Nobody, ..stored_disk.clone() } }.into())
    });
    disowned.collect()
}

pub(super) fn clear_owner_of_removed(state: &State, before: &VmSpec, after: &VmSpec) -> Vec<Event> {
    clear_owner(state, disks_of(before).filter(|old| disks_of(after).all(|it| it != *old)))
}

/// Like [`clear_owner_of_removed`], for a restore. The disks that the undo of a preview attaches again stay with the
/// VM.
pub(super) fn clear_owner_of_replaced(state: &State, vm: VmId, before: &VmSpec, after: &VmSpec) -> Vec<Event> {
    let kept_disks: Vec<_> =
        state.spec_before_preview(vm).into_iter().flat_map(exclusive_disks_of).chain(disks_of(after)).collect();
    clear_owner(state, disks_of(before).filter(|old| !kept_disks.contains(old)))
}

/// Releases the disks that [`clear_owner_of_replaced`] has kept, when a preview ends without an undo.
pub(super) fn clear_owner_after_preview(state: &State, vm: VmId) -> Vec<Event> {
    let specs = state.spec_before_preview(vm).zip(state.vms.get(&vm));
    specs.map(|(before, stored_vm)| clear_owner_of_removed(state, before, &stored_vm.spec)).unwrap_or_default()
}

pub(super) fn empty_uefi_variables(disk: DiskId, domain: DomainId) -> NewVolume {
    NewVolume {
        disk,
        domain,
        allocation: Allocation::Preallocated,
        bytes: StoredDisk::VARIABLES_BYTES,
        source: Source::Zeros,
    }
}

fn check_content(disk: &StoredDisk, expected: DiskContent) -> RuleResult {
    let why = match (disk.owner, disk.content) {
        (DiskOwner::Template(_), _) => reasons::TEMPLATE_DISK_NOT_ATTACHABLE,
        (_, content) if content == expected => return Ok(()),
        (_, DiskContent::Data) => reasons::DISK_IS_HARD_DISK,
        (_, DiskContent::Iso) => reasons::DISK_IS_ISO,
        (_, DiskContent::Variables) => reasons::DISK_IS_VARIABLES,
    };
    Err(state_error(EntityKind::Disk, &disk.name, why))
}

/// A writable disk is exclusive to its VM, and stays so while one of that VM's snapshots includes it.
pub(super) fn check_exclusive(state: &State, vm: VmId, spec: &VmSpec) -> RuleResult {
    let was_attached =
        |volume: &_| state.vms.get(&vm).is_some_and(|stored_vm| stored_vm.spec.volumes().any(|old| old == *volume));
    for volume in spec.volumes().filter(|volume| !was_attached(volume)) {
        let Some((id, disk)) = DiskId::from_path(volume.path).and_then(|id| Some((id, state.disks.get(&id)?))) else {
            continue;
        };
        let clashes = |other: &VmId, it: &Vm| {
            state.specs_of(other, it).any(|spec| spec.volumes().any(|it| it.conflicts_with(&volume)))
        };
        if let Some((_, other)) = state.vms_using_disk(id).find(|(other, it)| *other != vm && clashes(other, it)) {
            let why = reasons::disk_attached(&other.name, &disk.name);
            return Err(state_error(EntityKind::Disk, &disk.name, why));
        }
        let mut snapshots = state.snapshots.iter();
        let holding_snapshot = snapshots.find(|((snapshot_vm, _), it)| {
            *snapshot_vm != vm
                && (it.volumes.contains_key(&id)
                    || exclusive_disks_of(&it.spec).any(|snapshot_disk| snapshot_disk == id))
        });
        if let Some(other) = holding_snapshot.and_then(|((snapshot_vm, _), _)| state.vms.get(snapshot_vm)) {
            let why = reasons::disk_in_other_vm_snapshots(&other.name, &disk.name);
            return Err(state_error(EntityKind::Disk, &disk.name, why));
        }
    }
    Ok(())
}

/// A VM could never start with a disk that is local to a host of another cluster.
pub(in crate::decide) fn check_in_cluster(
    state: &State,
    cluster: ClusterId,
    domains: impl IntoIterator<Item = DomainId>,
) -> RuleResult {
    let is_foreign = |host| state.hosts.get(&host).is_some_and(|host| host.cluster != cluster);
    let mut domains = domains.into_iter().filter_map(|id| state.domains.get(&id));
    let Some(domain) = domains.find(|domain| domain.location.local_host().is_some_and(is_foreign)) else {
        return Ok(());
    };
    let why = reasons::DOMAIN_OUTSIDE_CLUSTER;
    Err(state_error(EntityKind::Domain, &domain.name, why))
}

/// The reset of a stateless VM puts its disks on those of the pool's template.
pub(in crate::decide) fn check_pool_reset(state: &State, pool: &VmPool, vm: &Vm) -> RuleResult {
    let Some(template) = state.templates.get(&pool.template).filter(|_| pool.stateless) else { return Ok(()) };
    check_in_cluster(state, vm.cluster, state.domains_of_disks(exclusive_disks_of(&template.spec)))
}

/// Checks that a guest may open these disks now.
pub(in crate::decide) fn check_usable(state: &State, vm: &Vm, disks: &[DiskId]) -> RuleResult {
    for id in disks {
        if state.job_of_disk(*id).is_some_and(|(_, job)| !job.is_fetching()) {
            job::check_unlocked(state, *id)?;
        }
        let Some((disk, chain)) = state.disks.get(id).zip(state.chain_of_disk(*id)) else {
            let why = reasons::vm_disk_missing(&id);
            return Err(wrong_state(vm, why));
        };
        if state.has_stale_header_risk(*id) {
            let why = reasons::DISK_NEEDS_NEW_LAYER;
            return Err(state_error(EntityKind::Disk, &disk.name, why));
        }
        // An imported definition may refer to a template's disk.
        check_content(disk, disk.content)?;
        // Two guests would corrupt the metadata of a shared qcow2 image.
        if disk.shareable && chain[0].1.allocation == Allocation::Thin || chain.len() > Disk::MAX_BACKING + 1 {
            return Err(state_error(EntityKind::Disk, &disk.name, reasons::DISK_NEEDS_MERGE));
        }
    }
    let mut domains = state.domains_of_disks(disks.iter().copied()).into_iter().filter_map(|id| state.domains.get(&id));
    match domains.find(|domain| domain.phase != DomainPhase::Active) {
        Some(domain) => Err(state_error(EntityKind::Domain, &domain.name, reasons::domain_inactive(&domain.name))),
        None => Ok(()),
    }
}

pub(in crate::decide) fn check_idle(state: &State, id: VmId, vm: &Vm) -> RuleResult {
    state.job_of_vm(id, vm).map_or(Ok(()), |active_job| Err(wrong_state(vm, job::busy_message(state, active_job))))
}

pub(super) fn check_vm_down(state: &State, id: VmId, vm: &Vm) -> RuleResult {
    crate::decide::context::check_not_shutting_down(vm)?;
    let why = || reasons::vm_not_stopped(&vm.name);
    state.active_or_suspended_spec(&id, vm).map_or(Ok(()), |_| Err(wrong_state(vm, why())))
}

/// An older definition without the ISO images that have been deleted since.
pub(super) fn without_lost_media(state: &State, spec: &VmSpec) -> VmSpec {
    let is_lost = |path: &str| DiskId::from_path(path).is_some_and(|id| !state.disks.contains(&id));
    let cdroms = spec.cdroms.iter().map(|path| if is_lost(path) { String::new() } else { path.clone() }).collect();
    VmSpec { cdroms, ..spec.clone() }
}

/// The events that delete a VM's snapshots and owned disks along with it.
pub(in crate::decide) fn cleanup_events(state: &State, vm: VmId, stored_vm: &Vm) -> RuleResult<Vec<Event>> {
    check_idle(state, vm, stored_vm)?;
    let snapshots = state.snapshots_of(vm).into_iter();
    let snapshots = snapshots.map(|(snapshot, it)| SnapshotRemoved { vm, snapshot, name: it.name.clone() }.into());
    let disk_removals = exclusive_disks_of(&stored_vm.spec).filter_map(|disk| {
        let name = state.disks.get(&disk).filter(|it| it.owner == DiskOwner::Vm)?.name.clone();
        Some(DiskRemoved { disk, name }.into())
    });
    let shared_disks =
        disks_of(&stored_vm.spec).filter(|disk| exclusive_disks_of(&stored_vm.spec).all(|own_disk| own_disk != *disk));
    Ok(snapshots
        .chain(disk_removals)
        .chain(clear_owner(state, shared_disks))
        .chain(clear_owner_after_preview(state, vm))
        .collect())
}

/// A restore replaces the definition when it ends, and was authorized against the definition at its start. The refresh
/// of a pool VM has the same job kind, but keeps the definition.
pub(in crate::decide) fn check_not_restoring(state: &State, id: VmId, vm: &Vm) -> RuleResult {
    let restores = |step: &JobStep| matches!(step, JobStep::CreateVolumes { effect: StepEffect::Restore { .. }, .. });
    match state.job_of_vm(id, vm).is_some_and(|(_, job)| job.steps.iter().any(restores)) {
        true => check_idle(state, id, vm),
        false => Ok(()),
    }
}
