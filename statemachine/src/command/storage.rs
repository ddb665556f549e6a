//! Storage commands. Level 11; new variants go last.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Command, VmSpecChange};
use crate::ids::{Epoch, HostId, Seq, VmId};
use crate::state::Sealed;
use crate::storage::reservation::RegistrationStatus;
use crate::storage::{
    Allocation, BlockLayout, DiskId, DomainId, DomainPhase, DomainPlace, DomainRecord, Image, ImageRefreshOutcome,
    JobId, Outcome, OverwriteMode, Progress, SealedUrl, SnapshotId, SnapshotSchedule, Space, TemplateId, VmPool,
    VolumeId,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StorageCommand {
    /// Registers a domain, which the requesting host then formats or takes over. `generation` is that of the metadata
    /// it will write.
    DomainAdd {
        domain: DomainId,
        name: String,
        #[serde(rename = "place")]
        location: DomainPlace,
        secret: Option<Sealed>,
        generation: u64,
    },
    /// Records the layout of the domain's LUNs after they were labeled.
    #[serde(rename = "DomainLayOut")]
    DomainSetLayout {
        domain: DomainId,
        luns: Vec<String>,
        layout: BlockLayout,
    },
    /// Imports part of the domain's contents.
    #[serde(rename = "DomainStock")]
    DomainImportRecords {
        domain: DomainId,
        items: Vec<DomainRecord>,
    },
    DomainChange {
        domain: DomainId,
        change: DomainChange,
    },
    /// Removes the domain and its disks from the site without touching the data. `force` also allows an attached
    /// domain.
    DomainRemove {
        domain: DomainId,
        force: bool,
    },
    /// Deletes unused volumes.
    #[serde(rename = "DomainSweep")]
    DomainDeleteUnused {
        domain: DomainId,
    },

    DiskCreate {
        disk: NewDisk,
        from: DiskOrigin,
    },
    DiskChange {
        disk: DiskId,
        name: Option<String>,
        wipe: Option<bool>,
    },
    DiskResize {
        disk: DiskId,
        bytes: u64,
    },
    DiskMove {
        disk: DiskId,
        domain: DomainId,
    },
    DiskRemove {
        disk: DiskId,
    },
    DiskMerge {
        disk: DiskId,
    },
    /// Converts a VM's writable files, which the requesting host can read, into stored disks.
    DiskAdopt {
        vm: VmId,
        domain: Option<DomainId>,
    },

    SnapshotCreate {
        vm: VmId,
        name: Option<String>,
        note: String,
        memory: bool,
    },
    SnapshotRestore {
        vm: VmId,
        snapshot: SnapshotId,
        preview: bool,
        memory: bool,
    },
    SnapshotRemove {
        vm: VmId,
        snapshot: SnapshotId,
    },
    SnapshotSchedule {
        vm: VmId,
        schedule: Option<SnapshotSchedule>,
    },

    /// Creates a template, or the next version of an existing one.
    TemplateCreate {
        name: String,
        note: String,
        from: CloneSource,
        domain: Option<DomainId>,
        seal: bool,
    },
    TemplateRemove {
        template: TemplateId,
    },
    /// Clones a VM, with full copies of the disks or with overlays on a template's disks.
    VmClone {
        name: String,
        from: CloneSource,
        full: bool,
        domain: Option<DomainId>,
        change: Box<VmSpecChange>,
    },

    PoolSet {
        name: String,
        pool: VmPool,
    },
    /// Deletes the pool and keeps its VMs.
    PoolRemove {
        name: String,
    },
    #[serde(rename = "PoolTake")]
    PoolAllocateVm {
        name: String,
    },
    /// Creates or prestarts one more VM of the pool.
    PoolFill {
        name: String,
    },
    #[serde(rename = "PoolRefresh")]
    PoolResetVm {
        vm: VmId,
    },

    JobCancel {
        job: JobId,
    },
    /// A host's report on its own storage work.
    Report {
        host: HostId,
        report: StorageReport,
    },

    /// Replaces the portals of an iSCSI domain. Level 12.
    DomainSetPortals {
        domain: DomainId,
        portals: Vec<String>,
    },
    /// The new size of each LUN, after they were enlarged on the array. Level 12.
    DomainGrow {
        domain: DomainId,
        extents: Vec<u32>,
    },
    /// Orders a job that takes writes for an existing disk. Level 12.
    DiskOverwrite {
        disk: DiskId,
    },
    /// Makes the writes of that job the content of its disk. Level 12.
    DiskOverwriteCommit {
        job: JobId,
    },
    /// Like `DiskOverwrite`, without a copy of the disk. Level 13.
    DiskOverwriteWith {
        disk: DiskId,
        mode: OverwriteMode,
    },
    /// Like `SnapshotCreate`, of only these hard disks and the UEFI variables. Level 13.
    SnapshotCreatePartial {
        vm: VmId,
        name: Option<String>,
        note: String,
        memory: bool,
        disks: BTreeSet<DiskId>,
    },
    /// Removes one disk's content from a snapshot. Level 13.
    SnapshotRemoveDisk {
        vm: VmId,
        snapshot: SnapshotId,
        disk: DiskId,
    },
    /// Like `DiskRemove`, and also removes the disk from the snapshots that have it. Level 13.
    DiskRemoveWithSnapshots {
        disk: DiskId,
    },
    /// Turns the persistent reservations of a block domain on or off. Level 13.
    DomainSetReservations {
        domain: DomainId,
        is_enabled: bool,
    },
    /// Frees the space of the zeros in the top of a stopped disk. Level 13.
    DiskSparsify {
        disk: DiskId,
    },
    /// Without `domain`, that of a new disk. Level 13.
    ImageSourceCreate {
        name: String,
        url: SealedUrl,
        checksum_url: Option<SealedUrl>,
        domain: Option<DomainId>,
        schedule: SnapshotSchedule,
    },
    /// Level 13.
    ImageSourceChange {
        name: String,
        change: ImageSourceChange,
    },
    /// Keeps the versions as ordinary disks. Level 13.
    ImageSourceRemove {
        name: String,
    },
    /// Level 13.
    ImageRefreshRequest {
        name: String,
    },
    /// Supersedes a refresh that has not ended. Level 13.
    ImageRefreshStart {
        name: String,
    },
    /// Ends the refresh that stages `disk`, and deletes the versions that are no longer needed. Level 13.
    ImageRefreshEnd {
        name: String,
        disk: DiskId,
        outcome: ImageRefreshOutcome,
    },
    /// Whether the disks that are created on the domain or moved to it are encrypted. Level 13.
    DomainSetEncryption {
        domain: DomainId,
        by_default: bool,
    },
    /// Gives a domain its first key, or supplies the one that it has. Either confirms a copy outside the site. Level 13.
    DomainSetKey {
        domain: DomainId,
        key: crate::storage::DomainKey,
    },
    /// [`StorageCommand::DiskChange`] together with settings. Level 14.
    DiskSettingsChange {
        disk: DiskId,
        name: Option<String>,
        wipe: Option<bool>,
        settings: Vec<crate::settings::DiskSetting>,
    },
}

/// `None` leaves a field unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSourceChange {
    pub url: Option<SealedUrl>,
    pub checksum_url: Option<SealedUrl>,
    pub remove_checksum_url: bool,
    /// For later versions.
    pub domain: Option<DomainId>,
    pub every_minutes: Option<u32>,
    pub keep: Option<u8>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StorageReport {
    /// The error with which the host cannot reach the domain, or `None` once it can again.
    #[serde(rename = "Reach")]
    Reachability {
        domain: DomainId,
        #[serde(rename = "trouble")]
        error: Option<String>,
    },
    Space {
        domain: DomainId,
        space: Space,
    },
    /// The metadata owner requests a new generation for its metadata writes.
    #[serde(rename = "Keep")]
    RequestGeneration {
        domain: DomainId,
    },
    /// The metadata owner has written the final metadata of a detaching domain.
    Detached {
        domain: DomainId,
        generation: u64,
    },
    /// A metadata write with this generation was rejected as stale.
    #[serde(rename = "Refused")]
    StaleWriteRejected {
        domain: DomainId,
        generation: u64,
    },
    /// The host requests an attempt at the job's next step.
    #[serde(rename = "Take")]
    RequestAttempt {
        job: JobId,
    },
    Progress {
        #[serde(rename = "token")]
        attempt_id: Seq,
        progress: Progress,
    },
    Ended {
        #[serde(rename = "token")]
        attempt_id: Seq,
        outcome: Outcome,
    },
    /// A volume that the host or its guest writes must be extended to `bytes` in total. From the metadata owner of
    /// its domain: a raw top has been padded to `bytes` (`State::paddable_top`).
    #[serde(rename = "Grow")]
    RequestExtend {
        volume: VolumeId,
        bytes: u64,
    },
    /// The copies of its mirror attempt have caught up with the guest's writes.
    Synchronized {
        #[serde(rename = "token")]
        attempt_id: Seq,
    },
    /// Level 13.
    Reservation {
        domain: DomainId,
        report: ReservationReport,
    },
    /// The host needs a key for the first encrypted volume of a domain, and has generated one. Level 13.
    KeyCreated {
        domain: DomainId,
        key: crate::storage::DomainKey,
    },
    /// The host has stored the keys that decrypt the site's secrets. Level 14.
    SealingKeysStored,
}

/// Everything on a host that would write once it is registered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostWriters {
    pub epochs: Vec<Epoch>,
    /// The guests that are being migrated to the host or resumed there, and so have no epoch yet.
    pub incoming: Vec<VmId>,
    /// The host is locked out of a LUN, and has a write to it in flight.
    pub has_pending_write: bool,
}

