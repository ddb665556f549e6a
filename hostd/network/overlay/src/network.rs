//! One network on this host: a namespace with a bridge, whose ports are the taps and a VXLAN device. The bridge has the
//! gateway address, and a veth pair connects it to the host for NAT.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net};
use pnet_base::MacAddr;
use rtnetlink::{LinkBridge, LinkBridgePort, LinkUnspec, LinkVeth};
use statemachine::HostId;
use statemachine::network::{Change, Entry, HostPlan, Network, floating_mac, gateway_mac};

use crate::error::{Error, OperationContext, Result};
use crate::floating::{self, AttachedNetwork};
use crate::forwarding::{self, ForwardingEntry};
use crate::health::guest::{GuestAddresses, GuestSettings, SyntheticGuest};
use crate::host::UPLINK_PREFIX;
use crate::links::Links;
use crate::namespace::{Namespace, disable_bridge_netfilter, is_sysctl_enabled, reset_sysctls, set_sysctl};
use crate::policy::{Policies, Scope};
use crate::reconcile::Config;
use crate::rules::{
    self, ALL_GATEWAYS_HOP, ALL_GATEWAYS_MAC, BRIDGE, FORMER_GATEWAYS_HOP, FORMER_GATEWAYS_MAC, UPLINK, VXLAN,
};
use crate::server::NetdProcess;
use crate::traffic::NetworkHandles;
use crate::underlay::{self, Endpoint, Underlay};
use crate::{ipv6_gateway, nft, ports, tap};

const TRANSIT_LINK_PREFIX_LEN: u8 = 31;

/// The addresses of the veth pairs: one /31 for each of [`Network::TRANSIT_ADDRESS_PAIRS`].
pub(crate) const TRANSIT_SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 64, 0), 18);

/// What a network needs from the rest of the host.
pub(crate) struct Environment<'a> {
    pub(crate) config: &'a Config,
    pub(crate) plan: &'a HostPlan,
    pub(crate) local_endpoint: Endpoint,
    pub(crate) host_links: &'a mut Links,
    pub(crate) underlay: &'a mut Underlay,
}

pub(crate) struct LocalNetwork {
    pub(crate) name: String,
    pub(crate) definition: Network,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) links: Links,
    /// False until the kernel is known to match the plan. Only then can changes be applied alone.
    pub(crate) is_synchronized: bool,
    monitor: nft::Monitor,
    netd: NetdProcess,
    /// Interface indexes.
    bridge_index: u32,
    vxlan_index: u32,
    /// The settings of the rules, if the rules and their set elements are loaded.
    rules: Option<rules::Settings>,
    policies: Policies,
    synthetic_guest: Option<SyntheticGuest>,
    /// The hosts whose synthetic guests exchange probes with this one, and the forwarding entries for them.
    probe_peers: BTreeSet<HostId>,
    probe_fdb_entries: BTreeSet<ForwardingEntry>,
    /// According to the last probes.
    pub(crate) outbound_probe_passed: bool,
}

/// The file that pins the namespace of a network.
pub(crate) fn namespace_path(config: &Config, name: &str, vni: u32) -> PathBuf {
    config.namespace_directory().join(format!("{name}.{vni}"))
}

impl LocalNetwork {
    /// Adopts or creates the namespace. [`LocalNetwork::synchronize`] fills it.
    pub(crate) fn open(config: &Config, name: &str, definition: &Network) -> Result<LocalNetwork> {
        let path = namespace_path(config, name, definition.vni);
        if let Some(namespace) = Namespace::open(&path) {
            let bridge = namespace.run(Links::open)?.find(BRIDGE)?;
            if bridge.is_none_or(|bridge| !can_keep_bridge(&bridge.alias, definition)) {
                remove(config, &path, definition.vni)?;
            }
        }
        let namespace = Arc::new(Namespace::open_or_create(&path)?);
        let (links, monitor) = namespace.run(|| Ok((Links::open()?, nft::Monitor::open()?)))?;
        let (name, definition, netd) =
            (name.to_owned(), definition.clone(), NetdProcess::new(&config.netd_directory(), definition.vni));
        Ok(LocalNetwork {
            name,
            definition,
            namespace,
            links,
            is_synchronized: false,
            monitor,
            netd,
            bridge_index: 0,
            vxlan_index: 0,
            rules: None,
            policies: Policies::default(),
            synthetic_guest: None,
            probe_peers: BTreeSet::new(),
            probe_fdb_entries: BTreeSet::new(),
            outbound_probe_passed: false,
        })
    }

