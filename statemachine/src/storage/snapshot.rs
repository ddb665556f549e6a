//! Snapshots: a VM's definition and the volumes of its disks at one point in time.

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
    /// Created by a schedule, which also deletes it.
    Scheduled,
    /// The state before a preview. Restoring or deleting this snapshot ends the preview.
    BeforePreview,
    /// The state that a backup has read. It is deleted after the next backup. Level 12.
    Checkpoint,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The guest had shut down, or had never run.
    Stopped,
    /// The guest agent had frozen the file systems.
    Frozen,
    /// Crash-consistent, as after a power failure, unless the memory was saved too.
    Crash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotSchedule {
    pub every_minutes: u32,
    /// The number of newest snapshots to keep.
    pub keep: u8,
}

impl Snapshot {
    /// The most snapshots of one VM, across all branches.
    pub const MAX: usize = 100;
    pub const BEFORE_PREVIEW: &str = "before-preview";

    /// The definition that a restore gives to a VM that has `present`. Its disks keep their backup setting. A detached
    /// disk has backups of its own, so it returns as included, unless the end of a preview brings it back.
    pub(crate) fn restored_spec(&self, current: &VmSpec) -> VmSpec {
        let (mut spec, ends_preview) = (VmSpec::clone(&self.spec), self.kind == SnapshotKind::BeforePreview);
        for disk in &mut spec.disks {
            let attached = current.disks.iter().find(|it| it.path == disk.path);
            disk.no_backup = attached.map_or(ends_preview && disk.no_backup, |it| it.no_backup);
        }
        spec
    }

    pub fn is_checkpoint(&self) -> bool {
        self.kind == SnapshotKind::Checkpoint
    }

    pub fn all_volumes(&self) -> impl Iterator<Item = VolumeId> + '_ {
        self.volumes.values().copied().chain(self.memory)
    }
}

impl State {
    /// The definition that the undo of an active preview returns to.
    pub(crate) fn spec_before_preview(&self, vm: VmId) -> Option<&VmSpec> {
        let mut vm_snapshots =
            self.snapshots.iter_from((vm, SnapshotId::default())).take_while(|((entry_vm, _), _)| *entry_vm == vm);
        vm_snapshots.find(|(_, it)| it.kind == SnapshotKind::BeforePreview).map(|(_, it)| &*it.spec)
    }

    /// Oldest first.
    pub fn snapshots_of(&self, vm: VmId) -> Vec<(SnapshotId, &Snapshot)> {
        let vm_snapshots =
            self.snapshots.iter_from((vm, SnapshotId::default())).take_while(|((entry_vm, _), _)| *entry_vm == vm);
        let mut vm_snapshots: Vec<_> = vm_snapshots.map(|((_, id), snapshot)| (*id, snapshot)).collect();
        vm_snapshots.sort_by_key(|(_, snapshot)| snapshot.at_ms);
        vm_snapshots
    }
}
