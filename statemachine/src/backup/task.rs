//! Backups and repository maintenance in progress. A task only reads volumes, so a host that continues one after it
//! was reassigned can damage no disk, and no fencing is needed before another host takes over.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{HostId, Seq, VmId};
use crate::state::State;
use crate::storage::{DomainId, DomainPhase, JobId, Progress, Snapshot, SnapshotId, VolumeId};
use crate::view::is_up;

const HOT_PLUG_WAIT_MINUTES: u64 = 1;
const MAX_WAIT_MINUTES: u64 = 6 * 60;

/// The id of a task is the seq of the batch that ordered it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupTask {
    pub repository: String,
    #[serde(with = "stored_work")]
    pub work: BackupWork,
    #[serde(rename = "ordered_ms")]
    pub requested_ms: u64,
    pub phase: BackupPhase,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupWork {
    Backup {
        vm: VmId,
        vm_name: String,
        schedule: Option<String>,
    },
    Maintain(Maintenance),
    /// The backup of a template or a disk.
    ObjectBackup {
        name: String,
        schedule: Option<String>,
    },
}

/// The form of [`BackupWork`] in events and in the state. It has the nil UUID, which no VM can have, for an object.
mod stored_work {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{BackupWork, Maintenance, VmId};

    #[derive(Serialize, Deserialize)]
    #[serde(rename = "BackupWork", rename_all = "snake_case")]
    enum StoredWork {
        Backup { vm: VmId, vm_name: String, schedule: Option<String> },
        Maintain(Maintenance),
    }

