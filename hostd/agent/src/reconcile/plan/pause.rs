//! Plans for guests that are paused by a user, by a disk error, or by their panic or watchdog policy.

use statemachine::ids::{Seq, VmId};
use statemachine::state::{Desired, Disk, ExitReason, GuestStatus, OnError, Vm};

use super::PlanInput;
use super::guest::{Guest, GuestExit, Phase, VmmCommand};

/// How long a disk with the `kill` error policy may fail before the guest is killed. The value is oVirt's.
const KILL_AFTER_MS: u64 = 80_000;

/// Applies the user's last pause or resume command. A guest must be running to shut down.
pub(super) fn order(view: &PlanInput<'_>, vm: VmId, known: &Vm, guest: &Guest) -> Option<VmmCommand> {
    let Phase::Alive { status, .. } = guest.phase else { return None };
    let last_command = view.fold.state.pauses.get(&vm);
    let wish = last_command.map_or(Seq::ZERO, |pause| pause.at);
    let should_pause = last_command.is_some_and(|pause| pause.wanted) && view.desired(vm, known) == Desired::Running;
    let may_order = guest.may_repeat_order(view.now);
    match status {
        GuestStatus::Up if should_pause && may_order => Some(VmmCommand::Pause),
        GuestStatus::PausedUser if guest.is_paused_by_policy && view.desired(vm, known) == Desired::Running => {
            resume_if_requested(known, guest, status, wish).filter(|_| !should_pause)
        }
        GuestStatus::PausedUser if !should_pause && may_order => Some(VmmCommand::Resume { wish }),
        GuestStatus::PausedIo if !should_pause => on_disk_error(view, known, guest, wish),
        _ => None,
    }
}

/// Resumes once for each command that is newer than the report of the pause.
fn resume_if_requested(known: &Vm, guest: &Guest, status: GuestStatus, wish: Seq) -> Option<VmmCommand> {
    let is_requested = known.observed.is_some_and(|it| it.epoch == guest.epoch && it.status == status && it.at < wish);
    (is_requested && guest.retry.is_new_command(wish)).then_some(VmmCommand::Resume { wish })
}

/// Plans for a guest that is paused by a disk error.
fn on_disk_error(view: &PlanInput<'_>, known: &Vm, guest: &Guest, wish: Seq) -> Option<VmmCommand> {
    match policy(known, guest) {
        OnError::LeavePaused => resume_if_requested(known, guest, GuestStatus::PausedIo, wish),
        // No other host could run a guest whose repository is unreachable.
        OnError::Kill
            if !view.fold.state.runs_from_backup(&known.spec) && guest.retry.elapsed_ms(view.now) >= KILL_AFTER_MS =>
        {
            let last = guest.stopping.and_then(|stopping| stopping.killed);
            last.is_none_or(|last| view.now.ms_since(last) >= view.stop.kill_ms).then_some(VmmCommand::Kill)
        }
        _ => guest.retry.is_due(wish, view.now).then_some(VmmCommand::Resume { wish }),
    }
}

/// The error policy of the disk that failed.
fn policy(known: &Vm, guest: &Guest) -> OnError {
    let failed = |disk: &&Disk| guest.fault.as_ref().is_some_and(|fault| fault.disk == disk.id);
    known.spec.disks.iter().find(failed).map_or(OnError::Stop, |disk| disk.on_error)
}

/// Adds the cause to the exit of a guest that was killed because of a disk error, since it left no exit report.
pub(super) fn with_cause(guest: &Guest, ended: &GuestExit) -> GuestExit {
    let was_killed = guest.stopping.is_some_and(|stopping| stopping.killed.is_some());
    match &guest.fault {
        Some(fault) if was_killed && ended.reason == ExitReason::Lost => {
            GuestExit { detail: format!("disk {} failed for too long: {}", fault.disk, fault.what), ..ended.clone() }
        }
        _ => ended.clone(),
    }
}
