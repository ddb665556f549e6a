//! `/v1/backup-status`: what is protected by backups, and what is not.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::backup::{BackupObject, Coverage};
use statemachine::state::Vm;
use statemachine::storage::{Consistency, DiskContent, DiskId, DiskOwner, disks_of};
use statemachine::{State, VmId};
use utoipa::ToSchema;

use super::DrillStatus;
use crate::{natural, time};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupStatus {
    pub site: super::SiteBackupStatus,
    /// The least protected come first. Standby VMs are left out, because their own site backs them up.
    pub vms: Vec<VmBackupStatus>,
    /// The templates with a version that is in no backup.
    pub templates: BTreeSet<String>,
    /// The ISO images and the unattached disks that are in no backup.
    pub other_disks: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmBackupStatus {
    pub id: VmId,
    pub name: String,
    pub coverage: Coverage,
    /// The storage domain of one of its disks is not in the site.
    pub has_lost_disks: bool,
    pub schedules: Vec<String>,
    /// The newest backup in any repository.
    #[schema(required = true)]
    pub last: Option<LastBackupView>,
    /// Why the VM cannot be backed up, or why its last backup failed.
    #[schema(required = true)]
    pub error: Option<String>,
    /// Its excluded disks, those that its last backup lacks, and the shareable and read-only ones that have no backup of
    /// their own.
    pub excluded_disks: Vec<String>,
    pub drill: DrillStatus,
    /// Set while a disk of the VM still depends on the backup of a live restore.
    #[schema(required = true)]
    pub live_restore: Option<LiveRestoreStatus>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LiveRestoreStatus {
    Copying,
    /// No job copies the data until the restore is resumed.
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastBackupView {
    pub id: String,
    pub repository: String,
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    pub consistency: Consistency,
}

/// The backup status with counts instead of lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSummary {
    pub site: super::SiteBackupStatus,
    /// Worst first. A coverage that no VM has is omitted.
    pub coverage: Vec<CoverageCount>,
    pub templates: usize,
    pub other_disks: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CoverageCount {
    pub coverage: Coverage,
    pub vms: usize,
}

impl From<BackupStatus> for BackupSummary {
    fn from(BackupStatus { site, vms, templates, other_disks }: BackupStatus) -> BackupSummary {
        let groups = vms.chunk_by(|a, b| a.coverage == b.coverage);
        let coverage = groups.map(|group| CoverageCount { coverage: group[0].coverage, vms: group.len() }).collect();
        BackupSummary { site, coverage, templates: templates.len(), other_disks: other_disks.len() }
    }
}

impl BackupStatus {
    pub fn of(state: &State, now_ms: u64) -> BackupStatus {
        let vms_needing_backups = state.vms.iter().filter(|(id, _)| state.needs_backups(**id));
        let mut vms: Vec<_> = vms_needing_backups.map(|(id, vm)| VmBackupStatus::of(state, *id, vm, now_ms)).collect();
        vms.sort_by(|a, b| b.coverage.cmp(&a.coverage).then_with(|| natural::cmp(&a.name, &b.name)));
        let attached: BTreeSet<DiskId> = state.vms.values().flat_map(|vm| disks_of(&vm.spec)).collect();
        let uncovered_disks = state.disks.iter().filter(|(id, disk)| {
            !matches!(disk.owner, DiskOwner::Template(_))
                && (disk.content == DiskContent::Iso || !attached.contains(id))
                && !state.has_object_backup(BackupObject::Disk(**id))
        });
        let templates = state.templates.iter().filter(|(id, _)| !state.has_object_backup(BackupObject::Template(**id)));
        BackupStatus {
            site: super::SiteBackupStatus::of(state),
            vms,
            templates: templates.map(|(_, template)| template.name.clone()).collect(),
            other_disks: uncovered_disks.map(|(_, disk)| disk.name.clone()).collect(),
        }
    }
}

/// Why the last verification could not read the repository, unless a task has read it since.
pub(super) fn unreadable_error(state: &State, repository: &str) -> Option<String> {
    state.unreadable_repositories.get(repository)?;
    state.repository_health.get(repository)?.error.clone()
}

impl VmBackupStatus {
    fn of(state: &State, id: VmId, vm: &Vm, now_ms: u64) -> VmBackupStatus {
        let backups = state.protections_of(id).filter_map(|(repository, it)| Some((repository, it.last.as_ref()?)));
        let failure = || state.protections_of(id).filter_map(|(_, it)| it.failure.clone()).max().map(|(_, why)| why);
        let repository_error =
            || state.protections_of(id).find_map(|(repository, _)| unreadable_error(state, repository));
        let stored_disk_at =
            |path: &str| DiskId::from_path(path).and_then(|disk| Some((disk, state.disks.get(&disk)?)));
        let last = backups.max_by_key(|(_, last)| last.at_ms);
        let checkpoint = last.and_then(|(_, last)| state.snapshots.get(&(id, last.checkpoint)));
        let is_attached_since = |disk: DiskId| checkpoint.is_some_and(|it| !it.volumes.contains_key(&disk));
        let excluded = vm.spec.disks.iter().filter_map(|disk| match stored_disk_at(&disk.path) {
            Some((id, stored_disk)) if is_attached_since(id) && !disk.is_excluded_from_backups() => {
                Some(stored_disk.name.clone())
            }
            _ if !disk.is_excluded_from_backups() => None,
            Some((id, _)) if !disk.no_backup && state.has_object_backup(BackupObject::Disk(id)) => None,
            Some((_, stored_disk)) => Some(stored_disk.name.clone()),
            None => Some(disk.path.clone()),
        });
        VmBackupStatus {
            id,
            name: vm.name.clone(),
            coverage: state.coverage(id, now_ms),
            has_lost_disks: state.lost_disks(vm).next().is_some(),
            schedules: state.backup_schedules_of(id).map(|(name, _)| name.clone()).collect(),
            last: last.map(|(repository, last)| LastBackupView {
                id: last.id.clone(),
                repository: repository.clone(),
                at: time::of_ms(last.at_ms),
                consistency: last.consistency,
            }),
            error: state.backup_blocker(id).or_else(failure).or_else(repository_error),
            excluded_disks: excluded.collect(),
            drill: DrillStatus::of(state, id),
            live_restore: state.runs_from_backup(&vm.spec).then(|| match state.job_of_vm(id, vm) {
                Some(_) => LiveRestoreStatus::Copying,
                None => LiveRestoreStatus::Stopped,
            }),
        }
    }
}
