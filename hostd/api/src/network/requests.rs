//! The requests that create and change networks.

use std::collections::BTreeMap;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use statemachine::command::{NetworkSettings, OverlayOptionsChange};
use statemachine::network::AddressRange;
use utoipa::ToSchema;

use crate::update::present;

/// `POST /v1/networks`. With `vlan`, `uplink` or `host_uplinks` the network is physical, and otherwise an overlay.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkCreate {
    /// Lowercase letters, digits and hyphens. It cannot be changed.
    pub name: String,
    /// Default: a private /20 that overlaps no route of the host that receives the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "10.200.0.0/20")]
    pub subnet: Option<Ipv4Net>,
    /// Default: the MTU of that host's cluster interface, less 110 (130 with IPv6), and less 4 more for a layer 2
    /// overlay; 1500 for a physical network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u16>,
    /// Whether guests have outbound access. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nat: Option<bool>,
    /// Whether the traffic between hosts goes through WireGuard. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// Ranges of hosts, and of servers that hosts use, that guests may reach.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>, example = json!(["192.0.2.20/32"]))]
    pub allow: Option<Vec<Ipv4Net>>,
    /// Whether guests also get IPv6 addresses, for traffic between them. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<bool>,
    /// The VLAN of a physical network; 0 for untagged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vlan: Option<u16>,
    /// The NIC, bond or bridge of a physical network. Empty, the default: the interface with each host's cluster address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uplink: Option<String>,
    /// The uplinks of single hosts, by host name or id. An empty value removes the host's entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_uplinks: BTreeMap<String, String>,
    /// Whether a host that lacks this physical network gets no guests at all. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<bool>,
    /// An overlay without addresses, DHCP, NAT and filter. Its only other settings are `mtu` and `encrypted`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub layer2: bool,
    /// Overlays with the same router name reach each other without NAT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub router: Option<String>,
    /// The source addresses of outbound traffic, one for each host. Default: the hosts' own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outbound_addresses: Option<AddressRange>,
    /// Whether guests have outbound IPv6 access. It needs `nat` and `ipv6`. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outbound_ipv6: Option<bool>,
}

impl NetworkCreate {
    pub fn new(name: String, settings: NetworkPatch) -> NetworkCreate {
        NetworkCreate {
            name,
            subnet: settings.subnet,
            mtu: settings.mtu,
            nat: settings.nat,
            encrypted: settings.encrypted,
            allow: settings.allow,
            ipv6: settings.ipv6,
            vlan: settings.vlan,
            uplink: settings.uplink,
            host_uplinks: settings.host_uplinks,
            required: settings.required,
            layer2: false,
            router: settings.router.flatten(),
            outbound_addresses: settings.outbound_addresses.flatten(),
            outbound_ipv6: settings.outbound_ipv6,
        }
    }

    /// The parts that [`NetworkCreate::new`] takes, which exclude `layer2`.
    pub fn into_parts(self) -> (String, NetworkPatch) {
        let settings = NetworkPatch {
            subnet: self.subnet,
            mtu: self.mtu,
            nat: self.nat,
            encrypted: self.encrypted,
            allow: self.allow,
            ipv6: self.ipv6,
            vlan: self.vlan,
            uplink: self.uplink,
            host_uplinks: self.host_uplinks,
            required: self.required,
            router: self.router.map(Some),
            outbound_addresses: self.outbound_addresses.map(Some),
            outbound_ipv6: self.outbound_ipv6,
        };
        (self.name, settings)
    }
}

/// `PATCH /v1/networks/{network}`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkPatch {
    /// Only while no address is assigned.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "10.200.0.0/20")]
    pub subnet: Option<Ipv4Net>,
    /// Only while no guest runs or is suspended on the network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nat: Option<bool>,
    /// Only while no guest runs or is suspended on the network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// Replaces the whole list.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>, example = json!(["192.0.2.20/32"]))]
    pub allow: Option<Vec<Ipv4Net>>,
    /// It can be switched off only while no guest runs or is suspended on the network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<bool>,
    /// The VLAN of a physical network; 0 for untagged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vlan: Option<u16>,
    /// The NIC, bond or bridge of a physical network. Empty, the default: the interface with each host's cluster address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uplink: Option<String>,
    /// The uplinks of single hosts, by host name or id. An empty value removes the host's entry.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub host_uplinks: BTreeMap<String, String>,
    /// Whether a host that lacks this physical network gets no guests at all. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required: Option<bool>,
    /// Overlays with the same router name reach each other without NAT. Null removes the network from its router.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub router: Option<Option<String>>,
    /// The source addresses of outbound traffic, one for each host. Null restores the hosts' own.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<AddressRange>)]
    pub outbound_addresses: Option<Option<AddressRange>>,
    /// Whether guests have outbound IPv6 access. It needs `nat` and `ipv6`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbound_ipv6: Option<bool>,
}

impl NetworkPatch {
    pub fn options(&self) -> OverlayOptionsChange {
        OverlayOptionsChange {
            router: self.router.clone(),
            outbound_addresses: self.outbound_addresses,
            outbound_ipv6: self.outbound_ipv6,
        }
    }

    pub fn has_overlay_settings(&self) -> bool {
        self.subnet.is_some() || self.allow.is_some() || [self.nat, self.encrypted, self.ipv6] != [None; 3]
    }

    pub fn has_physical_settings(&self) -> bool {
        self.has_segment() || self.required.is_some()
    }

    /// Whether it specifies a VLAN or an uplink.
    pub fn has_segment(&self) -> bool {
        self.vlan.is_some() || self.uplink.is_some() || !self.host_uplinks.is_empty()
    }
}

impl From<NetworkPatch> for NetworkSettings {
    fn from(NetworkPatch { subnet, mtu, nat, encrypted, allow, ipv6, .. }: NetworkPatch) -> NetworkSettings {
        NetworkSettings { subnet, mtu, nat, encrypted, allow, ipv6 }
    }
}
