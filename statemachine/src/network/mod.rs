//! Guest networks: overlay and physical networks, the addresses of NICs, and what each host reports about them
//! (docs/design/networks.md).
//!
//! [`HostPlan`] maps the state to the entries that one host programs into its kernel, and [`DenyList`] has the
//! destinations that guests may not reach. [`HostNetworkConfig`] and [`NetworkRole`] are about the hosts' own traffic.

mod address_set;
mod addresses;
mod api_address;
mod bond;
mod deny_list;
mod dhcp;
mod explain;
mod filter_rule;
mod further_addresses;
mod health;
mod host_change;
mod host_config;
mod host_options;
mod inbound;
mod infrastructure;
mod lldp;
mod mac_pool;
mod overlay_options;
mod paths;
mod physical;
mod plan;
mod reserved_macs;
mod roles;
mod security_group;
mod server_address;
mod servers;

pub use address_set::AddressSet;
pub use addresses::{NicAddress, dns_names};
pub use api_address::{ApiAddress, ApiPhase};
pub use bond::{ArpValidate, BondHashPolicy, BondOptions, BondingMode, LacpRate, PrimaryReselect};
pub use deny_list::DenyList;
pub use dhcp::DhcpOptions;
pub use explain::{Endpoint, TrafficExplanation, TrafficStep, Verdict};
pub use filter_rule::{FilterRule, RuleAction};
pub use further_addresses::AdditionalAddresses;
pub use health::{HostOverlay, OverlayStatus};
pub use host_change::{ChangeOutcome, ChangeStep, HostNetworkChange, HostNetworkStatus, HostNetworking, PendingChange};
pub use host_config::{BondMode, HostInterface, HostNetworkConfig, InterfaceKind, StaticRoute};
pub use host_options::{ConfiguredRoute, HostNetworkOptions, HostOptionsRecord, InterfaceOptions, RouteMetric};
pub use inbound::{FloatingIp, FloatingRange, ForwardTarget, HostPort, floating_mac};
pub use infrastructure::Infrastructure;
pub use lldp::LldpNeighbor;
pub use mac_pool::{MacPool, MacRange};
pub use overlay_options::{AddressRange, OverlayOptions};
pub use paths::{NetworkPath, PathFailures, PathResult, PathStatus};
pub use physical::{NicFilter, NicProfile, PhysicalNetwork, ProfileOptions, VlanRange};
pub use plan::{Change, Entry, HostPlan};
pub(crate) use reserved_macs::{RESERVED_MACS, is_forbidden_mac, substitute_mac};
pub use roles::NetworkRole;
pub use security_group::{IpProtocol, PortRange, Rule, SecurityGroup, TrafficDirection};
pub(crate) use servers::ServerMap;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{DataCenterId, HostId};
use crate::state::State;

const GATEWAY_MAC_PREFIX: [u8; 2] = [0x0e, 0x71];
const DEFAULT_PREFIX_LEN: u8 = 20;
const ENCRYPTED_PORT_OFFSET: u16 = 1;
const PLAIN_PORT_OFFSET: u16 = 2;

/// A VXLAN overlay that spans the hosts of a data center. NICs refer to it by name, so it cannot be renamed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Network {
    pub data_center: DataCenterId,
    /// The VXLAN network identifier. Never reused, so a host with stale state cannot reach a later network.
    pub vni: u32,
    #[schema(value_type = String, example = "10.200.0.0/20")]
    pub subnet: Ipv4Net,
    pub mtu: u16,
    /// Whether guests have outbound access, with the address of their host.
    pub nat: bool,
    /// Whether the traffic between hosts goes through WireGuard.
    pub encrypted: bool,
    /// Destinations that guests may reach although they belong to the [`Infrastructure`].
    #[schema(value_type = Vec<String>)]
    pub allow: Vec<Ipv4Net>,
    /// A unique local /64, for traffic between guests.
    #[serde(default)]
    #[schema(value_type = Option<String>, example = "fd12:3456:789a:1::/64")]
    pub ipv6_subnet: Option<Ipv6Net>,
}

impl Network {
    /// The network that `quorate init` creates and `quorate vm create` uses.
    pub const DEFAULT: &str = "default";
    pub const MTUS: RangeInclusive<u16> = 576..=9000;
    /// The number of transit address pairs. Two networks never have VNIs that are equal modulo this number.
    pub const TRANSIT_ADDRESS_PAIRS: u32 = 8192;
    pub(crate) const MAX: usize = 1000;
    pub(crate) const MAX_ALLOWED_DESTINATIONS: usize = 64;
    pub(crate) const PREFIX_LENGTHS: RangeInclusive<u8> = 16..=29;

