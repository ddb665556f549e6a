//! The ranges of floating IP addresses on physical networks, and allocation from them.

use std::net::Ipv4Addr;

use super::{SPECIAL_RANGES, state_error};
use crate::decide::context::or_not_found;
use crate::decide::{Context, Decided, validate};
use crate::event::FloatingRangeChanged;
use crate::network::{FloatingRange, Infrastructure, overlaps};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::State;

pub(super) fn set(context: &Context<'_>, network: &str, range: Option<FloatingRange>) -> Result<Decided, Rejection> {
    let state = context.state;
    check_physical(state, network)?;
    if state.floating_ranges.get(network) == range.as_ref() {
        return Ok(Decided::nothing());
    }
    range.iter().try_for_each(|range| check(state, network, range)).map_err(|why| validate::invalid("range", why))?;
    if let Some(ip) = state.floating_ips_in(network).find(|ip| range.is_none_or(|it| !it.addresses().contains(ip))) {
        let why = reasons::floating_ip_outside_range(&ip);
        return Err(state_error(network, why));
    }
    Ok(Decided::one(FloatingRangeChanged { network: network.to_owned(), range }))
}

/// The network and the address of a new floating IP address.
pub(super) fn allocate(
    state: &State,
    network: Option<&str>,
    ip: Option<Ipv4Addr>,
) -> Result<(String, Ipv4Addr), Rejection> {
    network.iter().try_for_each(|name| check_physical(state, name))?;
    let reject = |why: String| Err(validate::invalid("floating address", why));
    let mut ranges: Vec<_> =
        state.floating_ranges.iter().filter(|it| network.is_none_or(|name| it.0 == name)).collect();
    if ranges.is_empty() {
        let name = network.unwrap_or("NETWORK");
        return reject(reasons::floating_range_missing(&name));
    }
    let first_range_text = ranges.first().map(|(name, it)| reasons::range_of_network(&it.first, &it.last, &name));
    ranges.retain(|(_, range)| ip.is_none_or(|ip| range.addresses().contains(&ip)));
    let (name, range) = match ranges[..] {
        [only_range] => only_range,
        [] => return reject(reasons::address_outside_range(&first_range_text.unwrap_or_default())),
        _ => return reject(reasons::FLOATING_RANGE_AMBIGUOUS.to_owned()),
    };
    // A host or a server can have got an address of the range since that was set.
    let infrastructure = Infrastructure::from_state(state).addresses;
    let is_free = |ip: &Ipv4Addr| !state.floating_ips.contains(ip) && !infrastructure.contains(ip);
    match (ip, ip.map_or(range.addresses(), |ip| ip..=ip).find(is_free)) {
        (_, Some(free_ip)) => Ok((name.clone(), free_ip)),
        (Some(ip), None) => Err(state_error(name, reasons::floating_range_in_use(&ip))),
        (None, None) => {
            let why = reasons::floating_range_full(&range.size());
            Err(state_error(name, why))
        }
    }
}

fn check_physical(state: &State, name: &str) -> Result<(), Rejection> {
    validate::text("network name", name, validate::NOTE_MAX)?;
    if state.networks.get(name).is_some() {
        return Err(state_error(name, reasons::FLOATING_RANGE_ON_OVERLAY.to_owned()));
    }
    match or_not_found(state.physical_networks.get(name), EntityKind::Network, name)?.is_layer2_overlay() {
        true => Err(state_error(name, reasons::LAYER2_HAS_NO_LAN.to_owned())),
        false => Ok(()),
    }
}

fn check(state: &State, network: &str, range: &FloatingRange) -> Result<(), String> {
    let FloatingRange { subnet, gateway, first, last } = *range;
    if subnet.trunc() != subnet {
        return Err(reasons::subnet_has_host_bits(&subnet, &subnet.trunc()));
    }
    if let Some(special) = SPECIAL_RANGES.iter().find(|special| overlaps(**special, subnet)) {
        return Err(reasons::lan_subnet_reserved(&subnet, &special));
    }
    let is_usable = |ip: &Ipv4Addr| subnet.network() < *ip && *ip < subnet.broadcast();
    if let Some(ip) = [first, last].into_iter().chain(gateway).find(|ip| !is_usable(ip)) {
        return Err(reasons::not_host_address(&ip, &subnet));
    }
    if first > last {
        return Err(reasons::address_range_reversed(&first, &last));
    }
    if let Some(gateway) = gateway.filter(|ip| range.addresses().contains(ip)) {
        return Err(reasons::range_contains_gateway(&gateway));
    }
    // A guest with a floating address can be the site's backup server.
    let infrastructure = Infrastructure::from_state(state).addresses;
    if let Some(ip) = infrastructure.range(range.addresses()).find(|ip| !state.floating_ips.contains(ip)) {
        let outbound = state.network_with_outbound_address(*ip).map(|name| reasons::address_is_outbound(ip, name));
        return Err(outbound.unwrap_or_else(|| reasons::range_contains_infrastructure(&ip)));
    }
    if let Some((name, overlay)) = state.networks.iter().find(|(_, overlay)| overlaps(overlay.subnet, subnet)) {
        return Err(reasons::overlaps_network(&subnet, &overlay.subnet, &name));
    }
    let mut other_ranges = state.floating_ranges.iter().filter(|(name, _)| *name != network);
    match other_ranges.find(|(_, other)| other.first <= last && first <= other.last) {
        Some((name, other)) => Err(reasons::floating_ranges_overlap(&other.first, &other.last, &name)),
        None => Ok(()),
    }
}
