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
    pub(super) fn release_permit(&self, exit: VmObservedExit, evidence: ReleaseEvidence) -> Vec<Event> {
        let VmObservedExit { vm, epoch, host, reason, .. } = exit;
        let (abort_reason, stop_mode) = match evidence {
            ReleaseEvidence::Host => (AbortReason::GuestEnded, StopMode::Shutdown),
            ReleaseEvidence::BootId
            | ReleaseEvidence::Operator
            | ReleaseEvidence::Lease
            | ReleaseEvidence::Power
            | ReleaseEvidence::Storage => (AbortReason::SourceLost, StopMode::PowerOff),
        };
        let mut events: Vec<Event> = Vec::new();
        events.extend(migration::abort(self.state, vm, abort_reason));
        events.extend(suspension::abort(self.state, vm, abort_reason));
        events.push(exit.into());
        events.push(VmPermitReleased { vm, epoch, evidence }.into());
        if let Some(completion) = shutdown::late_completion_events(self, vm, reason) {
            events.extend(completion);
            return events;
        }
        // A guest that was stopped for a host shutdown or an evacuation should still run, unless that host is
        // permanently gone.
        let is_host_shutting_down = |permit: Permit| self.state.host_shutdowns.get(&host) == Some(&permit.boot);
        let is_stopped_for_host = |stored_vm: &Vm| {
            stored_vm.permit.is_some_and(is_host_shutting_down)
                || evacuation::needs_evacuation_restart(self.state, vm, stored_vm)
        };
        let should_keep_running = |stored_vm: &Vm| reason != ExitReason::HostGone && is_stopped_for_host(stored_vm);
        let should_stay_stopped = |stored_vm: &Vm| {
            stored_vm.desired == Desired::Running
                && !stored_vm.restarts_after(reason)
                && !should_keep_running(stored_vm)
        };
        if self.state.vms.get(&vm).is_some_and(should_stay_stopped) {
            events.push(VmDesiredChanged { vm, desired: Desired::Stopped(stop_mode) }.into());
        }
        // If the host fails during a reboot, the VM restarts only if it would have done so while running.
        let should_restart = |stored_vm: &Vm| evidence == ReleaseEvidence::Host || stored_vm.restarts_after(reason);
        if self.state.reboots.contains(&vm) && self.state.vms.get(&vm).is_some_and(should_restart) {
            events.push(VmDesiredChanged { vm, desired: Desired::Running }.into());
        }
        events
    }
}
