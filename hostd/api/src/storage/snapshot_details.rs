//! `/v1/vms/{vm}/snapshot-details`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use statemachine::state::VmSpec;
use statemachine::storage::{Allocation, DiskContent, DiskId, SnapshotId, VolumeId};
use statemachine::{State, VmId};
use utoipa::ToSchema;

/// What a snapshot has recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotDetails {
    pub id: SnapshotId,
    /// The definition of the VM, without its cloud-init settings and unattend file.
    #[schema(inline)]
    pub spec: Arc<VmSpec>,
    /// The hard disks whose content the snapshot has.
    pub disks: Vec<SnapshotDisk>,
}

/// A disk at the time of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotDisk {
    pub disk: DiskId,
    pub bytes: u64,
    pub allocation: Allocation,
    /// The backing chain, top first.
    pub layers: Vec<VolumeId>,
}

impl SnapshotDetails {
    /// Oldest first.
    pub fn all(state: &State, vm: VmId) -> Vec<SnapshotDetails> {
        let disk = |(disk, top): (&DiskId, &VolumeId)| {
            state.disks.get(disk).filter(|it| it.content == DiskContent::Data)?;
            let chain = state.backing_chain(*top)?;
            let (_, volume) = chain.first()?;
            let layers = chain.iter().map(|(id, _)| *id).collect();
            Some(SnapshotDisk { disk: *disk, bytes: volume.bytes, allocation: volume.allocation, layers })
        };
        let details = state.snapshots_of(vm).into_iter().map(|(id, it)| SnapshotDetails {
            id,
            spec: Arc::new(VmSpec { first_boot: None, unattend: String::new(), ..VmSpec::clone(&it.spec) }),
            disks: it.volumes.iter().filter_map(disk).collect(),
        });
        details.collect()
    }
}
