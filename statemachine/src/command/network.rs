//! The payloads of network commands.

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::ids::HostId;
use crate::network::{NicFilter, VlanRange};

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
