//! Plans the handover of disk files, which the VMM may not open itself. It has either closed them when its lease
//! expired, or never had them because the guest is incoming. Its status lists the disks that it needs.
//!
//! The VMM gets them only under its permit for this host in the applied state, and only while a grant allows that
//! epoch.

use statemachine::ids::{Epoch, Seq, VmId};

use super::guest::Guest;
use super::{Action, PlanInput};

/// `epoch` is that of the permit. `guest.epoch` of an incoming guest is its migration id until it runs.
pub(super) fn plan_disk_files(input: &PlanInput<'_>, vm: VmId, epoch: Epoch, guest: &Guest, actions: &mut Vec<Action>) {
    if input.grant_for(epoch).is_none() {
        return;
    }
    let is_retry_due = |disk: &str| guest.file_retries.get(disk).is_none_or(|tries| tries.is_due(Seq::ZERO, input.now));
    for disk in
        guest.disks_awaiting_files.iter().filter(|disk| !guest.file_handovers.contains(*disk) && is_retry_due(disk))
    {
        actions.push(Action::PassDiskFiles { vm, epoch, disk: disk.clone() });
    }
}
