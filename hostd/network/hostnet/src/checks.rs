//! Whether the host works with a trial's configuration. The checks compare with what worked before, so that a server
//! that is down or ignores pings does not block a change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use statemachine::network::{
    BondMode, BondingMode, ConfiguredRoute, HostNetworkChange, HostNetworkConfig, HostNetworkOptions, InterfaceKind,
};

use crate::error::{Error, Result, format_list};
use crate::kernel::{self, KernelNetworkState, Link};
use crate::plan::{Backend, Generation};
use crate::store::NetworkRecord;
use crate::{files, keyfiles, link_options, network_manager, networkd, ping, program};

/// NetworkManager adds this to the metric of a default route while its connectivity check fails.
const CONNECTIVITY_METRIC_PENALTY: u32 = 20_000;

/// Another host of the site.
#[derive(Debug, Clone)]
pub struct Peer {
    pub name: String,
    pub cluster_address: IpAddr,
    /// Each with the MTU of its interface.
    pub addresses: Vec<(IpAddr, u32)>,
}

#[derive(Debug, Clone)]
pub struct CheckTargets {
    pub cluster_address: IpAddr,
    pub peers: Vec<Peer>,
    /// Storage servers and fence devices.
    pub servers: BTreeSet<IpAddr>,
    /// The subnets of the cluster's roles, by role.
    pub role_subnets: BTreeMap<String, IpNet>,
}

pub struct Checks {
    change: HostNetworkChange,
    /// Only with the servers and roles that the host had before the change.
    targets: CheckTargets,
    /// The peers' cluster addresses that responded to pings before the change.
    initial_responders: BTreeSet<IpAddr>,
    /// The peers' addresses in this host's subnets that did not.
    ping_ignoring_addresses: BTreeSet<IpAddr>,
    had_name_server: bool,
    /// The number of passed rounds. Each round makes another member of an active-backup bond the active one.
    member_round: usize,
    has_selected_members: bool,
}

impl Checks {
    /// Records what works before the change.
    pub fn new(change: HostNetworkChange, mut check_targets: CheckTargets) -> Result<Checks> {
        let kernel = KernelNetworkState::read()?;
        let peers = check_targets.peers.iter().map(|peer| peer.cluster_address);
        let local_subnets: Vec<IpNet> = kernel.links.iter().flat_map(Link::usable_addresses).collect();
        let peer_addresses = check_targets.peers.iter().flat_map(|peer| &peer.addresses).map(|(address, _)| *address);
        let mut ping_ignoring_addresses: BTreeSet<IpAddr> =
            peer_addresses.filter(|it| local_subnets.iter().any(|local_subnets| local_subnets.contains(it))).collect();
        let targets: BTreeSet<IpAddr> = peers.chain(check_targets.servers.iter().copied()).collect();
        let probe = || ping::responders(&targets | &ping_ignoring_addresses);
        let responders = &probe()? | &probe()?;
        let initial_responders = &responders & &targets;
        ping_ignoring_addresses.retain(|address| !responders.contains(address));
        check_targets
            .servers
            .retain(|server| initial_responders.contains(server) && kernel.link_with_address(*server).is_none());
        check_targets.role_subnets.retain(|_, subnet| has_address_in(&kernel, *subnet));
        Ok(Checks {
            change,
            targets: check_targets,
            initial_responders,
            ping_ignoring_addresses,
            had_name_server: has_name_server()?,
            member_round: 0,
            has_selected_members: false,
        })
    }

