//! Enables HA for a running guest (docs/design/permits.md, *Enabling HA for a running guest*).
//!
//! A permit of class `lease` lets the leader restart the VM elsewhere after a timeout, so the process gets its lease
//! first. The class `power` needs nothing from the process.

use statemachine::ids::VmId;
use statemachine::state::{ReleaseClass, Vm};

use super::guest::{Guest, Phase, VmmCommand};
use super::{Action, GuestReport, PlanInput};

pub(super) fn next_step(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest) -> Option<Action> {
    let (epoch, has_lease) = (guest.epoch, guest.release == ReleaseClass::Lease);
    // A lease cannot be disarmed, so it is reported even if the definition has changed again.
    let class = if has_lease { ReleaseClass::Lease } else { stored_vm.spec.release_class() };
    let is_alive = matches!(guest.phase, Phase::Alive { .. });
    if !is_alive || !stored_vm.permit?.can_change_to(class) || !input.fold.state.can_change_permit(vm) {
        return None;
    }
    if class == ReleaseClass::Lease && !has_lease {
        let command = VmmCommand::ArmLease { deadline: input.new_deadline(guest)? };
        return Some(Action::SendCommand { vm, epoch, command, desired_at: stored_vm.desired_at });
    }
    Some(Action::Report { vm, epoch, report: GuestReport::ReleaseClass(class) })
}
