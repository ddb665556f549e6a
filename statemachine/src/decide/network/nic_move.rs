//! Moves a NIC to another network, both in the definition and in the running or suspended guest.

use std::sync::Arc;

use crate::command::NicDestination;
use crate::decide::context::wrong_state;
use crate::decide::storage::attach;
use crate::decide::{Context, Decided, validate};
use crate::event::{Event, NicNetworkChanged, NicPolicyChanged, VmLinkChanged, VmSpecChanged};
use crate::ids::VmId;
use crate::names;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Liveness, Nic, State, Vm, VmSpec};

/// `spec` with the NIC at `to`. The required security group of the new network replaces that of the old one.
pub(in crate::decide) fn spec_with_moved_nic(state: &State, spec: &VmSpec, id: &str, to: &NicDestination) -> VmSpec {
    let mut spec = spec.clone();
    for nic in spec.nics.iter_mut().filter(|nic| nic.id == id) {
        nic.security_groups.retain(|group| state.required_groups.get(&nic.network) != Some(group));
        nic.security_groups.extend(state.required_groups.get(&to.network).cloned());
        let profile = to.profile.clone().filter(|name| name != Nic::DEFAULT_PROFILE).unwrap_or_default();
        (nic.bridge, nic.network, nic.profile, nic.ip) = (String::new(), to.network.clone(), profile, to.ip);
    }
    spec
}

pub(super) fn decide(context: &Context<'_>, vm: VmId, id: &str, to: &NicDestination) -> Result<Decided, Rejection> {
    let (state, stored_vm) = (context.state, context.vm(vm)?);
    super::links::defined_nic(stored_vm, id)?;
    names::check_network(&to.network).map_err(|why| validate::invalid("network name", why))?;
    to.profile
        .iter()
        .try_for_each(|name| names::check_network(name).map_err(|why| validate::invalid("profile name", why)))?;
    if !state.has_network(&to.network) {
        return Err(Rejection::NotFound { noun: EntityKind::Network, name: to.network.clone() });
    }
    let is_exposed = state.forwards_of(vm).any(|(_, it)| it.nic == id) || state.floating_ip_of(vm, id).is_some();
    if is_exposed && state.networks.get(&to.network).is_none_or(|it| !it.nat) {
        return Err(wrong_state(stored_vm, reasons::nic_move_ends_inbound(&id, &to.network)));
    }
    let spec = spec_with_moved_nic(state, &stored_vm.spec, id, to);
    let new_nic = spec.nics.iter().find(|nic| nic.id == id).cloned().unwrap_or_default();
    super::policies::check_nic_policy(&new_nic)?;
    let mut events: Vec<Event> = Vec::new();
    if spec != *stored_vm.spec {
        attach::check_not_restoring(state, vm, stored_vm)?;
        events.push(VmSpecChanged { vm, spec: Arc::new(spec) }.into());
    }
    let held_nic = state
        .active_or_suspended_spec(&vm, stored_vm)
        .and_then(|held_nic| held_nic.nics.iter().find(|nic| nic.id == id));
    if let Some(old_nic) = held_nic.filter(|old_nic| {
        (&old_nic.network, &old_nic.profile, old_nic.ip) != (&new_nic.network, &new_nic.profile, new_nic.ip)
    }) {
        check_movable(state, vm, stored_vm, old_nic, &new_nic).map_err(|why| wrong_state(stored_vm, why))?;
        let link = VmLinkChanged { vm, nic: new_nic.id.clone(), is_up: !new_nic.link_down };
        events.extend((old_nic.link_down != new_nic.link_down).then(|| link.into()));
        let Nic { id: nic, network, profile, ip, .. } = new_nic.clone();
        events.push(NicNetworkChanged { vm, nic: nic.clone(), network, profile, ip }.into());
        events.extend(
            (old_nic.policy() != new_nic.policy())
                .then(|| NicPolicyChanged { vm, nic, policy: new_nic.policy() }.into()),
        );
    }
    Ok(Decided::many(events))
}

/// The guest's host moves the tap, which the VMM does not notice.
fn check_movable(state: &State, id: VmId, vm: &Vm, old: &Nic, new: &Nic) -> Result<(), String> {
    let mtu_of = |nic: &Nic| state.network_mtu(&nic.network).filter(|_| state.vf_mapping_of(nic).is_none());
    match mtu_of(old).zip(mtu_of(new)) {
        None => return Err(reasons::nic_move_needs_tap(&old.id)),
        // The MTU is part of the device state that a migration or a resume must reproduce.
        Some((before, after)) if before != after => {
            return Err(reasons::nic_move_mtu_differs(&old.id, &before, &after));
        }
        Some(_) => {}
    }
    let Some(permit) = vm.permit else { return Ok(()) };
    let is_plugging =
        state.hotplugs.get(&id).is_some_and(|it| it.plugging.contains(&old.id) || it.unplugging.contains(&old.id));
    if is_plugging || state.migrations.contains(&id) || state.suspensions.contains(&id) {
        return Err(reasons::nic_move_busy(&old.id));
    }
    if let Some(why) = state.network_problem(permit.host, &VmSpec { nics: vec![new.clone()], ..VmSpec::default() }) {
        return Err(why);
    }
    // The guest would stay on its former network, with an address that is free for others.
    let host = state.hosts.get(&permit.host).filter(|host| host.liveness != Liveness::Alive);
    host.map_or(Ok(()), |host| Err(reasons::nic_move_host_down(&old.id, &host.name)))
}
