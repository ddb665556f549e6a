//! Two disks with one ID. A restore of lost disks and a standby update keep the IDs of the backup, so the original
//! can return with its domain, or remain on a site after its VM has released it. That disk then gets another ID.

use std::sync::Arc;

use super::draft::{Draft, unique_name};
use crate::event::{
    AnnotationsChanged, DiskClusterAssigned, DiskDefined, DiskRecreated, DiskRemoved, OwnerChanged, SnapshotDefined,
    VolumeDefined,
};
use crate::ids::{self, VmId};
use crate::project::OwnedObject;
use crate::state::{AnnotatedObject, State, VmSpec};
use crate::storage::{
    DiskId, DiskOwner, DomainId, DomainPhase, Snapshot, SnapshotId, SnapshotKind, StoredDisk, StoredVolume,
    disk_paths_mut, disks_of, exclusive_disks_of,
};

/// Without this record, an import cannot distinguish the original from the stale source of a move.
pub(super) fn mark_recreated(draft: &mut Draft<'_>, disk: DiskId) {
    if !draft.state.recreated_disks.contains(&disk) {
        draft.emit(DiskRecreated { disk });
    }
}

/// Whether `found` on the imported `domain` is independent of the site's recreated disk with that ID.
pub(super) fn is_superseded(state: &State, domain: DomainId, disk: DiskId, imported_disk: &StoredDisk) -> bool {
    let Some(stored_disk) = state.disks.get(&disk).filter(|_| state.recreated_disks.contains(&disk)) else {
        return false;
    };
    let mut heads = state.snapshots.values().filter_map(|it| it.volumes.get(&disk).copied()).chain(stored_disk.top);
    // The recreated disk may itself have been moving to or from the domain.
    ![domain, imported_disk.domain].contains(&stored_disk.domain)
        && heads
            .all(|head| state.backing_chain(head).is_some_and(|chain| chain.iter().all(|(_, it)| it.domain != domain)))
}

/// Assigns the volumes of `old` to `new`: those on `domain`, or else all.
pub(super) fn reassign_volumes(draft: &mut Draft<'_>, old: DiskId, new: DiskId, domain: Option<DomainId>) {
    let volumes = draft.state.volumes.clone();
    for (volume, stored_volume) in
        volumes.iter().filter(|(_, it)| it.disk == old && domain.is_none_or(|id| id == it.domain))
    {
        draft.emit(VolumeDefined { volume: *volume, definition: StoredVolume { disk: new, ..stored_volume.clone() } });
    }
}

/// Both disks hold the data of one tenant.
pub(super) fn copy_owner(draft: &mut Draft<'_>, old: DiskId, new: DiskId) {
    let [to, from] = [old, new].map(|disk| draft.state.recorded_owner(&OwnedObject::Disk(disk)));
    if to.is_some() && from != to {
        draft.emit(OwnerChanged { object: OwnedObject::Disk(new), from, to });
    }
    if let Some(cluster) = draft.state.disk_clusters.get(&old).copied() {
        draft.emit(DiskClusterAssigned { disk: new, cluster });
    }
}

/// The ID under which an import has just defined the original of the recreated disk `old`.
pub(super) fn substitute_of(state: &State, old: DiskId) -> Option<DiskId> {
    if !state.recreated_disks.contains(&old) {
        return None;
    }
    let mut disks = state.disks.iter();
    disks.find(|(id, it)| it.top.is_some_and(|top| **id == ids::substitute_disk_id(old, top))).map(|(id, _)| *id)
}

/// An imported VM that the site has deleted meanwhile gets the disks that return with it.
pub(super) fn imported_spec(state: &State, spec: &VmSpec) -> VmSpec {
    let mut imported = spec.clone();
    for old in exclusive_disks_of(spec) {
        if let Some(new) = substitute_of(state, old) {
            replace_in_spec(&mut imported, old, new);
        }
    }
    imported
}

