//! The payloads of network commands.

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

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
}
