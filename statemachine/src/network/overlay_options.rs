//! How an overlay network is connected to other networks and to the outside (ADR 80).

use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Network, overlaps};
use crate::ids::{HostId, ProjectId};
use crate::mutant::SiteMutant;
use crate::project::OwnedObject;
use crate::state::State;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct OverlayOptions {
    /// Guests reach the other networks with this router, without NAT.
    pub router: Option<String>,
    /// The source addresses of outbound IPv4 traffic, one for each host, in place of the hosts' own.
    pub outbound_addresses: Option<AddressRange>,
    /// Whether guests reach outside machines over IPv6, with the address of their host.
    pub outbound_ipv6: bool,
}

impl OverlayOptions {
    /// The networks of a router are connected in pairs, and DHCP announces a route for each.
    pub(crate) const MAX_ROUTED_NETWORKS: usize = 12;
    pub(crate) const MAX_OUTBOUND_ADDRESSES: u32 = 1024;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddressRange {
    #[schema(value_type = String, example = "192.0.2.200")]
    pub first: Ipv4Addr,
    #[schema(value_type = String, example = "192.0.2.215")]
    pub last: Ipv4Addr,
}

impl AddressRange {
    pub fn addresses(&self) -> RangeInclusive<Ipv4Addr> {
        self.first..=self.last
    }

    /// The address of the host with this [`super::HostOverlay::index`], which starts at 1.
    pub fn address_for_host_index(&self, index: u16) -> Option<Ipv4Addr> {
        self.addresses().nth(index.checked_sub(1)?.into())
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

impl State {
    pub fn overlay_options_of(&self, network: &Network) -> OverlayOptions {
        self.overlay_options.get(&network.vni).cloned().unwrap_or_default()
    }

    pub fn has_outbound_ipv6(&self, network: &Network) -> bool {
        let is_enabled = self.overlay_options.get(&network.vni).is_some_and(|it| it.outbound_ipv6);
        is_enabled && network.nat && network.ipv6_subnet.is_some()
    }

    /// The other overlays that the guests of an overlay reach through its router. A site restore can leave a router with
    /// networks that the rules would reject, and these are not connected.
    pub fn routed_peers(&self, name: &str) -> Vec<(&String, &Network)> {
        let Some(own_network) = self.networks.get(name) else { return Vec::new() };
        let is_connected = |(peer_name, network): &(&String, &Network)| {
            !overlaps(own_network.subnet, network.subnet)
                && (self.network_owner(peer_name) == self.network_owner(name)
                    || SiteMutant::RouterSpansProjects.is_on())
        };
        self.networks_on_router_of(own_network).filter(is_connected).collect()
    }

    /// Includes `network`, unless it has no router.
    pub(crate) fn networks_on_router_of(
        &self,
        network: &Network,
    ) -> impl Iterator<Item = (&String, &Network)> + use<'_> {
        let router_of = |network: &Network| self.overlay_options.get(&network.vni)?.router.as_ref();
        router_of(network)
            .into_iter()
            .flat_map(move |router| self.networks.iter().filter(move |(_, other)| router_of(other) == Some(router)))
    }

    pub(crate) fn network_owner(&self, name: &str) -> Option<ProjectId> {
        self.recorded_owner(&OwnedObject::network(name))
    }

    /// The source address of the network's outbound traffic on `host`, if it is not the host's own.
    pub fn outbound_address(&self, network: &Network, host: HostId) -> Option<Ipv4Addr> {
        let range = self.overlay_options.get(&network.vni)?.outbound_addresses?;
        range.address_for_host_index(self.host_overlays.get(&host)?.index)
    }

    pub(crate) fn outbound_ranges(&self) -> impl Iterator<Item = (&String, AddressRange)> {
        let range_of = |network: &Network| self.overlay_options.get(&network.vni)?.outbound_addresses;
        self.networks.iter().filter_map(move |(name, network)| Some((name, range_of(network)?)))
    }

    /// The name of a network that has `ip` among its outbound addresses.
    pub(crate) fn network_with_outbound_address(&self, ip: Ipv4Addr) -> Option<&String> {
        self.outbound_ranges().find(|(_, range)| range.addresses().contains(&ip)).map(|(name, _)| name)
    }
}
