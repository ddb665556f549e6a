//! Applies the events of networks and addresses.

use crate::event;
use crate::network::{HostOverlay, NicAddress};
use crate::state::State;

/// A connection whose gateway is no longer among a guest's last hosts is lost.
const FORMER_GATEWAYS_MAX: usize = 16;

pub(super) fn defined(state: &mut State, e: &event::NetworkDefined) {
    if let Some(site) = state.site.as_ref().map(|site| site.id) {
        let last = state.last_vnis.get(&site).copied().unwrap_or(0);
        state.last_vnis.insert(site, last.max(e.definition.vni));
    }
    state.networks.insert(e.name.clone(), e.definition.clone());
}

pub(super) fn removed(state: &mut State, e: &event::NetworkRemoved) {
    if let Some(network) = state.networks.remove(&e.name) {
        state.address_cursors.remove(&network.vni);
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
pub(super) fn note_former_gateway(state: &mut State, e: &event::MigrationCommitted) {
    if !state.vm_addresses.contains(&e.vm) {
        return;
    }
    let mut hosts = state.former_gateways.get(&e.vm).cloned().unwrap_or_default();
    hosts.retain(|host| *host != e.from && *host != e.to);
    hosts.insert(0, e.from);
    hosts.truncate(FORMER_GATEWAYS_MAX);
    state.former_gateways.insert(e.vm, hosts);
}