/// An imported snapshot follows its volumes to their new disk. `None` for such a checkpoint, which no backup can use.
pub(super) fn imported_snapshot(state: &State, id: (VmId, SnapshotId), mut snapshot: Snapshot) -> Option<Snapshot> {
    let recreated = snapshot.volumes.iter().filter(|(disk, _)| state.recreated_disks.contains(disk));
    let holders = recreated.filter_map(|(disk, volume)| Some((*disk, state.volumes.get(volume)?.disk)));
    let changed: Vec<_> = holders.filter(|(old, new)| old != new).collect();
    for (old, new) in changed {
        // The recreated disk has left the domain, and has taken this snapshot along.
        if state.snapshots.get(&id).is_some_and(|stored_snapshot| stored_snapshot.volumes.contains_key(&old)) {
            snapshot.volumes.remove(&old);
            snapshot.memory = None;
            continue;
        }
        match snapshot.kind {
            SnapshotKind::Checkpoint => return None,
            // The restore has ended that preview.
            SnapshotKind::BeforePreview => {
                snapshot.kind = SnapshotKind::Manual;
                snapshot.name.push_str("-imported");
            }
            SnapshotKind::Manual | SnapshotKind::Scheduled => {}
        }
        replace_in_snapshot(&mut snapshot, old, new);
    }
    Some(snapshot)
}

/// Frees the ID of a detached disk, which keeps its content and snapshots as `NAME-detached`. Returns false, and
/// changes nothing, if the disk is in use or the metadata of its domains cannot follow.
pub(super) fn try_free_disk_id(draft: &mut Draft<'_>, old: DiskId) -> bool {
    let state = draft.state.clone();
    let Some(stored_disk) = state.disks.get(&old) else { return true };
    let is_named_in = |spec: &VmSpec| disks_of(spec).any(|disk| disk == old);
    let is_active = |id: &DomainId| state.domains.get(id).is_some_and(|it| it.phase == DomainPhase::Active);
    if state.vms_using_disk(old).next().is_some()
        || state.templates.values().any(|it| is_named_in(&it.spec))
        || state.chain_of_disk(old).is_none()
        || !state.domains_of_disks([old].into_iter()).iter().all(is_active)
    {
        return false;
    }
    let new = DiskId(draft.new_id());
    let name = unique_name(&format!("{}-detached", stored_disk.name), |name| state.disk_names.get(name).is_some());
    draft.emit(DiskDefined {
        disk: new,
        definition: StoredDisk { name, owner: DiskOwner::Nobody, ..stored_disk.clone() },
    });
    reassign_volumes(draft, old, new, None);
    copy_owner(draft, old, new);
    super::disk_settings::transfer(draft, old, new);
    if let Some(values) = state.annotations.get(&AnnotatedObject::Disk(old)).cloned() {
        draft.emit(AnnotationsChanged { object: AnnotatedObject::Disk(new), values });
    }
    let snapshots = state.snapshots.iter().filter(|(_, it)| it.volumes.contains_key(&old) || is_named_in(&it.spec));
    for ((vm, snapshot), before) in snapshots {
        let mut definition = before.clone();
        replace_in_snapshot(&mut definition, old, new);
        draft.emit(SnapshotDefined { vm: *vm, snapshot: *snapshot, definition });
    }
    draft.emit(DiskRemoved { disk: old, name: stored_disk.name.clone() });
    true
}

fn replace_in_snapshot(snapshot: &mut Snapshot, old: DiskId, new: DiskId) {
    if let Some(volume) = snapshot.volumes.remove(&old) {
        snapshot.volumes.insert(new, volume);
    }
    replace_in_spec(Arc::make_mut(&mut snapshot.spec), old, new);
}

fn replace_in_spec(spec: &mut VmSpec, old: DiskId, new: DiskId) {
    for (path, _) in disk_paths_mut(spec) {
        if DiskId::from_path(path) == Some(old) {
            *path = new.path();
        }
    }
}
