//! Startup of an incoming (migrated or restored) guest: load its state, wait for its permit, and resume it.

use std::sync::Arc;

use vmm_control::{ExitReason, Notice, PauseReason};

use super::{ExitOutcome, Prepared, write_start_marker};
use crate::cpu::gate::StopReason;
use crate::devices::net::announce;
use crate::machine::{self, Machine, MachineError, StartMode};
use crate::saved::incoming::{Incoming, RunPermit};

/// Returns the machine with the guest loaded, the permit granted, the disks open and the epoch consumed. The guest
/// stays paused until its vCPUs have started and the incoming stop reason is cleared.
pub(super) fn receive(prepared: &Prepared, incoming: &Arc<Incoming>) -> Result<Machine, ExitOutcome> {
    let context = &prepared.context;
    let mut machine = machine::build(context, StartMode::Incoming).map_err(start_failed)?;
    let source = match incoming.wait_for_source() {
        Ok(Some(source)) => source,
        Ok(None) => return Err(canceled()),
        Err(error) => return Err(ExitOutcome::not_started(ExitReason::Internal, &error)),
    };
    let saved_cpuid = match incoming.load(source, &mut machine) {
        Ok(saved_cpuid) => saved_cpuid,
        // The connection was closed because the process was powered off.
        Err(_) if incoming.has_ended() => return Err(canceled()),
        Err(error) => return Err(ExitOutcome::not_started(ExitReason::RestoreFailed, &error)),
    };
    // This is the only place that sets it.
    let _ = context.saved_cpuid.set(saved_cpuid);
    tracing::info!("guest state loaded; waiting for the permit");
    incoming.mark_loaded();
    // The guest is paused on both hosts now, so hostd must not learn this from its next poll.
    prepared.control.notify(Notice::Paused { reason: PauseReason::Incoming, quiesced: false });
    let Some(permit) = incoming.wait_for_permit() else {
        return Err(canceled());
    };
    apply_permit(prepared, incoming, &machine, &permit)?;
    Ok(machine)
}

/// Resumes an incoming guest whose vCPU threads are parked at the gate.
pub(super) fn resume_incoming(prepared: &Prepared) {
    let (context, Some(incoming)) = (&prepared.context, &prepared.incoming) else {
        return;
    };
    if incoming.mark_running() {
        context.disk_gate.release_save_hold();
        context.gate.open(StopReason::Incoming);
        announce::start(context.devices.macs_and_taps());
        tracing::info!(epoch = context.lease.epoch(), "incoming guest resumed");
        prepared.control.notify(Notice::Resumed);
    }
}

/// Runs all fallible steps first, and the irreversible one, consuming the epoch, last.
fn apply_permit(
    prepared: &Prepared,
    incoming: &Incoming,
    machine: &Machine,
    permit: &RunPermit,
) -> Result<(), ExitOutcome> {
    let lease = &prepared.context.lease;
    let start_failure =
        |error: &(dyn std::error::Error + 'static)| ExitOutcome::not_started(ExitReason::StartFailed, error);
    lease.grant(permit.epoch, permit.deadline_ns).map_err(|error| start_failure(&error))?;
    if !prepared.context.devices.wait_for_files(|| incoming.has_ended()) {
        return Err(canceled());
    }
    machine.open_disks().map_err(|error| start_failure(&error))?;
    write_start_marker(&permit.started_marker, permit.epoch)
}

fn start_failed(error: MachineError) -> ExitOutcome {
    ExitOutcome::not_started(ExitReason::StartFailed, &error)
}

fn canceled() -> ExitOutcome {
    ExitOutcome {
        reason: ExitReason::PoweredOff,
        detail: String::new(),
        has_guest_run: false,
        drained: true,
        panics: 0,
    }
}
