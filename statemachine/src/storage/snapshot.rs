//! Snapshots: a VM's definition and the volumes that its disks were at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DiskId, SnapshotId, VolumeId};
use crate::ids::VmId;
use crate::state::{State, VmSpec};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Snapshot {
    pub name: String,
    pub note: String,
    pub kind: SnapshotKind,
    pub at_ms: u64,
    pub consistency: Consistency,
    pub spec: Arc<VmSpec>,
    pub volumes: BTreeMap<DiskId, VolumeId>,
    pub memory: Option<VolumeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotKind {
    Manual,
    /// Its schedule deletes it in time.
    Scheduled,
    /// The way back from a preview. Restoring it ends the preview, and so does deleting it.
    BeforePreview,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The guest was down.
    Stopped,
    /// Its agent had frozen its file systems.
    Frozen,
    /// As after a power cut, but with its memory where that was kept.
    Crash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSchedule {
    pub every_minutes: u32,
    /// The newest so many stay.
    pub keep: u8,
}

impl Snapshot {
    /// Of one VM, all branches together.
    pub const MAX: usize = 100;
    pub const BEFORE_PREVIEW: &str = "before-preview";

    pub fn all_volumes(&self) -> impl Iterator<Item = VolumeId> + '_ {
        self.volumes.values().copied().chain(self.memory)
    }
}

impl State {
    /// Oldest first.
    pub fn snapshots_of(&self, vm: VmId) -> Vec<(SnapshotId, &Snapshot)> {
        let own = self.snapshots.iter_from((vm, SnapshotId::default())).take_while(|((of, _), _)| *of == vm);
        let mut own: Vec<_> = own.map(|((_, id), snapshot)| (*id, snapshot)).collect();
        own.sort_by_key(|(_, snapshot)| snapshot.at_ms);
        own
    }
}
