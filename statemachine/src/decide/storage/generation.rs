//! The VM generation ID changes whenever a VM's disks may be older than what the guest last wrote. Active Directory
//! relies on that to detect a rollback, and guests reseed their random number generators.

use super::draft::Draft;
use crate::event::VmGenerationChanged;
use crate::ids::VmId;

pub(super) fn renew(draft: &mut Draft<'_>, vm: VmId) {
    // A guest that is running or suspended keeps its disks, and would see the change at its next migration.
    let is_down = draft
        .state
        .vms
        .get(&vm)
        .is_some_and(|stored_vm| draft.state.active_or_suspended_spec(&vm, stored_vm).is_none());
    let event = VmGenerationChanged { vm, generation: draft.new_id() };
    if is_down {
        draft.emit(event);
    }
}
