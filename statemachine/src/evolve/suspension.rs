//! Applies suspend and resume events.

use std::sync::Arc;

use super::vm::running_spec;
use super::{BatchPosition, host};
use crate::event;
use crate::ids::{Epoch, VmId};
use crate::state::{SavedGuestFile, State, Suspension, SuspensionPhase, VmSpec};

pub(super) fn started(state: &mut State, e: &event::SuspensionStarted, at: BatchPosition) {
    let phase = SuspensionPhase::Saving { epoch: e.epoch };
    state.suspensions.insert(e.vm, Suspension { id: at.seq.into(), host: e.host, phase });
}

pub(super) fn completed(state: &mut State, e: &event::SuspensionCompleted) {
    host::record_report_counter(state, e.host, e.counter);
    if let Some(spec) = running_spec(state, e.vm) {
        let saved = SavedGuestFile { bytes: e.bytes, spec };
        state.suspensions.update(&e.vm, |it| it.phase = SuspensionPhase::Suspended(saved));
    }
}

/// Starts the resume of a suspended guest under the permit of this epoch, and returns its saved spec.
pub(super) fn start_resume(state: &mut State, vm: VmId, epoch: Epoch) -> Option<Arc<VmSpec>> {
    let saved = state.suspensions.get(&vm)?.saved_file()?.clone();
    let spec = saved.spec.clone();
    state.suspensions.update(&vm, |it| it.phase = SuspensionPhase::Resuming { epoch, saved });
    Some(spec)
}

/// Replaces the spec with which a suspended guest will resume.
pub(super) fn change_spec(state: &mut State, vm: VmId, spec: Arc<VmSpec>) {
    state.suspensions.update(&vm, |it| {
        if let SuspensionPhase::Suspended(saved) = &mut it.phase {
            saved.spec = spec;
        }
    });
}

/// The file of a guest that resumes under this permit.
pub(super) fn resuming_guest_file(state: &State, vm: VmId, epoch: Epoch) -> Option<SavedGuestFile> {
    match &state.suspensions.get(&vm)?.phase {
        SuspensionPhase::Resuming { epoch: resume_epoch, saved } if *resume_epoch == epoch => Some(saved.clone()),
        _ => None,
    }
}

/// Returns a guest to suspended if it never ran under this permit, because its file is still valid.
pub(super) fn cancel_resume(state: &mut State, vm: VmId, epoch: Epoch) {
    if let Some(saved) = resuming_guest_file(state, vm, epoch) {
        state.suspensions.update(&vm, |it| it.phase = SuspensionPhase::Suspended(saved));
    }
}
