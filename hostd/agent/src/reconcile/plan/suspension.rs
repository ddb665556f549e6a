//! Plans suspend to disk and resume on this host (`docs/protocol/suspend.md`).
//!
//! - **Suspend** needs the guest of the epoch that the suspension names. The guest is then not resumed until the log
//!   has the outcome.
//! - **Resume** has the requirements of a start: the applied permit for this host and boot, a grant that names it, and
//!   an unmarked epoch. The VMM that it starts loads the state file but does not run the guest.
//! - **Run** needs the same permit, and a grant that still names it.
//! - **A state file is discarded** when the applied state has caught up with a grant and no longer refers to it.

use statemachine::ids::{Epoch, MigrationId, Seq, VmId};
use statemachine::state::{ExitReason, Permit, Suspension, SuspensionPhase};

use super::guest::{Guest, GuestExit, Phase, RestoreTransfer, VmmCommand};
use super::{Action, GuestReport, PlanInput, files, stop_immediately};

/// Plans for a guest with a current permit. Returns true while it is being suspended and must not be resumed.
pub(super) fn try_plan_suspend(input: &PlanInput<'_>, vm: VmId, guest: &Guest, actions: &mut Vec<Action>) -> bool {
    let epoch = guest.epoch;
    let saving_phase = SuspensionPhase::Saving { epoch };
    let Some(suspension) = input.fold.state.suspensions.get(&vm).filter(|it| it.phase == saving_phase) else {
        return false;
    };
    let id = suspension.id;
    let report = |guest_report| Action::Report { vm, epoch, report: guest_report };
    match guest.outgoing.as_ref().filter(|outgoing| outgoing.migration == id) {
        None if matches!(guest.phase, Phase::Alive { .. }) => {
            actions.push(Action::Suspend { vm, epoch, suspension: id });
        }
        None => {}
        Some(outgoing) => match (&outgoing.failure, outgoing.saved_bytes) {
            (Some(message), _) => actions.push(report(GuestReport::SuspensionFailed(id, message.clone()))),
            (None, Some(bytes)) => actions.push(report(GuestReport::Suspended(id, bytes))),
            (None, None) => {}
        },
    }
    true
}

/// The suspension that this permit resumes from.
pub(super) fn suspension_to_resume(input: &PlanInput<'_>, vm: VmId, permit: Permit) -> Option<MigrationId> {
    let suspension = input.fold.state.suspensions.get(&vm)?;
    (resuming_epoch(suspension)? == permit.epoch).then_some(suspension.id)
}

fn resuming_epoch(suspension: &Suspension) -> Option<Epoch> {
    match suspension.phase {
        SuspensionPhase::Resuming { epoch, .. } => Some(epoch),
        SuspensionPhase::Saving { .. } | SuspensionPhase::Suspended(_) => None,
    }
}

/// Plans for a VMM that is loading a state file. Returns true if no further planning is needed for it.
pub(super) fn try_plan_resume(
    input: &PlanInput<'_>,
    vm: VmId,
    guest: &Guest,
    id: MigrationId,
    actions: &mut Vec<Action>,
) -> bool {
    let suspension = input.fold.state.suspensions.get(&vm).filter(|it| it.id == id && it.host == input.host);
    let Some(epoch) = suspension.and_then(resuming_epoch) else { return false };
    let permit = input.fold.state.vms.get(&vm).and_then(|stored_vm| stored_vm.permit);
    if !permit.is_some_and(|permit| permit.epoch == epoch && permit.host == input.host && permit.boot == input.boot) {
        return false;
    }
    let command = |command| Action::SendCommand { vm, epoch: guest.epoch, command, desired_at: Seq::from(epoch) };
    match (&guest.phase, &guest.restore) {
        (Phase::Exited(guest_exit), restore) => {
            let make_exit = |reason, message: &str| GuestExit { reason, detail: message.to_owned() };
            let guest_exit = match (input.used_epochs.contains(&(vm, epoch)), restore) {
                // The mark proves that the guest ran, whatever the exit reason, so the state file is stale.
                (true, _) if guest_exit.reason == ExitReason::StartFailed => {
                    make_exit(ExitReason::Lost, &guest_exit.detail)
                }
                (true, _) => guest_exit.clone(),
                (false, Some(RestoreTransfer::Failed(message))) => make_exit(ExitReason::StartFailed, message),
                (false, _) => make_exit(ExitReason::StartFailed, &guest_exit.detail),
            };
            actions.push(Action::Report { vm, epoch, report: GuestReport::Exited(guest_exit) });
        }
        (Phase::Incoming { loaded: true }, _) => {
            if let Some(grant) = input.grant_for(epoch).filter(|_| guest.may_repeat_command(input.now)) {
                actions.push(command(VmmCommand::Run { epoch, deadline: grant.deadline }));
            }
            files::plan_disk_files(input, vm, epoch, guest, actions);
        }
        (Phase::Incoming { loaded: false }, None) => actions.push(Action::LoadStateFile { vm, suspension: id }),
        (_, Some(RestoreTransfer::Failed(_))) => actions.extend(stop_immediately(input, guest.stopping).map(command)),
        (Phase::Incoming { loaded: false } | Phase::Launching | Phase::Alive { .. }, _) => {}
    }
    true
}

/// Discards the state files of guests that are no longer suspended here.
pub(super) fn plan_state_file_deletion(input: &PlanInput<'_>, actions: &mut Vec<Action>) {
    let caught_up = input.grant.is_some_and(|grant| input.fold.head.seq >= grant.applied);
    let may_be_needed = |vm: &VmId, id: MigrationId| {
        let suspension = input.fold.state.suspensions.get(vm);
        suspension.is_some_and(|it| it.id == id && it.host == input.host) || input.fold.head.seq < Seq::from(id)
    };
    let orphaned = input.state_files.iter().filter(|(vm, id)| caught_up && !may_be_needed(vm, *id));
    actions.extend(orphaned.map(|(vm, suspension)| Action::DeleteStateFile { vm: *vm, suspension: *suspension }));
}
