//! The volumes of a domain as an import would see them now. The [metadata](crate::metadata) lags the log, so a writer
//! checks here that it has caught up far enough.

use std::collections::{BTreeMap, BTreeSet};

use statemachine::storage::{DiskId, DomainMetadata, DomainRecord, StoredVolume, VolumeId};

use crate::metadata::RecordVersion;

#[derive(Debug)]
pub struct RecordedMetadata {
    pub head: RecordVersion,
    volumes: BTreeMap<VolumeId, StoredVolume>,
    top_volumes: BTreeMap<DiskId, VolumeId>,
    snapshot_volumes: BTreeSet<VolumeId>,
}

impl RecordedMetadata {
    pub(crate) fn new(head: RecordVersion, metadata: DomainMetadata) -> RecordedMetadata {
        let (mut volumes, mut top_volumes, mut snapshot_volumes) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for item in metadata.items {
            match item {
                DomainRecord::Volume(id, volume) => volumes.extend([(id, volume)]),
                DomainRecord::Disk(id, disk) => top_volumes.extend(disk.top.map(|top| (id, top))),
                DomainRecord::Snapshot(_, _, snapshot) => snapshot_volumes.extend(snapshot.all_volumes()),
                DomainRecord::Template(..)
                | DomainRecord::Vm { .. }
                | DomainRecord::VmMetadata(..)
                | DomainRecord::DiskSettings(..)
                | DomainRecord::Encryption { .. }
                | DomainRecord::BackupVolume(..) => {}
            }
        }
        RecordedMetadata { head, volumes, top_volumes, snapshot_volumes }
    }

    /// Whether the metadata has the volume with this parent, size and extents.
    pub fn contains_volume(&self, id: VolumeId, volume: &StoredVolume) -> bool {
        self.volumes.get(&id) == Some(volume)
    }

    pub(crate) fn tops_and_snapshots(&self) -> impl Iterator<Item = (VolumeId, &StoredVolume)> {
        self.top_volumes.values().chain(&self.snapshot_volumes).filter_map(|id| Some((*id, self.volumes.get(id)?)))
    }

    pub fn top(&self, disk: DiskId) -> Option<VolumeId> {
        self.top_volumes.get(&disk).copied()
    }

    /// Whether all disks and snapshots read `parent` only through `child`, so that a merge changes none of them.
    pub fn is_parent_hidden(&self, child: VolumeId, parent: VolumeId) -> bool {
        self.top_volumes.values().chain(&self.snapshot_volumes).all(|start_volume| {
            let chain = std::iter::successors(Some(*start_volume), |id| self.volumes.get(id)?.parent);
            chain.take(self.volumes.len()).find(|id| [child, parent].contains(id)) != Some(parent)
        })
    }
}
