//! Imports the contents of a domain. Other systems wrote that storage, so it is validated like user input. Ids are
//! kept, a name that is in use gets a numeric suffix, and existing objects are unchanged, so an interrupted import can
//! be repeated. Only a disk that the site has recreated from a backup returns under another ID ([`disk_id`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::draft::{Draft, state_error, unique_name};
use super::job::JobRequest;
use super::{RuleResult, attach, disk_id, generation, import_snapshots};
use crate::decide::project::ownership::owner_of_disks;
use crate::decide::validate;
use crate::decide::vm::{check_can_define, check_macs, other_vm_with_uuid};
use crate::event::{DiskDefined, DomainDefined, TemplateDefined, VmDefined, VolumeDefined};
use crate::ids::{self, DiskId, VmId};
use crate::network::substitute_mac;
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::settings::DiskSettings;
use crate::state::{Nic, RunStrategy, VmSpec};
use crate::storage::{
    DiskOwner, Domain, DomainId, DomainPhase, DomainRecord, JobKind, Snapshot, StepEffect, StoredDisk, Template,
    disks_of, extents,
};

/// Imports `items`. An empty list completes the import and activates the domain.
pub(super) fn import_items(draft: &mut Draft<'_>, domain: DomainId, items: &[DomainRecord]) -> RuleResult {
    let stored_domain = draft.domain(domain)?;
    if stored_domain.phase != DomainPhase::Uninitialized {
        return Err(state_error(EntityKind::Domain, &stored_domain.name, reasons::DOMAIN_ALREADY_IMPORTED));
    }
    import_snapshots::mark_unconfirmed(draft, domain, items);
    items.iter().try_for_each(|item| import_item(draft, domain, item.clone()))?;
    if !extents::is_allocation_valid(&draft.state, domain, &stored_domain.layout) {
        return Err(state_error(EntityKind::Domain, &stored_domain.name, reasons::VOLUME_EXTENTS_INVALID));
    }
    if !items.is_empty() {
        return Ok(());
    }
    import_snapshots::remove_unconfirmed(draft, domain);
    import_snapshots::make_names_unique(draft);
    // Another site may have added a disk to a VM whose definition this site keeps.
    let state = draft.base.state;
    let attached: BTreeSet<_> = state.vms.values().flat_map(|vm| disks_of(&vm.spec)).collect();
    let unattached = state.disks.iter().filter(|(id, disk)| disk.domain == domain && !attached.contains(*id));
    attach::clear_owner(state, unattached.map(|(id, _)| *id)).into_iter().for_each(|event| draft.emit(event));
    let job_request = JobRequest::new(JobKind::Create, &stored_domain.name);
    draft.emit(DomainDefined { domain, definition: Domain { phase: DomainPhase::Active, ..stored_domain } });
    // The UEFI variables of oVirt's VMs, which were not on the domain.
    let disks_without_volume = draft.state.disks.iter().filter(|(_, disk)| disk.domain == domain && disk.top.is_none());
    let volumes: Vec<_> = disks_without_volume.map(|(disk, _)| attach::empty_uefi_variables(*disk, domain)).collect();
    if volumes.is_empty() { Ok(()) } else { job_request.create_volumes(volumes, StepEffect::Nothing).submit(draft) }
}