    pub(super) fn serialize<S: Serializer>(work: &BackupWork, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match work.clone() {
            BackupWork::Backup { vm, vm_name, schedule } => StoredWork::Backup { vm, vm_name, schedule },
            BackupWork::Maintain(maintenance) => StoredWork::Maintain(maintenance),
            BackupWork::ObjectBackup { name, schedule } => {
                StoredWork::Backup { vm: VmId::default(), vm_name: name, schedule }
            }
        };
        stored.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BackupWork, D::Error> {
        Ok(match StoredWork::deserialize(deserializer)? {
            StoredWork::Backup { vm, vm_name, schedule } if vm.0.is_nil() => {
                BackupWork::ObjectBackup { name: vm_name, schedule }
            }
            StoredWork::Backup { vm, vm_name, schedule } => BackupWork::Backup { vm, vm_name, schedule },
            StoredWork::Maintain(maintenance) => BackupWork::Maintain(maintenance),
        })
    }
}

/// The steps run in the order of the fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RepositoryMaintenance)]
pub struct Maintenance {
    pub verify: Option<VerifyScope>,
    /// Apply the retention of the schedules.
    pub expire: bool,
    pub prune: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VerifyScope {
    All,
    /// One of [`super::Repository::VERIFY_SLICES`].
    Slice(u32),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupPhase {
    /// The VM is busy, for example with a migration.
    Waiting,
    Checkpoint {
        job: JobId,
    },
    /// No host has been assigned. `interruptions` counts the attempts that did not end with a result.
    Queued {
        interruptions: u8,
    },
    Running(BackupAttempt),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupAttempt {
    pub host: HostId,
    /// The seq of the assignment, which the host's reports must name.
    #[serde(rename = "token")]
    pub attempt_id: Seq,
    pub interruptions: u8,
    /// The backing chains of the checkpoint at the assignment. If they change, their space may have been reused.
    pub volumes: Vec<VolumeId>,
    pub progress: Progress,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupOutcome {
    Stored(StoredBackup),
    Maintained(MaintenanceResult),
    Failed(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredBackup {
    pub id: String,
    pub read_bytes: u64,
    pub added_bytes: u64,
    /// Why all data was read, although the VM had a backup.
    pub full_read_reason: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceResult {
    pub verified_bytes: u64,
    pub problems: Vec<String>,
    pub damaged_backups: BTreeSet<String>,
    pub expired_backups: u32,
    pub freed_bytes: u64,
    pub stored_bytes: Option<u64>,
    /// Why a step after the verification failed or was left out.
    pub error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedBackupTask {
    pub repository: String,
    #[serde(with = "stored_work")]
    pub work: BackupWork,
    #[serde(rename = "ordered_ms")]
    pub requested_ms: u64,
    #[serde(rename = "ended")]
    pub ended_seq: Seq,
    pub outcome: BackupOutcome,
}

impl BackupTask {
    /// The most active tasks, and the most ended tasks that are kept.
    pub(crate) const MAX: usize = 256;
    /// Tasks of one repository that a host runs at once. A stalled repository therefore delays no other.
    pub(crate) const MAX_PER_HOST: usize = 2;
    /// Backups of templates and disks have slots of their own, so that they neither delay the other tasks nor wait.
    pub(crate) const MAX_OBJECTS_PER_HOST: usize = 1;

    /// Whether a backup should stop waiting for its VM to finish a migration or a job. A hot-plug ends within seconds,
    /// or the guest ignores it.
    pub(crate) fn has_waited_too_long(&self, state: &State, now_ms: u64) -> bool {
        let timeout_minutes = if self.work.vm().is_some_and(|vm| state.has_pending_disk_hot_plug(vm)) {
            HOT_PLUG_WAIT_MINUTES
        } else {
            MAX_WAIT_MINUTES
        };
        now_ms.saturating_sub(self.requested_ms) > timeout_minutes * super::MINUTE_MS
    }

    pub fn attempt(&self) -> Option<&BackupAttempt> {
        if let BackupPhase::Running(attempt) = &self.phase { Some(attempt) } else { None }
    }
}

impl BackupWork {
    pub fn vm(&self) -> Option<VmId> {
        if let BackupWork::Backup { vm, .. } = self { Some(*vm) } else { None }
    }

    pub fn is_object_backup(&self) -> bool {
        matches!(self, BackupWork::ObjectBackup { .. })
    }

    pub fn is_maintenance(&self) -> bool {
        matches!(self, BackupWork::Maintain(_))
    }
}

pub(crate) fn checkpoint_name(task: Seq) -> String {
    format!("backup-{task}")
}

impl State {
    /// The checkpoint that the task has created.
    pub fn checkpoint_of(&self, task: Seq, vm: VmId) -> Option<(SnapshotId, &Snapshot)> {
        let name = checkpoint_name(task);
        self.snapshots_of(vm).into_iter().find(|(_, it)| it.is_checkpoint() && it.name == name)
    }

    /// Whether the VM has been down since before this task, which a checkpoint after a power-off does not show.
    pub fn has_been_down_since(&self, task: Seq, id: VmId) -> bool {
        self.vms.get(&id).is_some_and(|vm| {
            self.active_or_suspended_spec(&id, vm).is_none() && vm.last_exit.as_ref().is_none_or(|exit| exit.at <= task)
        })
    }

    /// The volumes that the task reads. `None` if its checkpoint or its object no longer exists.
    pub(crate) fn volumes_of_task(&self, id: Seq, task: &BackupTask) -> Option<Vec<VolumeId>> {
        match task.work {
            BackupWork::ObjectBackup { .. } => self.volumes_of_object(self.object_of_task(id)?),
            BackupWork::Backup { vm, .. } => {
                self.readable_chains(self.checkpoint_of(id, vm)?.1.volumes.values().copied())
            }
            BackupWork::Maintain(_) => Some(Vec::new()),
        }
    }

    /// `None` if one of the domains is not active: another site may then change it.
    pub(super) fn readable_chains(&self, tops: impl Iterator<Item = VolumeId>) -> Option<Vec<VolumeId>> {
        let volumes = tops.map(|top| self.backing_chain(top)).collect::<Option<Vec<_>>>()?.into_iter().flatten();
        volumes.map(|(id, volume)| self.is_active_domain(volume.domain).then_some(id)).collect()
    }

    pub(super) fn is_active_domain(&self, id: DomainId) -> bool {
        self.domains.get(&id).is_some_and(|domain| domain.phase == DomainPhase::Active)
    }

    /// The task, if this attempt is its current one and still reads what it began to read.
    pub fn valid_backup_attempt(&self, id: Seq, attempt_id: Seq) -> Option<&BackupTask> {
        let task = self.backup_tasks.get(&id)?;
        let attempt = task.attempt().filter(|attempt| attempt.attempt_id == attempt_id)?;
        (self.volumes_of_task(id, task)? == attempt.volumes).then_some(task)
    }

    /// The hosts that are up and reach all of the volumes.
    pub(crate) fn hosts_able_to_read(&self, volumes: &[VolumeId]) -> Vec<HostId> {
        let domains: BTreeSet<DomainId> = volumes.iter().filter_map(|id| Some(self.volumes.get(id)?.domain)).collect();
        let reaches_all_domains =
            |host: HostId| domains.iter().all(|domain| self.domain_access_error(*domain, host).is_none());
        let hosts = self.hosts.iter().map(|(id, _)| *id);
        hosts.filter(|id| is_up(self, *id) && !self.is_witness(*id) && reaches_all_domains(*id)).collect()
    }

    pub(crate) fn tasks_in<'a>(&'a self, repository: &'a str) -> impl Iterator<Item = (Seq, &'a BackupTask)> {
        self.backup_tasks.iter().filter(move |(_, task)| task.repository == repository).map(|(id, task)| (*id, task))
    }
}
