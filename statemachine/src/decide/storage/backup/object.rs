//! Restores a template or a disk from a backup of its own ([`crate::backup::BackupObject`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{repository, restore};
use crate::backup::BackupObject;
use crate::command::{ObjectRestoreParams, SavedDisk, SavedObject};
use crate::decide::storage::draft::{Draft, state_error, unique_name, validate_new_name};
use crate::decide::storage::job::JobRequest;
use crate::decide::storage::{RuleResult, attach, disk, disk_id, disk_settings, domain, import, template, tpm};
use crate::decide::validate;
use crate::event::{DiskDefined, SnapshotRemoved, TemplateDefined};
use crate::ids::{DiskId, DomainId, TemplateId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::settings::Derivation;
use crate::state::{Created, State, VmSpec};
use crate::storage::{
    BackupSource, DiskContent, DiskOwner, JobKind, JobProduct, NewVolume, StepEffect, StoredDisk, Template,
    disk_paths_mut, disks_of, exclusive_disks_of,
};

pub(super) fn restore(draft: &mut Draft<'_>, params: &ObjectRestoreParams) -> RuleResult {
    repository::find_repository(draft, &params.repository)?;
    super::check_backup_id(&params.backup)?;
    if !params.saved.disks().iter().all(|(_, disk)| (1..=StoredDisk::MAX_BYTES).contains(&disk.bytes)) {
        return Err(disks_mismatch_error());
    }
    let domain = domain::choose(draft, params.domain)?;
    let job = match &params.saved {
        SavedObject::Disk { id, content, shareable, disk: saved } => {
            let base_definition = disk::new_empty_disk("", *content, domain, DiskOwner::Nobody);
            restore_single_disk(
                draft,
                params,
                (*id, saved),
                StoredDisk { shareable: *shareable, wipe: saved.wipe, ..base_definition },
            )?
        }
        SavedObject::Template { id, disks, .. } if params.name.is_none() && draft.state.templates.contains(id) => {
            restore_lost_template_disks(draft, params, *id, disks, domain)?
        }
        SavedObject::Template { definition, disks, .. } => new_template(draft, params, definition, disks, domain)?,
    };
    job.submit(draft)?;
    if params.name.is_some() {
        tpm::reset(draft);
    }
    Ok(())
}

fn disks_mismatch_error() -> Rejection {
    validate::invalid("backup", reasons::BACKUP_DISKS_MISMATCH)
}

fn restored_volume(
    draft: &Draft<'_>,
    params: &ObjectRestoreParams,
    (id, saved): (DiskId, &SavedDisk),
    disk: DiskId,
) -> RuleResult<NewVolume> {
    let source = BackupSource { repository: params.repository.clone(), backup: params.backup.clone(), disk: id };
    restore::volume_from_backup(draft, source, saved, disk)
}

fn restore_single_disk(
    draft: &mut Draft<'_>,
    params: &ObjectRestoreParams,
    (id, saved): (DiskId, &SavedDisk),
    definition: StoredDisk,
) -> RuleResult<JobRequest> {
    let state = draft.base.state;
    let disk = match &params.name {
        Some(name) => {
            let name = validate_new_name(EntityKind::Disk, name, |name| state.disk_names.get(name).is_some())?;
            let disk = disk::define(draft, StoredDisk { name, ..definition })?;
            disk_settings::inherit(draft, disk, &saved.settings, Derivation::Clone)?;
            disk
        }
        None => {
            if let Some(existing_disk) = state.disks.get(&id) {
                return Err(state_error(EntityKind::Disk, &existing_disk.name, reasons::RESTORE_OBJECT_EXISTS));
            }
            if !matches_existing_references(state, id, &definition) {
                return Err(disks_mismatch_error());
            }
            // The first start of its VM has ended the disk's own backups, so that VM's backups have newer data.
            let owning_vm =
                state.vms_using_disk(id).find(|(_, vm)| exclusive_disks_of(&vm.spec).any(|own_disk| own_disk == id));
            if let Some((_, vm)) = owning_vm.filter(|_| !state.has_object_backup(BackupObject::Disk(id))) {
                return Err(state_error(EntityKind::Vm, &vm.name, reasons::RESTORE_DISK_OF_VM));
            }
            // The volumes of these snapshots were lost with the disk.
            for ((vm, snapshot), it) in state.snapshots.iter().filter(|(_, it)| it.volumes.contains_key(&id)) {
                draft.emit(SnapshotRemoved { vm: *vm, snapshot: *snapshot, name: it.name.clone() });
            }
            define_with_saved_id(draft, (id, saved), definition)?;
            disk_id::mark_recreated(draft, id);
            id
        }
    };
    draft.set_created(Created::Disk(disk));
    let volumes = vec![restored_volume(draft, params, (id, saved), disk)?];
    let mut job =
        JobRequest::new(JobKind::Restore, &draft.disk(disk)?.name).create_volumes(volumes, StepEffect::Nothing);
    job.0.product = Some(JobProduct::Disk(disk));
    Ok(job)
}

/// The VMs that refer to a lost disk get it back without the checks of an attachment.
fn matches_existing_references(state: &State, id: DiskId, disk: &StoredDisk) -> bool {
    let path = id.path();
    let fits = |spec: &VmSpec| {
        spec.disks.iter().all(|it| it.path != path || it.shareable == disk.shareable)
            && disk_paths_mut(&mut spec.clone()).all(|(place, content)| *place != path || content == disk.content)
    };
    state.vms_using_disk(id).all(|(_, vm)| fits(&vm.spec))
        && state.templates.values().all(|it| exclusive_disks_of(&it.spec).all(|own_disk| own_disk != id))
}

fn define_with_saved_id(
    draft: &mut Draft<'_>,
    (disk, saved): (DiskId, &SavedDisk),
    definition: StoredDisk,
) -> RuleResult {
    disk::check_limit(draft)?;
    let name =
        unique_name(saved.name.as_deref().unwrap_or("restored"), |name| draft.state.disk_names.get(name).is_some());
    draft.emit(DiskDefined { disk, definition: StoredDisk { name, ..definition } });
    disk_settings::inherit(draft, disk, &saved.settings, Derivation::Restore)
}

/// The disks are not marked as recreated: those on the lost domain have the same content, so an import skips them.
fn restore_lost_template_disks(
    draft: &mut Draft<'_>,
    params: &ObjectRestoreParams,
    id: TemplateId,
    disks: &BTreeMap<DiskId, SavedDisk>,
    domain: DomainId,
) -> RuleResult<JobRequest> {
    let (stored_template, state) = (draft.template(id)?, draft.base.state);
    let mut volumes = Vec::new();
    for lost_disk in exclusive_disks_of(&stored_template.spec).filter(|disk| !state.disks.contains(disk)) {
        let saved = disks.get(&lost_disk).ok_or_else(disks_mismatch_error)?;
        let is_variables = stored_template.spec.uefi_variables == Some(lost_disk.path());
        let content = if is_variables { DiskContent::Variables } else { DiskContent::Data };
        let base_definition = disk::new_empty_disk("", content, domain, DiskOwner::Template(id));
        define_with_saved_id(draft, (lost_disk, saved), StoredDisk { wipe: saved.wipe, ..base_definition })?;
        volumes.push(restored_volume(draft, params, (lost_disk, saved), lost_disk)?);
    }
    if volumes.is_empty() {
        return Err(state_error(EntityKind::Template, &stored_template.name, reasons::RESTORE_OBJECT_EXISTS));
    }
    Ok(JobRequest::new(JobKind::Restore, &stored_template.name).create_volumes(volumes, StepEffect::Nothing))
}

/// Under its own name, a template keeps its version, so that an old one does not become the default of new VMs.
fn new_template(
    draft: &mut Draft<'_>,
    params: &ObjectRestoreParams,
    saved: &Template,
    disks: &BTreeMap<DiskId, SavedDisk>,
    domain: DomainId,
) -> RuleResult<JobRequest> {
    let (state, is_copy) = (draft.base.state, params.name.is_some());
    let version = if is_copy { 1 } else { saved.version.max(1) };
    let is_taken = |name: &str| state.versions_of(name).iter().any(|(_, it)| is_copy || it.version == version);
    let name = validate_new_name(EntityKind::Template, params.name.as_ref().unwrap_or(&saved.name), is_taken)?;
    validate::text("note", &saved.note, validate::NOTE_MAX)?;
    template::check_limit(draft)?;
    let mut spec =
        Arc::unwrap_or_clone(import::validated_spec(draft, &name, &template::without_identity(&saved.spec))?);
    let mut own_disks: Vec<_> = exclusive_disks_of(&spec).collect();
    own_disks.sort_unstable();
    let all_disks_exist = disks_of(&spec).all(|disk| own_disks.contains(&disk) || state.disks.contains(&disk));
    if own_disks.is_empty() || !own_disks.iter().eq(disks.keys()) || !all_disks_exist {
        return Err(disks_mismatch_error());
    }
    attach::check_media(state, spec.cdroms.iter())?;

    let id = TemplateId(draft.new_id());
    let device_ids: Vec<String> = spec.disks.iter().map(|disk| disk.id.clone()).collect();
    let mut volumes = Vec::new();
    for (index, (path, content)) in disk_paths_mut(&mut spec).enumerate() {
        let Some((saved_id, saved)) =
            DiskId::from_path(path).and_then(|saved_id| Some((saved_id, disks.get(&saved_id)?)))
        else {
            continue;
        };
        let name =
            format!("{name}.{version}-{}", device_ids.get(index).map_or(attach::UEFI_VARIABLES_DEVICE, String::as_str));
        let base_definition = disk::new_empty_disk(&name, content, domain, DiskOwner::Template(id));
        let disk = disk::define(draft, StoredDisk { wipe: saved.wipe, ..base_definition })?;
        disk_settings::inherit(
            draft,
            disk,
            &saved.settings,
            if is_copy { Derivation::Clone } else { Derivation::Restore },
        )?;
        *path = disk.path();
        volumes.push(restored_volume(draft, params, (saved_id, saved), disk)?);
    }
    let definition = Template { name: name.clone(), version, note: saved.note.clone(), spec: Arc::new(spec) };
    draft.emit(TemplateDefined { template: id, definition });
    draft.set_created(Created::Template(id));
    let mut job = JobRequest::new(JobKind::Restore, &name).create_volumes(volumes, StepEffect::Nothing);
    job.0.product = Some(JobProduct::Template(id));
    Ok(job)
}
