//! A drill stays in the state until it has a result and its temporary VM is deleted.

use crate::backup::DrillResult;
use crate::ids::VmId;
use crate::state::State;

pub(super) fn ended(state: &mut State, vm: VmId, result: &DrillResult) {
    match state.drills.get(&vm).and_then(|drill| drill.temporary_vm).is_some_and(|guest| state.vms.contains(&guest)) {
        true => state.drills.update(&vm, |drill| drill.has_ended = true),
        false => drop(state.drills.remove(&vm)),
    }
    if state.vms.contains(&vm) {
        state.last_drills.insert(vm, result.clone());
    }
}

pub(super) fn remove_vm(state: &mut State, vm: VmId) {
    state.drills.retain(|_, drill| !(drill.has_ended && drill.temporary_vm == Some(vm)));
}
