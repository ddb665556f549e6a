//! Finds the volumes that are still in use. An unreferenced volume is deleted; one that only its single child
//! references is merged with that child.

use std::collections::{BTreeMap, BTreeSet};

use super::{DiskId, Job, Snapshot, StoredVolume, Task, VolumeId};
use crate::backup::BackupTask;
use crate::mutant::{self, Mutant};
use crate::state::State;

pub struct VolumeUsage<'a> {
    state: &'a State,
    /// The top volumes of disks, and the volumes of snapshots.
    chain_heads: BTreeSet<VolumeId>,
    /// The volumes that jobs and backups read, and those that attempts may write.
    busy: BTreeSet<VolumeId>,
    /// Both sets with their backing chains, each volume with its number of needed children.
    needed_child_counts: BTreeMap<VolumeId, u32>,
    /// The volumes that attempts are deleting. They keep their own space, but not their backing chains.
    deleting: BTreeSet<VolumeId>,
}

impl<'a> VolumeUsage<'a> {
    pub fn from_state(state: &'a State) -> VolumeUsage<'a> {
        let tops = state.disks.values().filter_map(|disk| disk.top);
        let chain_heads: BTreeSet<_> = tops.chain(state.snapshots.values().flat_map(Snapshot::all_volumes)).collect();
        let attempts = state.attempts.values().filter(|it| !(it.fenced && mutant::is_on(Mutant::FencedVolumesReused)));
        let mut busy: BTreeSet<_> = state.jobs.values().flat_map(Job::source_volumes).collect();
        // A merge would restart the backup, and regular ones would keep it from ever ending.
        busy.extend(state.backup_tasks.values().filter_map(BackupTask::attempt).flat_map(|it| it.volumes.clone()));
        let mut deleting = BTreeSet::new();
        for task in attempts.flat_map(|attempt| &attempt.tasks) {
            match task {
                Task::Delete(volume) => deleting.extend([*volume]),
                // The backing volume whose name the attempt may still write into a header must stay valid.
                Task::Rebase { volume, onto } => busy.extend([*volume, *onto]),
                task => busy.extend(task.written_volumes()),
            }
        }
        // If part of a disk is on a domain that is not imported yet, the references to its other volumes are unknown.
        let incomplete =
            state.disks.iter().filter(|(id, disk)| disk.top.is_some() && state.chain_of_disk(**id).is_none());
        // A snapshot on another branch can be that part, although the top's own chain is complete.
        let snapshot_disks = state.snapshots.values().flat_map(|snapshot| &snapshot.volumes);
        let snapshot_disks =
            snapshot_disks.filter(|(_, head)| state.backing_chain(**head).is_none()).map(|(disk, _)| *disk);
        let incomplete: BTreeSet<DiskId> = incomplete.map(|(id, _)| *id).chain(snapshot_disks).collect();
        busy.extend(state.volumes.iter().filter(|(_, volume)| incomplete.contains(&volume.disk)).map(|(id, _)| *id));
        let mut needed_child_counts: BTreeMap<VolumeId, u32> =
            chain_heads.iter().chain(&busy).map(|id| (*id, 0)).collect();
        let mut worklist: Vec<VolumeId> = needed_child_counts.keys().copied().collect();
        while let Some(id) = worklist.pop() {
            if let Some(parent) = state.volumes.get(&id).and_then(|volume| volume.parent) {
                worklist.extend((!needed_child_counts.contains_key(&parent)).then_some(parent));
                *needed_child_counts.entry(parent).or_default() += 1;
            }
        }
        VolumeUsage { state, chain_heads, busy, needed_child_counts, deleting }
    }

    pub fn is_needed(&self, volume: VolumeId) -> bool {
        self.needed_child_counts.contains_key(&volume) || self.deleting.contains(&volume)
    }

    /// The unused volumes. An unused volume is never used again.
    pub fn unused_volumes(&self) -> impl Iterator<Item = (VolumeId, &'a StoredVolume)> {
        self.state.volumes.iter().filter(|(id, _)| !self.is_needed(**id)).map(|(id, volume)| (*id, volume))
    }

    /// The volumes that back a needed volume of another disk, each with that disk. A merge or a move would replace them
    /// without the guest of that disk reopening it.
    pub(crate) fn shared_volumes(&self) -> BTreeMap<VolumeId, DiskId> {
        let (volumes, mut shared) = (&self.state.volumes, BTreeMap::new());
        for child in self.needed_child_counts.keys().filter_map(|id| volumes.get(id)) {
            let parent = child.parent.filter(|id| volumes.get(id).is_some_and(|parent| parent.disk != child.disk));
            let chain = parent.and_then(|id| self.state.backing_chain(id)).into_iter().flatten();
            shared.extend(chain.map(|(id, _)| (id, child.disk)));
        }
        shared
    }

    /// The possible merges, as (disk, child, parent).
    pub fn mergeable_pairs(&self) -> impl Iterator<Item = (DiskId, VolumeId, VolumeId)> {
        let shared = self.shared_volumes();
        self.needed_child_counts
            .keys()
            .filter(move |id| !self.busy.contains(id) && !shared.contains_key(id))
            .filter_map(|id| {
                let child = self.state.volumes.get(id)?;
                let parent_id =
                    child.parent.filter(|parent| !self.chain_heads.contains(parent) && !self.busy.contains(parent))?;
                let parent = self
                    .state
                    .volumes
                    .get(&parent_id)
                    .filter(|_| self.needed_child_counts.get(&parent_id) == Some(&1))?;
                // A merge must not turn encrypted data into plain text.
                let decrypts = id.is_encrypted() && !parent_id.is_encrypted();
                let is_writable = !self.state.backup_volumes.contains(&parent_id) && !decrypts;
                (is_writable && (parent.disk, parent.domain) == (child.disk, child.domain))
                    .then_some((child.disk, *id, parent_id))
            })
    }
}
