//! The ranges of floating IP addresses on physical networks, and allocation from them.

use std::net::Ipv4Addr;

use super::{SPECIAL_RANGES, state_error};
use crate::decide::context::found;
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
        return reject(format!("there is no range for it; first run `quorate network floating range set {name}`"));
    }
    let first = ranges.first().map(|(name, it)| format!("{}-{} of network {name}", it.first, it.last));
    ranges.retain(|(_, range)| ip.is_none_or(|ip| range.addresses().contains(&ip)));
    let (name, range) = match ranges[..] {
        [only] => only,
        [] => return reject(format!("it is outside the range {}; choose another", first.unwrap_or_default())),
        _ => return reject("several networks have a range; specify the network or the address".to_owned()),
    };
    // A host or a server can have got an address of the range since that was set.
    let infrastructure = Infrastructure::of(state).addresses;
    let is_free = |ip: &Ipv4Addr| !state.floating_ips.contains(ip) && !infrastructure.contains(ip);
    match (ip, ip.map_or(range.addresses(), |ip| ip..=ip).find(is_free)) {
        (_, Some(free)) => Ok((name.clone(), free)),
        (Some(ip), None) => Err(state_error(name, format!("{ip} is in use; see `quorate network floating list`"))),
        (None, None) => {
            let why = reasons::floating_range_full(&range.size());
            Err(state_error(name, why))
        }
    }
}

fn check_physical(state: &State, name: &str) -> Result<(), Rejection> {
    validate::text("network name", name, validate::NOTE_MAX)?;
    if state.networks.get(name).is_some() {
        return Err(state_error(name, "it is an overlay; floating addresses come from a physical network".to_owned()));
    }
    found(state.physical_networks.get(name), EntityKind::Network, name).map(drop)
}

fn check(state: &State, network: &str, range: &FloatingRange) -> Result<(), String> {
    let FloatingRange { subnet, gateway, first, last } = *range;
    if subnet.trunc() != subnet {
        return Err(format!("{subnet} has host bits set; write {}", subnet.trunc()));
    }
    if let Some(special) = SPECIAL_RANGES.iter().find(|special| overlaps(**special, subnet)) {
        return Err(format!("{subnet} overlaps the reserved range {special}; specify the subnet of the LAN"));
    }
    let is_usable = |ip: &Ipv4Addr| subnet.network() < *ip && *ip < subnet.broadcast();
    if let Some(ip) = [first, last].into_iter().chain(gateway).find(|ip| !is_usable(ip)) {
        return Err(format!("{ip} is not a host address of {subnet}"));
    }
    if first > last {
        return Err(format!("{first} is above {last}; write the lower address first"));
    }
    if let Some(gateway) = gateway.filter(|ip| range.addresses().contains(ip)) {
        return Err(format!("it contains the gateway {gateway}; choose addresses that are unused"));
    }
    if let Some(ip) = Infrastructure::of(state).addresses.range(range.addresses()).next() {
        return Err(format!(
            "it contains {ip}, which belongs to a host, the API, a storage server or a fence device; choose addresses \
             that are unused"
        ));
    }
    if let Some((name, overlay)) = state.networks.iter().find(|(_, overlay)| overlaps(overlay.subnet, subnet)) {
        return Err(format!("{subnet} overlaps {} of network {name}", overlay.subnet));
    }
    let mut others = state.floating_ranges.iter().filter(|(name, _)| *name != network);
    match others.find(|(_, other)| other.first <= last && first <= other.last) {
        Some((name, other)) => Err(format!("it overlaps {}-{} of network {name}", other.first, other.last)),
        None => Ok(()),
    }
}
