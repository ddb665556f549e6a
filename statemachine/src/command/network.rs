//! The payloads of network commands.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::ids::HostId;
use crate::network::{AddressRange, NicFilter, VlanRange};

/// The settings of a [`crate::network::Network`]. `None` leaves a field unchanged. A new network requires the subnet
/// and the MTU, and has NAT and encryption by default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NetworkSettings {
    pub subnet: Option<Ipv4Net>,
    pub mtu: Option<u16>,
    pub nat: Option<bool>,
    pub encrypted: Option<bool>,
    /// Replaces the whole list.
    pub allow: Option<Vec<Ipv4Net>>,
    pub ipv6: Option<bool>,
}

/// The settings of a [`crate::network::PhysicalNetwork`]. `None` leaves a field unchanged, or at its default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PhysicalSettings {
    /// Empty: the interface with each host's cluster address.
    pub uplink: Option<String>,
    /// An empty name removes the host's entry. Hosts that are not listed keep theirs.
    pub host_uplinks: Vec<(HostId, String)>,
    /// 0: untagged.
    pub vlan: Option<u16>,
    pub mtu: Option<u16>,
    pub required: Option<bool>,
}

/// The settings of a [`crate::network::NicProfile`]. `None` leaves a field unchanged, or at its default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProfileSettings {
    pub filter: Option<NicFilter>,
    /// Replaces the whole list.
    pub trunk: Option<Vec<VlanRange>>,
}

/// A change to [`crate::network::OverlayOptions`]. `None` leaves a field unchanged, and `Some(None)` clears it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OverlayOptionsChange {
    pub router: Option<Option<String>>,
    pub outbound_addresses: Option<Option<AddressRange>>,
    pub outbound_ipv6: Option<bool>,
}

/// A change to [`crate::network::ProfileOptions`]. `None` leaves a field unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProfileOptionsChange {
    pub address_filter: Option<bool>,
    pub isolated: Option<bool>,
}

/// The network that a NIC moves to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NicDestination {
    pub network: String,
    /// On a physical network. `None`: the default profile.
    pub profile: Option<String>,
    /// On an overlay. `None`: a free address.
    pub ip: Option<Ipv4Addr>,
}
