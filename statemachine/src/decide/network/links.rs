//! The link state of NICs. Unlike other settings of a NIC, it applies to a running or suspended guest immediately.

use std::sync::Arc;

use crate::decide::context::wrong_state;
use crate::decide::storage::attach;
use crate::decide::{Context, Decided, validate};
use crate::event::{Event, VmLinkChanged, VmSpecChanged};
use crate::ids::VmId;
use crate::network::NicFilter;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Nic, State, Vm, VmSpec};

pub(in crate::decide) fn set(context: &Context<'_>, vm: VmId, id: &str, is_up: bool) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    check_nic_exists(context, vm, stored_vm, id)?;
    let needs_link_change = |nic: &Nic| nic.id == id && nic.link_down == is_up;
    let mut events: Vec<Event> = Vec::new();
    if stored_vm.spec.nics.iter().any(needs_link_change) {
        attach::check_not_restoring(context.state, vm, stored_vm)?;
        let mut spec = VmSpec::clone(&stored_vm.spec);
        spec.nics.iter_mut().filter(|nic| nic.id == id).for_each(|nic| nic.link_down = !is_up);
        events.push(VmSpecChanged { vm, spec: Arc::new(spec) }.into());
    }
    let held_nic = context
        .state
        .active_or_suspended_spec(&vm, stored_vm)
        .and_then(|held_nic| held_nic.nics.iter().find(|nic| needs_link_change(nic)));
    if let Some(old) = held_nic {
        if is_up && stored_vm.spec.nics.iter().any(|new| new.id == id && !is_same_port(context.state, old, new)) {
            let why = reasons::nic_network_change_pending(&id, &old.attachment());
            return Err(wrong_state(stored_vm, why));
        }
        events.push(VmLinkChanged { vm, nic: id.to_owned(), is_up }.into());
    }
    Ok(Decided::many(events))
}

/// Checks that the definition or the guest has this NIC.
pub(super) fn check_nic_exists(context: &Context<'_>, vm: VmId, stored_vm: &Vm, id: &str) -> Result<(), Rejection> {
    validate::text("NIC id", id, validate::NOTE_MAX)?;
    match context.state.specs_of(&vm, stored_vm).flat_map(|spec| &spec.nics).any(|nic| nic.id == id) {
        true => Ok(()),
        false => Err(validate::invalid("NIC id", reasons::nic_not_found(&stored_vm.name, &id))),
    }
}

pub(super) fn defined_nic<'a>(stored_vm: &'a Vm, id: &str) -> Result<&'a Nic, Rejection> {
    validate::text("NIC id", id, validate::NOTE_MAX)?;
    let matching_nic = stored_vm.spec.nics.iter().find(|nic| nic.id == id);
    matching_nic.ok_or_else(|| validate::invalid("NIC id", reasons::nic_not_found(&stored_vm.name, &id)))
}

/// Applies the link states of a new definition to the guest. A NIC whose network also changes stays down until the next
/// start, because it would come up on its old network.
pub(in crate::decide) fn link_change_events(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    new_spec: &VmSpec,
) -> Vec<Event> {
    let held_nics = context.state.active_or_suspended_spec(&vm, stored_vm).into_iter().flat_map(|spec| &spec.nics);
    let link_event = |old: &Nic| {
        let new = new_spec.nics.iter().find(|new| new.id == old.id && new.link_down != old.link_down)?;
        let applies = new.link_down || is_same_port(context.state, old, new);
        applies.then(|| VmLinkChanged { vm, nic: old.id.clone(), is_up: !new.link_down }.into())
    };
    held_nics.filter_map(link_event).collect()
}

/// A NIC whose bridge was adopted counts as the same.
fn is_same_port(state: &State, old: &Nic, new: &Nic) -> bool {
    let is_adopted = state.physical_networks.get(&new.network).is_some_and(|network| {
        let is_unfiltered = network.profiles.get(new.profile_name()).is_some_and(|it| it.filter == NicFilter::None);
        is_unfiltered && state.is_untagged_on(network, &old.bridge)
    });
    is_adopted || (&new.bridge, &new.network, &new.profile) == (&old.bridge, &old.network, &old.profile)
}
