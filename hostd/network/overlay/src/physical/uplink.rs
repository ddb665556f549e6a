//! Connects the bridge of a physical network to an interface of the host, without changing that interface.
//!
//! | interface | untagged | VLAN |
//! |---|---|---|
//! | NIC or bond | impossible | an 802.1Q device on it |
//! | bridge | a veth pair to it | an 802.1Q device on a veth pair to it |

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVeth};
use rtnetlink::{LinkUnspec, LinkVeth, LinkVlan};
use statemachine::HostId;
use statemachine::network::{PhysicalNetwork, VlanRange};

use crate::error::{Error, Result};
use crate::host::interface_with_address;
use crate::links::{Link, Links};
use crate::namespace::{Namespace, set_sysctl};
use crate::rules::UPLINK;

/// The network's end of the veth pair, if the 802.1Q device is on it.
pub(super) const TRUNK: &str = "qtrunk";
/// The host's end of the veth pair is named this plus the network's number.
const PORT_PREFIX: &str = "qlan";

pub(super) struct Settings<'a> {
    network: &'a PhysicalNetwork,
    /// `None`: the interface with `cluster_address`.
    name: Option<&'a str>,
    cluster_address: IpAddr,
    host: HostId,
}

impl<'a> Settings<'a> {
    pub(super) fn new(network: &'a PhysicalNetwork, host: HostId, cluster_address: IpAddr) -> Settings<'a> {
        Settings { network, name: network.uplink_of(host), cluster_address, host }
    }

    /// Deletes the devices of another VLAN or another uplink.
    pub(super) fn remove_outdated(&self, segment_links: &mut Links) -> Result {
        match segment_links.find(UPLINK)?.is_some_and(|link| !link.alias.starts_with(&self.label())) {
            true => disconnect(segment_links),
            false => Ok(()),
        }
    }

    /// The start of the alias of a device that was created with these settings.
    fn label(&self) -> String {
        format!("VLAN {} of {};", self.network.vlan.unwrap_or(0), self.name.unwrap_or("the cluster interface"))
    }
}

/// An interface of the host that can carry the network.
pub(super) struct Uplink<'a> {
    settings: Settings<'a>,
    link: Link,
    /// The MTU of the veth pair, if the interface is a bridge.
    port_mtu: u32,
    pub(super) has_link: bool,
}

