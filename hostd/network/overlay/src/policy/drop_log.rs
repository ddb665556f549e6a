//! The log of the packets that security groups drop. It is kept in nftables sets, so it needs no process, and the
//! kernel enforces its bounds.

use std::net::IpAddr;

use pnet_base::MacAddr;
use serde_json::Value;
use statemachine::network::TrafficDirection;

use super::chains::TapDirection;
use super::connections::{Concatenation, Element, elements};
use super::ruleset::Ruleset;
use crate::error::Result;
use crate::tap;

const PROTOCOL_TCP: u8 = 6;
const PROTOCOL_UDP: u8 = 17;

/// Counted from an entry's first packet, so that a steady sender cannot keep ever more entries alive.
const ENTRY_TIMEOUT_S: u32 = 600;
/// Of new entries, for each NIC and direction. With [`ENTRY_TIMEOUT_S`], that is at most 700 entries.
const ENTRY_RATE_LIMIT: &str = "1/second burst 100 packets";

/// The dropped packets of one NIC that have the same direction, protocol, addresses and destination port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DropLogEntry {
    pub nic: String,
    pub direction: TrafficDirection,
    /// The IP protocol number.
    pub protocol: u8,
    pub source: IpAddr,
    pub destination: IpAddr,
    /// The destination port of TCP and UDP.
    pub port: Option<u16>,
    pub packets: u64,
    /// Since the first packet.
    pub age_seconds: u32,
}

fn families(has_ipv6: bool) -> &'static [(&'static str, &'static str)] {
    &[("ip", "ipv4_addr"), ("ip6", "ipv6_addr")][..1 + usize::from(has_ipv6)]
}

fn set_name(side: TapDirection, ip: &str) -> String {
    format!("log_{}_{ip}", side.name())
}

/// Adds the chain that records a packet and returns, and returns its name. `interface` selects the packet's tap.
pub(super) fn add_chain(table: &mut Ruleset, side: TapDirection, interface: &str, has_ipv6: bool) -> String {
    let (chain, rate_set) = (format!("log_{}", side.name()), format!("log_{}_rates", side.name()));
    let set_flags = format!("flags dynamic,timeout; timeout {ENTRY_TIMEOUT_S}s; gc-interval 10s; size 65536;");
    table.sets.insert(rate_set.clone(), format!("type ifname; {set_flags}"));
    let mut rules = Vec::new();
    for (ip, address) in families(has_ipv6) {
        // nft cannot list a key of more than five fields, so the source port is left out.
        let set = set_name(side, ip);
        table.sets.insert(
            set.clone(),
            format!("type ifname . inet_proto . {address} . {address} . inet_service; {set_flags}"),
        );
        // Other protocols have no port there, and each ping would get its own entry.
        for (protocols, port) in [
            ("meta l4proto 6", "th dport"),
            ("meta l4proto 17", "th dport"),
            ("meta l4proto != 6 meta l4proto != 17", "th dport & 0"),
        ] {
            let key = format!("{interface} . meta l4proto . {ip} saddr . {ip} daddr . {port}");
            let packets = format!("meta protocol {ip} {protocols}");
            let is_within_rate = format!("update @{rate_set} {{ {interface} limit rate {ENTRY_RATE_LIMIT} }}");
            // The lookup of an existing entry counts the packet, without using up the rate.
            rules.push(format!("{packets} {key} @{set} return"));
            rules.push(format!("{packets} {is_within_rate} add @{set} {{ {key} counter }} return"));
        }
    }
    table.chains.insert(chain.clone(), rules);
    chain
}

/// The entries of one NIC in the calling thread's namespace.
pub(crate) fn read(nic: &str, mac: MacAddr, has_ipv6: bool) -> Result<Vec<DropLogEntry>> {
    let (tap, mut entries) = (tap::name(mac), Vec::new());
    for side in [TapDirection::FromGuest, TapDirection::ToGuest] {
        for (ip, _) in families(has_ipv6) {
            entries.extend(elements(&set_name(side, ip))?.filter_map(|element| parse(nic, &tap, side, element)));
        }
    }
    Ok(entries)
}

/// `None` for the element of another tap.
fn parse(nic: &str, tap: &str, side: TapDirection, element: Element<Concatenation>) -> Option<DropLogEntry> {
    let [interface, protocol, source, destination, port] = &element.val.concat[..] else { return None };
    interface.as_str().filter(|name| *name == tap)?;
    let ip = |value: &Value| value.as_str()?.parse::<IpAddr>().ok();
    let protocol = u8::try_from(protocol.as_u64()?).ok()?;
    Some(DropLogEntry {
        nic: nic.to_owned(),
        direction: side.direction(),
        protocol,
        source: ip(source)?,
        destination: ip(destination)?,
        port: [PROTOCOL_TCP, PROTOCOL_UDP].contains(&protocol).then_some(u16::try_from(port.as_u64()?).ok()?),
        packets: element.counter?.packets,
        age_seconds: ENTRY_TIMEOUT_S.saturating_sub(element.expires),
    })
}
