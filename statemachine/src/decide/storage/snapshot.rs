//! What users ask of snapshots. A restore deletes none: those that came later stay, as a branch.

use super::draft::{Draft, free_name, new_name, refusal};
use super::job::{self, Order};
use super::{Judged, attach};
use crate::command::Actor;
use crate::decide::context::wrong_state;
use crate::decide::{form, vm};
use crate::event::{SnapshotRemoved, SnapshotScheduleChanged};
use crate::ids::VmId;
use crate::rejection::Noun;
use crate::state::Vm;
use crate::storage::{
    Allocation, CHAIN_MAX, DiskContent, DiskId, JobKind, MIB, NewVolume, Snapshot, SnapshotId, SnapshotKind,
    SnapshotSchedule, Source, Then, VolumeId, own_disks_of,
};

/// Leaves room in a chain for the one that is due, and for some by hand.
const KEPT_MAX: u8 = 24;

pub(super) fn create(draft: &mut Draft<'_>, id: VmId, name: Option<&str>, note: &str, memory: bool) -> Judged {
    let (vm, order) = (draft.vm(id)?, Order::on_vm(draft, JobKind::Snapshot, id)?);
    let (disks, others) = (stored_disks(&vm)?, draft.asked.state.snapshots_of(id));
    let is_taken = |name: &str| name == Snapshot::BEFORE_PREVIEW || others.iter().any(|(_, other)| other.name == name);
    let is_scheduled = matches!(draft.asked.request.actor, Actor::Duty(_));
    let (kind, stem) =
        if is_scheduled { (SnapshotKind::Scheduled, "scheduled") } else { (SnapshotKind::Manual, "snapshot") };
    let name = match name {
        Some(name) => new_name(Noun::Snapshot, name, is_taken)?,
        None => free_name(&format!("{stem}-{}", draft.asked.seq), is_taken),
    };
    form::text("note", note, form::NOTE_MAX)?;
    let is_deep = |disk: &DiskId| draft.state.chain_of_disk(*disk).is_some_and(|chain| chain.len() >= CHAIN_MAX);
    if others.len() >= Snapshot::MAX || disks.iter().any(is_deep) {
        let why = format!(
            "a VM has at most {} snapshots, and a disk {CHAIN_MAX} layers; delete one: `quorate snapshot list {}`",
            Snapshot::MAX,
            vm.name
        );
        return Err(wrong_state(&vm, why));
    }
    let mut volumes = disks.iter().map(|disk| from(draft, *disk, draft.top(*disk)?.0)).collect::<Judged<Vec<_>>>()?;
    if memory {
        let spec = vm.granted_spec.as_ref().filter(|spec| own_disks_of(spec).eq(disks.iter().copied()));
        let why = format!(
            "only a guest that runs with the disks of its definition has memory to keep: `quorate vm start {}`",
            vm.name
        );
        let mib = spec.ok_or_else(|| wrong_state(&vm, why))?.memory_mib;
        // With the frames around its pages, its screen and its devices.
        let bytes = (mib + mib / 32 + 96) * MIB;
        volumes.push(NewVolume { allocation: Allocation::Sparse, bytes, source: Source::Memory, ..volumes[0] });
    }
    let settling = disks.first().copied().filter(|_| order.0.live);
    order.make(volumes, Then::Snapshot { name, note: note.to_owned(), kind }).merge(settling).place(draft)
}

/// All that the VM alone writes, which has to be stored disks.
pub(super) fn stored_disks(vm: &Vm) -> Judged<Vec<DiskId>> {
    let mut own = vm.spec.volumes().filter(|volume| !volume.read_only && !volume.shareable);
    if let Some(file) = own.find(|volume| DiskId::of_path(volume.path).is_none()) {
        return Err(wrong_state(
            vm,
            format!("{} is on no storage domain: `quorate disk adopt {}`", file.path, vm.name),
        ));
    }
    let disks: Vec<_> = own_disks_of(&vm.spec).collect();
    match disks.is_empty() {
        true => Err(wrong_state(vm, format!("it has no disk of its own: `quorate disk attach DISK {}`", vm.name))),
        false => Ok(disks),
    }
}

