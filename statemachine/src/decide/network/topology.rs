//! The rules that relate networks to each other and to their owners. They are checked on the resulting state, because a
//! change of a subnet, a router, a profile or an owner can each break them.

use std::collections::BTreeSet;

use ipnet::Ipv4Net;

use super::{dhcp, state_error};
use crate::decide::{Context, validate};
use crate::event::Event;
use crate::ids::VmId;
use crate::mutant::SiteMutant;
use crate::network::{Network, NicFilter, NicProfile, OverlayOptions, overlaps};
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::State;

pub(in crate::decide) fn check(context: &Context<'_>, events: &[Event]) -> Result<(), Rejection> {
    let names: BTreeSet<&str> = events.iter().filter_map(|event| changed_network(context.state, event)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let after = context.state_after(events);
    names.into_iter().try_for_each(|name| {
        match after.networks.get(name) {
            Some(network) => check_overlay(context.state, &after, name, network)?,
            None => check_profiles(&after, name)?,
        }
        let former_peers = context.state.routed_peers(name).into_iter();
        let mut peers = former_peers.filter_map(|(peer, _)| Some((peer, after.networks.get(peer)?)));
        peers.try_for_each(|(peer, network)| dhcp::check_reachable(&after, peer, network))
    })
}

fn changed_network<'a>(before: &'a State, event: &'a Event) -> Option<&'a str> {
    match event {
        Event::NetworkDefined(e) => Some(&e.name),
        Event::NetworkRemoved(e) => Some(&e.name),
        Event::PhysicalNetworkDefined(e) => Some(&e.name),
        Event::OverlayOptionsChanged(e) => Some(&e.network),
        Event::DhcpOptionsChanged(e) => Some(&e.network),
        Event::ProfileOptionsChanged(e) => Some(&e.network),
        Event::VfProfileDefined(e) => Some(&e.network),
        Event::OwnerChanged(e) if let OwnedObject::Network(key) = e.object => before.network_name(key),
        _ => None,
    }
}

fn check_overlay(before: &State, after: &State, name: &str, network: &Network) -> Result<(), Rejection> {
    let old_subnet = before.networks.get(name).map(|it| it.subnet);
    if old_subnet != Some(network.subnet) || before.network_owner(name) != after.network_owner(name) {
        check_overlaps(after, name, network, old_subnet == Some(network.subnet))?;
    }
    let crosses_subnet_boundary =
        |range: Ipv4Net| old_subnet.is_some_and(|old| old.contains(&range) != network.subnet.contains(&range));
    if let Some((range, vm)) = after.additional_addresses_on(name).find(|(range, _)| crosses_subnet_boundary(*range)) {
        let vm = after.vms.get(&vm).map_or("", |it| &it.name);
        return Err(state_error(name, reasons::further_address_changes_side(&range, &vm)));
    }
    let options = after.overlay_options_of(network);
    if options.outbound_ipv6 && !after.has_outbound_ipv6(network) {
        return Err(state_error(name, reasons::OUTBOUND_IPV6_NEEDS_NAT.to_owned()));
    }
    options.router.iter().try_for_each(|router| check_router(after, name, network, router))?;
    dhcp::check_reachable(after, name, network)
}

/// Each network has its own namespace and NAT, so only a router or a guest with two NICs could confuse two subnets.
fn check_overlaps(state: &State, name: &str, network: &Network, has_new_owner: bool) -> Result<(), Rejection> {
    let overlapping = state.networks.iter().filter(|(other, it)| *other != name && overlaps(it.subnet, network.subnet));
    let mut has_overlap = false;
    for (other, it) in overlapping {
        let owners = state.network_owner(name).zip(state.network_owner(other));
        if owners.is_none_or(|(owner, other)| owner == other && !SiteMutant::OverlapWithinProject.is_on()) {
            if has_new_owner {
                return Err(state_error(name, reasons::networks_would_overlap(&name, other)));
            }
            let why = reasons::subnet_overlaps_network(&network.subnet, &it.subnet, other);
            return Err(validate::invalid("subnet", why));
        }
        has_overlap = true;
    }
    state.addresses_in(network).filter(|_| has_overlap).try_for_each(|(_, vm)| check_nics(state, vm))
}

/// A guest cannot route to two subnets that overlap.
pub(super) fn check_nics(state: &State, id: VmId) -> Result<(), Rejection> {
    let Some(vm) = state.vms.get(&id) else { return Ok(()) };
    for spec in state.specs_of(&id, vm) {
        let subnets =
            || spec.nics.iter().filter_map(|nic| Some((&nic.network, state.networks.get(&nic.network)?.subnet)));
        for (name, subnet) in subnets() {
            if let Some((other, _)) = subnets().find(|(other, it)| *other != name && overlaps(*it, subnet)) {
                return Err(validate::invalid("NIC", reasons::nics_in_overlapping_subnets(&vm.name, name, other)));
            }
        }
    }
    Ok(())
}

fn check_router(state: &State, name: &str, network: &Network, router: &str) -> Result<(), Rejection> {
    let has_other_owner = |other: &str| state.network_owner(other) != state.network_owner(name);
    let foreign_network = state.networks_on_router_of(network).find(|(other, _)| has_other_owner(other));
    if let Some((other, _)) = foreign_network.filter(|_| !SiteMutant::RouterSpansProjects.is_on()) {
        return Err(state_error(name, reasons::router_spans_projects(&router, other)));
    }
    match state.networks_on_router_of(network).count() <= OverlayOptions::MAX_ROUTED_NETWORKS {
        true => Ok(()),
        false => Err(state_error(name, reasons::router_too_large(&router, &OverlayOptions::MAX_ROUTED_NETWORKS))),
    }
}

/// Another source MAC address or a VLAN tag would evade both options, and a virtual function passes no filter.
fn check_profiles(state: &State, name: &str) -> Result<(), Rejection> {
    let Some((network, options)) = state.physical_networks.get(name).zip(state.profile_options.get(name)) else {
        return Ok(());
    };
    let mac_filter_profile = NicProfile { filter: NicFilter::Mac, trunk: Vec::new() };
    let allows_spoofing = |profile: &&String| {
        network.profiles.get(*profile) != Some(&mac_filter_profile)
            || state.vf_profiles.get(name).is_some_and(|it| it.contains_key(*profile))
    };
    let profile = options.keys().find(allows_spoofing);
    profile.map_or(Ok(()), |it| Err(state_error(name, reasons::profile_options_need_mac_filter(it))))
}
