//! Whether a VM is protected by backups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{BackupSchedule, MINUTE_MS};
use crate::ids::VmId;
use crate::reasons;
use crate::state::{State, VmSpec};
use crate::storage::direct_lun::unmanaged_disk_reason;
use crate::storage::{Consistency, DiskId, SnapshotId, exclusive_disks_of, without_excluded_disks};

/// The backups of one VM in one repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Protection")]
pub struct VmBackupProtection {
    /// Absent after that backup was deleted or found damaged.
    pub last: Option<LastBackup>,
    /// The time of the last backup that each schedule made.
    pub scheduled_ms: BTreeMap<String, u64>,
    /// The time and the cause of the last failure, unless a backup has succeeded since.
    pub failure: Option<(u64, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    pub id: String,
    /// The time of its checkpoint.
    pub at_ms: u64,
    pub consistency: Consistency,
    pub checkpoint: SnapshotId,
}

/// Ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = BackupCoverage)]
pub enum Coverage {
    /// Each schedule of the VM has a backup within its recovery point objective.
    Protected,
    /// A schedule has no backup yet, and the time for the first one has not passed.
    Pending,
    /// No schedule selects the VM.
    Unscheduled,
    /// A schedule has missed its recovery point objective.
    Overdue,
}

/// A backup that is dated this far ahead was made with a wrong clock, and must not postpone the next one.
const FUTURE_TOLERANCE_MS: u64 = 5 * MINUTE_MS;

pub fn is_plausible_timestamp(at_ms: u64, now_ms: u64) -> bool {
    at_ms <= now_ms.saturating_add(FUTURE_TOLERANCE_MS)
}

/// UEFI variables alone are no VM that a restore could define, once the exclusion has removed its data disks.
pub(crate) fn has_disk_to_back_up(spec: &VmSpec) -> bool {
    let has_exclusion = spec.disks.iter().any(|disk| disk.no_backup);
    let is_data = |disk: DiskId| spec.uefi_variables != Some(disk.path());
    exclusive_disks_of(&without_excluded_disks(spec)).any(|disk| !has_exclusion || is_data(disk))
}

impl State {
    pub fn protections_of(&self, vm: VmId) -> impl Iterator<Item = (&String, &VmBackupProtection)> {
        let vm_entries =
            self.protections.iter_from((vm, String::new())).take_while(move |((entry_vm, _), _)| *entry_vm == vm);
        vm_entries.map(|((_, repository), protection)| (repository, protection))
    }

    pub fn protection(&self, vm: VmId, repository: &str) -> Option<&VmBackupProtection> {
        self.protections.get(&(vm, repository.to_owned()))
    }

    /// Whether the last backup of a VM, a template or a disk is in the repository.
    pub(crate) fn has_backups_in(&self, repository: &str) -> bool {
        self.protections.iter().any(|((_, entry_repository), it)| entry_repository == repository && it.last.is_some())
            || self
                .object_protections
                .iter()
                .any(|((_, entry_repository), it)| entry_repository == repository && it.last.is_some())
    }

    /// False for a drill's temporary VM, and for a VM whose current data is on another site.
    pub fn needs_backups(&self, vm: VmId) -> bool {
        !self.is_drill_guest(vm) && self.may_run_here(vm) && !self.is_locked_by_import(vm)
    }

    pub fn backup_schedules_of(&self, vm: VmId) -> impl Iterator<Item = (&String, &BackupSchedule)> {
        self.backup_schedules.iter().filter(move |(name, schedule)| self.schedule_selects(name, schedule, vm))
    }

    /// Why no checkpoint of the VM can be taken until a user changes it.
    pub fn backup_blocker(&self, vm: VmId) -> Option<String> {
        let stored_vm = self.vms.get(&vm)?;
        let spec = without_excluded_disks(&stored_vm.spec);
        let mut exclusive_volumes = spec.volumes().filter(|volume| !volume.read_only && !volume.shareable);
        match exclusive_volumes.find(|volume| DiskId::from_path(volume.path).is_none()) {
            Some(file) => Some(unmanaged_disk_reason(file.path, &stored_vm.name)),
            None if self.lost_disks(stored_vm).next().is_some() => Some(reasons::vm_lost_disks(&stored_vm.name)),
            None => (!has_disk_to_back_up(&stored_vm.spec)).then(|| reasons::NO_DISK_TO_BACK_UP.to_owned()),
        }
    }

    pub fn coverage(&self, vm: VmId, now_ms: u64) -> Coverage {
        let schedule_coverage = |(_, schedule): (_, &BackupSchedule)| {
            let last = self.protection(vm, &schedule.repository).and_then(|it| it.last.as_ref());
            let last = last.filter(|_| !self.unreadable_repositories.contains(&schedule.repository));
            let last_ms = last.map(|last| last.at_ms).filter(|at_ms| is_plausible_timestamp(*at_ms, now_ms));
            let exceeds_rpo =
                |since_ms: u64| now_ms.saturating_sub(since_ms) > u64::from(schedule.rpo_minutes) * MINUTE_MS;
            match last_ms {
                Some(at_ms) if !exceeds_rpo(at_ms) => Coverage::Protected,
                _ if exceeds_rpo(schedule.start_ms(self, vm)) => Coverage::Overdue,
                _ => Coverage::Pending,
            }
        };
        self.backup_schedules_of(vm).map(schedule_coverage).max().unwrap_or(Coverage::Unscheduled)
    }
}