fn import_item(draft: &mut Draft<'_>, domain: DomainId, item: DomainRecord) -> RuleResult {
    let state = draft.state.clone();
    match item {
        DomainRecord::Volume(volume, definition) => {
            if definition.domain != domain
                || definition.bytes > StoredDisk::MAX_BYTES
                || state.volumes.contains(&volume)
            {
                return Err(validate::invalid("volume", reasons::imported_volume_invalid(&volume)));
            }
            draft.emit(VolumeDefined { volume, definition });
        }
        DomainRecord::Disk(disk, imported_record @ StoredDisk { top: Some(top), .. })
            if disk_id::is_superseded(&state, domain, disk, &imported_record) =>
        {
            let substitute = ids::substitute_disk_id(disk, top);
            disk_id::reassign_volumes(draft, disk, substitute, Some(domain));
            import_item(draft, domain, DomainRecord::Disk(substitute, imported_record))?;
            disk_id::copy_owner(draft, disk, substitute);
        }
        // The domain that has a disk's top is authoritative for that disk.
        DomainRecord::Disk(disk, imported_record)
            if state
                .disks
                .get(&disk)
                .is_none_or(|stored_disk| stored_disk.domain == domain && imported_record.top.is_some()) =>
        {
            if imported_record.top.and_then(|top| state.volumes.get(&top)).is_some_and(|top| top.disk != disk) {
                return Err(validate::invalid("disk", reasons::imported_disk_shares_volume(&disk)));
            }
            let name = unique_name(&imported_record.name, |name| {
                state.disk_names.get(name).is_some_and(|other| *other != disk)
            });
            draft.emit(DiskDefined { disk, definition: StoredDisk { name, ..imported_record } });
        }
        // Two domains both claim the top, so one is stale. Only a template's disk is identical on both.
        DomainRecord::Disk(disk, imported_record)
            if imported_record.domain == domain
                && imported_record.top.is_some()
                && !matches!(imported_record.owner, DiskOwner::Template(_)) =>
        {
            let why = reasons::IMPORTED_DISK_DUPLICATE;
            return Err(state_error(EntityKind::Disk, &draft.disk(disk)?.name, why));
        }
        DomainRecord::Template(template, imported_record) if !state.templates.contains(&template) => {
            // All versions of a template have one owner.
            let (before, owner) =
                (draft.base.state, draft.base.project.or_else(|| owner_of_disks(&state, &imported_record.spec)));
            let is_foreign = |it: OwnedObject| before.recorded_owner(&it) != owner && it.exists(before);
            let is_taken = |name: &str| {
                is_foreign(OwnedObject::template(name))
                    || state.versions_of(name).iter().any(|(_, it)| it.version == imported_record.version)
            };
            let name = unique_name(&imported_record.name, is_taken);
            validate::text("note", &imported_record.note, validate::NOTE_MAX)?;
            let spec = validated_spec(draft, &name, &imported_record.spec)?;
            draft.emit(TemplateDefined { template, definition: Template { name, spec, ..imported_record } });
        }
        DomainRecord::Vm { id: vm, name, spec } if !state.vms.contains(&vm) => {
            let name = unique_name(&name, |name| state.vm_by_name(name).is_some());
            let spec = disk_id::imported_spec(&state, &spec);
            let spec = validated_spec(draft, &name, &without_used_identifiers(draft, vm, &spec))?;
            let data_center = draft.domain(domain)?.data_center;
            let owner = draft.base.project.or_else(|| owner_of_disks(&state, &spec));
            let is_usable = |id| owner.is_none_or(|project| state.project_may_use_cluster(project, id));
            let data_center_clusters = state.clusters.iter().filter(|(_, it)| it.data_center == data_center);
            let fallback_cluster = data_center_clusters.min_by_key(|(id, _)| !is_usable(**id));
            // A VM with data on a local domain can start only in the cluster of that domain's host.
            let mut domains = [domain].into_iter().chain(state.domains_of_disks(disks_of(&spec)));
            let local_domain_host =
                domains.find_map(|id| state.hosts.get(&state.domains.get(&id)?.location.local_host()?));
            let cluster = local_domain_host
                .map(|host| host.cluster)
                .filter(|id| is_usable(*id))
                .or(fallback_cluster.map(|(id, _)| *id));
            let cluster = draft.context().cluster_or_default(cluster)?;
            check_can_define(&draft.context(), vm, &spec)?;
            draft.emit(VmDefined { vm, name, cluster, spec, run_strategy: RunStrategy::Manual });
            generation::renew(draft, vm);
        }
        // The domain may be a replica or a restored copy.
        DomainRecord::Vm { id: vm, .. } => generation::renew(draft, vm),
        DomainRecord::Snapshot(vm, snapshot, imported_record) => {
            let Some(imported_record) = disk_id::imported_snapshot(&state, (vm, snapshot), imported_record) else {
                return Ok(());
            };
            let mut spec = validated_spec(draft, &draft.vm(vm)?.name, &imported_record.spec)?;
            // Saved memory loads only into a guest with the same size at the start.
            if imported_record.spec.has_valid_hotplugged() {
                Arc::make_mut(&mut spec).hotplugged = imported_record.spec.hotplugged;
            }
            validate::text("note", &imported_record.note, validate::NOTE_MAX)?;
            import_snapshots::import(draft, domain, vm, snapshot, Snapshot { spec, ..imported_record })?;
        }
        DomainRecord::VmMetadata(vm, imported_record)
            if state.vms.contains(&vm) && !state.vm_metadata.contains(&vm) =>
        {
            let metadata = crate::decide::changed_metadata(&imported_record, &Default::default())?;
            draft.emit(crate::event::VmMetadataChanged { vm, metadata });
        }
        DomainRecord::DiskSettings(disk, imported_record) => {
            let is_on_domain = |id: &DiskId| state.disks.get(id).is_some_and(|it| it.domain == domain);
            let imported = if is_on_domain(&disk) { Some(disk) } else { disk_id::substitute_of(&state, disk) };
            if let Some(disk) = imported.filter(is_on_domain) {
                super::disk_settings::replace(draft, disk, &DiskSettings::default().with(&imported_record))?;
            }
        }
        DomainRecord::BackupVolume(volume, source) => super::backup::live::import(draft, domain, volume, source)?,
        DomainRecord::Encryption { by_default, fingerprint } => {
            super::encryption::import(draft, domain, by_default, fingerprint)?;
        }
        DomainRecord::Disk(..) | DomainRecord::Template(..) | DomainRecord::VmMetadata(..) => {}
    }
    Ok(())
}

