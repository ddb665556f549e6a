//! The NIC profiles of physical networks.

use super::physical::{check_vlan, find_physical_network, redefinition_events};
use super::state_error;
use crate::command::{ProfileOptionsChange, ProfileSettings};
use crate::decide::{Context, Decided, validate};
use crate::event::ProfileOptionsChanged;
use crate::names;
use crate::network::{PhysicalNetwork, ProfileOptions, VlanRange};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Nic, State};

pub(in crate::decide) fn set(
    context: &Context<'_>,
    network: &str,
    name: &str,
    settings: Option<&ProfileSettings>,
) -> Result<Decided, Rejection> {
    let mut definition = find_physical_network(context, network, "profiles")?.clone();
    names::check_network(name).map_err(|why| validate::invalid("profile name", why))?;
    let reject = |why: String| Err(state_error(network, why));
    let Some(settings) = settings else {
        if name == Nic::DEFAULT_PROFILE {
            return reject(reasons::DEFAULT_PROFILE_REQUIRED.to_owned());
        }
        return match definition.profiles.remove(name) {
            Some(_) => Ok(Decided::many(redefinition_events(context, network, definition))),
            None => Err(profile_not_found_error(network, name)),
        };
    };
    let profile = definition.profiles.entry(name.to_owned()).or_default();
    profile.filter = settings.filter.unwrap_or(profile.filter);
    if let Some(trunk) = &settings.trunk {
        profile.trunk = merge_vlan_ranges(trunk)?;
    }
    if let Some(vlan) = definition.vlan.filter(|_| !profile.trunk.is_empty()) {
        return reject(reasons::trunk_on_vlan(&vlan));
    }
    if definition.profiles.len() > PhysicalNetwork::MAX_PROFILES {
        return reject(reasons::too_many_profiles(&PhysicalNetwork::MAX_PROFILES));
    }
    Ok(Decided::many(redefinition_events(context, network, definition)))
}

pub(super) fn set_with_options(
    context: &Context<'_>,
    network: &str,
    name: &str,
    settings: &ProfileSettings,
    change: ProfileOptionsChange,
) -> Result<Decided, Rejection> {
    let (mut decided, before) =
        (set(context, network, name, Some(settings))?, context.state.options_of_profile(network, name));
    let options = ProfileOptions {
        address_filter: change.address_filter.unwrap_or(before.address_filter),
        isolated: change.isolated.unwrap_or(before.isolated),
    };
    if options != before {
        decided
            .events
            .push(ProfileOptionsChanged { network: network.to_owned(), profile: name.to_owned(), options }.into());
    }
    Ok(decided)
}

/// Checks that the NIC's settings fit the kind of its network, and that its security groups exist.
pub(super) fn check_nic(state: &State, nic: &Nic) -> Result<(), Rejection> {
    super::policies::check_groups_exist(state, nic)?;
    let reject = |why: String| Err(state_error(&nic.network, why));
    match state.physical_networks.get(&nic.network) {
        Some(_) if nic.ip.is_some() => reject(reasons::physical_network_nic_address(&nic.id)),
        Some(network) if !network.profiles.contains_key(nic.profile_name()) => {
            Err(profile_not_found_error(&nic.network, &nic.profile))
        }
        None if state.networks.contains(&nic.network) && !nic.profile.is_empty() => {
            reject(reasons::overlay_nic_profile(&nic.id))
        }
        _ => Ok(()),
    }
}

fn profile_not_found_error(network: &str, name: &str) -> Rejection {
    state_error(network, reasons::profile_not_found(&name, &network))
}

/// The same VLANs, sorted, and without overlapping or adjacent ranges.
fn merge_vlan_ranges(ranges: &[VlanRange]) -> Result<Vec<VlanRange>, Rejection> {
    let mut sorted = ranges.to_vec();
    sorted.sort();
    let mut merged: Vec<VlanRange> = Vec::new();
    for range in sorted {
        check_vlan(range.first).and_then(|()| check_vlan(range.last))?;
        if range.first > range.last {
            return Err(validate::invalid("trunk", reasons::range_reversed(&range, &range.last, &range.first)));
        }
        match merged.last_mut().filter(|previous| range.first <= previous.last + 1) {
            Some(previous) => previous.last = previous.last.max(range.last),
            None => merged.push(range),
        }
    }
    match merged.len() <= PhysicalNetwork::MAX_TRUNK_RANGES {
        true => Ok(merged),
        false => Err(validate::invalid("trunk", reasons::too_many_trunk_ranges(&PhysicalNetwork::MAX_TRUNK_RANGES))),
    }
}
