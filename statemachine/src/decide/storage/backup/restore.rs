//! Restoring a backup. A restore is a storage job with one step, so it replaces or creates all disks or none.

use std::collections::BTreeMap;

use super::repository;
use crate::collect::CollectMap;
use crate::command::{RestoreParams, RestoreTarget, SavedDisk, VmMetadataChange};
use crate::decide::context::wrong_state;
use crate::decide::storage::draft::{Draft, state_error};
use crate::decide::storage::job::JobRequest;
use crate::decide::storage::{RuleResult, attach, disk, disk_settings, domain, template};
use crate::decide::{changed_metadata, check_scheduling, validate, vm};
use crate::event::{VmMetadataChanged, VmSchedulingChanged};
use crate::ids::{ClusterId, DomainId, VmId};
use crate::reasons;
use crate::rejection::EntityKind;
use crate::settings::Derivation;
use crate::state::{Created, RunStrategy, VmScheduling, VmSpec};
use crate::storage::{
    Allocation, BackupSource, DiskContent, DiskId, DiskOwner, JobKind, JobProduct, NewVolume, Source, StepEffect,
    StoredDisk, disk_paths_mut, exclusive_disks_of, without_excluded_disks,
};

/// The limit of ext4, which is the lowest of the usual file systems.
const RAW_FILE_MAX_BYTES: u64 = (16 << 40) - 4096;

pub(super) fn check_params(draft: &Draft<'_>, params: &RestoreParams) -> RuleResult {
    repository::find_repository(draft, &params.repository)?;
    super::check_backup_id(&params.backup)?;
    let saved = &params.vm;
    let sizes_are_valid = saved.disks.values().all(|disk| (1..=StoredDisk::MAX_BYTES).contains(&disk.bytes));
    let mut own_disks: Vec<_> = exclusive_disks_of(&without_excluded_disks(&saved.spec)).collect();
    own_disks.sort_unstable();
    if own_disks.is_empty() || !sizes_are_valid || !own_disks.iter().eq(saved.disks.keys()) {
        return Err(validate::invalid("backup", reasons::BACKUP_DISKS_MISMATCH));
    }
    Ok(())
}

/// Defines the VM, if it is new, and returns the job that fills its disks.
pub(super) fn prepare(draft: &mut Draft<'_>, params: &RestoreParams) -> RuleResult<JobRequest> {
    check_params(draft, params)?;
    match &params.target {
        RestoreTarget::NewVm { name, is_copy, cluster, domain } => {
            let saved = without_excluded_disks(&params.vm.spec);
            let spec = if *is_copy { template::without_identity(&saved) } else { saved };
            let job = new_vm(draft, params, spec, name, *cluster, *domain)?;
            restore_settings(draft, params, *is_copy).map(|()| job)
        }
        RestoreTarget::Disks { vm, devices } => replace_disks(draft, params, *vm, devices),
        RestoreTarget::LostDisks { vm, domain } => super::lost::prepare(draft, params, *vm, *domain),
    }
}

/// The exclusive disks of a definition, by device id.
fn devices_of(spec: &VmSpec) -> BTreeMap<String, DiskId> {
    let disks = spec.disks.iter().map(|disk| (disk.id.as_str(), &disk.path));
    let device_paths = disks.chain(spec.uefi_variables.iter().map(|path| (attach::UEFI_VARIABLES_DEVICE, path)));
    let device_disks = device_paths.filter_map(|(device, path)| Some((device.to_owned(), DiskId::from_path(path)?)));
    device_disks.filter(|(_, disk)| exclusive_disks_of(spec).any(|own_disk| own_disk == *disk)).collect_map()
}

/// A restored volume is raw, which the worker writes fastest. On LUNs and under encryption, only qcow2 can leave out
/// the holes.
pub(super) fn choose_allocation(
    draft: &Draft<'_>,
    (disk, domain): (DiskId, DomainId),
    original: Allocation,
    bytes: u64,
) -> RuleResult<Allocation> {
    Ok(match original {
        Allocation::Preallocated => Allocation::Preallocated,
        _ if draft.base.encrypts_new_disks || draft.state.must_encrypt(disk, domain) => Allocation::Thin,
        _ if draft.domain(domain)?.location.is_block() || bytes > RAW_FILE_MAX_BYTES => Allocation::Thin,
        _ => Allocation::Sparse,
    })
}

pub(super) fn restored_volume(
    draft: &Draft<'_>,
    params: &RestoreParams,
    saved: DiskId,
    disk: DiskId,
) -> RuleResult<NewVolume> {
    let source = BackupSource { repository: params.repository.clone(), backup: params.backup.clone(), disk: saved };
    volume_from_backup(draft, source, &params.vm.disks[&saved], disk)
}

pub(super) fn volume_from_backup(
    draft: &Draft<'_>,
    source: BackupSource,
    saved: &SavedDisk,
    disk: DiskId,
) -> RuleResult<NewVolume> {
    let (stored_disk, bytes) = (draft.disk(disk)?, saved.bytes);
    let original_allocation =
        if stored_disk.content == DiskContent::Variables { Allocation::Preallocated } else { saved.allocation };
    let allocation = match choose_allocation(draft, (disk, stored_disk.domain), original_allocation, bytes)? {
        // These must be raw on any domain.
        Allocation::Thin if stored_disk.shareable || stored_disk.content == DiskContent::Iso => Allocation::Sparse,
        allocation => allocation,
    };
    Ok(NewVolume { disk, domain: stored_disk.domain, allocation, bytes, source: Source::Backup(Box::new(source)) })
}