    /// Returns the hosts and gateways that respond, or the first failed check. Links and switches need time, so the
    /// caller repeats it until the trial's timeout.
    pub fn run(&mut self) -> Result<BTreeSet<IpAddr>> {
        let (kernel, config) = (KernelNetworkState::read()?, self.change.config.clone());
        let address = self.targets.cluster_address;
        let NetworkRecord { current, trial, .. } = NetworkRecord::read()?;
        let Generation { backend, options, .. } = trial.map_or(current, |journal| journal.to);
        check_interfaces(&config, &options, &kernel, backend).map_err(Error::Check)?;
        if backend == Backend::NetworkManager {
            check_profiles(&config)?;
        }
        if kernel.link_with_address(address).is_none() {
            let advice = match config.interfaces.is_empty() {
                true => "put it into the configuration of the former network manager first",
                false => "make it static, or reserve it for the NIC's MAC address on the DHCP server",
            };
            return Err(Error::Check(format!("the host no longer has its cluster address {address}; {advice}")));
        }
        for link in kernel.links.iter().filter(|link| config.names().contains(&link.name)) {
            if let Some(file) = networkd::network_file_of(link)?.filter(|file| !file.contains("/00-quorate-")) {
                return Err(Error::Check(format!("{file} takes precedence for {}; give it a later name", link.name)));
            }
        }
        if !self.change.skip_checks {
            check_links(&config, &kernel).map_err(Error::Check)?;
            self.check_settings(&kernel)?;
            self.check_each_member(&config, &options, &kernel)?;
        }
        let peers = self.targets.peers.iter().map(|peer| peer.cluster_address);
        // A gateway of another network would hide a dead management network.
        let routes =
            kernel.routes.iter().filter(|it| kernel.link_with_address(address).is_some_and(|link| link.name == it.dev));
        ping::responders(peers.chain(routes.filter_map(|route| route.gateway)))
    }

    fn check_settings(&self, kernel: &KernelNetworkState) -> Result {
        if let Some((role, subnet)) = self.targets.role_subnets.iter().find(|(_, it)| !has_address_in(kernel, **it)) {
            return Err(Error::Check(format!(
                "the host no longer has an address in the {role} network {subnet}; if that is intended, add --skip-checks"
            )));
        }
        match self.had_name_server && !has_name_server()? {
            true => Err(Error::Check(
                "the host has lost its name servers; with NetworkManager or systemd-resolved set `dns=`, and \
                 otherwise make /etc/resolv.conf a regular file"
                    .to_owned(),
            )),
            false => Ok(()),
        }
    }

    /// A standby member on the wrong switch port would otherwise be found only when the active one fails.
    fn check_each_member(
        &mut self,
        config: &HostNetworkConfig,
        options: &HostNetworkOptions,
        kernel: &KernelNetworkState,
    ) -> Result {
        let bonds = active_backup_members(config, options);
        let rounds = bonds.iter().map(|(_, members)| members.len()).max().unwrap_or(1);
        loop {
            // The last round leaves the preferred members active.
            let position = rounds.saturating_sub(self.member_round + 1);
            let active_members: Vec<_> = bonds
                .iter()
                .map(|(bond, bond_members)| (bond, bond_members.get(position).unwrap_or(&bond_members[0])))
                .collect();
            for (bond, member) in active_members.iter().filter(|_| !self.has_selected_members) {
                program::run(&["ip", "link", "set", "dev", bond, "type", "bond", "active_slave", member])?;
                // A neighbor that responded through another member proves nothing.
                program::run(&["ip", "neighbor", "flush", "all"])?;
            }
            self.has_selected_members = true;
            let check_result = self.check_paths(config, kernel).and_then(|()| check_arp_targets(options, kernel));
            // The kernel selects another member after a change of a link.
            let current = KernelNetworkState::read()?;
            let active_member_of =
                |bond: &str| current.link(bond).and_then(|link| link.info.data["active_slave"].as_str());
            if let Some((bond, member)) =
                active_members.iter().find(|(bond, it)| active_member_of(bond).is_some_and(|current| current != *it))
            {
                self.has_selected_members = false;
                return Err(Error::Check(format!("{member} does not stay the active member of {bond}")));
            }
            check_result.map_err(|error| match active_members.is_empty() {
                true => error,
                false => Error::Check(format!(
                    "with {} active, {error}",
                    format_list(active_members.iter().map(|(_, member)| member))
                )),
            })?;
            if position == 0 {
                return Ok(());
            }
            (self.member_round, self.has_selected_members) = (self.member_round + 1, false);
        }
    }

