//! Applies the events that change the bindings of disk paths.

use std::collections::BTreeSet;

use crate::event;
use crate::ids::{HostId, VmId};
use crate::state::{PathBinding, State, bound_volumes, read_only_volumes};

/// Stores the bindings that follow from the VM's last host, before a failed start on another host replaces its last
/// exit. An empty entry records that no path has been written.
pub(super) fn initialize(state: &mut State, vm: VmId) {
    if state.feature_level() >= PathBinding::FEATURE_LEVEL && !state.path_bindings.contains(&vm) {
        state.path_bindings.insert(vm, state.path_bindings_of(vm));
    }
}

pub(super) fn recorded(state: &mut State, e: &event::VmPathsRecorded) {
    let Some(vm) = state.vms.get(&e.vm) else { return };
    let mut bindings = state.path_bindings_of(e.vm);
    for (path, file) in &e.files {
        bindings.insert(path.clone(), PathBinding::new(e.host, Some(file.clone())));
    }
    // A disk that is removed for a rescue boot must still be bound when it returns.
    if bindings.len() > PathBinding::MAX_PER_VM {
        let volumes = state.specs_of(&e.vm, vm).flat_map(|spec| bound_volumes(spec).chain(read_only_volumes(spec)));
        let paths: BTreeSet<_> = volumes.map(|volume| volume.normalized_path()).collect();
        bindings.retain(|path, _| paths.contains(path));
    }
    state.path_bindings.insert(e.vm, bindings);
}

pub(super) fn rebound(state: &mut State, e: &event::VmPathsRebound) {
    if !state.vms.contains(&e.vm) {
        return;
    }
    let mut bindings = state.path_bindings_of(e.vm);
    bindings
        .extend(state.volumes_to_rebind(e.vm).iter().map(|it| (it.normalized_path(), PathBinding::new(e.host, None))));
    state.path_bindings.insert(e.vm, bindings);
}

/// The target of a migration has checked that it reaches the same files.
pub(super) fn migrated(state: &mut State, vm: VmId, to: HostId) {
    let Some(spec) = super::vm::running_spec(state, vm) else { return };
    initialize(state, vm);
    state.path_bindings.update(&vm, |bindings| {
        for volume in bound_volumes(&spec) {
            bindings.entry(volume.normalized_path()).or_insert(PathBinding::new(to, None)).host = Some(to);
        }
    });
}
