//! Finds volumes whose files were deleted from a file domain.

use std::collections::BTreeSet;

use statemachine::State;
use statemachine::storage::{DiskId, VolumeId};
use storage::store::Store;

use super::{Storage, locked};

/// The layers of disks that have no file. Reads one directory, whatever the number of volumes.
pub(super) fn scan(state: &State, store: &Store) -> BTreeSet<VolumeId> {
    let domain_volumes =
        state.volumes.iter().filter(|(id, it)| it.domain == store.id && !state.backup_volumes.contains(*id));
    let mut missing_ids: BTreeSet<VolumeId> = domain_volumes.map(|(id, _)| *id).collect();
    let Some(entries) = missing_ids.first().and_then(|id| store.volume_file(*id)?.parent()?.read_dir().ok()) else {
        return BTreeSet::new();
    };
    for id in entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<VolumeId>().ok()) {
        missing_ids.remove(&id);
    }
    if missing_ids.is_empty() {
        return missing_ids;
    }
    // A volume that a job has yet to create, or is deleting, is in no chain.
    let layers = state.disks.iter().filter_map(|(disk, _)| state.chain_of_disk(*disk)).flatten().map(|(id, _)| id);
    let is_confirmed =
        |id: &VolumeId| store.volume_file(*id).is_some_and(|file| matches!(file.try_exists(), Ok(false)));
    layers.filter(|id| missing_ids.remove(id)).filter(is_confirmed).collect()
}

impl Storage {
    /// The disks that lack a layer, as of this host's last probe of each domain that it reaches.
    pub fn incomplete_disks(&self, state: &State) -> BTreeSet<DiskId> {
        let missing: BTreeSet<VolumeId> =
            locked(&self.health).values().flat_map(|it| it.missing_volumes.clone()).collect();
        if missing.is_empty() {
            return BTreeSet::new();
        }
        let has_missing_layer =
            |disk: &DiskId| state.chain_of_disk(*disk).into_iter().flatten().any(|(id, _)| missing.contains(&id));
        state.disks.iter().map(|(id, _)| *id).filter(has_missing_layer).collect()
    }
}