impl<'a> Uplink<'a> {
    pub(super) fn find(host: &mut Links, bridges: &mut BridgePorts, settings: Settings<'a>) -> Result<Uplink<'a>> {
        let PhysicalNetwork { vlan, mtu, .. } = *settings.network;
        let reject = |why: String| Err(Error::NotReady(why));
        let name = settings.name.map(str::to_owned).or_else(|| interface_with_address(settings.cluster_address));
        let Some(name) = name else {
            return reject(format!("no interface has the cluster address {}; set --uplink", settings.cluster_address));
        };
        let Some(mut link) = host.find(&name)? else {
            return reject(format!("there is no interface {name}; name this host's with --uplink HOST=INTERFACE"));
        };
        // A cluster address in a VLAN is on the trunk that carries the other VLANs too.
        if let Some(parent) = link.parent.filter(|_| link.kind == Some(InfoKind::Vlan) && settings.name.is_none()) {
            link = host.find_index(parent)?.unwrap_or(link);
        }
        let (name, is_bridge) = (&link.name, link.is_bridge());
        if let Some(controller) = link.controller.map(|index| host.find_index(index)).transpose()?.flatten()
            && controller.kind != Some(InfoKind::Vrf)
        {
            return reject(format!("{name} is a port of {0}; use {0} as the uplink", controller.name));
        }
        if link.kind == Some(InfoKind::Vlan) {
            return reject(format!("{name} is a VLAN interface; use its parent as the uplink, and set --vlan"));
        }
        if !link.is_ethernet {
            return reject(format!("{name} is not an Ethernet interface; set --uplink to a NIC, a bond or a bridge"));
        }
        if vlan.is_none() && !is_bridge {
            return reject(format!(
                "an untagged network needs a bridge, and {name} is none; put {name} into a bridge and use that as the \
                 uplink, or set --vlan"
            ));
        }
        if !link.is_up {
            return reject(format!("{name} is down; bring it up in the host's network configuration"));
        }
        let name = name.clone();
        // A bridge takes the lowest MTU of its ports, so its port must follow the others up and never be below it.
        let bridge_ports: &[Link] = if is_bridge { bridges.host_ports(host, &link) } else { &[] };
        let port_mtu = bridge_ports.iter().map(|port| port.mtu).min().unwrap_or(0).max(link.mtu);
        if let Some(port) = host.find(&port_name(settings.network))?.filter(|port| is_bridge && port.mtu != port_mtu) {
            host.change(LinkUnspec::new_with_ifindex(port.index).mtu(port_mtu))?;
            link = host.find_index(link.index)?.unwrap_or(link);
        }
        if link.mtu < mtu.into() {
            return reject(format!("{name} has the MTU {}; raise it to {mtu}, or lower the network's", link.mtu));
        }
        // A bridge has a carrier while any port has one, including that of a guest.
        let has_link = if is_bridge {
            bridge_ports.is_empty() || bridge_ports.iter().any(|it| it.has_carrier)
        } else {
            link.has_carrier
        };
        Ok(Uplink { settings, link, port_mtu, has_link })
    }

    /// Makes [`UPLINK`] a port of the network's `bridge`.
    pub(super) fn connect(
        &self,
        host: &mut Links,
        namespace: &Namespace,
        segment_links: &mut Links,
        bridge: u32,
    ) -> Result {
        let PhysicalNetwork { vlan, mtu, .. } = *self.settings.network;
        // A network manager that recreates an interface gives it a new index.
        let label = format!("{} interface {}", self.settings.label(), self.link.index);
        let port = port_name(self.settings.network);
        if segment_links.find(UPLINK)?.is_none_or(|link| link.alias != label) {
            disconnect(segment_links)?;
            self.create(host, namespace, segment_links, &port)?;
            let index = segment_links.index(UPLINK)?;
            segment_links.set_alias(index, &label)?;
        }
        if self.link.is_bridge() {
            self.join_bridge(host, &port)?;
            if vlan.is_some() {
                segment_links.ensure_up(TRUNK, self.port_mtu, None)?;
            }
        }
        segment_links.ensure_up(UPLINK, mtu.into(), Some(bridge)).map(drop)
    }

    fn create(&self, host: &mut Links, namespace: &Namespace, segment_links: &mut Links, port: &str) -> Result {
        let Settings { network, host: id, .. } = self.settings;
        if self.link.is_bridge() {
            host.delete(port)?;
            let segment_end = if network.vlan.is_some() { TRUNK } else { UPLINK };
            // A bridge takes the lowest MAC address of its ports, and must keep that of the host's NIC. udev replaces
            // an address that is not set at the creation.
            let ([.., d], [_, a, b, c]) = (id.0.to_be_bytes(), network.vni.to_be_bytes());
            let peer = LinkUnspec::new_with_name(port).address(vec![0xfe, 0xff, a, b, c, d]).mtu(self.port_mtu).build();
            let pair = LinkVeth::new(segment_end, port).set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]));
            host.create("veth", pair.setns_by_fd(namespace.descriptor()).build())?;
            set_sysctl(&format!("ipv6/conf/{port}/disable_ipv6"), true)?;
        }
        let Some(vlan) = network.vlan else { return Ok(()) };
        let result = if self.link.is_bridge() {
            let trunk = segment_links.index(TRUNK)?;
            segment_links.create("8021q", LinkVlan::new(UPLINK, trunk, vlan).build())
        } else {
            host.create(
                "8021q",
                LinkVlan::new(UPLINK, self.link.index, vlan).setns_by_fd(namespace.descriptor()).build(),
            )
        };
        match result {
            Err(Error::System { source, .. }) if source.raw_os_error() == Some(libc::EEXIST) => {
                Err(Error::NotReady(format!(
                    "VLAN {vlan} of {} already has an interface; if that is in a bridge, use the bridge as the uplink of \
                     an untagged network",
                    self.link.name
                )))
            }
            result => result,
        }
    }

    /// The port never leaves the bridge for a change of its VLANs, because a spanning tree would then block it for half a
    /// minute. Its alias records the VLANs, and is set last.
    fn join_bridge(&self, host: &mut Links, port: &str) -> Result {
        let (network, bridge) = (self.settings.network, &self.link);
        let trunks = network.profiles.values().flat_map(|profile| &profile.trunk).flat_map(|it| it.first..=it.last);
        // The bridge's default VLAN stays the untagged one of an untagged network.
        let untagged_vlan = network.vlan.is_none().then_some(bridge.default_vlan);
        let tagged_vlans =
            trunks.chain(network.vlan).filter(|vlan| bridge.filters_vlans && Some(*vlan) != untagged_vlan);
        let tagged_vlans: BTreeSet<u16> = tagged_vlans.collect();
        let label = format!(
            "quorate {:08x}",
            crc32c::crc32c(format!("{:?}", vlan_ranges(tagged_vlans.iter().copied())).as_bytes())
        );
        let is_current = host.find(port)?.is_some_and(|it| it.alias == label && it.controller == Some(bridge.index));
        let index = host.ensure_up(port, self.port_mtu, Some(bridge.index))?;
        if is_current {
            return Ok(());
        }
        let unused_vlans =
            PhysicalNetwork::VLANS.filter(|vlan| !tagged_vlans.contains(vlan) && Some(*vlan) != untagged_vlan);
        if bridge.filters_vlans {
            vlan_ranges(unused_vlans).into_iter().try_for_each(|range| host.delete_vlans(index, range))?;
            vlan_ranges(tagged_vlans.into_iter()).into_iter().try_for_each(|range| host.add_vlans(index, range))?;
        }
        host.set_alias(index, &label)
    }
}