    fn check_paths(&self, config: &HostNetworkConfig, kernel: &KernelNetworkState) -> Result {
        let CheckTargets { peers, servers, .. } = &self.targets;
        let releases_all_interfaces = config.interfaces.is_empty();
        let links =
            kernel.links.iter().filter(|link| releases_all_interfaces || config.interfaces.contains_key(&link.name));
        let subnets = links.flat_map(|link| link.usable_addresses().map(move |local_address| (link, local_address)));
        let subnets: Vec<Subnet<'_>> =
            subnets.map(|(link, local_address)| Subnet::new(kernel, link, local_address, peers)).collect();
        let mut next_hops: BTreeSet<IpAddr> =
            config.interfaces.values().flat_map(|interface| interface.next_hops()).collect();
        // A probe has no interface, which a link-local address needs.
        next_hops.retain(|hop| !matches!(hop, IpAddr::V6(hop) if hop.is_unicast_link_local()));
        let small_probes =
            next_hops.iter().chain(&self.initial_responders).map(|address| (*address, ping::SMALL_PACKET_BYTES));
        let probes = small_probes.chain(subnets.iter().flat_map(Subnet::probes)).collect();
        let replies = Replies { pings: ping::send(&probes)?, neighbors: kernel::neighbors()? };
        let ignores_pings = |peer: &Peer, address: &IpAddr| {
            !self.initial_responders.contains(&peer.cluster_address) || self.ping_ignoring_addresses.contains(address)
        };
        subnets.iter().try_for_each(|subnet| subnet.check(&replies, &ignores_pings)).map_err(Error::Check)?;
        let is_unresponsive = |address: &IpAddr| !replies.pings.contains(&(*address, ping::SMALL_PACKET_BYTES));
        let lost_peers = peers
            .iter()
            .filter(|it| self.initial_responders.contains(&it.cluster_address) && is_unresponsive(&it.cluster_address));
        let lost_peers = lost_peers.map(|peer| format!("host {}", peer.name));
        let gateways = next_hops.iter().filter(|hop| is_unresponsive(hop) && !replies.neighbors.contains(hop));
        let servers = servers
            .iter()
            .filter(|it| is_unresponsive(it))
            .map(|it| format!("the storage server or fence device {it}"));
        let unresponsive: Vec<String> =
            gateways.map(|hop| format!("the gateway {hop}")).chain(lost_peers).chain(servers).collect();
        if unresponsive.is_empty() {
            Ok(())
        } else {
            Err(Error::Check(format!("no response from {}", format_list(unresponsive))))
        }
    }
}

struct Replies {
    pings: BTreeSet<ping::Probe>,
    neighbors: BTreeSet<IpAddr>,
}

/// One of the host's subnets, with the peers in it.
struct Subnet<'a> {
    link: &'a Link,
    subnet: IpNet,
    /// Each with its address, and the largest packet that both ends support. Hosts change their MTU one at a time.
    peers: Vec<(&'a Peer, IpAddr, u32)>,
}

impl<'a> Subnet<'a> {
    fn new(kernel: &KernelNetworkState, link: &'a Link, local_subnets: IpNet, peers: &'a [Peer]) -> Subnet<'a> {
        let responders =
            peers.iter().flat_map(|peer| peer.addresses.iter().map(move |(ip, mtu)| (peer, *ip, link.mtu.min(*mtu))));
        // Every host can have the same address on a local bridge, such as that of Docker.
        let peers = responders
            .filter(|(_, ip, _)| local_subnets.contains(ip) && kernel.link_with_address(*ip).is_none())
            .collect();
        Subnet { link, subnet: local_subnets.trunc(), peers }
    }

    fn probes(&self) -> impl Iterator<Item = ping::Probe> {
        self.peers.iter().flat_map(|(_, address, size)| [(*address, ping::SMALL_PACKET_BYTES), (*address, *size)])
    }

    /// One peer suffices, because a silent one may be the host with the wrong VLAN.
    fn check(
        &self,
        replies: &Replies,
        ignores_pings: &dyn Fn(&Peer, &IpAddr) -> bool,
    ) -> std::result::Result<(), String> {
        let Subnet { link: Link { name, .. }, subnet, peers } = self;
        let replied = |address: &IpAddr, size: u32| replies.pings.contains(&(*address, size));
        let is_reachable = |(peer, address, _): &(&Peer, IpAddr, u32)| {
            replied(address, ping::SMALL_PACKET_BYTES)
                || ignores_pings(peer, address) && replies.neighbors.contains(address)
        };
        if !peers.is_empty() && !peers.iter().any(is_reachable) {
            let hosts = format_list(peers.iter().map(|(peer, address, _)| format!("{} at {address}", peer.name)));
            return Err(format!(
                "no host responds in {subnet} on {name} (tried {hosts}); check the VLAN and the cabling"
            ));
        }
        match peers
            .iter()
            .find(|(_, address, size)| replied(address, ping::SMALL_PACKET_BYTES) && !replied(address, *size))
        {
            Some((peer, _, size)) => Err(format!(
                "packets of {size} bytes between {name} and host {} are lost; check the MTU of the switches, and that the subnet has a VLAN of its own",
                peer.name
            )),
            None => Ok(()),
        }
    }
}

