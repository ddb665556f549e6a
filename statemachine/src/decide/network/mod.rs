//! Overlay networks, what both kinds of network share, and the reports of hosts. The submodules have the rules of
//! physical networks and of NICs.

mod address_sets;
pub(super) mod addresses;
mod api_address;
mod dhcp;
mod floating_ranges;
mod further_addresses;
pub(super) mod groups;
pub(super) mod hosts;
pub(super) mod inbound;
pub(super) mod links;
pub(super) mod macs;
pub(super) mod nic_move;
mod overlay_options;
pub(super) mod physical;
pub(super) mod policies;
pub(super) mod profiles;
mod reports;
pub(super) mod topology;

use std::net::{Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use ipnet::{Ipv4Net, Ipv6Net};

use super::context::or_not_found;
use super::{Context, Decided, HOSTS_MAX, validate};
use crate::command::NetworkSettings;
use crate::event::{HostFirewallRestored, HostOverlayChanged, NetworkDefined, NetworkRemoved};
use crate::ids::{BootId, HostId};
use crate::names;
use crate::network::{Network, OverlayStatus, overlaps};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{State, Vm, VmSpec};

// The layout of a unique local IPv6 address (RFC 4193, section 3.1).
const ULA_PREFIX: u128 = 0xfd << 120;
const ULA_GLOBAL_ID_MASK: u128 = 0xff_ffff_ffff;
const ULA_GLOBAL_ID_SHIFT: u32 = 80;
const ULA_SUBNET_ID_SHIFT: u32 = 64;
const ULA_SUBNET_PREFIX_LEN: u8 = 64;

/// The highest VNI is for probes between hosts.
const VNI_MAX: u32 = 0xff_fffe;
pub(super) const IPV6_MIN_MTU: u16 = 1280;
/// "This network", loopback, link-local, and multicast with the reserved range above it.
const SPECIAL_RANGES: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::new(0, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];

pub(super) fn create(context: &Context<'_>, name: &str, settings: &NetworkSettings) -> Result<Decided, Rejection> {
    let state = context.state;
    let vni = check_name_and_allocate_vni(state, name)?;
    let (Some(subnet), Some(mtu)) = (settings.subnet, settings.mtu) else {
        return Err(validate::invalid("network", reasons::NETWORK_INCOMPLETE));
    };
    check_subnet(state, subnet)?;
    let data_center = context.cluster(context.cluster_or_default(None)?)?.data_center;
    let (allow, ipv6_subnet) = (Vec::new(), None);
    let defaults = Network { data_center, vni, subnet, mtu, nat: true, encrypted: true, allow, ipv6_subnet };
    Ok(Decided::one(NetworkDefined { name: name.to_owned(), definition: with_settings(state, &defaults, settings)? }))
}

pub(super) fn change(context: &Context<'_>, name: &str, settings: &NetworkSettings) -> Result<Decided, Rejection> {
    let (state, current) = (context.state, find_overlay(context, name)?);
    let definition = with_settings(state, current, settings)?;
    if definition.subnet != current.subnet {
        check_subnet(state, definition.subnet)?;
        check_addresses_stay_valid(context, name, current, &definition)?;
    }
    if (definition.mtu, definition.encrypted) != (current.mtu, current.encrypted) {
        check_no_guests(state, name, reasons::SETTING_MTU_AND_ENCRYPTION)?;
    }
    if current.ipv6_subnet.is_some() && definition.ipv6_subnet.is_none() {
        check_no_guests(state, name, reasons::SETTING_IPV6)?;
    }
    if current.nat
        && !definition.nat
        && let Some(vms) = format_vm_list(inbound::exposed_vms(state, name).filter_map(|vm| state.vms.get(&vm)))
    {
        let why = reasons::nat_in_use(&vms);
        return Err(state_error(name, why));
    }
    Ok(match definition == *current {
        true => Decided::nothing(),
        false => Decided::one(NetworkDefined { name: name.to_owned(), definition }),
    })
}

pub(super) fn remove(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    if context.state.physical_networks.get(name).is_none() {
        find_overlay(context, name)?;
    }
    Ok(Decided::one(NetworkRemoved { name: name.to_owned() }))
}

pub(super) fn report_overlay(
    context: &Context<'_>,
    host: HostId,
    boot: BootId,
    status: &OverlayStatus,
) -> Result<Decided, Rejection> {
    // A report of an earlier boot has a key that no longer exists.
    if context.host(host)?.facts.boot != boot {
        return Err(Rejection::StaleReport);
    }
    let peer_count = status.unreachable_encrypted.len().max(status.unreachable_plain.len());
    let errors = status.errors.len().max(status.inbound_errors.len());
    if errors > OverlayStatus::MAX_ERRORS || status.networks_without_link.len() > Network::MAX || peer_count > HOSTS_MAX
    {
        return Err(validate::invalid("overlay report", reasons::OVERLAY_REPORT_TOO_LARGE));
    }
    let errors = status.errors.iter().chain(&status.inbound_errors);
    for text in errors.flat_map(|(subject, error)| [subject, error]).chain(&status.networks_without_link) {
        validate::text("overlay error", text, OverlayStatus::MAX_ERROR_BYTES)?;
    }
    let overlays = &context.state.host_overlays;
    let has_key = |key| overlays.iter().any(|(other, it)| *other != host && it.status.public_key == Some(key));
    if status.public_key.is_some_and(has_key) {
        return Err(validate::invalid("overlay report", reasons::WIREGUARD_KEY_DUPLICATE));
    }
    let index = match overlays.get(&host) {
        Some(stored_overlay) if stored_overlay.status == *status => return Ok(Decided::nothing()),
        Some(stored_overlay) => stored_overlay.index,
        None => {
            let used: std::collections::BTreeSet<u16> = overlays.values().map(|overlay| overlay.index).collect();
            (1..u16::MAX).find(|index| !used.contains(index)).unwrap_or(u16::MAX)
        }
    };
    Ok(Decided::one(HostOverlayChanged { host, index, status: status.clone() }))
}

pub(super) fn report_firewall_restored(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    context.host(host).map(|_| Decided::one(HostFirewallRestored { host }))
}

fn find_overlay<'a>(context: &Context<'a>, name: &str) -> Result<&'a Network, Rejection> {
    validate::text("network name", name, validate::NOTE_MAX)?;
    if let Some(network) = context.state.physical_networks.get(name) {
        let why =
            if network.is_layer2_overlay() { reasons::LAYER2_HAS_NO_SUBNET } else { reasons::SETTING_NEEDS_OVERLAY };
        return Err(state_error(name, why.to_owned()));
    }
    or_not_found(context.state.networks.get(name), EntityKind::Network, name)
}