/// Joins ascending VLANs into ranges.
fn vlan_ranges(vlans: impl Iterator<Item = u16>) -> Vec<VlanRange> {
    let mut ranges: Vec<VlanRange> = Vec::new();
    for vlan in vlans {
        match ranges.last_mut().filter(|range| range.last + 1 == vlan) {
            Some(range) => range.last = vlan,
            None => ranges.push(VlanRange { first: vlan, last: vlan }),
        }
    }
    ranges
}

fn port_name(network: &PhysicalNetwork) -> String {
    format!("{PORT_PREFIX}{}", network.vni)
}

/// Lists the ports of each bridge once for all networks on it, because each network is also one of those ports.
#[derive(Default)]
pub(super) struct BridgePorts {
    by_bridge: BTreeMap<u32, Vec<Link>>,
}

impl BridgePorts {
    /// The ports that lead neither to guests nor to networks.
    fn host_ports(&mut self, host: &mut Links, bridge: &Link) -> &[Link] {
        self.by_bridge.entry(bridge.index).or_insert_with(|| {
            let mut ports = host.ports(bridge.index).unwrap_or_default();
            ports.retain(|port| port.kind != Some(InfoKind::Tun) && !port.name.starts_with(PORT_PREFIX));
            ports
        })
    }
}

/// A check would blame the switch for the frames that the host's own bridge drops.
pub(super) fn check_forwarding(network: &PhysicalNetwork) -> Result {
    match Links::open()?.find(&port_name(network))?.filter(|port| port.is_blocked_by_stp) {
        None => Ok(()),
        Some(Link { name, .. }) => Err(Error::NotReady(format!(
            "the spanning tree of its bridge still blocks the new port {name}; check again in 30 seconds"
        ))),
    }
}

/// The name of the bridge that is the network's uplink, and the indexes of its ports that have a link to the LAN.
pub(crate) fn host_bridge(network: &PhysicalNetwork) -> Result<Option<(String, BTreeSet<u32>)>> {
    let mut host = Links::open()?;
    let Some(index) = host.find(&port_name(network))?.and_then(|port| port.controller) else { return Ok(None) };
    Ok(host.find_index(index)?.map(|bridge| {
        let mut bridges = BridgePorts::default();
        let ports = bridges.host_ports(&mut host, &bridge).iter().filter(|port| port.has_carrier);
        (bridge.name, ports.map(|port| port.index).collect())
    }))
}

fn disconnect(segment_links: &mut Links) -> Result {
    segment_links.delete(UPLINK).and_then(|()| segment_links.delete(TRUNK))
}

/// The MTU of a bridge of this host.
pub fn bridge_mtu(name: &str) -> Result<u16> {
    let bridge = Links::open()?.find(name)?.filter(Link::is_bridge);
    let why =
        || format!("this host has no bridge {name}; check the name, or run the command on a host that has the bridge");
    Ok(bridge.ok_or_else(|| Error::NotReady(why()))?.mtu.min(PhysicalNetwork::MAX_MTU.into()) as u16)
}
