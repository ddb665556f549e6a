//! Backup commands. New variants go last.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::SavedDisk;
use super::{Command, SavedReplica, SiteBackupCommand, StandbyCommand};
use crate::backup::{
    BackupGroupStage, BackupObject, BackupOutcome, BackupSchedule, DrillCheck, Maintenance, Repository,
    RepositorySettings,
};
use crate::ids::{ClusterId, DomainId, HostId, Seq, TemplateId, VmId};
use crate::project::OwnedObject;
use crate::state::{RunStrategy, Sealed, State, VmMetadata, VmScheduling, VmSpec};
use crate::storage::{DiskContent, DiskId, Progress, Template};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BackupCommand {
    RepositoryAdd {
        name: String,
        definition: Repository,
    },
    RepositoryChange {
        name: String,
        change: RepositoryChange,
    },
    /// Removes the repository from the site without touching its data.
    RepositoryRemove {
        name: String,
    },
    ScheduleSet {
        name: String,
        definition: BackupSchedule,
    },
    ScheduleRemove {
        name: String,
    },
    Create {
        vm: VmId,
        repository: String,
        schedule: Option<String>,
    },
    Maintain {
        repository: String,
        maintenance: Maintenance,
    },
    /// Precedes the deletion in the repository, so that no VM counts as protected by a backup that is gone.
    Delete {
        repository: String,
        backup: String,
    },
    Restore(Box<RestoreParams>),
    /// Moves a task to its next phase, if it can.
    TaskAdvance {
        task: Seq,
    },
    TaskCancel {
        task: Seq,
    },
    Report {
        host: HostId,
        task: Seq,
        #[serde(rename = "token")]
        attempt_id: Seq,
        report: BackupReport,
    },
    /// Starts the VM on overlays above the backup, and copies the data while it runs.
    RestoreLive(Box<RestoreParams>),
    /// Orders the copy of a live restore again, after its job has ended or its domain was imported.
    RestoreResume {
        vm: VmId,
    },
    /// Without `backup`, tests the VM's last backup in `repository`, or in any repository.
    DrillCreate {
        vm: VmId,
        repository: Option<String>,
        backup: Option<String>,
        check: DrillCheck,
    },
    /// Fails a drill that can no longer pass, and cleans up one that has ended.
    DrillAdvance {
        vm: VmId,
    },
    DrillCancel {
        vm: VmId,
    },
    /// Removes the result of the VM's last drill, and with it the alarm.
    DrillDismiss {
        vm: VmId,
    },
    DrillReport {
        host: HostId,
        vm: VmId,
        drill: Seq,
        report: DrillReport,
    },
    Site(SiteBackupCommand),
    Standby(StandbyCommand),
    /// Replaces all settings.
    RepositoryConfigure {
        name: String,
        settings: RepositorySettings,
    },
    /// The key opens the repository already, and has yet to be confirmed.
    RepositoryKeyReplace {
        name: String,
        key: Sealed,
    },
    /// Like `Create`, and reads all data.
    CreateFull {
        vm: VmId,
        repository: String,
    },
    /// Only records the change, which is stored in the repository.
    Annotate {
        repository: String,
        backup: String,
        note: Option<String>,
        is_protected: Option<bool>,
    },
    /// Orders a task that verifies or salvages one backup.
    #[serde(rename = "ReadBack")]
    VerifyOrSalvage {
        repository: String,
        backup: String,
        salvage: bool,
    },
    /// The result of the copy job in a maintenance task.
    CopyReport {
        host: HostId,
        task: Seq,
        #[serde(rename = "token")]
        attempt_id: Seq,
        backups: u32,
        error: Option<String>,
    },
    /// Like `Create`, for a template or a disk.
    ObjectCreate {
        object: BackupObject,
        repository: String,
        schedule: Option<String>,
    },
    ObjectRestore(Box<ObjectRestoreParams>),
    /// Like `Create`, for VMs whose checkpoints are one consistent cut. Orders the task of the first one.
    GroupCreate {
        vms: BTreeSet<VmId>,
        repository: String,
        schedule: Option<String>,
        full: bool,
    },
    /// Orders the task of another VM of the group.
    GroupAdvance {
        group: Seq,
        vm: VmId,
    },
    /// The attempt at a member's checkpoint has reached the barrier of its group.
    GroupReport {
        host: HostId,
        #[serde(rename = "token")]
        attempt_id: Seq,
        stage: BackupGroupStage,
    },
    /// Like `ScheduleSet`, and the selected VMs are backed up as a group.
    GroupScheduleSet {
        name: String,
        definition: BackupSchedule,
    },
    /// Includes one disk of the VM in backups, or excludes it. `device` is its ID or its path.
    DiskInclude {
        vm: VmId,
        device: String,
        is_included: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DrillReport {
    /// The definition in the backup.
    Definition(Box<SavedVm>),
    Ended {
        failure: Option<String>,
        has_screenshot: bool,
    },
}

impl DrillReport {
    pub(crate) fn feature_level(&self) -> u32 {
        match self {
            DrillReport::Definition(saved) => saved.feature_level(),
            DrillReport::Ended { .. } => 1,
        }
    }
}

/// `None` leaves a field unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryChange {
    /// The key as an administrator has entered it, which confirms it.
    pub key: Option<Sealed>,
    /// The access key id and the secret access key.
    pub credentials: Option<(String, Sealed)>,
    pub maintenance: Option<bool>,
    pub site_backup: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupReport {
    Progress(Progress),
    /// The host has read all data. It commits the backup only if this report is accepted.
    ReadComplete,
    /// Another attempt may succeed.
    Interrupted(String),
    Ended(BackupOutcome),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename = "RestoreOrder")]
pub struct RestoreParams {
    pub repository: String,
    pub backup: String,
    /// From the repository, and so validated like user input.
    pub vm: SavedVm,
    pub target: RestoreTarget,
}

/// The definition that a backup stores, as JSON. A new field needs `#[serde(default)]`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedVm {
    pub cluster: String,
    pub run_strategy: RunStrategy,
    /// With the MAC addresses and the SMBIOS identity that the guest saw, even if they followed from the VM's id.
    pub spec: VmSpec,
    pub metadata: VmMetadata,
    pub scheduling: VmScheduling,
    /// The disks whose content the backup has, by their ids in `spec`.
    pub disks: BTreeMap<DiskId, SavedDisk>,
    #[serde(default)]
    pub replica: SavedReplica,
}

