//! The data that hostd gives to the server, as a JSON file that it replaces atomically.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};

/// Everything that the server knows about its network. Unknown keys are ignored, because the server may be older than
/// hostd for a moment during an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The DNS domain in lowercase, without a trailing dot: `default.internal`.
    pub domain: String,
    pub subnet: Ipv4Net,
    /// The address of the DHCP server, the name server and the router.
    pub gateway: Ipv4Addr,
    pub mtu: u16,
    /// Whether guests have outbound access. Without it they get no default route, and no DNS query is forwarded.
    pub has_nat: bool,
    pub records: Vec<Record>,
}

/// The address of one NIC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub mac: MacAddr,
    pub ip: Ipv4Addr,
    /// The VM's name relative to the domain, in lowercase. It may contain dots. Several NICs of a VM share it.
    pub name: Option<String>,
}