/// A bond whose targets are all wrong works until its ARP monitor expires, which can be after the trial.
fn check_arp_targets(options: &HostNetworkOptions, kernel: &KernelNetworkState) -> Result {
    for (name, interface) in options.interfaces.iter().filter(|(_, it)| !it.bond.arp_ip_target.is_empty()) {
        let targets = interface.bond.arp_ip_target.iter().map(|target| IpAddr::from(*target));
        let remote_targets: BTreeSet<IpAddr> =
            targets.filter(|target| kernel.link_with_address(*target).is_none()).collect();
        if ping::responders(remote_targets.iter().copied())?.is_empty()
            && kernel::neighbors()?.is_disjoint(&remote_targets)
        {
            return Err(Error::Check(format!("no ARP target of {name} responds; use the address of another machine")));
        }
    }
    Ok(())
}

/// The members of each active-backup bond, with the preferred one first.
fn active_backup_members<'a>(
    config: &'a HostNetworkConfig,
    options: &HostNetworkOptions,
) -> Vec<(&'a String, Vec<String>)> {
    let bonds = config.interfaces.iter().filter_map(|(name, interface)| {
        let InterfaceKind::Bond { mode, members } = &interface.kind else { return None };
        let (bond, mut members) = (options.for_interface(name).bond, members.clone());
        members.sort_by_key(|member| bond.primary.as_ref() != Some(member));
        (bond.mode(*mode) == BondingMode::ActiveBackup).then_some((name, members))
    });
    bonds.collect()
}

/// Another profile can give the same result now, and a different one after its next edit.
fn check_profiles(config: &HostNetworkConfig) -> Result {
    let active_connections = network_manager::active_connections()?;
    match config.names().into_iter().find(|name| active_connections.get(*name) != Some(&keyfiles::profile_uuid(name))) {
        None => Ok(()),
        Some(name) => Err(Error::Check(format!(
            "NetworkManager has not activated the profile quorate-{name}; check that its configuration does not list \
             {name} as unmanaged, and see `journalctl -u NetworkManager` on the host"
        ))),
    }
}