fn new_vm(
    draft: &mut Draft<'_>,
    params: &RestoreParams,
    mut spec: VmSpec,
    name: &str,
    cluster: Option<ClusterId>,
    domain: Option<DomainId>,
) -> RuleResult<JobRequest> {
    let (name, domain) = (
        validate::vm_name(draft.base, name)?,
        domain::choose_for_cluster(draft, domain, Some(draft.base.cluster_or_default(cluster)?))?,
    );
    let devices: BTreeMap<_, _> = devices_of(&spec).into_iter().map(|(device, disk)| (disk, device)).collect_map();
    let is_copy = matches!(params.target, RestoreTarget::NewVm { is_copy: true, .. });
    let derivation = if is_copy { Derivation::Clone } else { Derivation::Restore };
    let mut volumes = Vec::new();
    for (path, content) in disk_paths_mut(&mut spec) {
        let Some(saved) = DiskId::from_path(path).filter(|id| params.vm.disks.contains_key(id)) else { continue };
        let name = format!("{name}-{}", devices.get(&saved).map_or("disk", String::as_str));
        let definition = disk::new_empty_disk(&name, content, domain, DiskOwner::Vm);
        let disk = disk::define(draft, StoredDisk { wipe: params.vm.disks[&saved].wipe, ..definition })?;
        disk_settings::inherit(draft, disk, &params.vm.disks[&saved].settings, derivation)?;
        *path = disk.path();
        volumes.push(restored_volume(draft, params, saved, disk)?);
    }
    // A restored VM never starts by itself. `vm start` turns `halted` back into `always`.
    let strategy =
        if params.vm.run_strategy == RunStrategy::Manual { RunStrategy::Manual } else { RunStrategy::Halted };
    draft.apply_rule(|context| vm::define(context, &name, cluster, &spec, strategy))?;
    let vm = vm::new_id(draft.base);
    draft.set_created(Created::Vm(vm));
    let mut job = JobRequest::new(JobKind::Restore, &name).create_volumes(volumes, StepEffect::Nothing);
    job.0.product = Some(JobProduct::Vm(vm));
    Ok(job)
}

/// A copy gets no tags, because schedules and scripts would take it for the original.
fn restore_settings(draft: &mut Draft<'_>, params: &RestoreParams, is_copy: bool) -> RuleResult {
    let (vm, mut metadata, scheduling) = (vm::new_id(draft.base), params.vm.metadata.clone(), &params.vm.scheduling);
    if is_copy {
        (metadata.tags, metadata.delete_protected) = Default::default();
    }
    let metadata = changed_metadata(&metadata, &VmMetadataChange::default())?;
    check_scheduling(scheduling)?;
    if !metadata.is_empty() {
        draft.emit(VmMetadataChanged { vm, metadata });
    }
    if *scheduling != VmScheduling::default() {
        draft.emit(VmSchedulingChanged { vm, scheduling: scheduling.clone() });
    }
    Ok(())
}

fn replace_disks(
    draft: &mut Draft<'_>,
    params: &RestoreParams,
    vm: VmId,
    requested_devices: &[String],
) -> RuleResult<JobRequest> {
    let stored_vm = draft.vm(vm)?;
    attach::check_vm_down(&draft.state, vm, &stored_vm)?;
    let (saved_devices, current_devices) =
        (devices_of(&without_excluded_disks(&params.vm.spec)), devices_of(&stored_vm.spec));
    if let Some(unknown_device) = requested_devices.iter().find(|device| !saved_devices.contains_key(*device)) {
        validate::text("disk", unknown_device, validate::NOTE_MAX)?;
        let device_list = saved_devices.keys().cloned().collect::<Vec<_>>().join(", ");
        return Err(validate::invalid("disk", reasons::backup_disk_not_found(&unknown_device, &device_list)));
    }
    // The backup may predate the exclusion of a disk, which is then overwritten only on request.
    let is_excluded = |device: &str| stored_vm.spec.disks.iter().any(|it| it.id == device && it.no_backup);
    let is_selected = |device: &String| {
        if requested_devices.is_empty() { !is_excluded(device) } else { requested_devices.contains(device) }
    };
    let mut volumes = Vec::new();
    for (device, saved_disk) in saved_devices.iter().filter(|(device, _)| is_selected(device)) {
        let why = reasons::restore_disk_not_in_vm(&device);
        let disk = *current_devices.get(device).ok_or_else(|| wrong_state(&stored_vm, why))?;
        if !draft.state.disks.contains(&disk) {
            let why = reasons::restore_disk_lost(&device, &stored_vm.name);
            return Err(wrong_state(&stored_vm, why));
        }
        if draft.state.split_disks().contains_key(&disk) {
            let why = reasons::RESTORE_DISK_SPLIT;
            return Err(state_error(EntityKind::Disk, &draft.disk(disk)?.name, why));
        }
        volumes.push(restored_volume(draft, params, *saved_disk, disk)?);
    }
    if volumes.is_empty() {
        return Err(wrong_state(&stored_vm, reasons::RESTORE_DISKS_EXCLUDED));
    }
    Ok(JobRequest::on_vm(draft, JobKind::Restore, vm)?.create_volumes(volumes, StepEffect::RenewGeneration))
}