/// Checks the name of a new network of either kind, and returns its VNI or number.
fn check_name_and_allocate_vni(state: &State, name: &str) -> Result<u32, Rejection> {
    names::check_network(name).map_err(|why| validate::invalid("network name", why))?;
    if state.has_network(name) {
        return Err(Rejection::NameTaken { noun: EntityKind::Network, name: name.to_owned() });
    }
    let vni = next_vni(state).filter(|_| state.networks.len() + state.physical_networks.len() < Network::MAX);
    vni.ok_or_else(|| validate::invalid("network", reasons::too_many_networks(&Network::MAX)))
}

/// While NICs have addresses, a subnet can only grow. Its pool then contains the former one, with any gateway.
fn check_addresses_stay_valid(
    context: &Context<'_>,
    name: &str,
    before: &Network,
    after: &Network,
) -> Result<(), Rejection> {
    let state = context.state;
    let Some(vms) = format_vm_list(state.addresses_in(before).filter_map(|(_, vm)| state.vms.get(&vm))) else {
        return Ok(());
    };
    if !after.subnet.contains(&before.subnet) {
        return Err(state_error(name, reasons::subnet_in_use(&vms)));
    }
    if after.gateway() == before.gateway() { Ok(()) } else { check_no_guests(state, name, reasons::SETTING_GATEWAY) }
}

fn check_no_guests(state: &State, name: &str, settings: &str) -> Result<(), Rejection> {
    let uses_network = |spec: &VmSpec| spec.nics.iter().any(|nic| nic.network == name);
    let active_vms = state
        .vms
        .iter()
        .filter(|(id, vm)| state.active_or_suspended_spec(id, vm).is_some_and(|spec| uses_network(spec)));
    format_vm_list(active_vms.map(|(_, vm)| vm))
        .map_or(Ok(()), |vms| Err(state_error(name, reasons::network_has_active_guests(&settings, &vms))))
}

fn check_mtu(mtu: u16, range: RangeInclusive<u16>) -> Result<(), Rejection> {
    let why = || reasons::value_out_of_range(&mtu, &range.start(), &range.end());
    if range.contains(&mtu) { Ok(()) } else { Err(validate::invalid("MTU", why())) }
}

