//! Backup schedules: which VMs are backed up when, and how long the backups are kept.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::VmId;
use crate::state::State;

const MIN_RPO_MARGIN_MINUTES: u32 = 30;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSchedule {
    pub repository: String,
    /// Selects every VM, including future ones.
    pub all: bool,
    pub vms: BTreeSet<VmId>,
    /// Selects the VMs with any of these tags.
    pub tags: BTreeSet<String>,
    /// Never selected.
    pub excluded: BTreeSet<VmId>,
    pub timing: BackupTiming,
    /// The IANA time zone of the daily time, and of the days that retention counts.
    pub zone: String,
    pub keep: BackupRetention,
    /// The recovery point objective: a VM whose last backup is older raises an alarm.
    pub rpo_minutes: u32,
    /// When the schedule was created. The leader sets it.
    pub since_ms: u64,
    pub drill: Option<super::DrillSchedule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupTiming {
    Every { minutes: u32 },
    Daily { hour: u8, minute: u8 },
}

/// A VM keeps its `last` newest backups, and the newest one of each of its latest `daily` days with a backup, and
/// likewise for weeks, months and years.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BackupRetention {
    pub last: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

impl BackupSchedule {
    pub(crate) const MAX: usize = 64;

    /// A stateless pool VM is selected only by name, because its disks are discarded at every stop.
    pub fn selects(&self, state: &State, vm: VmId) -> bool {
        let has_tag = || state.vm_metadata.get(&vm).is_some_and(|metadata| !metadata.tags.is_disjoint(&self.tags));
        let is_excluded = self.excluded.contains(&vm) || !state.needs_backups(vm);
        !is_excluded && (self.vms.contains(&vm) || (self.all || has_tag()) && !state.is_stateless(vm))
    }

    /// Since when the schedule could have backed up the VM.
    pub(super) fn start_ms(&self, state: &State, vm: VmId) -> u64 {
        let cutover_ms = state.vm_imports.get(&vm).map_or(0, |record| record.changed_ms);
        self.since_ms.max(cutover_ms).max(state.vm_times.get(&vm).and_then(|times| times.created_ms).unwrap_or(0))
    }
}

impl BackupTiming {
    pub fn interval_minutes(self) -> u32 {
        match self {
            BackupTiming::Every { minutes } => minutes,
            BackupTiming::Daily { .. } => 24 * 60,
        }
    }

    /// The interval, plus time for a backup to wait and to run.
    pub fn default_rpo_minutes(self) -> u32 {
        let interval = self.interval_minutes();
        interval.saturating_add((interval / 2).max(MIN_RPO_MARGIN_MINUTES))
    }
}
