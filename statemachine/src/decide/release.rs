//! Releases a permit when its guest exits. All kinds of evidence produce the same events (R2): a migration or suspend
//! in progress is aborted, the exit is recorded, the permit is released, and a VM that does not restart automatically
//! gets the desired state stopped.
//!
//! A suspended guest releases its permit without an exit: see [`super::suspension`].

use super::{Context, migration, shutdown, suspension};
use crate::evacuation;
use crate::event::{Event, ReleaseEvidence, VmDesiredChanged, VmObservedExit, VmPermitReleased};
use crate::state::{AbortReason, Desired, ExitReason, Permit, StopMode, Vm};

impl Context<'_> {
    /// The events for the guest exit `end`, which `evidence` proves.
    pub(super) fn release_permit(&self, end: VmObservedExit, evidence: ReleaseEvidence) -> Vec<Event> {
        let VmObservedExit { vm, epoch, host, reason, .. } = end;
        let (aborted, stopped) = match evidence {
            ReleaseEvidence::Host => (AbortReason::GuestEnded, StopMode::Shutdown),
            ReleaseEvidence::BootId
            | ReleaseEvidence::Operator
            | ReleaseEvidence::Lease
            | ReleaseEvidence::Power
            | ReleaseEvidence::Storage => (AbortReason::SourceLost, StopMode::PowerOff),
        };
        let mut events: Vec<Event> = Vec::new();
        events.extend(migration::abort(self.state, vm, aborted));
        events.extend(suspension::abort(self.state, vm, aborted));
        events.push(end.into());
        events.push(VmPermitReleased { vm, epoch, evidence }.into());
        if let Some(completion) = shutdown::complete_late(self, vm, reason) {
            events.extend(completion);
            return events;
        }
        // A guest that was stopped for a host shutdown or an evacuation should still run, unless that host is
        // permanently gone.
        let in_order = |permit: Permit| self.state.shutdowns.get(&host) == Some(&permit.boot);
        let is_ended = |known: &Vm| known.permit.is_some_and(in_order) || evacuation::is_evicted(self.state, vm, known);
        let is_still_wanted = |known: &Vm| reason != ExitReason::HostGone && is_ended(known);
        let is_over =
            |known: &Vm| known.desired == Desired::Running && !known.restarts_after(reason) && !is_still_wanted(known);
        if self.state.vms.get(&vm).is_some_and(is_over) {
            events.push(VmDesiredChanged { vm, desired: Desired::Stopped(stopped) }.into());
        }
        // If the host fails during a reboot, the VM restarts only if it would have done so while running.
        let restarts = |known: &Vm| evidence == ReleaseEvidence::Host || known.restarts_after(reason);
        if self.state.reboots.contains(&vm) && self.state.vms.get(&vm).is_some_and(restarts) {
            events.push(VmDesiredChanged { vm, desired: Desired::Running }.into());
        }
        events
    }
}
