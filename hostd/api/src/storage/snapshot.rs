//! `/v1/vms/{vm}/snapshots`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::storage::{Consistency, SnapshotId, SnapshotKind, SnapshotSchedule};
use statemachine::{State, VmId};
use utoipa::ToSchema;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SnapshotCreate {
    pub name: Option<String>,
    pub note: String,
    /// Include the guest's memory. The guest is paused while it is saved.
    pub memory: bool,
    /// Names or ids of the only hard disks to include. Default: all. A restore keeps the content of the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disks: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SnapshotRestore {
    /// Keep the VM's current state as the snapshot `before-preview`. Restore that snapshot to undo, or delete it to
    /// commit.
    pub preview: bool,
    /// Boot the guest even if the snapshot includes memory.
    pub without_memory: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotView {
    pub id: SnapshotId,
    pub name: String,
    pub note: String,
    pub kind: SnapshotKind,
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    pub consistency: Consistency,
    pub memory: bool,
    /// Disk names.
    pub disks: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmSnapshots {
    /// Oldest first.
    pub snapshots: Vec<SnapshotView>,
    pub schedule: Option<SnapshotSchedule>,
}

impl VmSnapshots {
    pub fn of(state: &State, vm: VmId) -> VmSnapshots {
        let snapshots = state.snapshots_of(vm).into_iter().map(|(id, it)| SnapshotView {
            id,
            name: it.name.clone(),
            note: it.note.clone(),
            kind: it.kind,
            at: crate::time::of_ms(it.at_ms),
            consistency: it.consistency,
            memory: it.memory.is_some(),
            disks: it.volumes.keys().filter_map(|disk| Some(state.disks.get(disk)?.name.clone())).collect(),
        });
        VmSnapshots { snapshots: snapshots.collect(), schedule: state.snapshot_schedules.get(&vm).copied() }
    }
}
