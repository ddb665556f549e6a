//! vCPU and memory hot plug. Quotas need no check here, because they count the definition, which grows first.

use super::Context;
use crate::command::VmSpecChange;
use crate::event::{Event, VmDesiredSize};
use crate::ids::VmId;
use crate::resize::{Resource, grow};
use crate::state::VmSpec;

/// Books the resources that `change` specifies, even if the definition already had these values. `earlier` are the
/// other events of the change. An obstacle is no error: that part of the change stays pending.
pub(super) fn hotplug_event(
    context: &Context<'_>,
    vm: VmId,
    change: &VmSpecChange,
    earlier: &[Event],
) -> Option<Event> {
    let specified = [change.vcpus.map(|_| Resource::Vcpus), change.memory_mib.map(|_| Resource::Memory)];
    let epoch = context.state.vms.get(&vm)?.permit?.epoch;
    if specified == [None, None] || change.defers_resize() {
        return None;
    }
    let state = context.state_after(earlier);
    let known = state.vms.get(&vm)?;
    let running = known.granted_spec.as_deref()?;
    let add = |spec: VmSpec, resource| grow(&state, vm, known, &spec, resource).and_then(Result::ok).unwrap_or(spec);
    let grown = specified.into_iter().flatten().fold(running.clone(), add);
    (grown != *running).then(|| VmDesiredSize { vm, epoch, vcpus: grown.vcpus, memory_mib: grown.memory_mib }.into())
}
