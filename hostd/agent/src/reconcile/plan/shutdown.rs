//! Plans a shutdown by the ACPI power button. A timeout is reported, and powers the guest off only if this host is
//! shutting down too.

use statemachine::ids::{Seq, VmId};
use statemachine::state::{Desired, ExitReason, ShutdownOptions, StopMode, Vm};

use super::guest::{Guest, GuestExit, VmmCommand};
use super::{Action, GuestReport, PlanInput, stop_immediately};

const MAX_PRESS_DELAY_DOUBLINGS: u8 = 32;

/// Stands in for the seq of a stop command, so that the time until the power-off counts from the host's shutdown.
const HOST_SHUTDOWN_SEQ: Seq = Seq::ZERO;

pub(super) fn next_step(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest) -> Option<Action> {
    let (state, epoch, is_forced) = (&input.fold.state, guest.epoch, input.vms_to_shut_down.contains(&vm));
    let desired_at = if is_forced { HOST_SHUTDOWN_SEQ } else { stored_vm.desired_at };
    let command = |command| Action::SendCommand { vm, epoch, command, desired_at };
    if guest.stopping.is_some_and(|stopping| stopping.powered_off_at.is_some()) {
        // An earlier command is already powering it off.
        return stop_immediately(input, guest.stopping).map(command);
    }
    let stop_progress = guest.stopping.filter(|stopping| stopping.desired_at == desired_at);
    let Some((first_press, presses)) =
        stop_progress.and_then(|stopping| Some((stopping.first_press_at?, stopping.power_button_presses)))
    else {
        return Some(command(VmmCommand::PowerButton));
    };
    let (waited_ms, default_ms) = (input.now.ms_since(first_press), input.stop_timers.power_off_after_ms);
    let timeout_ms = if is_forced { default_ms } else { state.shutdown_timeout_ms(vm, stored_vm, default_ms) };
    if waited_ms < timeout_ms {
        let next_press_ms =
            input.stop_timers.second_press_after_ms << presses.saturating_sub(1).min(MAX_PRESS_DELAY_DOUBLINGS);
        return (waited_ms >= next_press_ms).then(|| command(VmmCommand::PowerButton));
    }
    if is_forced {
        return Some(command(VmmCommand::PowerOff));
    }
    let is_logged = stored_vm.desired == Desired::Running && state.has_evacuation_timed_out(vm);
    // Below this level the log cannot record the failure, and the VM remains `PoweringDown`.
    let can_report = state.feature_level() >= ShutdownOptions::FEATURE_LEVEL;
    let report = GuestReport::ShutdownTimeout { desired_at, timeout_ms };
    (can_report && !is_logged).then_some(Action::Report { vm, epoch, report })
}

/// Adds the cause to a power-off that no user has requested.
pub(super) fn with_cause(stored_vm: &Vm, guest: &Guest, guest_exit: GuestExit) -> GuestExit {
    let was_forced = guest.stopping.is_some_and(|it| it.desired_at == HOST_SHUTDOWN_SEQ && it.powered_off_at.is_some());
    if was_forced
        && guest_exit.reason == ExitReason::PoweredOff
        && stored_vm.desired != Desired::Stopped(StopMode::PowerOff)
    {
        return GuestExit {
            detail: "it did not shut down in time for the shutdown of its host".to_owned(),
            ..guest_exit
        };
    }
    guest_exit
}
