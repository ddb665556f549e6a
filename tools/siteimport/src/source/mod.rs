//! What the importer needs from another product. A further one, such as Proxmox VE or vSphere, implements [`Source`].

pub(crate) mod ovirt;

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::inventory::Inventory;
use crate::{Reporter, Result};

/// Every change is safe to repeat, because an importer can be killed between a change and its record.
pub trait Source {
    type Reader<'a>: DiskReader
    where
        Self: 'a;

    /// Identifies the source in plans and records.
    fn name(&self) -> &str;

    /// Only reads.
    async fn inventory(&self, reporter: &Reporter) -> Result<Inventory>;

    /// All that the other methods may change about a VM, as the plan lists it. `enables_tracking` is whether
    /// [`Source::enable_tracking`] applies to one of its disks.
    fn describe_changes(&self, enables_tracking: bool) -> Vec<String>;

    async fn vm(&self, vm: Uuid) -> Result<SourceVm>;

    async fn enable_tracking(&self, vm: Uuid, disk: Uuid) -> Result;

    /// Freezes the content of tracked disks. The caller chooses `id`, so that it can record it first. If the source has
    /// lost the checkpoint `since`, no disk of the capture is incremental.
    async fn begin_capture(&self, vm: Uuid, id: Uuid, disks: &[Uuid], since: Option<&str>) -> Result<Capture>;

    /// The capture need not exist.
    async fn end_capture(&self, vm: Uuid, id: Uuid) -> Result;

    /// Without a capture, no guest may be using the disk.
    async fn open_disk(&self, disk: Uuid, capture: Option<&Capture>) -> Result<Self::Reader<'_>>;

    /// Closes the reader of a killed importer, by its [`DiskReader::handle`]. It need not exist.
    async fn close_reader(&self, handle: &str) -> Result;

    /// Fails if the source would not let the VM stay down and be disconnected.
    async fn check_cutover(&self, vm: Uuid) -> Result;

    /// Only requests the change.
    async fn set_power(&self, vm: Uuid, action: PowerAction) -> Result;

    async fn set_connections(&self, vm: &SourceVm, wanted: &Connections) -> Result;
}

pub trait DiskReader {
    fn handle(&self) -> String;

    /// Consecutive ranges that cover the disk. With `changes_only`, `None` if the source has lost the changes.
    async fn extents(&self, changes_only: bool) -> Result<Option<Vec<Extent>>>;

    async fn read(&self, range: Range<u64>) -> Result<Bytes>;

    /// The SHA-256 of the SHA-256 of each block, if the source can compute it.
    async fn checksum(&self, block_bytes: u64) -> Result<Option<String>>;

    async fn close(&self) -> Result;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extent {
    pub range: Range<u64>,
    pub is_zero: bool,
    pub is_changed: bool,
}

pub struct Capture {
    /// The source's own name for it.
    pub handle: String,
    /// From which a later capture can be incremental.
    pub checkpoint: Option<String>,
    /// The disks whose changes since the requested checkpoint are known.
    pub incremental_disks: BTreeSet<Uuid>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerAction {
    Start,
    Shutdown,
    PowerOff,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PowerState {
    Running,
    Down,
    /// The guest is starting, stopping, migrating or paused, or its state is unknown. With the source's name for that.
    Other(String),
    Suspended,
}

pub struct SourceVm {
    pub id: Uuid,
    pub power: PowerState,
    /// Differs after the VM has run.
    pub last_run_marker: String,
    /// Changes with the virtual hardware, but not with [`SourceVm::connections`] or the size of a disk.
    pub definition_digest: String,
    /// Without the direct LUNs.
    pub disks: Vec<SourceDisk>,
    /// The ids of all its disks and direct LUNs, active or not.
    pub attachments: BTreeSet<Uuid>,
    pub connections: Connections,
}

pub struct SourceDisk {
    pub id: Uuid,
    pub name: String,
    pub tracking: ChangeTracking,
}

/// Whether the source records which blocks of a disk change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeTracking {
    On,
    Off,
    Unsupported,
}

/// What lets a VM start by itself, and reach its data and its networks. The default is a VM that is cut off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connections {
    #[serde(rename = "restarts")]
    pub is_highly_available: bool,
    pub disks: BTreeSet<Uuid>,
    pub nics: BTreeSet<Uuid>,
}
