//! Snapshot commands. A restore deletes no snapshot: later ones remain as a branch.

use std::collections::BTreeSet;

use super::draft::{Draft, state_error, unique_name, validate_snapshot_name};
use super::job::{self, JobRequest};
use super::{RuleResult, attach};
use crate::command::Actor;
use crate::decide::context::wrong_state;
use crate::decide::{validate, vm};
use crate::event::{SnapshotRemoved, SnapshotScheduleChanged};
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::{State, Vm, VmSpec};
use crate::storage::direct_lun::{is_exclusive_direct_lun, unmanaged_disk_reason};
use crate::storage::{
    Allocation, CHAIN_MAX, DiskContent, DiskId, JobKind, MIB, NewVolume, Snapshot, SnapshotId, SnapshotKind,
    SnapshotSchedule, Source, StepEffect, VolumeId, exclusive_disks_of, without_excluded_disks,
};

const MEMORY_OVERHEAD_DIVISOR: u64 = 32;
const FIXED_OVERHEAD_MIB: u64 = 96;

/// The most scheduled snapshots to retain. Leaves space in the backing chain for the next one, and for some manual
/// ones.
const MAX_KEPT_SNAPSHOTS: u8 = 24;

pub(super) fn create(draft: &mut Draft<'_>, id: VmId, name: Option<&str>, note: &str, memory: bool) -> RuleResult {
    let is_scheduled = matches!(draft.base.request.actor, Actor::LeaderTask(_));
    let kind = if is_scheduled { SnapshotKind::Scheduled } else { SnapshotKind::Manual };
    submit_snapshot_job(draft, id, kind, name, note, memory, None)
}

pub(super) fn create_partial(
    draft: &mut Draft<'_>,
    id: VmId,
    name: Option<&str>,
    note: &str,
    memory: bool,
    disks: &BTreeSet<DiskId>,
) -> RuleResult {
    submit_snapshot_job(draft, id, SnapshotKind::Manual, name, note, memory, Some(disks))
}

/// Those of the VM's `own` disks that are `chosen`, and its UEFI variables, which belong to the definition.
fn select_disks(
    draft: &Draft<'_>,
    mut own_disks: Vec<DiskId>,
    selected: &BTreeSet<DiskId>,
    memory: bool,
) -> RuleResult<Vec<DiskId>> {
    if let Some(foreign_disk) = selected.iter().find(|disk| !own_disks.contains(disk)) {
        return Err(validate::invalid("disks", reasons::snapshot_disk_not_own(foreign_disk)));
    }
    let total = own_disks.len();
    own_disks
        .retain(|id| selected.contains(id) || draft.disk(*id).is_ok_and(|disk| disk.content == DiskContent::Variables));
    match memory && own_disks.len() < total {
        true => Err(validate::invalid("disks", reasons::SNAPSHOT_MEMORY_NEEDS_ALL_DISKS)),
        false => Ok(own_disks),
    }
}

pub(super) fn create_checkpoint(draft: &mut Draft<'_>, id: VmId, name: String) -> RuleResult {
    submit_snapshot_job(
        draft,
        id,
        SnapshotKind::Checkpoint,
        Some(&name),
        "Makes the next backup incremental",
        false,
        None,
    )
}

fn submit_snapshot_job(
    draft: &mut Draft<'_>,
    id: VmId,
    kind: SnapshotKind,
    name: Option<&str>,
    note: &str,
    memory: bool,
    selected: Option<&BTreeSet<DiskId>>,
) -> RuleResult {
    let (vm, job_request) = (draft.vm(id)?, JobRequest::on_vm(draft, JobKind::Snapshot, id)?);
    let disks = match kind {
        SnapshotKind::Checkpoint => backed_up_disks(&vm)?,
        _ if selected.is_some() && !memory => stored_disks(&without_exclusive_direct_luns(&vm))?,
        _ => stored_disks(&vm)?,
    };
    let disks = match selected {
        Some(selected) => select_disks(draft, disks, selected, memory)?,
        None => disks,
    };
    let existing_snapshots = draft.base.state.snapshots_of(id);
    let is_taken =
        |name: &str| name == Snapshot::BEFORE_PREVIEW || existing_snapshots.iter().any(|(_, other)| other.name == name);
    let stem = if kind == SnapshotKind::Scheduled { "scheduled" } else { "snapshot" };
    let name = match name {
        Some(name) => validate_snapshot_name(name, is_taken)?,
        None => unique_name(&format!("{stem}-{}", draft.base.seq), is_taken),
    };
    validate::text("note", note, validate::NOTE_MAX)?;
    let is_chain_too_long =
        |disk: &DiskId| draft.state.chain_of_disk(*disk).is_some_and(|chain| chain.len() >= CHAIN_MAX);
    if existing_snapshots.len() >= Snapshot::MAX || disks.iter().any(is_chain_too_long) {
        let why = reasons::too_many_snapshots(&Snapshot::MAX, &CHAIN_MAX, &vm.name);
        return Err(wrong_state(&vm, why));
    }
    let mut volumes = disks
        .iter()
        .map(|disk| derived_volume(draft, *disk, draft.top_volume(*disk)?.0))
        .collect::<RuleResult<Vec<_>>>()?;
    if memory {
        crate::decide::host_device::booking::check_can_save(&draft.state, &vm)?;
        if draft.state.has_pending_hot_plug(id) {
            return Err(wrong_state(&vm, reasons::hot_plug_in_progress(&vm.name)));
        }
        // A restore makes the running configuration the definition.
        if draft.state.run_once.contains(&id) {
            let why = reasons::MEMORY_SNAPSHOT_IN_RUN_ONCE;
            return Err(wrong_state(&vm, why));
        }
        let spec = vm.granted_spec.as_ref().filter(|spec| exclusive_disks_of(spec).eq(disks.iter().copied()));
        let why = reasons::memory_snapshot_vm_not_running(&vm.name);
        let mib = spec.ok_or_else(|| wrong_state(&vm, why))?.memory_mib;
        // Includes the framing of the memory pages, the framebuffer and the device state.
        let bytes = (mib + mib / MEMORY_OVERHEAD_DIVISOR + FIXED_OVERHEAD_MIB) * MIB;
        volumes.push(NewVolume { allocation: Allocation::Sparse, bytes, source: Source::Memory, ..volumes[0] });
    }
    let disk_to_merge = disks.first().copied().filter(|_| job_request.0.live);
    job_request
        .create_volumes(volumes, StepEffect::Snapshot { name, note: note.to_owned(), kind })
        .merge(disk_to_merge)
        .submit(draft)
}

