//! A shutdown that times out fails: nothing powers the guest off, and the VM is again one that should run.
//!
//! A slow guest cannot be told apart from one that ignores the power button. If the guest powers itself off within
//! [`FailedShutdown::LATE_COMPLETION_MS`], the request therefore still takes effect.

use super::storage::backup::standby;
use super::{Context, Decided, reboot, vm};
use crate::backup::ReplicaRole;
use crate::command::ReportId;
use crate::event::{
    Event, VmDesiredChanged, VmDesiredPause, VmRebootRequested, VmRunStrategyChanged, VmShutdownConfigured,
    VmShutdownTimedOut,
};
use crate::ids::{Epoch, Seq, VmId};
use crate::rejection::Rejection;
use crate::state::{Desired, ExitReason, FailedShutdown, RunStrategy, ShutdownOptions, ShutdownPurpose, StopMode, Vm};
use crate::{evacuation, reasons};

const SHUTTING_DOWN: Desired = Desired::Stopped(StopMode::Shutdown);

/// A repeated request restarts the timeout, and keeps the longer one, because another user may be waiting for it.
pub(super) fn with_timeout(
    context: &Context<'_>,
    id: VmId,
    reboots: bool,
    timeout_s: u32,
) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(id)?;
    let decided = if reboots { reboot::request(context, id)? } else { vm::stop(context, id, StopMode::Shutdown)? };
    if stored_vm.permit.is_none() || stored_vm.desired == Desired::Stopped(StopMode::PowerOff) {
        return Ok(decided);
    }
    let mut events = decided.events;
    events.retain(|event| !matches!(event, Event::VmShutdownConfigured(_)));
    if !events.iter().any(|event| matches!(event, Event::VmDesiredChanged(_))) {
        events.push(VmDesiredChanged { vm: id, desired: SHUTTING_DOWN }.into());
        events.extend(reboots.then(|| VmRebootRequested { vm: id }.into()));
    }
    let current = current_options(context, id, stored_vm);
    let options = ShutdownOptions { timeout_s: current.timeout_s.max(Some(timeout_s)), ..current };
    events.push(VmShutdownConfigured { vm: id, options }.into());
    Ok(Decided::many(events))
}

fn current_options(context: &Context<'_>, id: VmId, stored_vm: &Vm) -> ShutdownOptions {
    let stored = context.state.shutdown_options.get(&id).copied().unwrap_or(ShutdownOptions::DEFAULT);
    match stored_vm.run_strategy {
        RunStrategy::Halted => stored,
        fallback => ShutdownOptions { fallback, ..stored },
    }
}

/// Keeps the timeout of a reboot that becomes a stop, and records the run strategy that a halted guest loses. Must
/// follow the change of the desired state, which clears the options.
pub(super) fn retain_options(context: &Context<'_>, id: VmId, stored_vm: &Vm, becomes_halted: bool) -> Option<Event> {
    let options = current_options(context, id, stored_vm);
    let is_needed = options.timeout_s.is_some() || becomes_halted && options != ShutdownOptions::DEFAULT;
    (is_needed && stored_vm.permit.is_some() && context.feature_level() >= ShutdownOptions::FEATURE_LEVEL)
        .then(|| VmShutdownConfigured { vm: id, options }.into())
}

pub(super) fn report_timeout(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    epoch: Epoch,
    desired_at: Seq,
    timeout_ms: u64,
) -> Result<Decided, Rejection> {
    let (state, stored_vm) = (context.state, context.reported_vm(report, vm, epoch)?);
    let (host, counter) = (report.host, report.counter);
    let timed_out = |purpose| VmShutdownTimedOut { vm, host, counter, purpose, timeout_ms };
    if stored_vm.desired_at != desired_at {
        return Err(Rejection::StaleReport);
    }
    if evacuation::needs_evacuation_restart(state, vm, stored_vm) && !state.has_evacuation_timed_out(vm) {
        return Ok(Decided::one(timed_out(ShutdownPurpose::Evacuation)));
    }
    if stored_vm.desired != SHUTTING_DOWN {
        return Err(Rejection::StaleReport);
    }
    let role = state.replicas.get(&vm).map(|replica| replica.role);
    let is_halted = stored_vm.run_strategy == RunStrategy::Halted;
    let purpose = match role {
        // The VM stays on this site, where it should run.
        Some(ReplicaRole::HandingOver { was_running: true, .. }) => ShutdownPurpose::Reboot,
        _ if state.reboots.contains(&vm) => ShutdownPurpose::Reboot,
        _ if is_halted => ShutdownPurpose::Halt,
        _ => ShutdownPurpose::Stop,
    };
    let mut events = standby::decline_handover(context, vm, reasons::SHUTDOWN_TIMED_OUT)?.events;
    if is_halted {
        events.push(VmRunStrategyChanged { vm, run_strategy: current_options(context, vm, stored_vm).fallback }.into());
    }
    // The guest was resumed for the shutdown, and a slow one must be able to finish it.
    if state.pauses.get(&vm).is_some_and(|pause| pause.is_requested) {
        events.push(VmDesiredPause { vm, paused: false }.into());
    }
    events.push(timed_out(purpose).into());
    Ok(Decided::many(events))
}

/// The failed shutdown that the guest may still complete.
pub(super) fn overdue_shutdown<'a>(context: &Context<'a>, vm: VmId) -> Option<&'a FailedShutdown> {
    context.state.failed_shutdowns.get(&vm).filter(|failed| failed.may_complete(context.stamp.at_ms))
}

/// The events that follow an exit which completes a failed shutdown, or `None` for any other exit.
pub(super) fn late_completion_events(context: &Context<'_>, vm: VmId, reason: ExitReason) -> Option<Vec<Event>> {
    let failed_shutdown = overdue_shutdown(context, vm).filter(|_| reason == ExitReason::GuestPoweredOff)?;
    let desired_event = |desired| Event::from(VmDesiredChanged { vm, desired });
    Some(match failed_shutdown.purpose {
        ShutdownPurpose::Stop => vec![desired_event(SHUTTING_DOWN)],
        ShutdownPurpose::Halt => {
            vec![VmRunStrategyChanged { vm, run_strategy: RunStrategy::Halted }.into(), desired_event(SHUTTING_DOWN)]
        }
        ShutdownPurpose::Reboot | ShutdownPurpose::Evacuation => vec![desired_event(Desired::Running)],
    })
}

/// Whether a failed stop could still leave the VM down. A request to run the VM withdraws that stop.
pub(super) fn has_overdue_stop(context: &Context<'_>, vm: VmId) -> bool {
    overdue_shutdown(context, vm)
        .is_some_and(|failed| matches!(failed.purpose, ShutdownPurpose::Stop | ShutdownPurpose::Halt))
}
