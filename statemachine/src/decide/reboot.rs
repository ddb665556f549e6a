//! A reboot is a shutdown that [`super::release`] follows with a start. The log holds the request, so the VM also
//! starts if the client or the leader is gone by then.

use super::context::{migration_in_progress, require_running, wrong_state};
use super::{Context, Decided, suspension, vm};
use crate::event::{ReleaseEvidence, VmDesiredChanged, VmPermitReleased, VmRebootRequested};
use crate::evolve::{BatchPosition, evolve};
use crate::ids::VmId;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Desired, GuestStatus, Permit, StopMode};

pub(super) fn request(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    if context.state.reboots.contains(&vm) {
        return Ok(Decided::nothing());
    }
    let permit = require_running(stored_vm, "rebooted")?;
    if context.state.migrations.contains(&vm) {
        return Err(migration_in_progress(stored_vm));
    }
    suspension::check_not_suspending(context, vm, stored_vm)?;
    let name = &stored_vm.name;
    let is_paused = context.state.pauses.get(&vm).is_some_and(|pause| pause.is_requested);
    if is_paused || stored_vm.observed.is_none_or(|observed| observed.status != GuestStatus::Up) {
        let why = reasons::REBOOT_VM_NOT_UP;
        return Err(wrong_state(stored_vm, why));
    }
    if context.state.is_stateless(vm) {
        let why = reasons::reboot_discards_pool_vm(&name);
        return Err(wrong_state(stored_vm, why));
    }
    check_can_start(context, vm, permit).map_err(|why| wrong_state(stored_vm, reasons::reboot_cannot_start(&why)))?;
    let shutdown = VmDesiredChanged { vm, desired: Desired::Stopped(StopMode::Shutdown) };
    Ok(Decided::many(vec![shutdown.into(), VmRebootRequested { vm }.into()]))
}

/// Places the VM as if it had stopped, so that a reboot does not become an outage. Its capacity is not reserved.
fn check_can_start(context: &Context<'_>, id: VmId, permit: Permit) -> Result<(), Rejection> {
    let mut state = context.state.clone();
    let released = VmPermitReleased { vm: id, epoch: permit.epoch, evidence: ReleaseEvidence::Host };
    evolve(&mut state, &released.into(), BatchPosition { seq: context.seq, at_ms: context.stamp.at_ms });
    let stopped_context = Context { state: &state, ..*context };
    vm::grant_permit(&stopped_context, id, stopped_context.vm(id)?, None).map(drop)
}
