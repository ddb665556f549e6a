//! Restore drills: a temporary VM boots from a backup in isolation (docs/guides/restore-drills.md).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::MINUTE_MS;
use crate::command::BackupCommand;
use crate::ids::{HostId, Seq, VmId};
use crate::reasons;
use crate::state::{Desired, State, StopMode};
use crate::storage::{DiskId, disks_of};

const DEFAULT_CHECK_TIMEOUT_S: u32 = 600;

/// The time that a drill gets in addition to its timeout, to read the definition and to start the guest.
const SETUP_TIMEOUT_MS: u64 = 10 * MINUTE_MS;
/// A failed drill is repeated with the first backup that is made this much later.
const RETRY_DELAY_MS: u64 = 60 * MINUTE_MS;

/// The condition on which a drill passes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DrillCheck {
    /// The text that must appear on the serial console. Without it, the guest agent must respond.
    pub console_text: Option<String>,
    /// Counted from the start of the guest.
    pub timeout_s: u32,
}

impl Default for DrillCheck {
    fn default() -> DrillCheck {
        DrillCheck { console_text: None, timeout_s: DEFAULT_CHECK_TIMEOUT_S }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrillSchedule {
    pub interval_minutes: u32,
    #[serde(default)]
    pub check: DrillCheck,
}

/// A drill, from its order until its temporary VM is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Drill {
    /// The seq of the batch that ordered it.
    pub id: Seq,
    pub repository: String,
    pub backup: String,
    pub check: DrillCheck,
    pub ordered_ms: u64,
    /// The host that reads the VM's definition from the backup.
    #[serde(rename = "reader")]
    pub reader_host: HostId,
    /// The temporary VM.
    #[serde(rename = "guest")]
    pub temporary_vm: Option<VmId>,
    /// The result is recorded, and only the cleanup remains.
    pub has_ended: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillResult {
    pub id: Seq,
    pub repository: String,
    pub backup: String,
    pub ordered_ms: u64,
    /// From the order to the result.
    pub duration_ms: u64,
    pub failure: Option<String>,
    /// The host that stores the screenshot.
    #[serde(rename = "screenshot")]
    pub screenshot_host: Option<HostId>,
}

impl State {
    /// Whether this is the temporary VM of a drill.
    pub fn is_drill_guest(&self, vm: VmId) -> bool {
        self.drills.values().any(|drill| drill.temporary_vm == Some(vm))
    }

    pub fn is_drill_disk(&self, disk: DiskId) -> bool {
        let guests = self.drills.values().filter_map(|drill| self.vms.get(&drill.temporary_vm?));
        guests.flat_map(|guest| disks_of(&guest.spec)).any(|it| it == disk)
    }
}

impl Drill {
    /// The host whose report the drill is waiting for.
    pub fn reporting_host(&self, state: &State) -> Option<HostId> {
        match self.temporary_vm {
            _ if self.has_ended => None,
            None => Some(self.reader_host),
            Some(guest) => Some(state.vms.get(&guest)?.permit?.host),
        }
    }

    /// Why the drill of `vm` can no longer pass.
    pub(crate) fn failure_reason(&self, state: &State, vm: VmId, now_ms: u64) -> Option<String> {
        if !state.vms.contains(&vm) {
            return Some(reasons::DRILL_VM_DELETED.to_owned());
        }
        if now_ms.abs_diff(self.ordered_ms) > u64::from(self.check.timeout_s) * 1000 + SETUP_TIMEOUT_MS {
            return Some(reasons::DRILL_RESULT_TIMEOUT.to_owned());
        }
        let id = self.temporary_vm?;
        let Some(guest) = state.vms.get(&id) else {
            let error = state.ended_jobs.values().find(|job| job.vm == Some(id)).and_then(|job| job.failure.clone());
            return error.or_else(|| Some(reasons::DRILL_TEMPORARY_VM_DELETED.to_owned()));
        };
        let is_stopped = guest.desired != Desired::Running && state.job_of_vm(id, guest).is_none();
        match &guest.last_exit {
            Some(exit) if !exit.detail.is_empty() => Some(reasons::guest_stopped_with_cause(&exit.detail)),
            exit => (exit.is_some() || is_stopped).then(|| reasons::GUEST_STOPPED.to_owned()),
        }
    }

    fn can_clean_up(&self, state: &State) -> bool {
        let guest = self.temporary_vm.and_then(|id| state.vms.get(&id));
        guest.is_some_and(|it| it.permit.is_none() || it.desired != Desired::Stopped(StopMode::PowerOff))
    }
}

pub(super) fn due_commands(state: &State, now_ms: u64) -> impl Iterator<Item = BackupCommand> {
    let advancing = state.drills.iter().filter(move |(vm, drill)| match drill.has_ended {
        true => drill.can_clean_up(state),
        false => drill.failure_reason(state, **vm, now_ms).is_some(),
    });
    advancing.map(|(vm, _)| BackupCommand::DrillAdvance { vm: *vm }).chain(next_scheduled_drill(state, now_ms))
}

/// Scheduled drills run one at a time, because each takes a VM's memory. The VM with the oldest drill is first.
fn next_scheduled_drill(state: &State, now_ms: u64) -> Option<BackupCommand> {
    // The guest of a host that does not respond may remain for a long time, and must not hold up the other drills.
    let is_stuck = |drill: &Drill| {
        let permit = drill.temporary_vm.and_then(|id| state.vms.get(&id)?.permit);
        drill.has_ended && permit.is_some_and(|permit| !crate::view::is_up(state, permit.host))
    };
    if state.is_paused_after_restore() || !state.drills.values().all(is_stuck) {
        return None;
    }
    let schedules = state.backup_schedules.iter().filter_map(|(name, it)| Some((name, it, it.drill.as_ref()?)));
    let candidates = schedules.flat_map(|(name, schedule, drill)| {
        state.protections.iter().filter_map(move |((vm, repository), protection)| {
            let (backup, last) = (protection.last.as_ref()?, state.last_drills.get(vm));
            let is_due = last.is_none_or(|last| {
                let is_retry = last.failure.is_some() && backup.id != last.backup;
                now_ms.abs_diff(last.ordered_ms) >= u64::from(drill.interval_minutes) * MINUTE_MS
                    || is_retry && backup.at_ms >= last.ordered_ms + RETRY_DELAY_MS
            });
            let is_selected = *repository == schedule.repository && state.schedule_selects(name, schedule, *vm);
            let candidate = (last.map(|last| last.ordered_ms), *vm, repository, &drill.check);
            (is_due && is_selected && !state.drills.contains(vm)).then_some(candidate)
        })
    });
    let (_, vm, repository, check) = candidates.min_by_key(|(last_ms, ..)| *last_ms)?;
    Some(BackupCommand::DrillCreate { vm, repository: Some(repository.clone()), backup: None, check: check.clone() })
}
