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

pub(super) fn reapply_cluster_isolation(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (&cluster, restored_cluster) in state.clusters.iter() {
        if newest.is_isolated(cluster) && !state.is_isolated(cluster) {
            let mut settings = state.cluster_settings.get(&cluster).cloned().unwrap_or_default();
            settings.isolated = true;
            events.push(ClusterChanged { cluster, name: restored_cluster.name.clone(), settings }.into());
        }
    }
    events
}

/// A move to another cluster ends the access of the former cluster's users. The CLI warns of a move that cannot be
/// repeated, such as to a cluster that is newer than the restore point.
pub(super) fn reapply_cluster_moves(context: &Context<'_>, newest: &State) -> Vec<Event> {
    let data_center = |id: ClusterId| context.state.clusters.get(&id).map(|it| it.data_center);
    let moves = context.state.vms.iter().filter_map(|(vm, restored_vm)| {
        let newest_vm = newest
            .vms
            .get(vm)
            .filter(|newest_vm| data_center(newest_vm.cluster) == data_center(restored_vm.cluster))?;
        cluster::move_vm(context, *vm, newest_vm.cluster).ok()
    });
    moves.flat_map(|decided| decided.events).collect()
}

/// Port forwards and floating IP addresses stay only if they still lead to the same NIC on the same network.
pub(super) fn revoke_inbound_access(state: &State, newest: &State) -> Vec<Event> {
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

pub(super) fn restrict_overlays(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, restored_network) in state.networks.iter() {
        let Some(newest_network) = newest.networks.get(name) else { continue };
        let mut definition = restored_network.clone();
        definition.allow.retain(|range| newest_network.allow.iter().any(|wider| wider.contains(range)));
        definition.nat &= newest_network.nat;
        if newest_network.encrypted && !restored_network.encrypted {
            // WireGuard's header may not fit with the former MTU.
            (definition.encrypted, definition.mtu) = (true, restored_network.mtu.min(newest_network.mtu));
            definition.ipv6_subnet = restored_network.ipv6_subnet.filter(|_| newest_network.mtu >= IPV6_MIN_MTU);
        }
        let (restored_options, newest_options) =
            (state.overlay_options_of(restored_network), newest.overlay_options_of(newest_network));
        let options = OverlayOptions {
            router: restored_options.router.clone().filter(|router| newest_options.router.as_ref() == Some(router)),
            // A former range may have been given to other machines.
            outbound_addresses: newest_options.outbound_addresses,
            outbound_ipv6: restored_options.outbound_ipv6
                && newest_options.outbound_ipv6
                && definition.ipv6_subnet.is_some(),
        };
        if options != restored_options {
            events.push(OverlayOptionsChanged { network: name.clone(), options }.into());
        }
        if definition != *restored_network {
            events.push(NetworkDefined { name: name.clone(), definition }.into());
        }
    }
    events
}

pub(super) fn restrict_nic_profiles(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, restored_network) in state.physical_networks.iter() {
        let Some(newest_network) = newest.physical_networks.get(name) else { continue };
        let mut definition = restored_network.clone();
        for (profile_name, profile) in &mut definition.profiles {
            if let Some(newest_profile) =
                newest_network.profiles.get(profile_name).filter(|it| it.filter != NicFilter::None)
            {
                limit_profile(profile, newest_profile);
            }
        }
        if restored_network.tunnel_encryption() == Some(false) && newest_network.tunnel_encryption() == Some(true) {
            (definition.uplink, definition.mtu) =
                (newest_network.uplink.clone(), restored_network.mtu.min(newest_network.mtu));
        }
        if definition != *restored_network {
            events.push(PhysicalNetworkDefined { name: name.clone(), definition }.into());
        }
        for profile in restored_network.profiles.keys() {
            let [restored_options, newest_options] = [state, newest].map(|it| it.options_of_profile(name, profile));
            let options = ProfileOptions {
                address_filter: restored_options.address_filter || newest_options.address_filter,
                isolated: restored_options.isolated || newest_options.isolated,
            };
            if options != restored_options {
                events.push(ProfileOptionsChanged { network: name.clone(), profile: profile.clone(), options }.into());
            }
        }
    }
    events
}

