//! Restores the disks that a VM has lost with their storage domain. The VM and the disks keep their ids, so roles,
//! addresses and schedules still apply, and a failed job leaves the definition as it was.

use std::sync::Arc;

use super::restore;
use crate::command::RestoreParams;
use crate::decide::context::wrong_state;
use crate::decide::storage::draft::{Draft, unique_name};
use crate::decide::storage::job::JobRequest;
use crate::decide::storage::{RuleResult, attach, disk, disk_id, disk_settings, domain};
use crate::event::{DiskDefined, SnapshotRemoved, VmSpecChanged};
use crate::ids::{DomainId, VmId};
use crate::reasons;
use crate::settings::Derivation;
use crate::storage::{DiskContent, DiskId, DiskOwner, JobKind, NewVolume, StepEffect, StoredDisk};

pub(super) fn prepare(
    draft: &mut Draft<'_>,
    params: &RestoreParams,
    vm: VmId,
    domain: Option<DomainId>,
) -> RuleResult<JobRequest> {
    let stored_vm = draft.vm(vm)?;
    attach::check_vm_down(&draft.state, vm, &stored_vm)?;
    let job = JobRequest::on_vm(draft, JobKind::Restore, vm)?;
    let lost_disks: Vec<_> =
        draft.state.lost_disks(&stored_vm).filter(|disk| params.vm.disks.contains_key(disk)).collect();
    if lost_disks.is_empty() {
        return Err(wrong_state(&stored_vm, reasons::NO_LOST_DISK_IN_BACKUP));
    }
    let domain = domain::choose_for_cluster(draft, domain, Some(stored_vm.cluster))?;
    let volumes = lost_disks.iter().map(|disk| define_disk(draft, params, (vm, &stored_vm.name), *disk, domain));
    let volumes = volumes.collect::<RuleResult<_>>()?;
    let spec = attach::without_lost_media(&draft.state, &stored_vm.spec);
    if spec != *stored_vm.spec {
        draft.emit(VmSpecChanged { vm, spec: Arc::new(spec) });
    }
    Ok(job.create_volumes(volumes, StepEffect::RenewGeneration))
}

/// Defines a disk under the id that it has in the backup, and removes the snapshots of its lost volumes.
pub(super) fn define_disk(
    draft: &mut Draft<'_>,
    params: &RestoreParams,
    (vm, vm_name): (VmId, &str),
    disk: DiskId,
    domain: DomainId,
) -> RuleResult<NewVolume> {
    disk::check_limit(draft)?;
    let state = draft.state.clone();
    for (snapshot, it) in state.snapshots_of(vm).into_iter().filter(|(_, it)| it.volumes.contains_key(&disk)) {
        draft.emit(SnapshotRemoved { vm, snapshot, name: it.name.clone() });
    }
    let device = params.vm.spec.disks.iter().find(|it| it.path == disk.path());
    let (device, content) = device
        .map_or((attach::UEFI_VARIABLES_DEVICE, DiskContent::Variables), |it| (it.id.as_str(), DiskContent::Data));
    let name = params.vm.disks[&disk].name.clone().unwrap_or_else(|| format!("{vm_name}-{device}"));
    let name = unique_name(&name, |name| state.disk_names.get(name).is_some());
    let definition = disk::new_empty_disk(&name, content, domain, DiskOwner::Vm);
    draft.emit(DiskDefined { disk, definition: StoredDisk { wipe: params.vm.disks[&disk].wipe, ..definition } });
    disk_settings::inherit(draft, disk, &params.vm.disks[&disk].settings, Derivation::Restore)?;
    disk_id::mark_recreated(draft, disk);
    restore::restored_volume(draft, params, disk, disk)
}