/// A MAC address or an SMBIOS UUID that is in use is replaced by the default, so that one VM does not block the import of
/// its domain. If the default is in use too, as after the import of an OVA file of the same VM, a new value is derived.
fn without_used_identifiers(draft: &Draft<'_>, vm: VmId, spec: &VmSpec) -> VmSpec {
    let substitute = ids::substitute_vm_id(draft.state.timeline_id(), vm);
    let mut unique_spec = VmSpec { nics: Vec::new(), ..spec.clone() };
    for replacement in [None, Some(substitute.0)] {
        if other_vm_with_uuid(&draft.state, vm, unique_spec.smbios.effective_uuid(vm)).is_some() {
            unique_spec.smbios.uuid = replacement;
        }
    }
    for (index, nic) in spec.nics.iter().enumerate() {
        unique_spec.nics.push(nic.clone());
        let derived_mac = Nic { mac: substitute_mac(substitute, &nic.id), ..nic.clone() }.effective_mac(substitute);
        for replacement in [substitute_mac(vm, &nic.id), Some(derived_mac)] {
            if index >= VmSpec::MAX_NICS || check_macs(&draft.context(), vm, &unique_spec).is_ok() {
                break;
            }
            unique_spec.nics[index].mac = replacement;
        }
    }
    unique_spec
}

pub(super) fn validated_spec(draft: &Draft<'_>, name: &str, spec: &VmSpec) -> RuleResult<Arc<VmSpec>> {
    // The secrets are encrypted with the key of the site that wrote the description.
    let mut spec = spec.clone();
    spec.remove_secrets();
    let validated = validate::vm_spec(&draft.context(), name, &spec, Some(&spec));
    validated.map(Arc::new).map_err(|why| validate::invalid(&format!("definition of {name}"), why.to_string()))
}
