//! The entries that one host needs in its kernel, as a function of the state.
//!
//! Each VM contributes entries independently of all others ([`entries_of`]), and the plan is their union. An update
//! therefore evaluates only the VMs that changed, and a migration costs the same on a site of any size.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use pnet_base::MacAddr;

use super::{HostPort, IpProtocol};
use crate::ids::{HostId, VmId};
use crate::mutant::{self, Mutant};
use crate::project::OwnedObject;
use crate::state::{NicPolicy, ReleaseClass, State};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entry {
    /// The host has a guest on the network, expects one, or may still be the gateway of a guest's connections. Without
    /// this entry the others need not be programmed. It sorts first.
    NetworkNeeded,
    /// The data for DHCP and DNS.
    DnsRecord { ip: Ipv4Addr, mac: MacAddr, vm_name: String },
    /// A running guest's address, so that no ARP request crosses the underlay.
    Neighbor { ip: Ipv4Addr, mac: MacAddr },
    /// Frames for `mac` go to its tap.
    LocalGuest { mac: MacAddr },
    /// Frames for `mac` go to `host`.
    RemoteGuest { mac: MacAddr, host: HostId },
    /// The tap of `mac` may send from this address. A tap without this entry can send nothing.
    SpoofFilter { mac: MacAddr, ip: Ipv4Addr },
    /// The guest has left this host or is about to. Frames from hosts that have not applied that yet are passed on.
    DepartedGuest { mac: MacAddr },
    /// Broadcast and multicast frames go to `host`, and on a layer 2 overlay those for unknown addresses.
    Flood { host: HostId },
    /// `host` may be the gateway of connections that a local guest opened before it migrated.
    FormerGateway { host: HostId },
    /// On a physical network: the tap of `mac` passes the frames that this profile allows. Without this entry it passes
    /// none.
    Port { mac: MacAddr, profile: String },
    /// The tap of `mac` is filtered, limited or a mirror port. A NIC with the default policy has no such entry.
    Policy { mac: MacAddr, policy: NicPolicy },
    /// A running guest on any host has a NIC in this security group.
    GroupMember { group: String, mac: MacAddr },
    /// Every host forwards this port, so any of them can be the gateway of a guest's connection.
    PortForward { port: HostPort, target: SocketAddrV4 },
    /// The local or incoming NIC with `mac` and `guest_ip` has the floating address `ip`.
    Floating { ip: Ipv4Addr, mac: MacAddr, guest_ip: Ipv4Addr },
    /// The guest of this floating address runs here. If it can lose its permit without this host's knowledge, the
    /// address expires with the host's lease.
    FloatingHeld { ip: Ipv4Addr, is_leased: bool },
    /// The tap of `mac` may also send from these addresses.
    AdditionalRange { mac: MacAddr, range: Ipv4Net },
    /// These addresses of the subnet are further addresses of running guests, which resolve them among themselves.
    SharedRange { range: Ipv4Net },
    /// On a physical network: a running guest on any host has this NIC on an isolated port.
    Isolated { mac: MacAddr },
    /// The host has a guest on a routed network, and routes its packets into this one.
    Routing,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Or the number of a physical network.
    pub vni: u32,
    pub entry: Entry,
    pub is_added: bool,
}

#[derive(Debug, Clone)]
pub struct HostPlan {
    host: HostId,
    state: State,
    /// By VNI, with the number of NICs that need each entry.
    entries: BTreeMap<(u32, Entry), u32>,
    vms_evaluated: u64,
}

impl HostPlan {
    /// The plan for an empty state.
    pub fn new(host: HostId) -> HostPlan {
        HostPlan { host, state: State::default(), entries: BTreeMap::new(), vms_evaluated: 0 }
    }