fn state_error(name: &str, why: String) -> Rejection {
    Rejection::NetworkState { name: name.to_owned(), why }
}

fn format_vm_list<'a>(vms: impl Iterator<Item = &'a Vm>) -> Option<String> {
    names::format_vm_list(vms.map(|vm| vm.name.as_str()))
}

fn next_vni(state: &State) -> Option<u32> {
    let last_vni = state.last_vnis.values().next().copied().unwrap_or(0);
    let slot = |vni: u32| vni % Network::TRANSIT_ADDRESS_PAIRS;
    (last_vni + 1..=VNI_MAX).find(|vni| state.networks.values().all(|network| slot(network.vni) != slot(*vni)))
}

/// A unique local prefix (RFC 4193). Its global ID comes from the site's random id, and its subnet ID is the network's
/// transit slot, which no other network has.
fn ipv6_subnet(state: &State, vni: u32) -> Ipv6Net {
    let site = state.site.as_ref().map(|site| site.id).unwrap_or_default();
    let global_id = site.0.as_u128() & ULA_GLOBAL_ID_MASK;
    let prefix = ULA_PREFIX
        | global_id << ULA_GLOBAL_ID_SHIFT
        | u128::from(vni % Network::TRANSIT_ADDRESS_PAIRS) << ULA_SUBNET_ID_SHIFT;
    Ipv6Net::new_assert(Ipv6Addr::from_bits(prefix), ULA_SUBNET_PREFIX_LEN)
}

fn with_settings(state: &State, base: &Network, settings: &NetworkSettings) -> Result<Network, Rejection> {
    let mut network = Network {
        subnet: settings.subnet.unwrap_or(base.subnet),
        mtu: settings.mtu.unwrap_or(base.mtu),
        nat: settings.nat.unwrap_or(base.nat),
        encrypted: settings.encrypted.unwrap_or(base.encrypted),
        allow: settings.allow.as_ref().unwrap_or(&base.allow).clone(),
        ipv6_subnet: settings.ipv6.map_or(base.ipv6_subnet, |is_on| is_on.then(|| ipv6_subnet(state, base.vni))),
        ..*base
    };
    check_mtu(network.mtu, Network::MTUS)?;
    if network.ipv6_subnet.is_some() && network.mtu < IPV6_MIN_MTU {
        return Err(validate::invalid("MTU", reasons::ipv6_mtu_too_small(&IPV6_MIN_MTU, &network.mtu)));
    }
    if network.allow.len() > Network::MAX_ALLOWED_DESTINATIONS {
        return Err(validate::invalid(
            "allowed destinations",
            reasons::too_many_items(&Network::MAX_ALLOWED_DESTINATIONS),
        ));
    }
    if let Some(range) = network.allow.iter().find(|range| range.trunc() != **range) {
        let (address, truncated) = (range.addr(), range.trunc());
        let why = reasons::destination_has_host_bits(&range, &address, &truncated);
        return Err(validate::invalid("allowed destination", why));
    }
    network.allow.sort();
    network.allow.dedup();
    Ok(network)
}

fn check_subnet(state: &State, subnet: Ipv4Net) -> Result<(), Rejection> {
    let reject = |why: String| Err(validate::invalid("subnet", why));
    if !Network::PREFIX_LENGTHS.contains(&subnet.prefix_len()) {
        let (min, max) = Network::PREFIX_LENGTHS.into_inner();
        return reject(reasons::prefix_out_of_range(&subnet, &min, &max));
    }
    if subnet.trunc() != subnet {
        return reject(reasons::subnet_has_host_bits(&subnet, &subnet.trunc()));
    }
    if let Some(range) = SPECIAL_RANGES.iter().find(|range| overlaps(**range, subnet)) {
        return reject(reasons::subnet_reserved(&subnet, &range));
    }
    if let Some((other, range)) = state.floating_ranges.iter().find(|(_, range)| overlaps(range.subnet, subnet)) {
        return reject(reasons::subnet_overlaps_network(&subnet, &range.subnet, &other));
    }
    match state.host_subnets().find(|(_, used)| overlaps(*used, subnet)) {
        Some((host, used)) => reject(reasons::subnet_overlaps_host(&subnet, &used, &host)),
        None => Ok(()),
    }
}
