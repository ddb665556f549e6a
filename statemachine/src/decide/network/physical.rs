//! Physical networks, layer 2 overlays, and the adoption of bridges.

use std::sync::Arc;

use super::{check_mtu, check_name_and_allocate_vni, check_no_guests, state_error};
use crate::command::PhysicalSettings;
use crate::decide::context::or_not_found;
use crate::decide::storage::attach;
use crate::decide::{Context, Decided, validate};
use crate::event::{Event, PhysicalNetworkDefined, VmSpecChanged};
use crate::network::{Network, NicFilter, NicProfile, PhysicalNetwork};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Nic, VmSpec};

/// The profile for the NICs of a bridge, if the network's default profile would filter their frames.
const ADOPTED_PROFILE: &str = "adopted";
/// Each event has a whole definition, and a batch must fit one log entry.
const VMS_PER_ADOPTION: usize = 16;

pub(in crate::decide) fn create(
    context: &Context<'_>,
    name: &str,
    settings: &PhysicalSettings,
) -> Result<Decided, Rejection> {
    let definition = new_network(context, name, settings)?;
    Ok(Decided::one(PhysicalNetworkDefined { name: name.to_owned(), definition }))
}

pub(in crate::decide) fn change(
    context: &Context<'_>,
    name: &str,
    settings: &PhysicalSettings,
) -> Result<Decided, Rejection> {
    let current = find_physical_network(context, name, reasons::SETTING_UPLINK)?;
    let definition = with_settings(context, name, current.clone(), settings)?;
    if definition.mtu != current.mtu {
        check_no_guests(context.state, name, reasons::SETTING_MTU)?;
    }
    Ok(Decided::many(redefinition_events(context, name, definition)))
}

pub(super) fn create_layer2(
    context: &Context<'_>,
    name: &str,
    mtu: u16,
    encrypted: bool,
) -> Result<Decided, Rejection> {
    let definition = PhysicalNetwork {
        uplink: Some(PhysicalNetwork::tunnel_uplink(encrypted).to_owned()),
        profiles: [(Nic::DEFAULT_PROFILE.to_owned(), NicProfile { filter: NicFilter::None, trunk: Vec::new() })].into(),
        ..default_network(context, name)?
    };
    let definition =
        with_settings(context, name, definition, &PhysicalSettings { mtu: Some(mtu), ..Default::default() })?;
    Ok(Decided::one(PhysicalNetworkDefined { name: name.to_owned(), definition }))
}

pub(super) fn change_layer2(
    context: &Context<'_>,
    name: &str,
    mtu: Option<u16>,
    encrypted: Option<bool>,
    required: Option<bool>,
) -> Result<Decided, Rejection> {
    let current = find_physical_network(context, name, reasons::SETTING_UPLINK)?;
    let Some(was_encrypted) = current.tunnel_encryption() else {
        return Err(state_error(name, reasons::SETTING_NEEDS_OVERLAY.to_owned()));
    };
    let uplink = Some(PhysicalNetwork::tunnel_uplink(encrypted.unwrap_or(was_encrypted)).to_owned());
    let settings = PhysicalSettings { mtu, required, ..Default::default() };
    let definition = with_settings(context, name, PhysicalNetwork { uplink, ..current.clone() }, &settings)?;
    if (definition.mtu, &definition.uplink) != (current.mtu, &current.uplink) {
        check_no_guests(context.state, name, reasons::SETTING_MTU_AND_ENCRYPTION)?;
    }
    Ok(Decided::many(redefinition_events(context, name, definition)))
}

/// A running guest stays on the bridge until its next start, and reaches the same segment there.
pub(in crate::decide) fn adopt_bridge(
    context: &Context<'_>,
    bridge: &str,
    name: &str,
    mtu: u16,
) -> Result<Decided, Rejection> {
    validate::interface_name("bridge", bridge)?;
    let state = context.state;
    let unfiltered = NicProfile { filter: NicFilter::None, trunk: Vec::new() };
    let mut network = if state.has_network(name) {
        find_physical_network(context, name, reasons::SETTING_ADOPTED_BRIDGE)?.clone()
    } else {
        let settings = PhysicalSettings { uplink: Some(bridge.to_owned()), mtu: Some(mtu), ..Default::default() };
        let profiles = [(Nic::DEFAULT_PROFILE.to_owned(), unfiltered.clone())].into();
        PhysicalNetwork { profiles, ..new_network(context, name, &settings)? }
    };
    if !state.is_untagged_on(&network, bridge) {
        return Err(state_error(name, reasons::network_not_untagged(&bridge)));
    }
    let is_on_bridge = |nic: &Nic| nic.bridge == bridge;
    let vms: Vec<_> =
        state.vms.iter().filter(|(_, vm)| vm.spec.nics.iter().any(is_on_bridge)).take(VMS_PER_ADOPTION).collect();
    let is_filtered = network.profiles.get(Nic::DEFAULT_PROFILE).is_some_and(|it| it.filter != NicFilter::None);
    let profile = if is_filtered && !vms.is_empty() { ADOPTED_PROFILE } else { "" };
    if !profile.is_empty()
        && (network.profiles.entry(profile.to_owned()).or_insert(unfiltered).filter != NicFilter::None
            || network.profiles.len() > PhysicalNetwork::MAX_PROFILES)
    {
        let why = reasons::unfiltered_profile_needed(&profile);
        return Err(state_error(name, why));
    }
    let mut events = redefinition_events(context, name, network);
    for (vm, stored_vm) in vms {
        attach::check_not_restoring(state, *vm, stored_vm)?;
        let mut spec = VmSpec::clone(&stored_vm.spec);
        for nic in spec.nics.iter_mut().filter(|nic| is_on_bridge(nic)) {
            (nic.bridge, nic.network, nic.profile) = (String::new(), name.to_owned(), profile.to_owned());
        }
        events.push(VmSpecChanged { vm: *vm, spec: Arc::new(spec) }.into());
    }
    Ok(Decided::many(events))
}