pub(super) fn restrict_extra_addresses(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (key @ (vm, nic), restored_addresses) in
        state.further_addresses.iter().filter(|((vm, _), _)| newest.vms.contains(vm))
    {
        let newest_addresses = newest.further_addresses.get(key).filter(|it| it.network == restored_addresses.network);
        let mut ranges = restored_addresses.ranges.clone();
        ranges.retain(|range| newest_addresses.is_some_and(|it| it.ranges.contains(range)));
        if ranges != restored_addresses.ranges {
            let (vm, nic, network) = (*vm, nic.clone(), restored_addresses.network.clone());
            events.push(FurtherAddressesChanged { vm, nic, network, ranges }.into());
        }
    }
    events
}

fn limit_profile(profile: &mut NicProfile, newest_profile: &NicProfile) {
    if profile.filter == NicFilter::None || newest_profile.filter == NicFilter::Mac {
        profile.filter = newest_profile.filter;
    }
    let overlaps = profile.trunk.iter().flat_map(|old| {
        newest_profile
            .trunk
            .iter()
            .map(move |new| VlanRange { first: old.first.max(new.first), last: old.last.min(new.last) })
    });
    profile.trunk = overlaps.filter(|range| range.first <= range.last).collect();
}

/// The NICs, the cloud-init SSH keys and the passwords of VMs.
pub(super) fn restrict_vm_definitions(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (&vm, restored_vm) in state.vms.iter() {
        let Some(newest_vm) = newest.vms.get(&vm) else { continue };
        let mut spec = VmSpec::clone(&restored_vm.spec);
        for nic in &mut spec.nics {
            limit_nic(nic, &newest_vm.spec.nics, newest);
        }
        if let Some(first_boot) = &mut spec.first_boot {
            limit_ssh_keys(first_boot, newest_vm.spec.first_boot.as_ref());
        }
        if !newest_vm.spec.password.is_set() {
            spec.remove_password();
        } else if spec.password.is_set() {
            spec.password.clone_from(&newest_vm.spec.password);
        }
        if spec != *restored_vm.spec {
            events.push(VmSpecChanged { vm, spec: Arc::new(spec) }.into());
        }
    }
    events
}

/// Sets the link down where no setting expresses what both states allow. The newest network, profile or group may not
/// exist in the restored state.
fn limit_nic(nic: &mut Nic, newest_nics: &[Nic], newest: &State) {
    let same_port =
        newest_nics.iter().find(|it| it.id == nic.id && it.bridge == nic.bridge && it.network == nic.network);
    let Some(newest_nic) = same_port else {
        (nic.link_down, nic.mirror) = (true, false);
        return;
    };
    nic.mirror &= newest_nic.mirror;
    nic.link_down |= newest_nic.link_down || nic.profile_name() != newest_nic.profile_name();
    // The groups stay: a NIC without any is not filtered, and a change would validate a standby VM's NIC again, which
    // could fail the restore.
    let has_left_group = nic.security_groups.iter().any(|group| !newest_nic.security_groups.contains(group));
    let has_gained_filter = nic.security_groups.is_empty() && !newest_nic.security_groups.is_empty();
    let has_gained_deny =
        newest_nic.security_groups.difference(&nic.security_groups).any(|it| newest.is_restrictive_group(it));
    nic.link_down |= has_left_group || has_gained_filter || has_gained_deny;
}

fn limit_ssh_keys(first_boot: &mut FirstBoot, newest_first_boot: Option<&FirstBoot>) {
    let Some(user) = first_boot.user.as_mut().filter(|user| !user.ssh_keys.is_empty()) else { return };
    let newest_user = newest_first_boot.and_then(|it| it.user.as_ref());
    user.ssh_keys.retain(|key| newest_user.is_some_and(|it| it.ssh_keys.contains(key)));
    if user.ssh_keys.is_empty() {
        first_boot.user = newest_user.cloned();
    }
}