impl SavedVm {
    pub(crate) fn feature_level(&self) -> u32 {
        self.disks.values().map(SavedDisk::feature_level).fold(self.spec.feature_level(), u32::max)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreTarget {
    /// A copy gets new MAC addresses and a new SMBIOS identity, so that it can run beside the original.
    NewVm { name: String, is_copy: bool, cluster: Option<ClusterId>, domain: Option<DomainId> },
    /// Replaces the content of these devices of a stopped VM, or of all that the backup has. The definition stays.
    Disks { vm: VmId, devices: Vec<String> },
    /// Creates the disks that a VM has lost with their storage domain.
    LostDisks { vm: VmId, domain: Option<DomainId> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename = "ObjectRestoreOrder")]
pub struct ObjectRestoreParams {
    pub repository: String,
    pub backup: String,
    /// From the repository, and so validated like user input.
    pub saved: SavedObject,
    /// The name of a copy. Without it, a disk returns under its ID, a template that exists gets its lost disks, and a
    /// deleted template is created again.
    pub name: Option<String>,
    pub domain: Option<DomainId>,
}

/// The definition that the backup of a [`BackupObject`] stores, as JSON. A new field needs `#[serde(default)]`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SavedObject {
    Disk { id: DiskId, content: DiskContent, shareable: bool, disk: SavedDisk },
    Template { id: TemplateId, definition: Template, disks: BTreeMap<DiskId, SavedDisk> },
}

impl SavedObject {
    pub fn object(&self) -> BackupObject {
        match self {
            SavedObject::Disk { id, .. } => BackupObject::Disk(*id),
            SavedObject::Template { id, .. } => BackupObject::Template(*id),
        }
    }

    /// The disks whose content the backup has.
    pub fn disks(&self) -> Vec<(DiskId, &SavedDisk)> {
        match self {
            SavedObject::Disk { id, disk, .. } => vec![(*id, disk)],
            SavedObject::Template { disks, .. } => disks.iter().map(|(id, disk)| (*id, disk)).collect(),
        }
    }

    pub(crate) fn feature_level(&self) -> u32 {
        let base_level = match self {
            SavedObject::Disk { .. } => 1,
            SavedObject::Template { definition, .. } => definition.spec.feature_level(),
        };
        self.disks().into_iter().map(|(_, disk)| disk.feature_level()).fold(base_level, u32::max)
    }
}

impl ObjectRestoreParams {
    /// The object whose owner the site still knows, and which keeps that owner whatever the backup has recorded.
    pub fn existing_object(&self, state: &State) -> Option<OwnedObject> {
        let object = self.saved.object().to_owned_object(state).filter(|_| self.name.is_none())?;
        (matches!(object, OwnedObject::Template(_)) || state.owners.contains(&object)).then_some(object)
    }
}

impl From<BackupCommand> for Command {
    fn from(command: BackupCommand) -> Command {
        Command::Backup(Box::new(command))
    }
}
