//! The import records of VMs. `Inventory.CreateWithId` creates their VMs.

use statemachine::VmId;
use statemachine::state::VmImportPhase::{self, Copying, Creating, CuttingOver, Moved, RollingBack};

use super::{GeneratorContext, generators};

const SOURCE: &str = "https://engine.test";

generators! { draw;
    "VmImport.Set" Infrastructure 10, (vm, phase, revision) = next_import_phase(draw) => {
        "vm": vm, "name": "imported", "source": SOURCE, "phase": phase, "progress": "{}", "summary": "",
        "revision": revision,
    };
    "VmImport.Remove" Infrastructure 1 => {"vm": draw.pick_key(&draw.state.vm_imports)?, "force": draw.next_bool()};
    "VmImport.AuditRun" Infrastructure 1 => {"source": SOURCE, "source_user": "admin@internal", "step": "plan"};
}

fn next_import_phase(draw: &GeneratorContext<'_>) -> (VmId, VmImportPhase, u64) {
    let Some((vm, record)) = draw.pick(draw.state.vm_imports.iter()).filter(|_| !draw.one_in(20)) else {
        return (VmId(draw.uuid()), Creating, 0);
    };
    let next = match record.phase {
        Creating | RollingBack => Copying,
        Copying => CuttingOver,
        CuttingOver => Moved,
        Moved => RollingBack,
    };
    (*vm, draw.pick(VmImportPhase::ALL).filter(|_| draw.one_in(4)).unwrap_or(next), record.revision)
}

/// The ID of a record that has no VM yet, or else a new one.
pub(super) fn chosen_id(draw: &GeneratorContext<'_>) -> VmId {
    let mut recorded = draw.state.vm_imports.iter().map(|(vm, _)| *vm);
    recorded.find(|vm| !draw.state.vms.contains(vm)).unwrap_or_else(|| VmId(draw.uuid()))
}
