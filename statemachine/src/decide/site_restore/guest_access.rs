//! Limits the access to and from guests to what both the restored and the newest state allow. A deleted VM, network,
//! profile or security group keeps its definition, because the restore may be meant to bring it back. The other VMs
//! gain nothing from that: their NICs that used it have their links down.

use std::sync::Arc;

use crate::decide::network::IPV6_MIN_MTU;
use crate::decide::{Context, cluster};
use crate::event::{
    ClusterChanged, Event, FloatingIpDetached, FurtherAddressesChanged, NetworkDefined, OverlayOptionsChanged,
    PhysicalNetworkDefined, PortForwardRemoved, ProfileOptionsChanged, VmSpecChanged,
};
use crate::ids::{ClusterId, VmId};
use crate::network::{NicFilter, NicProfile, OverlayOptions, ProfileOptions, VlanRange};
use crate::state::{FirstBoot, Nic, State, VmSpec};

pub(super) fn isolated_clusters(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (&cluster, known) in state.clusters.iter() {
        if newest.is_isolated(cluster) && !state.is_isolated(cluster) {
            let mut settings = state.cluster_settings.get(&cluster).cloned().unwrap_or_default();
            settings.isolated = true;
            events.push(ClusterChanged { cluster, name: known.name.clone(), settings }.into());
        }
    }
    events
}

/// A move to another cluster ends the access of the former cluster's users. The CLI warns of a move that cannot be
/// repeated, such as to a cluster that is newer than the restore point.
pub(super) fn moved_vms(context: &Context<'_>, newest: &State) -> Vec<Event> {
    let data_center = |id: ClusterId| context.state.clusters.get(&id).map(|it| it.data_center);
    let moves = context.state.vms.iter().filter_map(|(vm, known)| {
        let later = newest.vms.get(vm).filter(|later| data_center(later.cluster) == data_center(known.cluster))?;
        cluster::move_vm(context, *vm, later.cluster).ok()
    });
    moves.flat_map(|decided| decided.events).collect()
}

/// Port forwards and floating IP addresses stay only if they still lead to the same NIC on the same network.
pub(super) fn inbound(state: &State, newest: &State) -> Vec<Event> {
    let has_moved = |vm: VmId, nic: &str| network_of(state, vm, nic) != network_of(newest, vm, nic);
    let mut events: Vec<Event> = Vec::new();
    for (&(vm, port), target) in state.port_forwards.iter() {
        if newest.port_forwards.get(&(vm, port)) != Some(target) || has_moved(vm, &target.nic) {
            events.push(PortForwardRemoved { vm, protocol: port.protocol, port: port.port }.into());
        }
    }
    for (&(vm, ip), nic) in state.floating_attachments.iter() {
        if newest.floating_attachments.get(&(vm, ip)) != Some(nic) || has_moved(vm, nic) {
            events.push(FloatingIpDetached { ip, vm }.into());
        }
    }
    events
}

fn network_of<'a>(state: &'a State, vm: VmId, nic: &str) -> Option<&'a str> {
    state.vms.get(&vm)?.spec.nics.iter().find(|it| it.id == nic).map(|it| it.network.as_str())
}

pub(super) fn overlay_networks(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, known) in state.networks.iter() {
        let Some(later) = newest.networks.get(name) else { continue };
        let mut definition = known.clone();
        definition.allow.retain(|range| later.allow.iter().any(|wider| wider.contains(range)));
        definition.nat &= later.nat;
        if later.encrypted && !known.encrypted {
            // WireGuard's header may not fit with the former MTU.
            (definition.encrypted, definition.mtu) = (true, known.mtu.min(later.mtu));
            definition.ipv6_subnet = known.ipv6_subnet.filter(|_| later.mtu >= IPV6_MIN_MTU);
        }
        let (former, newer) = (state.overlay_options_of(known), newest.overlay_options_of(later));
        let options = OverlayOptions {
            router: former.router.clone().filter(|router| newer.router.as_ref() == Some(router)),
            // A former range may have been given to other machines.
            outbound_addresses: newer.outbound_addresses,
            outbound_ipv6: former.outbound_ipv6 && newer.outbound_ipv6 && definition.ipv6_subnet.is_some(),
        };
        if options != former {
            events.push(OverlayOptionsChanged { network: name.clone(), options }.into());
        }
        if definition != *known {
            events.push(NetworkDefined { name: name.clone(), definition }.into());
        }
    }
    events
}