    /// The state of the last update.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Moves the plan to `state`, and returns the entries that were added or removed.
    pub fn update(&mut self, state: &State) -> Vec<Change> {
        let before = std::mem::replace(&mut self.state, state.clone());
        let mut changed_vms: BTreeSet<VmId> = before.vm_addresses.changed(&state.vm_addresses).copied().collect();
        if !state.vm_addresses.is_empty() || !state.physical_networks.is_empty() || !before.physical_networks.is_empty()
        {
            changed_vms.extend(before.vms.changed(&state.vms));
            changed_vms.extend(before.migrations.changed(&state.migrations));
            changed_vms.extend(before.suspensions.changed(&state.suspensions));
            changed_vms.extend(before.former_gateways.changed(&state.former_gateways));
            changed_vms.extend(before.port_forwards.changed(&state.port_forwards).map(|(vm, _)| vm));
            changed_vms.extend(before.floating_attachments.changed(&state.floating_attachments).map(|(vm, _)| vm));
            changed_vms.extend(before.further_addresses.changed(&state.further_addresses).map(|(vm, _)| vm));
        }
        if before.profile_options.digest() != state.profile_options.digest() || has_new_routing(&before, state) {
            changed_vms.extend(state.vms.iter().map(|(vm, _)| vm));
        }
        let mut differences: BTreeMap<(u32, Entry), i32> = BTreeMap::new();
        for vm in changed_vms {
            self.vms_evaluated += 1;
            for (version, sign) in [(&before, -1), (state, 1)] {
                entries_of(version, self.host, vm)
                    .into_iter()
                    .for_each(|key| *differences.entry(key).or_default() += sign);
            }
        }
        let mut changes = Vec::new();
        for (key, difference) in differences.into_iter().filter(|(_, difference)| *difference != 0) {
            let old_count = self.entries.remove(&key).unwrap_or(0);
            let new_count = old_count.saturating_add_signed(difference);
            if new_count > 0 {
                self.entries.insert(key.clone(), new_count);
            }
            if old_count == 0 || new_count == 0 {
                changes.push(Change { vni: key.0, entry: key.1, is_added: new_count > 0 });
            }
        }
        changes
    }

    /// All entries of one network.
    pub fn entries(&self, vni: u32) -> impl Iterator<Item = &Entry> {
        let keys = self.entries.range((vni, Entry::NetworkNeeded)..).map(|(key, _)| key);
        keys.take_while(move |(other, _)| *other == vni).map(|(_, entry)| entry)
    }

    /// The [`Entry::SpoofFilter`]s of one MAC address.
    pub fn filters_of(&self, vni: u32, mac: MacAddr) -> impl Iterator<Item = &Entry> {
        let [first, last] =
            [Ipv4Addr::UNSPECIFIED, Ipv4Addr::BROADCAST].map(|ip| (vni, Entry::SpoofFilter { mac, ip }));
        self.entries.range(first..=last).map(|((_, entry), _)| entry)
    }

    /// The [`Entry::Policy`]s of one network.
    pub fn policies(&self, vni: u32) -> impl Iterator<Item = (MacAddr, &NicPolicy)> {
        let first = (vni, Entry::Policy { mac: MacAddr::zero(), policy: NicPolicy::default() });
        self.entries.range(first..).map_while(move |(key, _)| match key {
            (other, Entry::Policy { mac, policy }) if *other == vni => Some((*mac, policy)),
            _ => None,
        })
    }