/// The VM's exclusive writable disks, which must all be stored disks.
pub(super) fn stored_disks(vm: &Vm) -> RuleResult<Vec<DiskId>> {
    let mut private_volumes = vm.spec.volumes().filter(|volume| !volume.read_only && !volume.shareable);
    if let Some(file) = private_volumes.find(|volume| DiskId::from_path(volume.path).is_none()) {
        return Err(wrong_state(vm, unmanaged_disk_reason(file.path, &vm.name)));
    }
    let disks: Vec<_> = exclusive_disks_of(&vm.spec).collect();
    match disks.is_empty() {
        true => Err(wrong_state(vm, reasons::no_disk_to_snapshot(&vm.name))),
        false => Ok(disks),
    }
}

fn without_exclusive_direct_luns(vm: &Vm) -> Vm {
    let mut spec = VmSpec::clone(&vm.spec);
    spec.disks.retain(|disk| !is_exclusive_direct_lun(disk));
    Vm { spec: spec.into(), ..vm.clone() }
}

/// Like [`stored_disks`], without those that are excluded from backups. They get no overlay from a checkpoint.
pub(super) fn backed_up_disks(vm: &Vm) -> RuleResult<Vec<DiskId>> {
    let disks = stored_disks(&Vm { spec: without_excluded_disks(&vm.spec).into(), ..vm.clone() })?;
    match crate::backup::has_disk_to_back_up(&vm.spec) {
        true => Ok(disks),
        false => Err(wrong_state(vm, reasons::NO_DISK_TO_BACK_UP)),
    }
}

/// A new volume for `disk` with the contents of `volume`, which stays unchanged. UEFI variables are too small for
/// overlays.
pub(super) fn derived_volume(draft: &Draft<'_>, disk: DiskId, volume: VolumeId) -> RuleResult<NewVolume> {
    let stored_volume = draft.volume(volume)?;
    let (allocation, source) = match draft.disk(disk)?.content {
        DiskContent::Data => (Allocation::Thin, Source::Overlay(volume)),
        DiskContent::Variables | DiskContent::Iso => (Allocation::Preallocated, Source::Copy(volume)),
    };
    Ok(NewVolume { disk, domain: stored_volume.domain, allocation, bytes: stored_volume.bytes, source })
}

/// The host that loads the memory of a snapshot, and on which the VM is then suspended. `None` is the SPM.
fn host_for_memory(state: &State, vm: &Vm, snapshot: &Snapshot) -> RuleResult<Option<HostId>> {
    let is_usable =
        |id: &HostId| state.accepts_guests(*id) && state.hosts.get(id).is_some_and(|host| host.cluster == vm.cluster);
    // The CPU of the last host is known to be compatible.
    let last_host = vm.last_exit.as_ref().map(|exit| exit.host).filter(is_usable);
    if last_host.is_some() || state.clusters.len() == 1 {
        return Ok(last_host);
    }
    let domains = state.domains_of_disks(snapshot.volumes.keys().copied());
    let reaches_domains =
        |host: &HostId| domains.iter().all(|domain| state.domain_access_error(*domain, *host).is_none());
    let why = reasons::SNAPSHOT_MEMORY_INCOMPATIBLE;
    state
        .hosts
        .iter()
        .map(|(id, _)| *id)
        .filter(is_usable)
        .find(reaches_domains)
        .map(Some)
        .ok_or_else(|| wrong_state(vm, why))
}