pub(super) fn nic_profiles(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, known) in state.physical_networks.iter() {
        let Some(later) = newest.physical_networks.get(name) else { continue };
        let mut definition = known.clone();
        for (profile_name, profile) in &mut definition.profiles {
            if let Some(limit) = later.profiles.get(profile_name).filter(|it| it.filter != NicFilter::None) {
                limit_profile(profile, limit);
            }
        }
        if known.tunnel_encryption() == Some(false) && later.tunnel_encryption() == Some(true) {
            (definition.uplink, definition.mtu) = (later.uplink.clone(), known.mtu.min(later.mtu));
        }
        if definition != *known {
            events.push(PhysicalNetworkDefined { name: name.clone(), definition }.into());
        }
        for profile in known.profiles.keys() {
            let [former, newer] = [state, newest].map(|it| it.options_of_profile(name, profile));
            let options = ProfileOptions {
                address_filter: former.address_filter || newer.address_filter,
                isolated: former.isolated || newer.isolated,
            };
            if options != former {
                events.push(ProfileOptionsChanged { network: name.clone(), profile: profile.clone(), options }.into());
            }
        }
    }
    events
}

pub(super) fn further_addresses(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (key @ (vm, nic), known) in state.further_addresses.iter().filter(|((vm, _), _)| newest.vms.contains(vm)) {
        let later = newest.further_addresses.get(key).filter(|it| it.network == known.network);
        let mut ranges = known.ranges.clone();
        ranges.retain(|range| later.is_some_and(|it| it.ranges.contains(range)));
        if ranges != known.ranges {
            let (vm, nic, network) = (*vm, nic.clone(), known.network.clone());
            events.push(FurtherAddressesChanged { vm, nic, network, ranges }.into());
        }
    }
    events
}

fn limit_profile(profile: &mut NicProfile, later: &NicProfile) {
    if profile.filter == NicFilter::None || later.filter == NicFilter::Mac {
        profile.filter = later.filter;
    }
    let overlaps = profile.trunk.iter().flat_map(|old| {
        later.trunk.iter().map(move |new| VlanRange { first: old.first.max(new.first), last: old.last.min(new.last) })
    });
    profile.trunk = overlaps.filter(|range| range.first <= range.last).collect();
}

/// The NICs, the cloud-init SSH keys and the passwords of VMs.
pub(super) fn definitions(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (&vm, known) in state.vms.iter() {
        let Some(later) = newest.vms.get(&vm) else { continue };
        let mut spec = VmSpec::clone(&known.spec);
        for nic in &mut spec.nics {
            limit_nic(nic, &later.spec.nics, newest);
        }
        if let Some(first_boot) = &mut spec.first_boot {
            limit_ssh_keys(first_boot, later.spec.first_boot.as_ref());
        }
        if !later.spec.password.is_set() {
            spec.remove_password();
        } else if spec.password.is_set() {
            spec.password.clone_from(&later.spec.password);
        }
        if spec != *known.spec {
            events.push(VmSpecChanged { vm, spec: Arc::new(spec) }.into());
        }
    }
    events
}

/// Sets the link down where no setting expresses what both states allow. The newest network, profile or group may not
/// exist in the restored state.
fn limit_nic(nic: &mut Nic, later_nics: &[Nic], newest: &State) {
    let same_port =
        later_nics.iter().find(|it| it.id == nic.id && it.bridge == nic.bridge && it.network == nic.network);
    let Some(later) = same_port else {
        (nic.link_down, nic.mirror) = (true, false);
        return;
    };
    nic.mirror &= later.mirror;
    nic.link_down |= later.link_down || nic.profile_name() != later.profile_name();
    // The groups stay: a NIC without any is not filtered, and a change would validate a standby VM's NIC again, which
    // could fail the restore.
    let has_left_group = nic.security_groups.iter().any(|group| !later.security_groups.contains(group));
    let has_gained_filter = nic.security_groups.is_empty() && !later.security_groups.is_empty();
    let has_gained_deny = later.security_groups.difference(&nic.security_groups).any(|it| newest.group_restricts(it));
    nic.link_down |= has_left_group || has_gained_filter || has_gained_deny;
}

fn limit_ssh_keys(first_boot: &mut FirstBoot, later: Option<&FirstBoot>) {
    let Some(user) = first_boot.user.as_mut().filter(|user| !user.ssh_keys.is_empty()) else { return };
    let later_user = later.and_then(|it| it.user.as_ref());
    user.ssh_keys.retain(|key| later_user.is_some_and(|it| it.ssh_keys.contains(key)));
    if user.ssh_keys.is_empty() {
        first_boot.user = later_user.cloned();
    }
}
