//! Plans for guests that are paused by a user, by a disk error, or by their panic or watchdog policy.

use statemachine::ids::{Seq, VmId};
use statemachine::state::{Desired, Disk, ExitReason, GuestStatus, OnError, Vm};

use super::PlanInput;
use super::guest::{Guest, GuestExit, Phase, VmmCommand};

/// How long a disk with the `kill` error policy may fail before the guest is killed. The value is oVirt's.
const KILL_AFTER_MS: u64 = 80_000;

/// Applies the user's last pause or resume command. A guest must be running to shut down.
pub(super) fn next_command(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest) -> Option<VmmCommand> {
    let Phase::Alive { status, .. } = guest.phase else { return None };
    let last_command = input.fold.state.pauses.get(&vm);
    let requested_at = last_command.map_or(Seq::ZERO, |pause| pause.at);
    let should_pause =
        last_command.is_some_and(|pause| pause.is_requested) && input.desired(vm, stored_vm) == Desired::Running;
    let may_send_command = guest.may_repeat_command(input.now);
    match status {
        GuestStatus::Up if should_pause && may_send_command => Some(VmmCommand::Pause),
        GuestStatus::PausedUser if guest.is_paused_by_policy && input.desired(vm, stored_vm) == Desired::Running => {
            resume_if_requested(stored_vm, guest, status, requested_at).filter(|_| !should_pause)
        }
        GuestStatus::PausedUser if !should_pause && may_send_command => Some(VmmCommand::Resume { requested_at }),
        GuestStatus::PausedIo if !should_pause => on_disk_error(input, stored_vm, guest, requested_at),
        _ => None,
    }
}

/// Resumes once for each command that is newer than the report of the pause.
fn resume_if_requested(stored_vm: &Vm, guest: &Guest, status: GuestStatus, requested_at: Seq) -> Option<VmmCommand> {
    let is_requested =
        stored_vm.observed.is_some_and(|it| it.epoch == guest.epoch && it.status == status && it.at < requested_at);
    (is_requested && guest.retry.is_new_command(requested_at)).then_some(VmmCommand::Resume { requested_at })
}

/// Plans for a guest that is paused by a disk error.
fn on_disk_error(input: &PlanInput<'_>, stored_vm: &Vm, guest: &Guest, requested_at: Seq) -> Option<VmmCommand> {
    match disk_error_policy(stored_vm, guest) {
        OnError::LeavePaused => resume_if_requested(stored_vm, guest, GuestStatus::PausedIo, requested_at),
        // No other host could run a guest whose repository is unreachable.
        OnError::Kill
            if !input.fold.state.runs_from_backup(&stored_vm.spec)
                && guest.retry.elapsed_ms(input.now) >= KILL_AFTER_MS =>
        {
            let killed_at = guest.stopping.and_then(|stopping| stopping.killed_at);
            killed_at
                .is_none_or(|killed_at| input.now.ms_since(killed_at) >= input.stop_timers.kill_after_ms)
                .then_some(VmmCommand::Kill)
        }
        _ => guest.retry.is_due(requested_at, input.now).then_some(VmmCommand::Resume { requested_at }),
    }
}

/// The error policy of the disk that failed.
fn disk_error_policy(stored_vm: &Vm, guest: &Guest) -> OnError {
    let is_faulted = |disk: &&Disk| guest.fault.as_ref().is_some_and(|fault| fault.disk == disk.id);
    stored_vm.spec.disks.iter().find(is_faulted).map_or(OnError::Stop, |disk| disk.on_error)
}

/// Adds the cause to the exit of a guest that was killed because of a disk error, since it left no exit report.
pub(super) fn with_cause(guest: &Guest, guest_exit: &GuestExit) -> GuestExit {
    let was_killed = guest.stopping.is_some_and(|stopping| stopping.killed_at.is_some());
    match &guest.fault {
        Some(fault) if was_killed && guest_exit.reason == ExitReason::Lost => GuestExit {
            detail: format!("disk {} failed for too long: {}", fault.disk, fault.message),
            ..guest_exit.clone()
        },
        _ => guest_exit.clone(),
    }
}
