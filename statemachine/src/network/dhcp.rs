//! The options that the DHCP server of an overlay network sends to its guests.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Network;
use crate::ids::VmId;
use crate::reasons;
use crate::state::{Nic, State};

/// Guests receive a change when they renew their lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DhcpOptions {
    /// In place of the gateway.
    #[schema(value_type = Vec<String>, example = json!(["10.200.0.10"]))]
    pub dns_servers: Vec<Ipv4Addr>,
    /// Searched before the network's own domain. The first is also the guests' domain name.
    pub search_domains: Vec<String>,
    #[schema(value_type = Vec<String>)]
    pub ntp_servers: Vec<Ipv4Addr>,
    /// Whether a NIC on this network can get its VM's default route. Default: true.
    pub default_route: bool,
    /// Destinations that guests reach through the gateway, also without the default route.
    #[schema(value_type = Vec<String>, example = json!(["192.0.2.0/24"]))]
    pub routes: Vec<Ipv4Net>,
    /// The TFTP server of a boot file that is not a URL.
    #[schema(value_type = Option<String>)]
    pub boot_server: Option<Ipv4Addr>,
    /// The file name or URL for network boot.
    pub boot_file: Option<String>,
    /// In place of `boot_file`, for guests with UEFI.
    pub uefi_boot_file: Option<String>,
}

impl Default for DhcpOptions {
    fn default() -> DhcpOptions {
        DhcpOptions {
            dns_servers: Vec::new(),
            search_domains: Vec::new(),
            ntp_servers: Vec::new(),
            default_route: true,
            routes: Vec::new(),
            boot_server: None,
            boot_file: None,
            uefi_boot_file: None,
        }
    }
}

impl DhcpOptions {
    /// Of each kind. The limits keep every option below 256 bytes, because many clients cannot join a split one.
    pub(crate) const MAX_SERVERS: usize = 4;
    pub(crate) const MAX_ROUTES: usize = 16;
    pub(crate) const MAX_SEARCH_BYTES: usize = 170;
    /// The `file` field of a DHCP message, without its terminating NUL.
    pub(crate) const MAX_BOOT_FILE_BYTES: usize = 127;
}

impl State {
    pub fn dhcp_options_of(&self, network: &Network) -> DhcpOptions {
        self.dhcp_options.get(&network.vni).cloned().unwrap_or_default()
    }

    /// The destinations for which DHCP announces the gateway: the configured ones and the routed networks.
    pub fn announced_routes(&self, name: &str) -> Vec<Ipv4Net> {
        let mut routes = self.networks.get(name).map(|it| self.dhcp_options_of(it).routes).unwrap_or_default();
        let peers = self.routed_peers(name).into_iter().map(|(_, network)| network.subnet);
        routes.extend(peers.filter(|subnet| !routes.contains(subnet)).collect::<Vec<_>>());
        routes
    }

    /// The one NIC of a VM that gets a default route from an overlay network: the first that can.
    pub fn default_route_nic(&self, vm: VmId) -> Option<&Nic> {
        let offers_route =
            |network: &Network| network.nat && self.dhcp_options.get(&network.vni).is_none_or(|it| it.default_route);
        let mut nics = self.current_addresses(vm).map(|(nic, _)| nic);
        nics.find(|nic| self.networks.get(&nic.network).is_some_and(offers_route))
    }

    /// Why a guest that configures itself by DHCP does not respond to `client` through a NIC with NAT. An unknown
    /// client may be in any route.
    pub fn missing_route_reason(&self, vm: VmId, nic: &str, client: Option<IpAddr>) -> Option<String> {
        let (_, address) = self.current_addresses(vm).find(|(other, _)| other.id == nic)?;
        let routes = self.dhcp_options_of(self.networks.get(&address.network).filter(|it| it.nat)?).routes;
        let is_routed = routes.into_iter().any(|route| client.is_none_or(|ip| IpNet::from(route).contains(&ip)));
        let is_default = self.default_route_nic(vm).is_some_and(|default| default.id == nic);
        (!is_routed && !is_default).then(|| reasons::nic_without_default_route(&nic))
    }
}
