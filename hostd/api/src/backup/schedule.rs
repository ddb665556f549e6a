//! `/v1/backup-schedules`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use statemachine::backup::{BackupRetention, BackupSchedule, BackupTiming, DrillSchedule};
use statemachine::{State, VmId};
use utoipa::ToSchema;

/// `PUT /v1/backup-schedules/{schedule}`, which replaces the whole schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupScheduleBody {
    pub repository: String,
    /// Select every VM, including future ones.
    #[serde(default)]
    pub all: bool,
    /// Names or ids.
    #[serde(default)]
    pub vms: Vec<String>,
    /// Select the VMs with any of these tags.
    #[serde(default)]
    pub tags: BTreeSet<String>,
    #[serde(default)]
    pub excluded: Vec<String>,
    pub timing: BackupTiming,
    /// An IANA time zone. Default: that of the host which receives the request.
    pub zone: Option<String>,
    pub keep: BackupRetention,
    /// A VM whose last backup is older raises an alarm. Default: one and a half intervals, and at least 30 minutes more
    /// than one.
    pub rpo_minutes: Option<u32>,
    /// Regular restore drills of the selected VMs.
    pub drill: Option<DrillSchedule>,
    /// Back up the selected VMs together, so that their backups are consistent with each other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub group: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupScheduleView {
    pub name: String,
    pub repository: String,
    pub all: bool,
    pub vms: Vec<String>,
    pub tags: BTreeSet<String>,
    pub excluded: Vec<String>,
    pub timing: BackupTiming,
    pub zone: String,
    pub keep: BackupRetention,
    pub rpo_minutes: u32,
    #[schema(required = true)]
    pub drill: Option<DrillSchedule>,
    /// The number of VMs that the schedule selects now.
    pub selected: usize,
    /// The selected VMs are backed up together, so that their backups are consistent with each other.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub group: bool,
}

impl BackupScheduleView {
    pub fn all(state: &State) -> Vec<BackupScheduleView> {
        let names = |ids: &BTreeSet<VmId>| ids.iter().filter_map(|id| Some(state.vms.get(id)?.name.clone())).collect();
        let view = |(name, it): (&String, &BackupSchedule)| BackupScheduleView {
            name: name.clone(),
            repository: it.repository.clone(),
            all: it.all,
            vms: names(&it.vms),
            tags: it.tags.clone(),
            excluded: names(&it.excluded),
            timing: it.timing,
            zone: it.zone.clone(),
            keep: it.keep,
            rpo_minutes: it.rpo_minutes,
            drill: it.drill.clone(),
            selected: state.vms.iter().filter(|(vm, _)| state.schedule_selects(name, it, **vm)).count(),
            group: state.group_schedules.contains(name),
        };
        state.backup_schedules.iter().map(view).collect()
    }
}
