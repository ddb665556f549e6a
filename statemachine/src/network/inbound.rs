//! Access to guests on overlay networks from outside: port forwards on the hosts, and floating IP addresses.

use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use ipnet::Ipv4Net;
use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::IpProtocol;
use crate::digest::KeyPrefix;
use crate::ids::{HostId, Seq, VmId};
use crate::reasons;
use crate::state::State;

const FLOATING_MAC_PREFIX: [u8; 2] = [0x0e, 0x72];

/// A TCP or UDP port of the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostPort {
    pub protocol: IpProtocol,
    pub port: u16,
}

impl KeyPrefix for HostPort {}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.protocol, self.port)
    }
}

/// Where a forwarded port leads within its VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardTarget {
    pub nic: String,
    pub port: u16,
}

/// The addresses of a physical network's LAN that the site may use as floating IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FloatingRange {
    #[schema(value_type = String, example = "192.0.2.0/24")]
    pub subnet: Ipv4Net,
    /// The LAN's router. Without one, guests with a floating address reach only the subnet.
    #[serde(default)]
    #[schema(value_type = Option<String>, example = "192.0.2.1")]
    pub gateway: Option<Ipv4Addr>,
    #[schema(value_type = String, example = "192.0.2.100")]
    pub first: Ipv4Addr,
    #[schema(value_type = String, example = "192.0.2.119")]
    pub last: Ipv4Addr,
}

impl FloatingRange {
    pub(crate) fn addresses(&self) -> RangeInclusive<Ipv4Addr> {
        self.first..=self.last
    }

    pub fn size(&self) -> u32 {
        self.last.to_bits().saturating_sub(self.first.to_bits()).saturating_add(1)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingIp {
    /// The physical network.
    pub network: String,
    pub created_seq: Seq,
    /// [`State::floating_attachments`] has the NIC.
    pub vm: Option<VmId>,
}

/// The MAC address of a floating IP address. It is the same on every host, so that ARP caches stay valid.
pub fn floating_mac(ip: Ipv4Addr) -> MacAddr {
    let [a, b, c, d] = ip.octets();
    MacAddr(FLOATING_MAC_PREFIX[0], FLOATING_MAC_PREFIX[1], a, b, c, d)
}

impl State {
    pub fn forwards_of(&self, vm: VmId) -> impl Iterator<Item = (HostPort, &ForwardTarget)> {
        let entries = self.port_forwards.iter_from((vm, HostPort { protocol: IpProtocol::Tcp, port: 0 }));
        entries.map_while(move |((entry_vm, port), target)| (*entry_vm == vm).then_some((*port, target)))
    }

    /// The floating addresses of a VM, each with the id of its NIC.
    pub fn floating_ips_of(&self, vm: VmId) -> impl Iterator<Item = (Ipv4Addr, &str)> {
        let entries = self.floating_attachments.iter_from((vm, Ipv4Addr::UNSPECIFIED));
        entries.map_while(move |((entry_vm, ip), nic)| (*entry_vm == vm).then_some((*ip, nic.as_str())))
    }

    pub(crate) fn floating_ip_of(&self, vm: VmId, nic: &str) -> Option<Ipv4Addr> {
        self.floating_ips_of(vm).find(|(_, other)| *other == nic).map(|(ip, _)| ip)
    }

    pub fn floating_ips_in(&self, network: &str) -> impl Iterator<Item = Ipv4Addr> {
        self.floating_ips.iter().filter(move |(_, it)| it.network == network).map(|(ip, _)| *ip)
    }

    /// The VM that a port of the hosts leads to.
    pub fn forwarded_to(&self, port: HostPort) -> Option<VmId> {
        self.port_forwards.iter().find(|((_, other), _)| *other == port).map(|((vm, _), _)| *vm)
    }

    /// Why `host` could not serve the floating addresses of a VM.
    pub(crate) fn floating_network_problem(&self, host: HostId, vm: VmId) -> Option<String> {
        let status = &self.host_overlays.get(&host)?.status;
        self.floating_ips_of(vm).find_map(|(ip, _)| {
            let name = &self.floating_ips.get(&ip)?.network;
            let has_failed = status.errors.contains_key(name) || status.networks_without_link.contains(name);
            has_failed.then(|| reasons::floating_network_missing(&name, &ip))
        })
    }
}
