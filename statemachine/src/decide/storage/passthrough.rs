//! Rejects a result that a SCSI passthrough disk cannot honor. It runs after every rule.

use super::RuleResult;
use super::direct_lun::is_exempt_from_definition_check;
use crate::decide::context::wrong_state;
use crate::decide::{Context, permission};
use crate::event::Event;
use crate::ids::VmId;
use crate::reasons;
use crate::state::{Disk, VmSpec};

pub(in crate::decide) fn check_events(context: &Context<'_>, events: &[Event]) -> RuleResult {
    events.iter().try_for_each(|event| match event {
        Event::VmDesiredDevices(e) => check_hot_plug(context, e.vm, &e.plug.disks),
        _ if is_exempt_from_definition_check(context) => Ok(()),
        Event::VmDefined(e) => check_permission(context, e.vm, &e.spec),
        Event::VmSpecChanged(e) => check_permission(context, e.vm, &e.spec),
        _ => Ok(()),
    })
}

/// A reservation locks the other users out of the LUN, which the admin who attached it may not have intended.
fn check_permission(context: &Context<'_>, id: VmId, spec: &VmSpec) -> RuleResult {
    let was_passthrough = |disk: &Disk| {
        let old_specs = context.state.vms.get(&id).into_iter().flat_map(|vm| context.state.lun_specs_of(id, vm));
        old_specs.flat_map(|spec| &spec.disks).any(|old| old.passthrough && old.path == disk.path)
    };
    if spec.disks.iter().any(|disk| disk.passthrough && !was_passthrough(disk)) {
        permission::require_site_admin(context, reasons::PASSTHROUGH_NEEDS_SITE_ADMIN)?;
    }
    Ok(())
}

fn check_hot_plug(context: &Context<'_>, id: VmId, disks: &[Disk]) -> RuleResult {
    let vm = context.vm(id)?;
    let Some(permit) = vm.permit else { return Ok(()) };
    let Some(why) = context.state.passthrough_conflict(id, disks, permit.host) else { return Ok(()) };
    Err(wrong_state(vm, reasons::with_subject(&context.host(permit.host)?.name, &why)))
}
