//! Suspend to disk: a running guest is saved to a file on its host, and resumes from that file at the next start.
//!
//! ```text
//!         VmSuspend            ReportSuspended              VmStart                  guest is up
//! (none) ──────────► saving ─────────────────────► suspended ───────► resuming ─────────────────► (none)
//!                      │ guest exit, stop,            ▲ │               │ │ any other exit
//!                      │ or failed save               │ │ power-off     │ └──────────────────────► (none): memory is lost
//!                      ▼                              │ └──► (none)     │
//!                    (none): aborted                  └─────────────────┘ guest did not run
//! ```
//!
//! The guest is paused from before its file is complete until the log records the outcome (R1). A file is used for one
//! run only: once the guest may have run from it, the file no longer matches the disks.

use super::context::{migration_in_progress, require_running, wrong_state};
use super::{Context, Decided, validate};
use crate::command::ReportId;
use crate::event::{
    Event, ReleaseEvidence, SuspensionAborted, SuspensionCompleted, SuspensionDiscarded, SuspensionStarted,
    VmDesiredChanged, VmPermitReleased, VmRunStrategyChanged,
};
use crate::ids::{MigrationId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{
    AbortReason, Desired, GuestStatus, Liveness, RunStrategy, State, StopMode, Suspension, SuspensionPhase, Vm,
};

pub(super) fn start(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    if let Some(suspension) = context.state.suspensions.get(&vm) {
        return match suspension.phase {
            SuspensionPhase::Saving { .. } | SuspensionPhase::Suspended(_) => Ok(Decided::nothing()),
            SuspensionPhase::Resuming { .. } => Err(wrong_state(stored_vm, reasons::SUSPEND_WHILE_RESUMING)),
        };
    }
    let permit = require_running(stored_vm, "suspended")?;
    super::host_device::booking::check_can_save(context.state, stored_vm)?;
    super::storage::attach::check_idle(context.state, vm, stored_vm)?;
    if context.state.migrations.contains(&vm) {
        return Err(migration_in_progress(stored_vm));
    }
    if context.state.has_pending_hot_plug(vm) {
        return Err(wrong_state(stored_vm, reasons::hot_plug_in_progress(&stored_vm.name)));
    }
    super::context::check_no_disk_error(stored_vm)?;
    if stored_vm.observed.map(|observed| observed.status) != Some(GuestStatus::Up) {
        return Err(wrong_state(stored_vm, reasons::SUSPEND_VM_NOT_UP));
    }
    let current_host = context.host(permit.host)?;
    if current_host.liveness != Liveness::Alive {
        return Err(wrong_state(stored_vm, reasons::vm_host_not_responding(&current_host.name)));
    }
    Ok(Decided::one(SuspensionStarted { vm, epoch: permit.epoch, host: permit.host }))
}

/// The event that aborts a suspend in progress, for a batch that makes the suspend obsolete.
pub(super) fn abort(state: &State, vm: VmId, reason: AbortReason) -> Option<Event> {
    let Suspension { id: suspension, host, .. } = *state.suspensions.get(&vm).filter(|it| it.is_saving())?;
    Some(SuspensionAborted { vm, suspension, host, reason, detail: String::new() }.into())
}

/// Rejects changes to a guest that is being suspended or is resuming.
pub(super) fn check_not_suspending(context: &Context<'_>, vm: VmId, stored_vm: &Vm) -> Result<(), Rejection> {
    let why = match context.state.suspensions.get(&vm).map(|suspension| &suspension.phase) {
        Some(SuspensionPhase::Saving { .. }) => reasons::VM_SUSPENDING,
        Some(SuspensionPhase::Resuming { .. }) => reasons::VM_RESUMING,
        Some(SuspensionPhase::Suspended(_)) | None => return Ok(()),
    };
    Err(wrong_state(stored_vm, why))
}

/// The effect of a stop on a suspension. Only a power-off discards the saved memory.
pub(super) fn stop(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    mode: StopMode,
) -> Result<Option<Event>, Rejection> {
    let Some(suspension) = context.state.suspensions.get(&vm) else { return Ok(None) };
    let discarded = || SuspensionDiscarded { vm, suspension: suspension.id, host: suspension.host };
    match (&suspension.phase, mode) {
        (SuspensionPhase::Saving { .. }, _) => Ok(abort(context.state, vm, AbortReason::Cancelled)),
        (SuspensionPhase::Suspended(_), StopMode::PowerOff) => Ok(Some(discarded().into())),
        (SuspensionPhase::Resuming { .. }, StopMode::PowerOff) => Ok(None),
        (SuspensionPhase::Resuming { .. }, StopMode::Shutdown) => {
            check_not_suspending(context, vm, stored_vm).map(|()| None)
        }
        // The resume failed, and the stop prevents another attempt.
        (SuspensionPhase::Suspended(_), StopMode::Shutdown) if stored_vm.desired == Desired::Running => Ok(None),
        (SuspensionPhase::Suspended(_), StopMode::Shutdown) => {
            let name = &stored_vm.name;
            let why = reasons::vm_suspended(&name);
            Err(wrong_state(stored_vm, why))
        }
    }
}

fn find_saving<'a>(context: &Context<'a>, vm: VmId, suspension: MigrationId) -> Result<&'a Suspension, Rejection> {
    let stored_vm = context.vm(vm)?;
    let stale_error = || Rejection::StaleMigration { name: stored_vm.name.clone(), migration: suspension };
    context.state.suspensions.get(&vm).filter(|it| it.id == suspension && it.is_saving()).ok_or_else(stale_error)
}

/// The host has saved the complete state of the paused guest, so the permit is released. As with a stop, the run
/// strategy `always` becomes `halted`.
pub(super) fn report_completed(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    suspension: MigrationId,
    bytes: u64,
) -> Result<Decided, Rejection> {
    context.reporting_host(report)?;
    let stored_vm = context.vm(vm)?;
    let saving = find_saving(context, vm, suspension)?;
    let matching_permit =
        stored_vm.permit.filter(|permit| Some(permit.epoch) == saving.epoch() && permit.host == report.host);
    let Some(permit) = matching_permit else { return Err(Rejection::StaleReport) };
    let (host, counter, epoch) = (report.host, report.counter, permit.epoch);
    let mut events: Vec<Event> = vec![SuspensionCompleted { vm, suspension, host, counter, bytes }.into()];
    events.push(VmPermitReleased { vm, epoch, evidence: ReleaseEvidence::Host }.into());
    if stored_vm.run_strategy == RunStrategy::Always {
        events.push(VmRunStrategyChanged { vm, run_strategy: RunStrategy::Halted }.into());
    }
    events.push(VmDesiredChanged { vm, desired: Desired::Stopped(StopMode::Shutdown) }.into());
    Ok(Decided::many(events))
}

pub(super) fn report_failed(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    suspension: MigrationId,
    detail: &str,
) -> Result<Decided, Rejection> {
    context.reporting_host(report)?;
    if find_saving(context, vm, suspension)?.host != report.host {
        return Err(Rejection::StaleReport);
    }
    validate::text("detail", detail, validate::DETAIL_MAX)?;
    let (host, reason, detail) = (report.host, AbortReason::Failed, detail.to_owned());
    Ok(Decided::one(SuspensionAborted { vm, suspension, host, reason, detail }))
}
