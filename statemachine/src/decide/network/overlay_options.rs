//! The router and the outbound settings of overlay networks. [`super::topology`] checks how they fit other networks.

use std::net::{IpAddr, Ipv4Addr};

use crate::command::{NetworkSettings, OverlayOptionsChange};
use crate::decide::{Context, Decided, validate};
use crate::event::OverlayOptionsChanged;
use crate::names;
use crate::network::{AddressRange, Infrastructure, OverlayOptions};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::State;

pub(super) fn create(
    context: &Context<'_>,
    name: &str,
    settings: &NetworkSettings,
    change: &OverlayOptionsChange,
) -> Result<Decided, Rejection> {
    let decided = super::create(context, name, settings)?;
    append_options_event(context.state, decided, name, &OverlayOptions::default(), change)
}

pub(super) fn change(
    context: &Context<'_>,
    name: &str,
    settings: &NetworkSettings,
    change: &OverlayOptionsChange,
) -> Result<Decided, Rejection> {
    let before = context.state.overlay_options_of(super::find_overlay(context, name)?);
    append_options_event(context.state, super::change(context, name, settings)?, name, &before, change)
}

fn append_options_event(
    state: &State,
    mut decided: Decided,
    name: &str,
    before: &OverlayOptions,
    change: &OverlayOptionsChange,
) -> Result<Decided, Rejection> {
    let options = OverlayOptions {
        router: change.router.clone().unwrap_or_else(|| before.router.clone()),
        outbound_addresses: change.outbound_addresses.unwrap_or(before.outbound_addresses),
        outbound_ipv6: change.outbound_ipv6.unwrap_or(before.outbound_ipv6),
    };
    if let Some(router) = &options.router {
        names::check_network(router).map_err(|why| validate::invalid("router name", why))?;
    }
    if let Some(range) = options.outbound_addresses.filter(|range| Some(*range) != before.outbound_addresses) {
        check_outbound_range(state, name, range).map_err(|why| validate::invalid("outbound addresses", why))?;
    }
    if options != *before {
        decided.events.push(OverlayOptionsChanged { network: name.to_owned(), options }.into());
    }
    Ok(decided)
}

fn check_outbound_range(state: &State, name: &str, range: AddressRange) -> Result<(), String> {
    let AddressRange { first, last } = range;
    let Some(distance) = last.to_bits().checked_sub(first.to_bits()) else {
        return Err(reasons::address_range_reversed(&first, &last));
    };
    let members = state.host_overlays.iter().filter(|(host, _)| !state.is_witness(**host));
    let (highest_host_index, max) =
        (members.map(|(_, it)| it.index).max().unwrap_or(1), OverlayOptions::MAX_OUTBOUND_ADDRESSES);
    if distance >= max || range.address_for_host_index(highest_host_index).is_none() {
        return Err(reasons::outbound_range_size(&highest_host_index, &max));
    }
    let mut subnets = state.hosts.iter().filter_map(|(host, _)| state.host_subnet_containing(*host, first.into()));
    if !subnets.any(|subnet| subnet.network() < IpAddr::from(first) && IpAddr::from(last) < subnet.broadcast()) {
        return Err(reasons::outbound_range_outside_subnets(&range));
    }
    // In a range with another start, two hosts would have the same address.
    let mut other_ranges = state.outbound_ranges().filter(|(other, it)| *other != name && it.first != first);
    if let Some((other, it)) = other_ranges.find(|(_, it)| it.first <= last && first <= it.last) {
        return Err(reasons::outbound_range_overlaps(&it, other));
    }
    let infrastructure = Infrastructure::from_state(state).addresses;
    let is_used = |ip: &Ipv4Addr| {
        infrastructure.contains(ip) && state.network_with_outbound_address(*ip).is_none()
            || state.floating_ranges.values().any(|it| it.addresses().contains(ip) || it.gateway == Some(*ip))
    };
    range.addresses().find(is_used).map_or(Ok(()), |ip| Err(reasons::outbound_range_used(&ip)))
}