/// A volume for `disk` that reads as `volume` does, and leaves that as it is. Variables are too small for layers.
pub(super) fn from(draft: &Draft<'_>, disk: DiskId, volume: VolumeId) -> Judged<NewVolume> {
    let known = draft.volume(volume)?;
    let (allocation, source) = match draft.disk(disk)?.content {
        DiskContent::Data => (Allocation::Thin, Source::Over(volume)),
        DiskContent::Variables | DiskContent::Iso => (Allocation::Preallocated, Source::Copy(volume)),
    };
    Ok(NewVolume { disk, domain: known.domain, allocation, bytes: known.bytes, source })
}

pub(super) fn restore(draft: &mut Draft<'_>, id: VmId, snapshot: SnapshotId, preview: bool, memory: bool) -> Judged {
    let (vm, known) = (draft.vm(id)?, draft.snapshot(id, snapshot)?);
    attach::check_down(&draft.state, id, &vm)?;
    let mut order = Order::on_vm(draft, JobKind::Restore, id)?;
    if preview && draft.state.snapshots_of(id).iter().any(|(_, it)| it.kind == SnapshotKind::BeforePreview) {
        let why = format!("a preview is open: `quorate snapshot commit {0}`, or `quorate snapshot undo {0}`", vm.name);
        return Err(wrong_state(&vm, why));
    }
    attach::check_takes(&draft.state, id, &known.spec)?;
    vm::check_macs(&draft.context(), id, &known.spec)?;
    if memory && known.memory.is_some() {
        // Its processor is known to fit there.
        order.0.host = vm.last_exit.map(|exit| exit.host).filter(|host| draft.state.takes_guests(*host));
    }
    let volumes = known.volumes.iter().map(|(disk, volume)| from(draft, *disk, *volume)).collect::<Judged<Vec<_>>>()?;
    order.make(volumes, Then::Restore { snapshot, preview, memory }).merge(known.volumes.into_keys()).place(draft)
}

/// It is no point to go back to from this batch on, before the first byte of it is overwritten.
pub(super) fn remove(draft: &mut Draft<'_>, vm: VmId, snapshot: SnapshotId) -> Judged {
    let (known, mut order) = (draft.snapshot(vm, snapshot)?, Order::on_vm(draft, JobKind::Merge, vm)?);
    let reads_it =
        |job: &crate::storage::Job| job.sources().iter().any(|read| known.all_volumes().any(|id| id == *read));
    if let Some((id, reader)) = draft.state.jobs.iter().find(|(_, job)| reads_it(job)) {
        return Err(refusal(Noun::Snapshot, &known.name, job::in_the_way((*id, reader))));
    }
    let disks: Vec<_> = known.volumes.into_keys().filter(|disk| draft.state.disks.contains(disk)).collect();
    draft.emit(SnapshotRemoved { vm, snapshot, name: known.name });
    order.0.locks.extend(&disks);
    if disks.is_empty() { Ok(()) } else { order.merge(disks).place(draft) }
}

pub(super) fn schedule(draft: &mut Draft<'_>, vm: VmId, schedule: Option<SnapshotSchedule>) -> Judged {
    let known = draft.vm(vm)?;
    if let Some(SnapshotSchedule { every_minutes, keep }) = schedule {
        stored_disks(&known)?;
        if every_minutes == 0 || !(1..=KEPT_MAX).contains(&keep) {
            return Err(form::invalid(
                "schedule",
                format!("snapshots are a minute apart at least, and 1 to {KEPT_MAX} are kept"),
            ));
        }
    }
    if draft.state.snapshot_schedules.get(&vm) != schedule.as_ref() {
        draft.emit(SnapshotScheduleChanged { vm, schedule });
    }
    Ok(())
}
