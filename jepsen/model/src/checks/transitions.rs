//! What must hold between the states before and after each batch.

use statemachine::state::VmImportPhase;
use statemachine::{Event, State, invariants};

use super::{Check, CheckResult};
use crate::world::World;

pub(crate) fn check(before: &State, events: &[Event], world: &mut World) -> CheckResult {
    if let Some(violation) = invariants::check_step(before, world.state()).first() {
        return Check::Invariants.fail(violation.to_string());
    }
    for event in events {
        if let Event::VmPermitGranted(granted) = event
            && let Some(record) = before.vm_imports.get(&granted.vm).filter(|it| it.phase != VmImportPhase::Moved)
        {
            return Check::Invariants.fail(format!("VM {} starts while its import is {:?}", granted.vm, record.phase));
        }
    }
    for (id, vm) in world.fold.state.vms.iter() {
        if let Some(permit) = vm.permit
            && let Some(last) = world.last_epochs.insert(*id, permit.epoch).filter(|last| *last > permit.epoch)
        {
            return Check::Invariants
                .fail(format!("R2: the epoch of {} fell from {last} to {}", vm.name, permit.epoch));
        }
    }
    Ok(())
}
