//! The data that hostd gives to the server, as a JSON file that it replaces atomically.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::{Ipv4Net, Ipv6Net};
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
    /// A unique local /64, or `None` if the network has no IPv6. A record's IPv6 address is the network address with
    /// the record's IPv4 address as its last 32 bits.
    #[serde(default)]
    pub ipv6_subnet: Option<Ipv6Net>,
    /// The source of IPv6 frames. The DHCPv6 server identifier derives from it, so it must be the same on all hosts.
    #[serde(default)]
    pub gateway_mac: MacAddr,
    pub mtu: u16,
    /// Whether guests have outbound access. Without it they get no default route, and no DNS query is forwarded.
    pub has_nat: bool,
    pub records: Vec<Record>,
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFile {
    #[serde(flatten)]
    pub table: Table,
    /// The project of each address that has one. A guest resolves only the names of its own project.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub projects: BTreeMap<Ipv4Addr, u64>,
    #[serde(default)]
    pub dhcp: DhcpSettings,
}

/// What DHCP replies have besides the values of the [`Table`]. hostd has validated the sizes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DhcpSettings {
    /// In place of the gateway.
    pub dns_servers: Vec<Ipv4Addr>,
    pub search_domains: Vec<String>,
    pub ntp_servers: Vec<Ipv4Addr>,
    /// Through the gateway.
    pub routes: Vec<Ipv4Net>,
    /// The NICs that get no default route although the network has NAT.
    pub without_default_route: BTreeSet<Ipv4Addr>,
    /// Whether router advertisements offer a default route.
    pub has_ipv6_route: bool,
    pub boot_server: Option<Ipv4Addr>,
    pub boot_file: Option<String>,
    pub uefi_boot_file: Option<String>,
}

/// The address of one NIC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub mac: MacAddr,
    pub ip: Ipv4Addr,
    /// The VM's name relative to the domain, in lowercase. It may contain dots. Several NICs of a VM share it.
    pub name: Option<String>,
}