/// Whether the backend has applied the configuration. It only logs its failures.
fn check_interfaces(
    config: &HostNetworkConfig,
    options: &HostNetworkOptions,
    kernel: &KernelNetworkState,
    backend: Backend,
) -> std::result::Result<(), String> {
    let fail_with_hint = |why: String| Err(format!("{why}; see `journalctl -u {}` on the host", backend.name()));
    if let Some(name) = config.names().into_iter().find(|name| kernel.link(name).is_none()) {
        return fail_with_hint(match config.kind(name) {
            InterfaceKind::Nic => format!("{name} has disappeared"),
            InterfaceKind::Bond { .. } => format!("{name} was not created; it needs the kernel module bonding"),
            InterfaceKind::Bridge { .. } => format!("{name} was not created; it needs the kernel module bridge"),
            InterfaceKind::Vlan { .. } => format!("{name} was not created; it needs the kernel module 8021q"),
        });
    }
    for link in kernel.links.iter().filter(|link| config.names().contains(&link.name)) {
        let (name, mtu) = (&link.name, config.mtu(&link.name));
        let interface = config.interfaces.get(name).cloned().unwrap_or_default();
        let has_lease =
            link.addresses.iter().any(|it| it.dynamic && it.global_address().is_some_and(|it| it.addr().is_ipv4()));
        let has_route = |expected: &ConfiguredRoute| {
            let mut same_destination =
                kernel.routes.iter().filter(|it| it.dev == *name && it.destination() == expected.to);
            let is_same_metric = |metric: u32, actual_metric: u32| {
                [metric, metric.saturating_add(CONNECTIVITY_METRIC_PENALTY)].contains(&actual_metric)
            };
            same_destination.any(|it| {
                it.gateway == Some(expected.via)
                    && expected.metric.is_none_or(|metric| is_same_metric(metric, it.metric))
            })
        };
        if link.mtu != u32::from(mtu) {
            return fail_with_hint(format!("{name} has the MTU {}, and may not support {mtu}", link.mtu));
        } else if let Some((controller, _)) =
            config.controller(name).filter(|(controller, _)| link.master.as_ref() != Some(controller))
        {
            return fail_with_hint(format!("{name} was not added to {controller}"));
        } else if let Some(address) =
            interface.addresses.iter().find(|it| !link.usable_addresses().any(|expected| expected == **it))
        {
            return fail_with_hint(format!("{name} did not get the address {address}"));
        } else if interface.dhcp && !has_lease {
            return Err(format!("{name} got no address by DHCP"));
        } else if let Some(route) = options.routes(config, name).iter().find(|route| !has_route(route)) {
            let metric = route.metric.map(|metric| format!(" with the metric {metric}")).unwrap_or_default();
            return fail_with_hint(format!("the route via {}{metric} was not added to {name}", route.via));
        } else if let Some(option) = link_options::first_unapplied_option(link, &options.for_interface(name).bond) {
            return fail_with_hint(format!("{name} did not get the bond option `{option}`"));
        }
    }
    Ok(())
}

fn check_links(config: &HostNetworkConfig, kernel: &KernelNetworkState) -> std::result::Result<(), String> {
    let links = || kernel.links.iter().filter(|link| config.names().contains(&link.name));
    if let Some(link) = links().find(|link| link.is_nic() && !link.has_carrier()) {
        return Err(format!("{} has no link; check its cable and its switch port", link.name));
    }
    for link in links() {
        let InterfaceKind::Bond { mode: BondMode::Lacp, members } = config.kind(&link.name) else { continue };
        // Without a partner the bond still passes traffic, but through one member only.
        let aggregator = &link.info.data["ad_info"];
        let has_partner = aggregator["partner_mac"].as_str().is_some_and(|mac| mac != "00:00:00:00:00:00");
        let carries_traffic = |member: &String| kernel.link(member).is_some_and(is_distributing);
        if !has_partner || aggregator["num_ports"] != members.len() || !members.iter().all(carries_traffic) {
            return Err(format!(
                "the switch does not aggregate all members of {}; configure LACP on their ports, or use \
                 mode=active-backup",
                link.name
            ));
        }
    }
    Ok(())
}

/// Whether both ends of an LACP member use it. The kernel also counts one that the switch keeps in standby.
fn is_distributing(member: &Link) -> bool {
    const COLLECTING_AND_DISTRIBUTING: u64 = 0x30;
    ["ad_actor_oper_port_state", "ad_partner_oper_port_state"].iter().all(|state_key| {
        let state = member.info.member_data[state_key].as_u64().unwrap_or_default();
        state & COLLECTING_AND_DISTRIBUTING == COLLECTING_AND_DISTRIBUTING
    })
}

fn has_address_in(kernel: &KernelNetworkState, subnet: IpNet) -> bool {
    kernel.links.iter().flat_map(Link::usable_addresses).any(|address| subnet.contains(&address.addr()))
}