    /// The first address of the subnet, which every host has.
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.subnet.network().to_bits().saturating_add(1))
    }

    /// The IPv6 address of the NIC with this IPv4 address, which is its last 32 bits. So it has one holder too (N1).
    pub fn ipv6_address(&self, ip: Ipv4Addr) -> Option<Ipv6Addr> {
        Some(Ipv6Addr::from_bits(self.ipv6_subnet?.network().to_bits() | u128::from(ip.to_bits())))
    }

    /// The addresses that NICs can have, as numbers.
    pub(crate) fn pool(&self) -> RangeInclusive<u32> {
        self.gateway().to_bits().saturating_add(1)..=self.subnet.broadcast().to_bits().saturating_sub(1)
    }

    pub fn pool_size(&self) -> u32 {
        self.pool().end().saturating_add(1).saturating_sub(*self.pool().start())
    }

    /// The DNS domain of the network with this name. ICANN reserves `internal` for private use.
    pub fn dns_domain(name: &str) -> String {
        format!("{name}.internal")
    }
}

/// The MAC address of the gateway of the host with this [`HostOverlay::index`]. Guests see index 0 on every host.
pub fn gateway_mac(index: u16) -> MacAddr {
    let [high, low] = index.to_be_bytes();
    MacAddr(GATEWAY_MAC_PREFIX[0], GATEWAY_MAC_PREFIX[1], 0, 0, high, low)
}

pub fn overlaps(subnet: Ipv4Net, other: Ipv4Net) -> bool {
    subnet.contains(&other.network()) || other.contains(&subnet.network())
}

/// The overlay's UDP port on a host with this cluster port: the next for WireGuard, and the one after it for plain
/// VXLAN.
pub fn overlay_port(cluster_port: u16, encrypted: bool) -> u16 {
    let offset = if encrypted { ENCRYPTED_PORT_OFFSET } else { PLAIN_PORT_OFFSET };
    cluster_port.checked_add(offset).unwrap_or_else(|| cluster_port - offset - 1)
}

impl State {
    /// Where other hosts send the overlay traffic for `host`.
    pub fn overlay_address(&self, host: HostId, encrypted: bool) -> Option<SocketAddr> {
        let address: SocketAddr = self.hosts.get(&host)?.address.parse().ok()?;
        Some(SocketAddr::new(address.ip(), overlay_port(address.port(), encrypted)))
    }

    /// The IPv4 subnets that hosts are attached to, each with the name of its host.
    pub(crate) fn host_subnets(&self) -> impl Iterator<Item = (&str, Ipv4Net)> {
        self.hosts.iter().flat_map(|(id, host)| {
            let cluster_address = host.address.parse::<SocketAddr>().ok().map(|address| IpNet::from(address.ip()));
            let nics = self.host_inventories.get(id).into_iter().flat_map(|machine| &machine.nics);
            nics.flat_map(|nic| nic.addresses.iter().copied()).chain(cluster_address).filter_map(
                |address| match address {
                    IpNet::V4(address) => Some((host.name.as_str(), address)),
                    IpNet::V6(_) => None,
                },
            )
        })
    }

    /// A private /20 that overlaps no network, no subnet of a host and none of `routes`.
    pub fn free_subnet(&self, routes: &[Ipv4Net]) -> Option<Ipv4Net> {
        // Docker, Podman and Kubernetes, which guests often run, take their default subnets from other ranges.
        const RANGES: [&str; 5] =
            ["10.200.0.0/13", "10.208.0.0/12", "10.160.0.0/11", "172.16.0.0/16", "192.168.128.0/17"];
        let host_subnets = self.host_subnets().map(|(_, subnet)| subnet);
        let mut used_subnets: Vec<Ipv4Net> =
            self.networks.values().map(|network| network.subnet).chain(host_subnets).collect();
        used_subnets.extend(routes.iter().chain(self.floating_ranges.values().map(|range| &range.subnet)));
        let ranges = RANGES.iter().filter_map(|range| range.parse::<Ipv4Net>().ok()?.subnets(DEFAULT_PREFIX_LEN).ok());
        ranges.flatten().find(|subnet| used_subnets.iter().all(|other| !overlaps(*subnet, *other)))
    }
}
