//! Which volumes still have a use. One that nothing rests on is deleted; one that only its single child rests on takes that child in.

use std::collections::{BTreeMap, BTreeSet};

use super::{DiskId, Job, Snapshot, StoredVolume, Task, VolumeId};
use crate::mutant::{self, Mutant};
use crate::state::State;

pub struct Usage<'a> {
    state: &'a State,
    /// Tops of disks, and what snapshots are.
    named: BTreeSet<VolumeId>,
    /// What jobs will read, and what attempts may write.
    busy: BTreeSet<VolumeId>,
    /// Those of both kinds and all under them, each with the number of its children among them.
    needed: BTreeMap<VolumeId, u32>,
    /// What attempts are deleting. These keep their own space, and nothing under them.
    doomed: BTreeSet<VolumeId>,
}

impl<'a> Usage<'a> {
    pub fn of(state: &'a State) -> Usage<'a> {
        let tops = state.disks.values().filter_map(|disk| disk.top);
        let named: BTreeSet<_> = tops.chain(state.snapshots.values().flat_map(Snapshot::all_volumes)).collect();
        let attempts = state.attempts.values().filter(|it| !(it.fenced && mutant::is_on(Mutant::FencedVolumesReused)));
        let mut busy: BTreeSet<_> = state.jobs.values().flat_map(Job::sources).collect();
        let mut doomed = BTreeSet::new();
        for task in attempts.flat_map(|attempt| &attempt.tasks) {
            match task {
                Task::Delete(volume) => doomed.extend([*volume]),
                // The name that it may still write into a header has to stay the right one.
                Task::Rebase { volume, onto } => busy.extend([*volume, *onto]),
                task => busy.extend(task.written()),
            }
        }
        // Nobody knows what rests on the volumes of a disk whose other ones are on a domain that is not imported yet.
        let torn = state.disks.iter().filter(|(id, disk)| disk.top.is_some() && state.chain_of_disk(**id).is_none());
        let torn: BTreeSet<DiskId> = torn.map(|(id, _)| *id).collect();
        busy.extend(state.volumes.iter().filter(|(_, volume)| torn.contains(&volume.disk)).map(|(id, _)| *id));
        let mut needed: BTreeMap<VolumeId, u32> = named.iter().chain(&busy).map(|id| (*id, 0)).collect();
        let mut to_follow: Vec<VolumeId> = needed.keys().copied().collect();
        while let Some(id) = to_follow.pop() {
            if let Some(parent) = state.volumes.get(&id).and_then(|volume| volume.parent) {
                to_follow.extend((!needed.contains_key(&parent)).then_some(parent));
                *needed.entry(parent).or_default() += 1;
            }
        }
        Usage { state, named, busy, needed, doomed }
    }

    pub fn is_needed(&self, volume: VolumeId) -> bool {
        self.needed.contains_key(&volume) || self.doomed.contains(&volume)
    }

    /// Once a volume is here, nothing ever uses it again.
    pub fn unused(&self) -> impl Iterator<Item = (VolumeId, &'a StoredVolume)> {
        self.state.volumes.iter().filter(|(id, _)| !self.is_needed(**id)).map(|(id, volume)| (*id, volume))
    }

    /// What can be merged: the disk, the child, its parent.
    pub fn merges(&self) -> impl Iterator<Item = (DiskId, VolumeId, VolumeId)> {
        self.needed.keys().filter(|id| !self.busy.contains(id)).filter_map(|id| {
            let child = self.state.volumes.get(id)?;
            let under = child.parent.filter(|parent| !self.named.contains(parent) && !self.busy.contains(parent))?;
            let parent = self.state.volumes.get(&under).filter(|_| self.needed.get(&under) == Some(&1))?;
            ((parent.disk, parent.domain) == (child.disk, child.domain)).then_some((child.disk, *id, under))
        })
    }
}