    /// Whether this instance can become `definition` without a new bridge.
    pub(crate) fn can_update_in_place(&self, definition: &Network) -> bool {
        can_keep_bridge(&bridge_alias(&self.definition), definition)
    }

    /// Compares everything with the kernel, and corrects it without disturbing traffic.
    pub(crate) fn synchronize(&mut self, environment: &mut Environment<'_>, settings: &rules::Settings) -> Result {
        self.is_synchronized = false;
        let Environment { plan, local_endpoint: endpoint, .. } = *environment;
        self.set_up_bridge()?;
        let rules = self.load_rules(plan, settings);
        // A new network gets no port without its rules. One that runs must follow migrations in any case.
        if rules.is_err() && self.links.find(VXLAN)?.is_none() {
            return rules;
        }
        self.set_up_vxlan(environment)?;
        let former_gateways_hop =
            ForwardingEntry::Neighbor { device: self.bridge_index, ip: FORMER_GATEWAYS_HOP, mac: FORMER_GATEWAYS_MAC };
        let mut desired_entries = self.forwarding_entries(plan, endpoint, plan.entries(self.definition.vni))?;
        desired_entries.insert(former_gateways_hop);
        self.probe_fdb_entries = self.fdb_entries_for_probes(plan, endpoint);
        desired_entries.extend(&self.probe_fdb_entries);
        if !settings.port_forwards.is_empty() {
            let remote_hosts =
                plan.state().host_overlays.iter().map(|(host, _)| *host).filter(|host| *host != endpoint.host);
            for host in remote_hosts {
                desired_entries.extend(
                    self.gateway_fdb_entries(plan, endpoint, host).into_iter().chain(self.tunnel_entry(
                        plan,
                        endpoint,
                        ALL_GATEWAYS_MAC,
                        host,
                    )),
                );
            }
            desired_entries.insert(ForwardingEntry::Neighbor {
                device: self.bridge_index,
                ip: ALL_GATEWAYS_HOP,
                mac: ALL_GATEWAYS_MAC,
            });
        }
        let ports = [(self.vxlan_index, endpoint.local_address(self.definition.encrypted).port())].into();
        forwarding::synchronize(&mut self.links, &desired_entries, &ports)?;
        self.write_netd_table(plan)?;
        let policies_result = self.apply_policies(plan);
        rules?;
        self.set_up_uplink(environment.host_links, settings.snat_source)?;
        if self.definition.ipv6_subnet.is_some() {
            let (namespace_and_links, is_on) = ((&*self.namespace, &mut self.links), settings.has_outbound_ipv6);
            ipv6_gateway::set_up(namespace_and_links, environment.host_links, &self.definition, is_on)?;
        }
        self.ensure_netd(environment.config)?;
        policies_result?;
        self.is_synchronized = true;
        Ok(())
    }

    /// Applies the forwarding entries among `changes`. They come before all other changes, because a migrated guest
    /// waits for them, and they need no program to start.
    pub(crate) fn apply_forwarding(&mut self, plan: &HostPlan, endpoint: Endpoint, changes: &[&Change]) -> Result {
        let added = self.forwarding_entries(plan, endpoint, changed_entries(changes, true))?;
        let removed = self.forwarding_entries(plan, endpoint, changed_entries(changes, false))?;
        forwarding::apply(&mut self.links, &added, &removed)
    }

    /// Applies the filters and records among `changes`.
    pub(crate) fn apply_rule_and_record_changes(&mut self, plan: &HostPlan, changes: &[&Change]) -> Result {
        // A new NIC can have the MAC address of one that is being unplugged, and then shares set elements with it.
        let shared_mac_filters = changed_entries(changes, false).filter_map(|entry| match entry {
            Entry::SpoofFilter { mac, .. } => Some(plan.filters_of(self.definition.vni, *mac)),
            _ => None,
        });
        let added = changed_entries(changes, true).chain(shared_mac_filters.flatten());
        let is_routed = self.rules.as_ref().is_some_and(|settings| !settings.routed_subnets.is_empty());
        let delete_commands = rules::element_commands("delete", is_routed, changed_entries(changes, false));
        let commands = delete_commands + &rules::element_commands("add", is_routed, added);
        if !commands.is_empty() {
            self.is_intact();
            self.namespace.run(|| nft::load(&commands))?;
            self.monitor.take_changed();
        }
        if changes.iter().any(|change| matches!(change.entry, Entry::Policy { .. } | Entry::GroupMember { .. })) {
            self.apply_policies(plan)?;
        }
        let has_records = changes.iter().any(|change| matches!(change.entry, Entry::DnsRecord { .. }));
        if has_records { self.write_netd_table(plan) } else { Ok(()) }
    }