/// `since` is the seq at which the domain's reservations were turned on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReservationReport {
    /// Requests permission to register, or without `since` to clear the LUNs.
    RequestGrant { since: Option<Seq>, writers: HostWriters },
    /// With `grant`, the host has stopped acting on that grant. Without `status`, it has nothing to report.
    Status { grant: Option<Seq>, status: Option<RegistrationStatus> },
    /// Since `host` became unreachable at `lost_at`, its key was found absent from `luns` reserved LUNs.
    Preempted { host: HostId, lost_at: Seq, since: Seq, luns: u32 },
}

/// A change to a storage domain. `None` leaves a field unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainChange {
    pub name: Option<String>,
    pub phase: Option<DomainPhase>,
    pub required: Option<bool>,
    pub warning_percent: Option<u8>,
    pub critical_bytes: Option<u64>,
    pub secret: Option<Sealed>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewDisk {
    pub name: String,
    /// Default: the shared domain with the most free space, else a local one of the requesting host.
    pub domain: Option<DomainId>,
    /// Default: the size of the source.
    pub bytes: Option<u64>,
    pub allocation: Option<Allocation>,
    pub shareable: bool,
    pub wipe: bool,
    /// Whether the disk is deleted with the VM that it is attached to.
    #[serde(rename = "with_vm")]
    pub delete_with_vm: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskOrigin {
    Blank,
    Upload(Image),
    Copy(DiskId),
    /// An ISO image of zeros, for an overwrite to fill. Level 12.
    BlankIso,
    /// The content that `disk` has in a snapshot: with `overlay` as a thin layer if possible, else as a copy. Level 13.
    Snapshot {
        vm: VmId,
        snapshot: SnapshotId,
        disk: DiskId,
        overlay: bool,
    },
}

impl DiskOrigin {
    /// The disk whose data the new one gets.
    pub fn source_disk(&self) -> Option<DiskId> {
        match self {
            DiskOrigin::Copy(disk) | DiskOrigin::Snapshot { disk, .. } => Some(*disk),
            DiskOrigin::Blank | DiskOrigin::Upload(_) | DiskOrigin::BlankIso => None,
        }
    }
}

/// The source of a template or a clone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Original")]
pub enum CloneSource {
    Vm(VmId),
    Snapshot(VmId, SnapshotId),
    Template(TemplateId),
}

impl From<StorageCommand> for Command {
    fn from(command: StorageCommand) -> Command {
        Command::Storage(Box::new(command))
    }
}