    /// The [`Entry::GroupMember`]s of one group on one network.
    pub fn group_members(&self, vni: u32, group: &str) -> impl Iterator<Item = MacAddr> + use<'_> {
        let [first, last] = [MacAddr::zero(), MacAddr::broadcast()]
            .map(|mac| (vni, Entry::GroupMember { group: group.to_owned(), mac }));
        let entries = self.entries.range(first..=last);
        entries.filter_map(|((_, entry), _)| if let Entry::GroupMember { mac, .. } = entry { Some(*mac) } else { None })
    }

    /// The [`Entry::PortForward`]s of one network.
    pub fn port_forwards(&self, vni: u32) -> impl Iterator<Item = (HostPort, SocketAddrV4)> {
        let (port, target) =
            (HostPort { protocol: IpProtocol::Tcp, port: 0 }, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));
        self.entries.range((vni, Entry::PortForward { port, target })..).map_while(move |(key, _)| match key {
            (other, Entry::PortForward { port, target }) if *other == vni => Some((*port, *target)),
            _ => None,
        })
    }

    /// The [`Entry::Floating`]s of one network: each floating address, with the MAC and IP address of its NIC.
    pub fn floating_ips(&self, vni: u32) -> impl Iterator<Item = (Ipv4Addr, MacAddr, Ipv4Addr)> {
        let unspecified = Ipv4Addr::UNSPECIFIED;
        let first = (vni, Entry::Floating { ip: unspecified, mac: MacAddr::zero(), guest_ip: unspecified });
        self.entries.range(first..).map_while(move |(key, _)| match key {
            (other, Entry::Floating { ip, mac, guest_ip }) if *other == vni => Some((*ip, *mac, *guest_ip)),
            _ => None,
        })
    }

    /// The [`Entry::AdditionalRange`]s of one network.
    pub fn additional_addresses(&self, vni: u32) -> impl Iterator<Item = (MacAddr, Ipv4Net)> {
        let first = (vni, Entry::AdditionalRange { mac: MacAddr::zero(), range: Ipv4Net::default() });
        self.entries.range(first..).map_while(move |(key, _)| match key {
            (other, Entry::AdditionalRange { mac, range }) if *other == vni => Some((*mac, *range)),
            _ => None,
        })
    }

    /// The [`Entry::SharedRange`]s of one network.
    pub fn shared_addresses(&self, vni: u32) -> impl Iterator<Item = Ipv4Net> {
        self.entries.range((vni, Entry::SharedRange { range: Ipv4Net::default() })..).map_while(move |(key, _)| {
            match key {
                (other, Entry::SharedRange { range }) if *other == vni => Some(*range),
                _ => None,
            }
        })
    }

    /// The hosts on which a guest of an overlay network, or of a network that is routed to it, runs.
    pub fn guest_hosts(&self, vni: u32) -> BTreeSet<HostId> {
        let [first, last] = [MacAddr::zero(), MacAddr::broadcast()].map(|mac| (vni, Entry::LocalGuest { mac }));
        let has_guest = self.entries.range(first..=last).next().is_some() || self.contains(vni, Entry::Routing);
        let this_host = has_guest.then_some(self.host);
        let [first, last] = [0, u64::MAX].map(|id| (vni, Entry::Flood { host: HostId(id) }));
        let flood_entries = self.entries.range(first..=last);
        flood_entries
            .filter_map(|((_, it), _)| if let Entry::Flood { host } = it { Some(*host) } else { None })
            .chain(this_host)
            .collect()
    }

    pub fn contains(&self, vni: u32, entry: Entry) -> bool {
        self.entries.contains_key(&(vni, entry))
    }

    /// The number of VMs that all updates so far have evaluated.
    pub fn vms_evaluated(&self) -> u64 {
        self.vms_evaluated
    }
}

fn has_new_routing(before: &State, after: &State) -> bool {
    let has_options = |name: &str| after.networks.get(name).is_some_and(|it| after.overlay_options.contains(&it.vni));
    let network_of =
        |it: &OwnedObject| if let OwnedObject::Network(key) = it { after.network_name(*key) } else { None };
    let with_new_owner = before.owners.changed(&after.owners).filter_map(network_of);
    let mut changed = before.networks.changed(&after.networks).map(String::as_str).chain(with_new_owner);
    before.overlay_options.digest() != after.overlay_options.digest()
        || !after.overlay_options.is_empty() && changed.any(has_options)
}

