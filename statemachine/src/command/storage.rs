//! Commands about storage. Level 11; a new variant is the last.

use serde::{Deserialize, Serialize};

use super::{Command, VmSpecChange};
use crate::ids::{HostId, Seq, VmId};
use crate::state::Sealed;
use crate::storage::{
    Allocation, BlockLayout, Described, DiskId, DomainId, DomainPhase, DomainPlace, FEATURE_LEVEL, Image, JobId,
    MULTIPATH_LEVEL, Outcome, Progress, SnapshotId, SnapshotSchedule, Space, TemplateId, VmPool, VolumeId,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StorageCommand {
    /// The host that asks goes on to make it, or to take it over. `generation` is that of the record that it will write.
    DomainAdd {
        domain: DomainId,
        name: String,
        place: DomainPlace,
        secret: Option<Sealed>,
        generation: u64,
    },
    /// What its LUNs are, now that they are labelled.
    DomainLayOut {
        domain: DomainId,
        luns: Vec<String>,
        layout: BlockLayout,
    },
    /// A part of what was found on it.
    DomainStock {
        domain: DomainId,
        items: Vec<Described>,
    },
    DomainChange {
        domain: DomainId,
        change: DomainChange,
    },
    /// The site forgets it and its disks; nothing on it is touched. `force`: also if it is not detached.
    DomainRemove {
        domain: DomainId,
        force: bool,
    },
    /// Deletes volumes without a use.
    DomainSweep {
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
    /// The files that a VM writes become disks. The host that asks has them.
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

    /// The first of its name, or its next version.
    TemplateCreate {
        name: String,
        note: String,
        from: Original,
        domain: Option<DomainId>,
        seal: bool,
    },
    TemplateRemove {
        template: TemplateId,
    },
    /// Its disks are copies, or layers on those of a template.
    VmClone {
        name: String,
        from: Original,
        full: bool,
        domain: Option<DomainId>,
        change: Box<VmSpecChange>,
    },

    PoolSet {
        name: String,
        pool: VmPool,
    },
    /// Its VMs stay.
    PoolRemove {
        name: String,
    },
    PoolTake {
        name: String,
    },
    /// Makes or starts one VM more.
    PoolFill {
        name: String,
    },
    PoolRefresh {
        vm: VmId,
    },

    JobCancel {
        job: JobId,
    },
    /// A host about itself.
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
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StorageReport {
    /// Why it does not reach the domain, or that it does again.
    Reach {
        domain: DomainId,
        trouble: Option<String>,
    },
    Space {
        domain: DomainId,
        space: Space,
    },
    /// It wants a generation to write records under.
    Keep {
        domain: DomainId,
    },
    /// It has written the last one.
    Detached {
        domain: DomainId,
        generation: u64,
    },
    /// The domain did not take a record of this generation.
    Refused {
        domain: DomainId,
        generation: u64,
    },
    /// It wants to attempt the job's next step.
    Take {
        job: JobId,
    },
    Progress {
        token: Seq,
        progress: Progress,
    },
    Ended {
        token: Seq,
        outcome: Outcome,
    },
    /// A volume that it writes, or its guest, needs so many bytes in all.
    Grow {
        volume: VolumeId,
        bytes: u64,
    },
    /// The copies of its mirror attempt have caught up with the guest's writes.
    Synchronized {
        token: Seq,
    },
}

/// `None` keeps.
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
    /// Default: the shared one with most space, else one of the host that asks.
    pub domain: Option<DomainId>,
    /// Default: as what it is made of.
    pub bytes: Option<u64>,
    pub allocation: Option<Allocation>,
    pub shareable: bool,
    pub wipe: bool,
    /// It is deleted with the VM that it is attached to.
    pub with_vm: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskOrigin {
    Blank,
    Upload(Image),
    Copy(DiskId),
}

/// What a template or a clone is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Original {
    Vm(VmId),
    Snapshot(VmId, SnapshotId),
    Template(TemplateId),
}

impl StorageCommand {
    /// The feature level that a leader needs to decode this command.
    pub(super) fn feature_level(&self) -> u32 {
        match self {
            StorageCommand::DomainStock { items, .. } => {
                items.iter().map(Described::feature_level).fold(FEATURE_LEVEL, u32::max)
            }
            StorageCommand::VmClone { change, .. } => change.feature_level().max(FEATURE_LEVEL),
            StorageCommand::DomainSetPortals { .. } | StorageCommand::DomainGrow { .. } => MULTIPATH_LEVEL,
            StorageCommand::DomainAdd { .. }
            | StorageCommand::DomainLayOut { .. }
            | StorageCommand::DomainChange { .. }
            | StorageCommand::DomainRemove { .. }
            | StorageCommand::DomainSweep { .. }
            | StorageCommand::DiskCreate { .. }
            | StorageCommand::DiskChange { .. }
            | StorageCommand::DiskResize { .. }
            | StorageCommand::DiskMove { .. }
            | StorageCommand::DiskRemove { .. }
            | StorageCommand::DiskMerge { .. }
            | StorageCommand::DiskAdopt { .. }
            | StorageCommand::SnapshotCreate { .. }
            | StorageCommand::SnapshotRestore { .. }
            | StorageCommand::SnapshotRemove { .. }
            | StorageCommand::SnapshotSchedule { .. }
            | StorageCommand::TemplateCreate { .. }
            | StorageCommand::TemplateRemove { .. }
            | StorageCommand::PoolSet { .. }
            | StorageCommand::PoolRemove { .. }
            | StorageCommand::PoolTake { .. }
            | StorageCommand::PoolFill { .. }
            | StorageCommand::PoolRefresh { .. }
            | StorageCommand::JobCancel { .. }
            | StorageCommand::Report { .. } => FEATURE_LEVEL,
        }
    }
}

impl From<StorageCommand> for Command {
    fn from(command: StorageCommand) -> Command {
        Command::Storage(Box::new(command))
    }
}