/// `lacks` is what the command needs, and an overlay network does not have.
pub(super) fn find_physical_network<'a>(
    context: &Context<'a>,
    name: &str,
    setting: &str,
) -> Result<&'a PhysicalNetwork, Rejection> {
    validate::text("network name", name, validate::NOTE_MAX)?;
    if context.state.networks.get(name).is_some() {
        return Err(state_error(name, reasons::setting_needs_physical_network(&setting)));
    }
    or_not_found(context.state.physical_networks.get(name), EntityKind::Network, name)
}

/// The event for `definition`, unless the network already has it.
pub(super) fn redefinition_events(context: &Context<'_>, name: &str, definition: PhysicalNetwork) -> Vec<Event> {
    match context.state.physical_networks.get(name) == Some(&definition) {
        true => Vec::new(),
        false => vec![PhysicalNetworkDefined { name: name.to_owned(), definition }.into()],
    }
}

pub(super) fn check_vlan(vlan: u16) -> Result<(), Rejection> {
    let (min, max) = PhysicalNetwork::VLANS.into_inner();
    let why = || reasons::value_out_of_range(&vlan, &min, &max);
    if PhysicalNetwork::VLANS.contains(&vlan) { Ok(()) } else { Err(validate::invalid("VLAN", why())) }
}

fn new_network(context: &Context<'_>, name: &str, settings: &PhysicalSettings) -> Result<PhysicalNetwork, Rejection> {
    with_settings(context, name, default_network(context, name)?, settings)
}

fn default_network(context: &Context<'_>, name: &str) -> Result<PhysicalNetwork, Rejection> {
    Ok(PhysicalNetwork {
        vni: check_name_and_allocate_vni(context.state, name)?,
        data_center: context.cluster(context.cluster_or_default(None)?)?.data_center,
        uplink: None,
        host_uplinks: Vec::new(),
        vlan: None,
        mtu: PhysicalNetwork::DEFAULT_MTU,
        required: false,
        profiles: [(Nic::DEFAULT_PROFILE.to_owned(), NicProfile::default())].into(),
    })
}

fn with_settings(
    context: &Context<'_>,
    name: &str,
    mut network: PhysicalNetwork,
    settings: &PhysicalSettings,
) -> Result<PhysicalNetwork, Rejection> {
    let is_layer2 = network.is_layer2_overlay();
    if is_layer2 && (settings.uplink.is_some() || settings.vlan.is_some() || !settings.host_uplinks.is_empty()) {
        return Err(state_error(name, reasons::LAYER2_HAS_NO_LAN.to_owned()));
    }
    let parse_uplink = |name: &str| match name {
        "" => Ok(None),
        name => validate::interface_name("uplink", name).map(|()| Some(name.to_owned())),
    };
    if let Some(name) = &settings.uplink {
        network.uplink = parse_uplink(name)?;
    }
    for (host, name) in &settings.host_uplinks {
        context.host(*host)?;
        network.host_uplinks.retain(|(other, _)| other != host);
        network.host_uplinks.extend(parse_uplink(name)?.map(|name| (*host, name)));
    }
    network.host_uplinks.sort();
    network.vlan = settings.vlan.or(network.vlan).filter(|vlan| *vlan != 0);
    network.mtu = settings.mtu.unwrap_or(network.mtu);
    network.required = settings.required.unwrap_or(network.required);
    network.vlan.map_or(Ok(()), check_vlan)?;
    if is_layer2 {
        return check_mtu(network.mtu, Network::MTUS).map(|()| network);
    }
    check_mtu(network.mtu, PhysicalNetwork::MTUS)?;
    if let Some((profile, _)) = network.profiles.iter().find(|(_, it)| network.vlan.is_some() && !it.trunk.is_empty()) {
        let why = reasons::trunk_needs_untagged(&profile);
        return Err(state_error(name, why));
    }
    check_segment_is_free(context, name, &network).map(|()| network)
}

/// Two networks on one segment would not be isolated, and a NIC has only one interface for each VLAN.
fn check_segment_is_free(context: &Context<'_>, name: &str, network: &PhysicalNetwork) -> Result<(), Rejection> {
    let state = context.state;
    let shares_uplink = |other: &PhysicalNetwork| {
        let mut hosts = state.hosts.iter().filter(|(_, host)| !host.is_witness());
        hosts.any(|(id, _)| state.uplink_on(*id, other) == state.uplink_on(*id, network))
    };
    let mut same_vlan = state.physical_networks.iter().filter(|(other, it)| *other != name && it.vlan == network.vlan);
    let Some((other, _)) = same_vlan.find(|(_, other)| shares_uplink(other)) else { return Ok(()) };
    let segment = network.vlan.map_or_else(|| reasons::SEGMENT_UNTAGGED.to_owned(), |vlan| format!("VLAN {vlan}"));
    Err(state_error(name, reasons::segment_in_use(&other, &segment)))
}