/// With systemd-resolved, `/etc/resolv.conf` names only its local listener.
fn has_name_server() -> Result<bool> {
    let resolved_conf = files::read_text(Path::new("/run/systemd/resolve/resolv.conf"))?;
    let text = resolved_conf.map_or_else(|| files::read_text(Path::new("/etc/resolv.conf")), |text| Ok(Some(text)))?;
    Ok(text.unwrap_or_default().lines().any(|line| line.starts_with("nameserver")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use statemachine::network::HostInterface;

    use super::*;

    /// The values are those of `ip -json -details address` on Linux 6.12, with another bond as the switch.
    fn check_lacp(actor_state: u8, partner_state: u8) -> std::result::Result<(), String> {
        let member = |name: &str, actor: u8, partner: u8| {
            let data = json!({"ad_actor_oper_port_state": actor, "ad_partner_oper_port_state": partner});
            json!({"ifname": name, "master": "bond0", "linkinfo": {"info_slave_data": data}})
        };
        let data = json!({"ad_info": {"num_ports": 2, "partner_mac": "0a:36:94:8c:75:2b"}});
        let bond = json!({"ifname": "bond0", "linkinfo": {"info_kind": "bond", "info_data": data}});
        let links = json!([bond, member("eth0", 63, 63), member("eth1", actor_state, partner_state)]);
        let kind = InterfaceKind::Bond { mode: BondMode::Lacp, members: vec!["eth0".to_owned(), "eth1".to_owned()] };
        let mut config = HostNetworkConfig::default();
        config.interfaces.insert("bond0".to_owned(), HostInterface { kind, ..HostInterface::default() });
        check_links(&config, &KernelNetworkState { links: serde_json::from_value(links).unwrap(), routes: Vec::new() })
    }

    #[test]
    fn each_member_of_an_lacp_bond_must_carry_traffic() {
        assert_eq!(check_lacp(63, 63), Ok(()));
        let (standby, expired) = (check_lacp(15, 7), check_lacp(143, 55));
        for result in [standby, expired] {
            assert!(result.unwrap_err().contains("does not aggregate all members of bond0"));
        }
    }

    fn bonded(options: serde_json::Value) -> (HostNetworkConfig, HostNetworkOptions) {
        let kind = json!({"bond": {"mode": "active-backup", "members": ["eth0", "eth1"]}});
        let config = json!({"interfaces": {"bond0": {"kind": kind, "gateways": ["192.0.2.1"]}}});
        let options = json!({"interfaces": {"bond0": options}});
        (serde_json::from_value(config).unwrap(), serde_json::from_value(options).unwrap())
    }

    #[test]
    fn only_an_active_backup_bond_is_switched_and_it_ends_with_its_primary() {
        let members = |bond| {
            let (config, options) = bonded(json!({"bond": bond}));
            active_backup_members(&config, &options)
                .into_iter()
                .flat_map(|(_, members)| members)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let bonds = [json!({}), json!({"primary": "eth1"}), json!({"mode": "balance-xor"})];
        assert_eq!(bonds.map(members), ["eth0 eth1", "eth1 eth0", ""]);
    }

    #[test]
    fn an_option_or_a_metric_that_the_backend_has_ignored_fails_the_trial() {
        let data = json!({"mode": "active-backup", "arp_validate": null, "arp_ip_target": ["192.0.2.2", "192.0.2.1"]});
        let member = |name: &str| json!({"ifname": name, "mtu": 1500, "master": "bond0"});
        let links =
            json!([member("eth0"), member("eth1"), {"ifname": "bond0", "mtu": 1500, "linkinfo": {"info_data": data}}]);
        let routes = json!([{"dst": "default", "gateway": "192.0.2.1", "dev": "bond0", "metric": 20_050}]);
        let kernel = KernelNetworkState {
            links: serde_json::from_value(links).unwrap(),
            routes: serde_json::from_value(routes).unwrap(),
        };
        for (options, expected) in [
            (json!({"metric": 50, "bond": {"arp_validate": "none", "arp_ip_target": ["192.0.2.1", "192.0.2.2"]}}), ""),
            (json!({"metric": 60}), "the route via 192.0.2.1 with the metric 60 was not added to bond0"),
            (json!({"bond": {"mode": "broadcast"}}), "bond0 did not get the bond option `mode broadcast`"),
            (json!({"bond": {"primary": "eth1"}}), "bond0 did not get the bond option `primary eth1`"),
        ] {
            let (config, options) = bonded(options);
            let error = check_interfaces(&config, &options, &kernel, Backend::NetworkManager).err().unwrap_or_default();
            assert_eq!(error.split(';').next(), Some(expected));
        }
    }
}
