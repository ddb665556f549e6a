//! The ports of this host that are forwarded to guests. A port that a program of the host uses is never forwarded.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

use statemachine::network::{HostPlan, HostPort, IpProtocol};
use statemachine::reasons;

use crate::conntrack::{self, Flow};
use crate::host::HostNetwork;
use crate::network::{TRANSIT_SUBNET, transit_addresses};

const HEX_DIGITS_PER_WORD: usize = 8;

/// The states `TCP_LISTEN`, and `TCP_CLOSE` for an unconnected UDP socket, as /proc/net prints them.
const LISTENING_STATES: [(IpProtocol, &str); 2] = [(IpProtocol::Tcp, "0A"), (IpProtocol::Udp, "07")];

#[derive(Default)]
pub(crate) struct ForwardedPorts {
    /// Each with the transit address of its network.
    pub(crate) targets: BTreeMap<HostPort, Ipv4Addr>,
    used_by_host: BTreeSet<HostPort>,
    /// The targets that connection tracking is known to agree with.
    conntrack_targets: Option<BTreeMap<HostPort, Ipv4Addr>>,
}

impl ForwardedPorts {
    pub(crate) fn update(&mut self, plan: &HostPlan, vnis: impl Iterator<Item = u32>) {
        let forward_targets =
            vnis.flat_map(|vni| plan.port_forwards(vni).map(move |(port, _)| (port, transit_addresses(vni)[1])));
        self.targets = forward_targets.collect();
        let listening_ports = if self.targets.is_empty() { BTreeSet::new() } else { server_ports() };
        self.used_by_host = listening_ports.into_iter().filter(|port| self.targets.remove(port).is_some()).collect();
    }

    /// Ends the connections of former forwards, and the UDP flows that began before their forward. Call it after the
    /// rules are loaded.
    pub(crate) fn delete_stale_flows(&mut self, host: &HostNetwork) {
        let is_stale = |flow: &Flow| {
            let target =
                self.targets.get(&HostPort { protocol: flow.protocol, port: flow.original_destination.port() });
            let is_to_host = || {
                host.addresses.iter().any(|(_, host_address)| host_address.addr() == *flow.original_destination.ip())
            };
            match flow.translated_destination != flow.original_destination {
                true => {
                    TRANSIT_SUBNET.contains(flow.translated_destination.ip())
                        && target != Some(flow.translated_destination.ip())
                }
                false => flow.protocol == IpProtocol::Udp && target.is_some() && is_to_host(),
            }
        };
        if self.conntrack_targets.as_ref() != Some(&self.targets) {
            delete_flows(is_stale);
            self.conntrack_targets = Some(self.targets.clone());
        }
    }

    pub(crate) fn errors(&self) -> impl Iterator<Item = (String, String)> {
        let why = reasons::PORT_USED_BY_HOST;
        self.used_by_host.iter().map(|port| (port.to_string(), why.to_owned()))
    }
}

/// In the namespace of a network: ends the forwarded connections that lead elsewhere than `targets`.
pub(crate) fn delete_stale_guest_flows(targets: &BTreeMap<HostPort, SocketAddrV4>) {
    delete_flows(|flow| {
        let target = targets.get(&HostPort { protocol: flow.protocol, port: flow.original_destination.port() });
        flow.translated_destination != flow.original_destination && target != Some(&flow.translated_destination)
    });
}

/// New connections work without the deletion, so its failure does not fail the network.
fn delete_flows(is_stale: impl Fn(&Flow) -> bool) {
    conntrack::delete(is_stale)
        .unwrap_or_else(|error| tracing::warn!("old connections keep their port forward: {error}"));
}

/// The ports on which the programs of the calling thread's namespace serve other machines.
fn server_ports() -> BTreeSet<HostPort> {
    let mut ports = BTreeSet::new();
    for ((protocol, state), version) in LISTENING_STATES.into_iter().flat_map(|it| [(it, ""), (it, "6")]) {
        let table = fs::read_to_string(format!("/proc/thread-self/net/{protocol}{version}")).unwrap_or_default();
        ports.extend(
            table.lines().filter_map(|line| parse_listening_port(line, state)).map(|port| HostPort { protocol, port }),
        );
    }
    ports
}

/// The kernel prints an address as 32-bit words in the byte order of the host. IPv6 sockets count only if they can have
/// IPv4 clients.
fn parse_listening_port(line: &str, server_state: &str) -> Option<u16> {
    let mut fields = line.split_whitespace().skip(1);
    let ((address, port), state) = (fields.next()?.split_once(':')?, fields.nth(1)?);
    let words = (0..address.len())
        .step_by(HEX_DIGITS_PER_WORD)
        .map(|offset| u32::from_str_radix(address.get(offset..offset + HEX_DIGITS_PER_WORD)?, 16).ok());
    let bytes: Vec<u8> = words.collect::<Option<Vec<_>>>()?.into_iter().flat_map(u32::to_ne_bytes).collect();
    let ip = match <[u8; 16]>::try_from(&bytes[..]).map(Ipv6Addr::from) {
        Ok(Ipv6Addr::UNSPECIFIED) => Ipv4Addr::UNSPECIFIED,
        Ok(ip) => ip.to_ipv4_mapped()?,
        Err(_) => <[u8; 4]>::try_from(&bytes[..]).ok()?.into(),
    };
    u16::from_str_radix(port, 16).ok().filter(|_| state == server_state && !ip.is_loopback())
}
