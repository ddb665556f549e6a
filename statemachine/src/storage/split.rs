//! Disks whose layers are on several domains: during a live move, and after one that failed or was cancelled.

use std::collections::{BTreeMap, BTreeSet};

use super::{DiskId, DomainId, Snapshot};
use crate::collect::CollectMap;
use crate::state::State;

impl State {
    /// Each such disk, with the domains that its top and its snapshots read from.
    pub fn split_disks(&self) -> BTreeMap<DiskId, BTreeSet<DomainId>> {
        // Most candidates are not split: the source volumes of a finished move stay until they are deleted.
        let on_other_domain = self
            .volumes
            .values()
            .filter(|volume| self.disks.get(&volume.disk).is_some_and(|disk| disk.domain != volume.domain));
        let mut disks: BTreeMap<_, _> = on_other_domain.map(|volume| (volume.disk, BTreeSet::new())).collect_map();
        let tops: Vec<_> = disks.keys().filter_map(|disk| self.disks.get(disk)?.top).collect();
        for head in tops.into_iter().chain(self.snapshots.values().flat_map(Snapshot::all_volumes)) {
            if let Some(domains) = self.volumes.get(&head).and_then(|volume| disks.get_mut(&volume.disk)) {
                domains.extend(self.backing_chain(head).into_iter().flatten().map(|(_, volume)| volume.domain));
            }
        }
        disks.retain(|_, domains| domains.len() > 1);
        disks
    }
}