/// The entries that `host` needs for one VM, each with its VNI.
fn entries_of(state: &State, host: HostId, id: VmId) -> Vec<(u32, Entry)> {
    let Some(vm) = state.vms.get(&id) else { return Vec::new() };
    let running_host = vm.permit.map(|permit| permit.host);
    let migration = state.active_migration(id);
    let is_target = migration.is_some_and(|migration| migration.to == host);
    let mut gateways = state.former_gateways.get(&id).cloned().unwrap_or_default();
    // A migration is prepared at its start, so that the commit changes only forwarding entries.
    gateways.extend(migration.map(|migration| migration.from));
    let is_leased = migration.is_some() || vm.permit.is_some_and(|permit| permit.release == ReleaseClass::Lease);
    let mut entries = Vec::new();
    if running_host == Some(host) || is_target && !mutant::is_on(Mutant::IncomingTapWithoutFilter) {
        for nic in vm.granted_spec.iter().flat_map(|spec| &spec.nics) {
            let (Some(vni), mac) = (state.network_vni(&nic.network), nic.effective_mac(id)) else { continue };
            let port = || (vni, Entry::Port { mac, profile: nic.profile_name().to_owned() });
            entries.extend(state.is_on_physical_network(nic).then(port));
            let additional_ranges = state.additional_addresses_of(id, nic).iter();
            entries.extend(additional_ranges.map(|range| (vni, Entry::AdditionalRange { mac, range: *range })));
        }
    }
    for nic in vm.granted_spec.iter().flat_map(|spec| &spec.nics) {
        let Some(network) = state.physical_networks.get(&nic.network) else { continue };
        if state.profile_options_of(nic).isolated {
            entries.push((network.vni, Entry::Isolated { mac: nic.effective_mac(id) }));
        }
        let remote_hosts = running_host.into_iter().chain(migration.map(|it| it.to)).filter(|it| *it != host);
        entries.extend(
            remote_hosts.filter(|_| network.is_layer2_overlay()).map(|host| (network.vni, Entry::Flood { host })),
        );
    }
    for nic in vm.granted_spec.iter().flat_map(|spec| &spec.nics) {
        let policy = nic.policy();
        let Some(vni) = state.network_vni(&nic.network).filter(|_| !policy.is_default()) else { continue };
        let mac = nic.effective_mac(id);
        entries.extend(nic.security_groups.iter().map(|group| (vni, Entry::GroupMember { group: group.clone(), mac })));
        if running_host == Some(host) || is_target && !mutant::is_on(Mutant::IncomingTapWithoutPolicy) {
            entries.push((vni, Entry::Policy { mac, policy }));
        }
    }
    for (nic, address) in state.current_addresses(id) {
        let Some(network) = state.networks.get(&address.network) else { continue };
        let (mac, ip) = (nic.effective_mac(id), address.ip);
        let mut add = |entry| entries.push((network.vni, entry));
        add(Entry::DnsRecord { ip, mac, vm_name: vm.name.clone() });
        for (port, target) in state.forwards_of(id).filter(|(_, target)| target.nic == nic.id) {
            add(Entry::NetworkNeeded);
            add(Entry::PortForward { port, target: SocketAddrV4::new(ip, target.port) });
        }
        let Some(running_host) = running_host else { continue };
        add(Entry::Neighbor { ip, mac });
        let shared_ranges =
            state.additional_addresses_of(id, nic).iter().filter(|range| network.subnet.contains(*range));
        shared_ranges.for_each(|range| add(Entry::SharedRange { range: *range }));
        if running_host == host {
            add(Entry::LocalGuest { mac });
        } else {
            add(Entry::RemoteGuest { mac, host: running_host });
            add(Entry::Flood { host: running_host });
        }
        if running_host == host || is_target {
            add(Entry::NetworkNeeded);
            if running_host == host || !mutant::is_on(Mutant::IncomingTapWithoutFilter) {
                add(Entry::SpoofFilter { mac, ip });
            }
            gateways.iter().filter(|it| **it != host).for_each(|it| add(Entry::FormerGateway { host: *it }));
            if let Some(floating) = state.floating_ip_of(id, &nic.id) {
                add(Entry::Floating { ip: floating, mac, guest_ip: ip });
                if running_host == host {
                    add(Entry::FloatingHeld { ip: floating, is_leased });
                }
            }
        }
        // A target that has not applied the commit yet would send the frames back to the source, in a loop.
        if gateways.contains(&host) && (!is_target || mutant::is_on(Mutant::TargetForwardsFrames)) {
            add(Entry::NetworkNeeded);
            add(Entry::DepartedGuest { mac });
        }
        // A packet is routed on the host of its sender, which must also see the ARP frames of shared addresses.
        for (_, peer) in state.routed_peers(&address.network) {
            entries.push((
                peer.vni,
                if running_host == host { Entry::Routing } else { Entry::Flood { host: running_host } },
            ));
            entries.extend((running_host == host || is_target).then_some((peer.vni, Entry::NetworkNeeded)));
        }
    }
    entries
}
