//! Applies the events that change the bindings of disk paths.

use std::collections::BTreeSet;

use crate::event;
use crate::ids::{HostId, VmId};
use crate::state::{PathBinding, State, Volume, bound_volumes, read_only_volumes};

/// A VM with more bindings loses those of its former paths.
const BINDINGS_MAX: usize = 1024;

/// Stores the bindings that follow from the VM's last host, before a failed start on another host replaces its last
/// exit. An empty entry records that no path has been written.
pub(super) fn initialize(state: &mut State, vm: VmId) {
    if state.feature_level() >= PathBinding::FEATURE_LEVEL && !state.path_bindings.contains(&vm) {
        state.path_bindings.insert(vm, state.path_bindings_of(vm));
    }
}

pub(super) fn recorded(state: &mut State, e: &event::VmPathsRecorded) {
    let Some(vm) = state.vms.get(&e.vm) else { return };
    let paths: BTreeSet<_> = state.specs_of(&e.vm, vm).flat_map(bound_volumes).map(|volume| volume.place()).collect();
    let mut bindings = state.path_bindings_of(e.vm);
    for (path, file) in &e.files {
        bindings.insert(path.clone(), PathBinding::new(e.host, Some(file.clone())));
    }
    // A disk that is removed for a rescue boot must still be bound when it returns.
    if bindings.len() > BINDINGS_MAX {
        bindings.retain(|path, _| paths.contains(path));
    }
    state.path_bindings.insert(e.vm, bindings);
}

pub(super) fn rebound(state: &mut State, e: &event::VmPathsRebound) {
    let Some(vm) = state.vms.get(&e.vm) else { return };
    let binding = PathBinding::new(e.host, None);
    let mut bindings = state.path_bindings_of(e.vm);
    let is_bound = |volume: &Volume<'_>| bindings.contains_key(&volume.place());
    let volumes = bound_volumes(&vm.spec).chain(read_only_volumes(&vm.spec).filter(is_bound));
    let paths: Vec<String> = volumes.map(|volume| volume.place()).collect();
    bindings.extend(paths.into_iter().map(|path| (path, binding.clone())));
    state.path_bindings.insert(e.vm, bindings);
}

/// The target of a migration has checked that it reaches the same files.
pub(super) fn migrated(state: &mut State, vm: VmId, to: HostId) {
    let Some(spec) = super::vm::running_spec(state, vm) else { return };
    initialize(state, vm);
    state.path_bindings.update(&vm, |bindings| {
        for volume in bound_volumes(&spec) {
            bindings.entry(volume.place()).or_insert(PathBinding::new(to, None)).host = Some(to);
        }
    });
}
