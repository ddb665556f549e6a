//! Applies the events of networks and addresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::event;
use crate::ids::{HostId, VmId};
use crate::network::{
    AdditionalAddresses, DhcpOptions, HostOverlay, MacPool, NicAddress, OverlayOptions, ProfileOptions,
};
use crate::state::{EntryOwner, Nic, State, SuspensionPhase, VmSpec};

/// A connection whose gateway is no longer among a guest's last hosts is lost.
const FORMER_GATEWAYS_MAX: usize = 16;

pub(super) fn defined(state: &mut State, e: &event::NetworkDefined) {
    record_vni(state, e.definition.vni);
    state.networks.insert(e.name.clone(), e.definition.clone());
}

pub(super) fn physical_defined(state: &mut State, e: &event::PhysicalNetworkDefined) {
    record_vni(state, e.definition.vni);
    state.physical_networks.insert(e.name.clone(), e.definition.clone());
    change_profile_options(state, &e.name, |options_by_profile| {
        options_by_profile.retain(|name, _| e.definition.profiles.contains_key(name))
    });
}

pub(super) fn profile_options_changed(state: &mut State, e: &event::ProfileOptionsChanged) {
    if state.physical_networks.get(&e.network).is_some_and(|it| it.profiles.contains_key(&e.profile)) {
        change_profile_options(state, &e.network, |options_by_profile| {
            _ = options_by_profile.insert(e.profile.clone(), e.options)
        });
    }
}

fn change_profile_options(state: &mut State, network: &String, change: impl Fn(&mut BTreeMap<String, ProfileOptions>)) {
    let mut options_by_profile = state.profile_options.remove(network).unwrap_or_default();
    change(&mut options_by_profile);
    options_by_profile.retain(|_, options| *options != ProfileOptions::default());
    if !options_by_profile.is_empty() {
        state.profile_options.insert(network.clone(), options_by_profile);
    }
}

pub(super) fn overlay_options_changed(state: &mut State, e: &event::OverlayOptionsChanged) {
    let Some(vni) = state.networks.get(&e.network).map(|network| network.vni) else { return };
    match e.options == OverlayOptions::default() {
        true => drop(state.overlay_options.remove(&vni)),
        false => state.overlay_options.insert(vni, e.options.clone()),
    }
}

pub(super) fn further_addresses_changed(state: &mut State, e: &event::FurtherAddressesChanged) {
    let (key, addresses) =
        ((e.vm, e.nic.clone()), AdditionalAddresses { network: e.network.clone(), ranges: e.ranges.clone() });
    match e.ranges.is_empty() {
        true => drop(state.further_addresses.remove(&key)),
        false => state.further_addresses.insert(key, addresses),
    }
}

fn record_vni(state: &mut State, vni: u32) {
    if let Some(site) = state.site.as_ref().map(|site| site.id) {
        let last = state.last_vnis.get(&site).copied().unwrap_or(0);
        state.last_vnis.insert(site, last.max(vni));
    }
}

pub(super) fn forget_host(state: &mut State, host: HostId) {
    super::inbound::remove_host(state, host);
    let names: Vec<String> = state.physical_networks.iter().map(|(name, _)| name.clone()).collect();
    for name in names {
        state.physical_networks.update(&name, |network| network.host_uplinks.retain(|(other, _)| *other != host));
    }
}

/// Changes a NIC of the running or suspended guest. One that is resuming has both specs, and returns to the saved one if
/// that fails.
pub(super) fn change_nic(state: &mut State, vm: VmId, id: &str, change: impl Fn(&mut Nic)) {
    let apply_change =
        |spec: &mut Arc<VmSpec>| Arc::make_mut(spec).nics.iter_mut().filter(|nic| nic.id == id).for_each(&change);
    state.vms.update(&vm, |vm| vm.granted_spec.iter_mut().for_each(apply_change));
    state.suspensions.update(&vm, |suspension| {
        if let SuspensionPhase::Suspended(saved) | SuspensionPhase::Resuming { saved, .. } = &mut suspension.phase {
            apply_change(&mut saved.spec);
        }
    });
}

pub(super) fn mac_pool_changed(state: &mut State, e: &event::MacPoolChanged) {
    let last_assigned = state.mac_pools.remove(&e.cluster).and_then(|pool| pool.last_assigned);
    if !e.ranges.is_empty() {
        state.mac_pools.insert(e.cluster, MacPool { ranges: e.ranges.clone(), last_assigned });
    }
}

pub(super) fn mac_assigned(state: &mut State, e: &event::MacAssigned) {
    state.mac_pools.update(&e.cluster, |pool| pool.last_assigned = Some(e.mac));
}

pub(super) fn removed(state: &mut State, e: &event::NetworkRemoved) {
    state.physical_networks.remove(&e.name);
    state.remove_owned_by(EntryOwner::PhysicalNetwork(&e.name));
    let removed = crate::state::Scope::Network(crate::state::NetworkKey::from_name(&e.name));
    state.retain_roles(|_, scope| scope != removed);
    if let Some(network) = state.networks.remove(&e.name) {
        state.remove_owned_by(EntryOwner::Network(&network.vni));
    }
}

pub(super) fn dhcp_options_changed(state: &mut State, e: &event::DhcpOptionsChanged) {
    let Some(vni) = state.networks.get(&e.network).map(|network| network.vni) else { return };
    match e.options == DhcpOptions::default() {
        true => drop(state.dhcp_options.remove(&vni)),
        false => state.dhcp_options.insert(vni, e.options.clone()),
    }
}

pub(super) fn address_assigned(state: &mut State, e: &event::AddressAssigned) {
    let Some(vni) = state.networks.get(&e.network).map(|network| network.vni) else { return };
    state.addresses.insert((vni, e.ip), e.vm);
    if !e.is_fixed {
        state.address_cursors.insert(vni, e.ip);
    }
    let mut addresses = state.vm_addresses.get(&e.vm).cloned().unwrap_or_default();
    addresses.push(NicAddress { nic: e.nic.clone(), network: e.network.clone(), ip: e.ip });
    state.vm_addresses.insert(e.vm, addresses);
}

pub(super) fn address_released(state: &mut State, e: &event::AddressReleased) {
    let Some(vni) = state.networks.get(&e.network).map(|network| network.vni) else { return };
    state.addresses.remove(&(vni, e.ip));
    let mut addresses = state.vm_addresses.remove(&e.vm).unwrap_or_default();
    addresses.retain(|address| address.network != e.network || address.ip != e.ip);
    if !addresses.is_empty() {
        state.vm_addresses.insert(e.vm, addresses);
    }
}

pub(super) fn overlay_changed(state: &mut State, e: &event::HostOverlayChanged) {
    state.host_overlays.insert(e.host, HostOverlay { index: e.index, status: e.status.clone() });
}

/// The source of a migration remains the gateway of the connections that the guest opened there.
pub(super) fn record_former_gateway(state: &mut State, e: &event::MigrationCommitted) {
    if !state.vm_addresses.contains(&e.vm) {
        return;
    }
    let mut hosts = state.former_gateways.get(&e.vm).cloned().unwrap_or_default();
    hosts.retain(|host| *host != e.from && *host != e.to);
    hosts.insert(0, e.from);
    hosts.truncate(FORMER_GATEWAYS_MAX);
    state.former_gateways.insert(e.vm, hosts);
}