    pub(crate) fn apply_policies(&mut self, plan: &HostPlan) -> Result {
        let (network_number, gateway) = (self.definition.vni, Some(self.definition.gateway()));
        let scope = Scope { network_number, gateway, has_ipv6: self.definition.ipv6_subnet.is_some() };
        self.monitor.ignoring_own_changes(|| self.policies.apply(&self.namespace, &mut self.links, plan, scope))
    }

    pub(crate) fn parts(&self) -> NetworkHandles<'_> {
        let has_ipv6 = self.definition.ipv6_subnet.is_some();
        NetworkHandles { namespace: &self.namespace, monitor: &self.monitor, policies: &self.policies, has_ipv6 }
    }

    pub(crate) fn as_attached_network(&mut self) -> AttachedNetwork<'_> {
        AttachedNetwork { namespace: &self.namespace, links: &mut self.links, mtu: self.definition.mtu }
    }

    /// Whether the network matches the plan, and no other program has changed its rules.
    pub(crate) fn is_intact(&mut self) -> bool {
        if self.monitor.take_changed() {
            self.invalidate();
        }
        self.is_synchronized
    }

    /// Whether the namespace has had its rules, without which it would forward anything.
    pub(crate) fn has_rules(&self) -> bool {
        self.vxlan_index != 0
    }

    /// Discards what is known about the set elements, after changes of the plan that were not applied.
    pub(crate) fn invalidate(&mut self) {
        (self.is_synchronized, self.rules) = (false, None);
    }

    /// Loads the rules unless they are loaded with these settings and unchanged.
    pub(crate) fn load_rules(&mut self, plan: &HostPlan, settings: &rules::Settings) -> Result {
        if !self.monitor.take_changed() && self.rules.as_ref() == Some(settings) {
            return self.namespace.run(disable_bridge_netfilter);
        }
        self.rules = None;
        self.policies.invalidate();
        let elements =
            rules::element_commands("add", !settings.routed_subnets.is_empty(), plan.entries(self.definition.vni));
        self.namespace.run(|| {
            let load = |keep_flows| nft::load(&(rules::render_tables(settings, keep_flows) + &elements));
            load(true).or_else(|_| load(false))?;
            // A segment of a connection that began on another host must be invalid here. The rules load the module.
            set_sysctl("netfilter/nf_conntrack_tcp_loose", false)?;
            ports::delete_stale_guest_flows(&settings.port_forwards);
            disable_bridge_netfilter()
        })?;
        self.monitor.take_changed();
        self.rules = Some(settings.clone());
        Ok(())
    }

    pub(crate) fn ensure_netd(&mut self, config: &Config) -> Result {
        self.netd.ensure_running(&config.netd, &self.name, &self.namespace, self.definition.gateway())
    }

    /// Creates the tap of a NIC whose filter is loaded.
    pub(crate) fn attach(&mut self, plan: &HostPlan, mac: MacAddr, queues: u16) -> Result<Vec<OwnedFd>> {
        let name = tap::name(mac);
        let (descriptors, _) = self
            .namespace
            .run(|| tap::open_queues(&name, queues).with_operation(format!("create tap {name} with /dev/net/tun")))?;
        self.connect_tap(plan, mac).map(|()| descriptors)
    }

    /// Makes an existing tap, whose filter is loaded, a port of the bridge.
    pub(crate) fn connect_tap(&mut self, plan: &HostPlan, mac: MacAddr) -> Result {
        let device = self.links.index(&tap::name(mac))?;
        self.links.change(
            LinkUnspec::new_with_ifindex(device).mtu(self.definition.mtu.into()).controller(self.bridge_index),
        )?;
        self.links.change(LinkBridgePort::new(device).learning(false).flood(false))?;
        self.apply_policies(plan)?;
        self.links.change(LinkUnspec::new_with_ifindex(device).up())?;
        // The target of a migration gets this entry at the commit.
        if plan.contains(self.definition.vni, Entry::LocalGuest { mac }) {
            forwarding::apply(&mut self.links, &[ForwardingEntry::Port { device, mac }].into(), &BTreeSet::new())?;
        }
        Ok(())
    }

    pub(crate) fn ensure_synthetic_guest(
        &mut self,
        plan: &HostPlan,
        endpoint: Endpoint,
        addresses: GuestAddresses,
        peers: BTreeSet<HostId>,
    ) -> Result<&SyntheticGuest> {
        let settings = GuestSettings { addresses, mtu: self.definition.mtu, gateway: Some(self.definition.gateway()) };
        let peer_addresses =
            peers.iter().filter_map(|peer| GuestAddresses::for_host(plan.state(), self.definition.vni, *peer));
        SyntheticGuest::ensure(&mut self.synthetic_guest, &mut self.links, settings, peer_addresses)?;
        self.probe_peers = peers;
        let desired_entries = self.fdb_entries_for_probes(plan, endpoint);
        if desired_entries != self.probe_fdb_entries {
            [addresses.ip, addresses.deny_exempt_ip]
                .into_iter()
                .try_for_each(|ip| self.links.set_link_route(self.bridge_index, ip))?;
            forwarding::apply(&mut self.links, &desired_entries, &self.probe_fdb_entries)?;
            self.probe_fdb_entries = desired_entries;
        }
        self.synthetic_guest.as_ref().ok_or_else(|| Error::unavailable(&self.name, "it has no synthetic guest"))
    }

    fn fdb_entries_for_probes(&self, plan: &HostPlan, endpoint: Endpoint) -> BTreeSet<ForwardingEntry> {
        let Some(guest) = &self.synthetic_guest else { return BTreeSet::new() };
        let GuestAddresses { mac, ip, deny_exempt_ip } = guest.settings.addresses;
        let mut fdb_entries = BTreeSet::from([ip, deny_exempt_ip].map(|ip| ForwardingEntry::Neighbor {
            device: self.bridge_index,
            ip,
            mac,
        }));
        fdb_entries.insert(ForwardingEntry::Port { device: guest.port, mac });
        for peer in &self.probe_peers {
            let Some(GuestAddresses { mac, .. }) = GuestAddresses::for_host(plan.state(), self.definition.vni, *peer)
            else {
                continue;
            };
            fdb_entries.extend(
                self.tunnel_entry(plan, endpoint, mac, *peer)
                    .into_iter()
                    .chain([ForwardingEntry::Port { device: self.vxlan_index, mac }]),
            );
        }
        fdb_entries
    }

    pub(crate) fn remove(mut self, config: &Config) -> Result {
        self.netd.remove()?;
        remove(config, &namespace_path(config, &self.name, self.definition.vni), self.definition.vni)
    }

    fn write_netd_table(&self, plan: &HostPlan) -> Result {
        self.netd.write_table(&self.name, &self.definition, plan.state(), plan.entries(self.definition.vni))
    }

    fn set_up_bridge(&mut self) -> Result {
        let (settings, network) = (bridge_alias(&self.definition), &self.definition);
        let gateway_address_in = |subnet: Ipv4Net| Ipv4Net::new_assert(network.gateway(), subnet.prefix_len());
        if let Some(bridge) = self.links.find(BRIDGE)?
            && let Some(former_subnet) = outgrown_subnet(&bridge.alias, network)
        {
            // A link that loses its last address also loses its routes and neighbors.
            self.links.add_address(bridge.index, gateway_address_in(network.subnet))?;
            self.links.delete_address(bridge.index, gateway_address_in(former_subnet).into())?;
            self.links.set_alias(bridge.index, &settings)?;
        }
        if self.links.adopt_or_delete(BRIDGE, &settings)?.is_none() {
            self.namespace.run(|| reset_sysctls().and_then(|()| set_sysctl("ipv4/ip_forward", true)))?;
            let bridge = LinkBridge::new(BRIDGE).up().mcast_snooping(false).mtu(network.mtu.into());
            self.links.create("bridge", bridge.address(gateway_mac(0).octets().to_vec()).build())?;
            let index = self.links.index(BRIDGE)?;
            self.links.set_alias(index, &settings)?;
            // The `dup` rule refers to the bridge by its index.
            self.rules = None;
        }
        self.bridge_index = self.links.index(BRIDGE)?;
        // The bridge would answer the gateway's unicast probe for a shared address from the gateway's own cache.
        self.namespace.run(|| set_sysctl(&format!("ipv4/neigh/{BRIDGE}/ucast_solicit"), false))?;
        self.links.add_address(self.bridge_index, gateway_address_in(network.subnet))?;
        self.links.change(LinkUnspec::new_with_ifindex(self.bridge_index).up())?;
        // Without a route, `dup` would look up the neighbor of the packet's destination instead of this hop.
        [FORMER_GATEWAYS_HOP, ALL_GATEWAYS_HOP]
            .into_iter()
            .try_for_each(|hop| self.links.set_link_route(self.bridge_index, hop))
    }

    fn set_up_vxlan(&mut self, environment: &mut Environment<'_>) -> Result {
        let Network { vni, encrypted, mtu, .. } = self.definition;
        let local_address = environment.local_endpoint.local_address(encrypted);
        // The device is tied to the namespace of its socket, and disappears with it.
        let settings = format!("{local_address}, {}", if encrypted { "in WireGuard" } else { "unencrypted" });
        if self.links.adopt_or_delete(VXLAN, &settings)?.is_none() {
            let creating_links = if encrypted { &mut environment.underlay.links } else { &mut *environment.host_links };
            underlay::create_vxlan(creating_links, &self.namespace, VXLAN, vni, local_address)?;
            let device = self.links.index(VXLAN)?;
            self.links.change(LinkUnspec::new_with_ifindex(device).mtu(mtu.into()).controller(self.bridge_index))?;
            // The rules allow the hairpin only for guests that have left this host.
            self.links
                .change(LinkBridgePort::new(device).learning(false).flood(false).neigh_suppress(true).hairpin(true))?;
            self.links.set_alias(device, &settings)?;
        }
        self.vxlan_index = self.links.index(VXLAN)?;
        self.links.bring_up_tunnel(self.vxlan_index, local_address.port())
    }

    /// The host's end has the outbound address, so that the host responds to the LAN's ARP requests for it.
    fn set_up_uplink(&mut self, host: &mut Links, source: Option<Ipv4Addr>) -> Result {
        let Network { vni, nat, mtu, .. } = self.definition;
        let name = format!("{UPLINK_PREFIX}{vni}");
        if !nat {
            return host.delete(&name);
        }
        if self.links.find(UPLINK)?.is_none() {
            host.delete(&name)?;
            host.create("veth", LinkVeth::new(UPLINK, &name).setns_by_fd(self.namespace.descriptor()).build())?;
        }
        let [host_address, uplink_address] = transit_addresses(vni);
        let (device, source) = (host.index(&name)?, source.map(Ipv4Net::from));
        for (_, address, _) in host.addresses()?.into_iter().filter(|(index, ..)| *index == device) {
            if matches!(address, IpNet::V4(it) if it.addr() != host_address && Some(it) != source) {
                host.delete_address(device, address)?;
            }
        }
        source.map_or(Ok(()), |source| host.add_address(device, source))?;
        for (links, name, address) in [(host, name.as_str(), host_address), (&mut self.links, UPLINK, uplink_address)] {
            let device = links.index(name)?;
            links.add_address(device, Ipv4Net::new_assert(address, TRANSIT_LINK_PREFIX_LEN))?;
            links.change(LinkUnspec::new_with_ifindex(device).mtu(mtu.into()).up())?;
        }
        enable_uplink(vni)?;
        self.links.set_default_route(host_address)
    }

    /// The kernel entries for these plan entries. Hosts without an endpoint and taps that do not exist have none.
    fn forwarding_entries<'a>(
        &mut self,
        plan: &HostPlan,
        endpoint: Endpoint,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Result<BTreeSet<ForwardingEntry>> {
        let device = self.vxlan_index;
        // With a port forward, `synchronize` has added the gateways of all hosts.
        let has_all_gateways = plan.port_forwards(self.definition.vni).next().is_some();
        let mut fdb_entries = BTreeSet::new();
        for entry in entries {
            match *entry {
                Entry::Neighbor { ip, mac } => {
                    fdb_entries.insert(ForwardingEntry::Neighbor { device: self.bridge_index, ip, mac });
                }
                Entry::LocalGuest { mac } => {
                    fdb_entries.extend(
                        self.links.find(&tap::name(mac))?.map(|tap| ForwardingEntry::Port { device: tap.index, mac }),
                    );
                }
                Entry::RemoteGuest { mac, host } => fdb_entries.extend(
                    self.tunnel_entry(plan, endpoint, mac, host)
                        .into_iter()
                        .chain([ForwardingEntry::Port { device, mac }]),
                ),
                Entry::Flood { host } => fdb_entries.extend(self.tunnel_entry(plan, endpoint, MacAddr::zero(), host)),
                Entry::FormerGateway { host } => {
                    fdb_entries.extend(self.tunnel_entry(plan, endpoint, FORMER_GATEWAYS_MAC, host));
                    fdb_entries.extend(
                        self.gateway_fdb_entries(plan, endpoint, host).into_iter().filter(|_| !has_all_gateways),
                    );
                }
                Entry::Floating { ip, .. } => {
                    let port = self.links.find(&floating::port_name(ip))?;
                    fdb_entries
                        .extend(port.map(|port| ForwardingEntry::Port { device: port.index, mac: floating_mac(ip) }));
                }
                Entry::NetworkNeeded
                | Entry::PortForward { .. }
                | Entry::FloatingHeld { .. }
                | Entry::DnsRecord { .. }
                | Entry::SpoofFilter { .. }
                | Entry::DepartedGuest { .. }
                | Entry::Port { .. }
                | Entry::Policy { .. }
                | Entry::GroupMember { .. }
                | Entry::AdditionalRange { .. }
                | Entry::SharedRange { .. }
                | Entry::Isolated { .. }
                | Entry::Routing => {}
            }
        }
        Ok(fdb_entries)
    }

    fn tunnel_entry(&self, plan: &HostPlan, endpoint: Endpoint, mac: MacAddr, host: HostId) -> Option<ForwardingEntry> {
        let encrypted = self.definition.encrypted;
        let remote =
            underlay::remote_endpoint(plan.state(), host, encrypted).filter(|it| endpoint.can_reach(*it, encrypted))?;
        Some(ForwardingEntry::Tunnel { device: self.vxlan_index, mac, remote })
    }

    /// The entries with which local guests reach the gateway of another host.
    fn gateway_fdb_entries(&self, plan: &HostPlan, endpoint: Endpoint, host: HostId) -> Vec<ForwardingEntry> {
        let Some(mac) = plan.state().host_overlays.get(&host).map(|it| gateway_mac(it.index)) else {
            return Vec::new();
        };
        self.tunnel_entry(plan, endpoint, mac, host)
            .into_iter()
            .chain([ForwardingEntry::Port { device: self.vxlan_index, mac }])
            .collect()
    }
}

