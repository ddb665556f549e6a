//! The interfaces of a host whose network Quorate manages, and the rules for a valid set of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::reasons;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{HostNetworkOptions, PhysicalNetwork};

const POINT_TO_POINT_PREFIX_LEN: u8 = 31;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostNetworkConfig {
    /// By name. A NIC that only carries other interfaces needs no entry. Empty: Quorate manages no interface.
    pub interfaces: BTreeMap<String, HostInterface>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HostInterface {
    pub kind: InterfaceKind,
    /// Default: 1500, or more if an interface on top of this one needs it.
    pub mtu: Option<u16>,
    #[schema(value_type = Vec<String>, example = json!(["192.0.2.11/24"]))]
    pub addresses: Vec<IpNet>,
    /// Whether it requests an IPv4 address by DHCP.
    pub dhcp: bool,
    /// Whether it accepts IPv6 router advertisements.
    pub autoconf: bool,
    /// The default gateways. Several in one address family need different metrics.
    #[schema(value_type = Vec<String>)]
    pub gateways: Vec<IpAddr>,
    pub routes: Vec<StaticRoute>,
    /// Name servers, for hosts with systemd-resolved. Other hosts keep their `/etc/resolv.conf`.
    #[schema(value_type = Vec<String>)]
    pub dns: Vec<IpAddr>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum InterfaceKind {
    #[default]
    Nic,
    /// It has the MAC address of its first member.
    Bond {
        mode: BondMode,
        members: Vec<String>,
    },
    /// A second port would form a loop, because the bridge has no spanning tree.
    Bridge {
        port: String,
    },
    Vlan {
        parent: String,
        id: u16,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum BondMode {
    #[serde(rename = "active-backup")]
    ActiveBackup,
    #[serde(rename = "802.3ad")]
    Lacp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StaticRoute {
    #[schema(value_type = String, example = "198.51.100.0/24")]
    pub to: IpNet,
    #[schema(value_type = String, example = "192.0.2.254")]
    pub via: IpAddr,
}

impl BondMode {
    /// The kernel's name.
    pub fn as_str(self) -> &'static str {
        match self {
            BondMode::ActiveBackup => "active-backup",
            BondMode::Lacp => "802.3ad",
        }
    }
}

impl InterfaceKind {
    /// The interfaces directly below this one.
    pub fn lower_interfaces(&self) -> &[String] {
        match self {
            InterfaceKind::Nic => &[],
            InterfaceKind::Bond { members, .. } => members,
            InterfaceKind::Bridge { port: name } | InterfaceKind::Vlan { parent: name, .. } => {
                std::slice::from_ref(name)
            }
        }
    }
}

impl HostInterface {
    pub fn has_addresses(&self) -> bool {
        !self.addresses.is_empty() || self.dhcp || self.autoconf
    }

    /// The gateways of all its routes.
    pub fn next_hops(&self) -> impl Iterator<Item = IpAddr> {
        self.gateways.iter().copied().chain(self.routes.iter().map(|route| route.via))
    }
}

impl HostNetworkConfig {
    const MAX_INTERFACES: usize = 32;
    /// Of each list of an interface.
    const MAX_ENTRIES: usize = 16;
    /// IPv6 needs 1280, and so does QUIC between the hosts.
    const MTUS: RangeInclusive<u16> = 1280..=PhysicalNetwork::MAX_MTU;

    /// The defined interfaces, and the NICs below them.
    pub fn names(&self) -> BTreeSet<&String> {
        self.interfaces.iter().flat_map(|(name, it)| it.kind.lower_interfaces().iter().chain([name])).collect()
    }

    pub fn kind(&self, name: &str) -> &InterfaceKind {
        self.interfaces.get(name).map_or(&InterfaceKind::Nic, |interface| &interface.kind)
    }

    /// The interfaces directly on top of this one.
    pub fn upper_interfaces<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a InterfaceKind)> {
        let interfaces = self.interfaces.iter().map(|(upper, interface)| (upper, &interface.kind));
        interfaces.filter(move |(_, kind)| kind.lower_interfaces().iter().any(|lower| lower == name))
    }

    /// The bond or bridge that has this member or port.
    pub fn controller<'a>(&'a self, name: &'a str) -> Option<(&'a String, &'a InterfaceKind)> {
        self.upper_interfaces(name).find(|(_, kind)| !matches!(kind, InterfaceKind::Vlan { .. }))
    }

    /// The effective MTU of an interface of a valid configuration.
    pub fn mtu(&self, name: &str) -> u16 {
        match self.controller(name) {
            Some((bond, InterfaceKind::Bond { .. })) => self.mtu(bond),
            _ => self.interfaces.get(name).and_then(|interface| interface.mtu).unwrap_or_else(|| {
                self.upper_interfaces(name)
                    .map(|(upper, _)| self.mtu(upper))
                    .fold(PhysicalNetwork::DEFAULT_MTU, u16::max)
            }),
        }
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpNet> {
        self.interfaces.values().flat_map(|interface| interface.addresses.iter().copied())
    }

    /// Checks the sizes, which bounds the work of all other checks.
    pub(crate) fn check_size(&self, options: &HostNetworkOptions) -> Result<(), String> {
        let sizes = |it: &HostInterface| {
            [it.kind.lower_interfaces().len(), it.addresses.len(), it.gateways.len(), it.routes.len(), it.dns.len()]
        };
        let option_sizes =
            options.interfaces.values().flat_map(|it| [it.route_metrics.len(), it.bond.arp_ip_target.len()]);
        let longest = self.interfaces.values().flat_map(sizes).chain(option_sizes).max().unwrap_or(0);
        match self.interfaces.len().max(options.interfaces.len()) <= Self::MAX_INTERFACES
            && longest <= Self::MAX_ENTRIES
        {
            true => Ok(()),
            false => Err(reasons::host_network_too_large(&Self::MAX_INTERFACES, &Self::MAX_ENTRIES)),
        }
    }

    pub(crate) fn check(&self, options: &HostNetworkOptions) -> Result<(), String> {
        if let Some(name) = options.interfaces.keys().find(|name| !self.interfaces.contains_key(*name)) {
            return Err(reasons::on_interface(&name, &reasons::OPTIONS_WITHOUT_DEFINITION));
        }
        // `mtu` recurses, so all layers are checked first.
        for check in [Self::check_layers, Self::check_mtu, Self::check_addresses] {
            for (name, interface) in &self.interfaces {
                check(self, name, interface).map_err(|why| reasons::on_interface(&name, &why))?;
            }
        }
        self.interfaces.iter().try_for_each(|(name, interface)| {
            let checked = Self::check_routes(interface, options.for_interface(name).onlink)
                .and_then(|()| options.check(self, name));
            checked.map_err(|why| reasons::on_interface(&name, &why))
        })
    }

    fn check_layers(&self, name: &str, interface: &HostInterface) -> Result<(), String> {
        use InterfaceKind::{Bond, Bridge, Vlan};
        let check_no_other_user = |lower: &str, is_conflict: &dyn Fn(&InterfaceKind) -> bool| {
            let other = self.upper_interfaces(lower).find(|(other, kind)| *other != name && is_conflict(kind));
            other.map_or(Ok(()), |(other, _)| Err(reasons::interface_in_use(&other, &lower)))
        };
        match &interface.kind {
            InterfaceKind::Nic => Ok(()),
            Bond { members, .. } if members.is_empty() => Err(reasons::BOND_EMPTY.to_owned()),
            Bond { members, .. } if members.iter().collect::<BTreeSet<_>>().len() < members.len() => {
                Err(reasons::BOND_MEMBER_TWICE.to_owned())
            }
            Bond { members, .. } => members.iter().try_for_each(|member| match self.interfaces.contains_key(member) {
                true => Err(reasons::bond_member_defined(&member)),
                false => check_no_other_user(member, &|_| true),
            }),
            Bridge { port } => {
                let base = if let Vlan { parent, .. } = self.kind(port) { parent } else { port };
                if matches!(self.kind(base), Bridge { .. }) {
                    return Err(reasons::bridge_on_bridge(&base));
                }
                if self.interfaces.get(port).is_some_and(HostInterface::has_addresses) {
                    return Err(reasons::bridge_port_has_addresses(&port, &name));
                }
                check_no_other_user(port, &|kind| !matches!(kind, Vlan { .. }))
            }
            Vlan { id, .. } if !PhysicalNetwork::VLANS.contains(id) => Err(reasons::vlan_out_of_range(&id)),
            Vlan { parent, .. } if matches!(self.kind(parent), Vlan { .. }) => Err(reasons::vlan_on_vlan(&parent)),
            Vlan { parent, id } => {
                // The kernel gives a VLAN's frames to a VLAN interface on the port, so the bridge would get none.
                let is_same_vlan = |(other, kind): (&String, &InterfaceKind)| {
                    other != name && matches!(kind, Vlan { id: same, .. } if same == id)
                };
                let port = if let Bridge { port } = self.kind(parent) { Some(port) } else { None };
                match port.into_iter().chain([parent]).find(|lower| self.upper_interfaces(lower).any(is_same_vlan)) {
                    Some(lower) => Err(reasons::vlan_interface_duplicate(&lower, &id)),
                    None => Ok(()),
                }
            }
        }
    }

    fn check_mtu(&self, name: &str, _: &HostInterface) -> Result<(), String> {
        let mtu = self.mtu(name);
        if !Self::MTUS.contains(&mtu) {
            return Err(reasons::mtu_out_of_range(&mtu, &Self::MTUS.start(), &Self::MTUS.end()));
        }
        match self.upper_interfaces(name).find(|(upper, _)| self.mtu(upper) > mtu) {
            Some((upper, _)) => Err(reasons::mtu_below_upper_interface(&mtu, &self.mtu(upper), &upper)),
            None => Ok(()),
        }
    }

    fn check_addresses(&self, name: &str, interface: &HostInterface) -> Result<(), String> {
        for address in &interface.addresses {
            let ip = address.addr();
            let is_network_or_broadcast = address.prefix_len() < POINT_TO_POINT_PREFIX_LEN
                && (ip == address.network() || ip == address.broadcast());
            if !is_unicast(ip)
                || is_link_local(ip)
                || address.prefix_len() == 0
                || ip.is_ipv4() && is_network_or_broadcast
            {
                return Err(reasons::interface_address_invalid(&address));
            }
            if self.addresses().filter(|other| other.addr() == ip).count() > 1 {
                return Err(reasons::listed_twice(&ip));
            }
            let has_same_subnet =
                |it: &HostInterface| it.addresses.iter().any(|other| other.trunc() == address.trunc());
            if let Some((other, _)) = self.interfaces.iter().find(|(other, it)| *other != name && has_same_subnet(it)) {
                return Err(reasons::subnet_on_two_interfaces(&other, &address.trunc()));
            }
        }
        match interface.dns.iter().find(|server| !is_unicast(**server) && !server.is_loopback()) {
            Some(server) => Err(reasons::name_server_invalid(&server)),
            None => Ok(()),
        }
    }

    fn check_routes(interface: &HostInterface, onlink: bool) -> Result<(), String> {
        for hop in interface.next_hops() {
            let local_address =
                || interface.addresses.iter().filter(|local_address| local_address.addr().is_ipv4() == hop.is_ipv4());
            let is_on_link = local_address().any(|local_address| onlink || local_address.contains(&hop))
                || if hop.is_ipv4() {
                    interface.dhcp
                } else {
                    interface.autoconf || is_link_local(hop) && local_address().count() > 0
                };
            if !is_on_link || !is_unicast(hop) || local_address().any(|local_address| local_address.addr() == hop) {
                return Err(reasons::gateway_invalid(&hop));
            }
        }
        interface.routes.iter().try_for_each(|StaticRoute { to, via }| match to {
            _ if to.addr().is_ipv4() != via.is_ipv4() => Err(reasons::route_families_differ(&to, &via)),
            _ if to.prefix_len() == 0 => Err(reasons::route_is_default(&to, &via)),
            _ if to.trunc() != *to => Err(reasons::route_has_host_bits(&to, &to.trunc())),
            _ => Ok(()),
        })
    }
}

pub(super) fn is_unicast(ip: IpAddr) -> bool {
    !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip == IpAddr::from([255; 4]))
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}