pub(super) fn restore(
    draft: &mut Draft<'_>,
    id: VmId,
    snapshot: SnapshotId,
    preview: bool,
    memory: bool,
) -> RuleResult {
    let (vm, stored_snapshot) = (draft.vm(id)?, draft.snapshot(id, snapshot)?);
    attach::check_vm_down(&draft.state, id, &vm)?;
    let mut job_request = JobRequest::on_vm(draft, JobKind::Restore, id)?;
    if preview && draft.state.snapshots_of(id).iter().any(|(_, it)| it.kind == SnapshotKind::BeforePreview) {
        let why = reasons::snapshot_preview_active(&vm.name);
        return Err(wrong_state(&vm, why));
    }
    // A preview can always be undone.
    if stored_snapshot.kind != SnapshotKind::BeforePreview {
        vm::check_keeps_protected_disks(&draft.state, id, &vm, &stored_snapshot.spec)?;
    }
    attach::check_exclusive(&draft.state, id, &stored_snapshot.spec)?;
    // The definition changes only when the job ends, which is too late for a rejection.
    super::direct_lun::check_spec(&draft.context(), id, &stored_snapshot.spec)?;
    vm::check_macs(&draft.context(), id, &stored_snapshot.spec)?;
    vm::check_smbios_uuid(&draft.context(), id, &stored_snapshot.spec)?;
    if memory && stored_snapshot.memory.is_some() {
        job_request.0.host = host_for_memory(&draft.state, &vm, &stored_snapshot)?;
    }
    let mut volumes = stored_snapshot
        .volumes
        .iter()
        .map(|(disk, volume)| derived_volume(draft, *disk, *volume))
        .collect::<RuleResult<Vec<_>>>()?;
    // The disks that a partial snapshot lacks keep their content. The undo of a preview reverts them too.
    let is_left_out = |disk: &DiskId| !stored_snapshot.is_checkpoint() && !stored_snapshot.volumes.contains_key(disk);
    for disk in exclusive_disks_of(&stored_snapshot.spec).filter(is_left_out) {
        let Ok((top, _)) = draft.top_volume(disk) else { continue };
        job_request.0.locks.insert(disk);
        if preview {
            volumes.push(derived_volume(draft, disk, top)?);
        }
    }
    job_request
        .create_volumes(volumes, StepEffect::Restore { snapshot, preview, memory })
        .merge(stored_snapshot.volumes.into_keys())
        .submit(draft)
}

/// The snapshot is removed in this batch, so that it cannot be restored once the merge starts to overwrite it.
pub(super) fn remove(draft: &mut Draft<'_>, vm: VmId, snapshot: SnapshotId) -> RuleResult {
    let (stored_snapshot, mut job_request) =
        (draft.snapshot(vm, snapshot)?, JobRequest::on_vm(draft, JobKind::Merge, vm)?);
    if stored_snapshot.is_checkpoint() && matches!(draft.base.request.actor, Actor::LeaderTask(_)) {
        job_request.0.kind = JobKind::CheckpointMerge;
    }
    check_no_reader(draft, &stored_snapshot)?;
    let disks: Vec<_> = stored_snapshot.volumes.into_keys().filter(|disk| draft.state.disks.contains(disk)).collect();
    if stored_snapshot.kind == SnapshotKind::BeforePreview {
        attach::clear_owner_after_preview(&draft.state, vm).into_iter().for_each(|event| draft.emit(event));
    }
    draft.emit(SnapshotRemoved { vm, snapshot, name: stored_snapshot.name });
    job_request.0.locks.extend(&disks);
    if disks.is_empty() { Ok(()) } else { job_request.merge(disks).submit(draft) }
}

pub(super) fn check_no_reader(draft: &Draft<'_>, snapshot: &Snapshot) -> RuleResult {
    let reads_snapshot = |job: &crate::storage::Job| {
        job.source_volumes().iter().any(|source| snapshot.all_volumes().any(|id| id == *source))
    };
    draft.state.jobs.iter().find(|(_, job)| reads_snapshot(job)).map_or(Ok(()), |(id, reader)| {
        Err(state_error(EntityKind::Snapshot, &snapshot.name, job::busy_message(&draft.state, (*id, reader))))
    })
}

pub(super) fn set_schedule(draft: &mut Draft<'_>, vm: VmId, schedule: Option<SnapshotSchedule>) -> RuleResult {
    let stored_vm = draft.vm(vm)?;
    if let Some(SnapshotSchedule { every_minutes, keep }) = schedule {
        stored_disks(&stored_vm)?;
        if every_minutes == 0 || !(1..=MAX_KEPT_SNAPSHOTS).contains(&keep) {
            return Err(validate::invalid("schedule", reasons::snapshot_schedule_invalid(&MAX_KEPT_SNAPSHOTS)));
        }
    }
    if draft.state.snapshot_schedules.get(&vm) != schedule.as_ref() {
        draft.emit(SnapshotScheduleChanged { vm, schedule });
    }
    Ok(())
}