/// The addresses of a network's veth pair: that of the host, then that of the network's namespace.
pub(crate) fn transit_addresses(vni: u32) -> [Ipv4Addr; 2] {
    let first = TRANSIT_SUBNET.network().to_bits() + 2 * (vni % Network::TRANSIT_ADDRESS_PAIRS);
    [first, first + 1].map(Ipv4Addr::from_bits)
}

/// `sysctl --system` resets this flag if the host's configuration sets `ip_forward`.
pub(crate) fn enable_uplink(vni: u32) -> Result {
    let sysctl = format!("ipv4/conf/{UPLINK_PREFIX}{vni}/forwarding");
    if is_sysctl_enabled(&sysctl) { Ok(()) } else { set_sysctl(&sysctl, true) }
}

fn bridge_alias(network: &Network) -> String {
    format!("{}, MTU {}", network.subnet, network.mtu)
}

/// Whether a bridge with these [`bridge_alias`] can serve `network`. A new bridge would not have the guests' taps.
fn can_keep_bridge(settings: &str, network: &Network) -> bool {
    settings == bridge_alias(network) || outgrown_subnet(settings, network).is_some()
}

/// The subnet in these [`bridge_alias`], if `network` differs from them only by a shorter prefix.
fn outgrown_subnet(settings: &str, network: &Network) -> Option<Ipv4Net> {
    let subnet: Ipv4Net = settings.split_once(',')?.0.parse().ok()?;
    let has_grown = subnet.network() == network.subnet.network() && subnet.prefix_len() > network.subnet.prefix_len();
    (has_grown && settings == bridge_alias(&Network { subnet, ..network.clone() })).then_some(subnet)
}

fn changed_entries<'a>(changes: &'a [&Change], is_added: bool) -> impl Iterator<Item = &'a Entry> {
    changes.iter().filter(move |change| change.is_added == is_added).map(|change| &change.entry)
}

/// Removes the network that is pinned at `path`. Its devices are deleted first, because the tap of a stale guest keeps
/// the namespace alive.
pub(crate) fn remove(config: &Config, path: &Path, vni: u32) -> Result {
    NetdProcess::new(&config.netd_directory(), vni).remove()?;
    if let Some(namespace) = Namespace::open(path) {
        let mut links = namespace.run(Links::open)?;
        [VXLAN, UPLINK, BRIDGE].into_iter().try_for_each(|name| links.delete(name))?;
    }
    Namespace::remove(path)
}
