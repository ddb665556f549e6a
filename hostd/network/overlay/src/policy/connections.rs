//! The sets that packets fill: the connections of each filtered NIC, which follow a migration, and the drop counters.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use pnet_base::MacAddr;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ruleset::{TABLE, TABLE_NAME};
use crate::error::{Error, Result};
use crate::{nft, rules, tap};

const MAX_ACCEPTED_FLOWS: u32 = 65_536;
const MAX_SET_ELEMENTS: u32 = 131_072;

/// The timeout of UDP flows, and of TCP connections that are opening or closing.
pub(super) const SHORT_TIMEOUT_S: u32 = 120;
/// The counters of the packets from and to each tap.
pub(super) const DROP_SETS: [&str; 2] = ["dropped_from", "dropped_to"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ConnectionSet {
    /// The TCP connections and UDP flows that the guest has opened.
    Opened,
    /// Those of them that the guest has closed, so that its last ACK does not restore the long timeout.
    Closing,
    /// The UDP flows that peers have opened.
    Accepted,
    /// Ports on which the guest has received requests. One set serves both IP versions.
    Served,
}

impl ConnectionSet {
    pub(super) fn label(self) -> &'static str {
        match self {
            ConnectionSet::Opened => "opened",
            ConnectionSet::Closing => "closing",
            ConnectionSet::Accepted => "accepted",
            ConnectionSet::Served => "served",
        }
    }

    pub(super) fn name(self, mac: MacAddr, is_ipv6: bool) -> String {
        format!("{}_{}{}", tap::name(mac), self.label(), if is_ipv6 { "6" } else { "" })
    }

    /// The sets of one NIC, each with whether it is for IPv6.
    fn all(families: &[bool]) -> impl Iterator<Item = (ConnectionSet, bool)> {
        let sets = [ConnectionSet::Opened, ConnectionSet::Closing, ConnectionSet::Accepted];
        families.iter().flat_map(move |is_ipv6| sets.map(|set| (set, *is_ipv6))).chain([(ConnectionSet::Served, false)])
    }

    /// The sizes are multiples of 65536, for which the kernel starts with its smallest hash table.
    pub(super) fn declarations(mac: MacAddr, families: &[bool]) -> impl Iterator<Item = (String, String)> {
        ConnectionSet::all(families).map(move |(set, is_ipv6)| {
            let address = if is_ipv6 { "ipv6_addr" } else { "ipv4_addr" };
            let endpoints_type = format!("{address} . inet_service . {address} . inet_service");
            let key = if set == ConnectionSet::Served { "inet_service" } else { &endpoints_type };
            let size = if set == ConnectionSet::Accepted { MAX_ACCEPTED_FLOWS } else { MAX_SET_ELEMENTS };
            (
                set.name(mac, is_ipv6),
                format!("type inet_proto . {key}; flags dynamic,timeout; gc-interval 10s; size {size};"),
            )
        })
    }
}

/// One element of a NIC's sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackedConnection {
    pub(crate) mac: MacAddr,
    set: ConnectionSet,
    protocol: u8,
    guest_port: u16,
    /// The guest's address and the peer. `None` in [`ConnectionSet::Served`].
    #[serde(rename = "ends")]
    endpoints: Option<(IpAddr, SocketAddr)>,
    remaining_seconds: u32,
}

/// The packets that the security groups of a NIC have dropped on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DropCount {
    pub inbound: u64,
    pub outbound: u64,
}

/// The parts of nft's JSON that are needed. A tree of `Value`s would take a kilobyte for each connection.
#[derive(Deserialize)]
struct Listing<K> {
    nftables: Vec<Object<K>>,
}

#[derive(Deserialize)]
struct Object<K> {
    set: Option<Set<K>>,
}

#[derive(Deserialize)]
struct Set<K> {
    elem: Option<Vec<ElementWrapper<K>>>,
}

#[derive(Deserialize)]
struct ElementWrapper<K> {
    elem: Element<K>,
}

#[derive(Deserialize)]
pub(super) struct Element<K> {
    pub(super) val: K,
    #[serde(default)]
    pub(super) expires: u32,
    pub(super) counter: Option<Counter>,
}

#[derive(Deserialize)]
pub(super) struct Counter {
    pub(super) packets: u64,
}

#[derive(Deserialize)]
pub(super) struct Concatenation {
    pub(super) concat: Vec<Value>,
}

pub(super) fn elements<K: DeserializeOwned>(set: &str) -> Result<impl Iterator<Item = Element<K>> + use<K>> {
    let text = nft::list(&["--json", "--numeric-protocol", "list", "set", "bridge", TABLE_NAME, set])?;
    let listing: Listing<K> = serde_json::from_str(&text).map_err(|error| Error::Rules(error.to_string()))?;
    Ok(listing.nftables.into_iter().filter_map(|object| object.set?.elem).flatten().map(|wrapper| wrapper.elem))
}

/// The connections of a NIC in the calling thread's namespace.
pub(crate) fn list(mac: MacAddr, has_ipv6: bool) -> Result<Vec<TrackedConnection>> {
    let mut connections = Vec::new();
    for (set, is_ipv6) in ConnectionSet::all(if has_ipv6 { &[false, true] } else { &[false] }) {
        connections.extend(elements(&set.name(mac, is_ipv6))?.filter_map(|element| parse(mac, set, &element)));
    }
    Ok(connections)
}

fn parse(mac: MacAddr, set: ConnectionSet, element: &Element<Concatenation>) -> Option<TrackedConnection> {
    let ip = |value: &Value| value.as_str()?.parse::<IpAddr>().ok();
    let port = |value: &Value| u16::try_from(value.as_u64()?).ok();
    let (protocol, guest_port, endpoints) = match &element.val.concat[..] {
        [protocol, guest_port] => (protocol, guest_port, None),
        [protocol, guest, guest_port, peer, peer_port] => {
            (protocol, guest_port, Some((ip(guest)?, SocketAddr::new(ip(peer)?, port(peer_port)?))))
        }
        _ => return None,
    };
    let (protocol, remaining_seconds) = (protocol.as_u64()?.try_into().ok()?, element.expires);
    Some(TrackedConnection { mac, set, protocol, guest_port: port(guest_port)?, endpoints, remaining_seconds })
}

/// Until the final copy, all timeouts are short: a connection can still close on the source, and would stay for days.
/// Before Linux 6.12, adding an element that exists does not change its timeout, so it is deleted in between.
pub(super) fn restore_commands(connections: &[&TrackedConnection], is_final: bool) -> String {
    let mut by_set: BTreeMap<String, Vec<(String, u32)>> = BTreeMap::new();
    for TrackedConnection { mac, set, protocol, guest_port, endpoints, remaining_seconds } in connections {
        let key = match endpoints {
            Some((guest, peer)) => format!("{protocol} . {guest} . {guest_port} . {} . {}", peer.ip(), peer.port()),
            None => format!("{protocol} . {guest_port}"),
        };
        let seconds = (*remaining_seconds).clamp(1, if is_final { u32::MAX } else { SHORT_TIMEOUT_S });
        by_set
            .entry(set.name(*mac, endpoints.is_some_and(|(guest, _)| guest.is_ipv6())))
            .or_default()
            .push((key, seconds));
    }
    let commands_for_set = |(set, elements): (String, Vec<(String, u32)>)| {
        let elements_with_timeout =
            rules::comma_separated(elements.iter().map(|(key, seconds)| format!("{key} timeout {seconds}s")));
        let (add, keys) =
            (format!("add element {TABLE} {set} {{ {elements_with_timeout} }}\n"), elements.iter().map(|(key, _)| key));
        format!("{add}delete element {TABLE} {set} {{ {} }}\n{add}", rules::comma_separated(keys))
    };
    by_set.into_iter().map(commands_for_set).collect()
}

/// The counters of these NICs in the calling thread's namespace.
pub(crate) fn count_drops(macs: &[MacAddr]) -> Result<Vec<(MacAddr, DropCount)>> {
    let read = |set| -> Result<BTreeMap<String, u64>> {
        let count = |it: Element<String>| Some((it.val, it.counter?.packets));
        Ok(elements(set)?.filter_map(count).collect())
    };
    let (from_counts, to_counts) = (read(DROP_SETS[0])?, read(DROP_SETS[1])?);
    let count = |mac: &MacAddr| {
        let [outbound, inbound] =
            [&from_counts, &to_counts].map(|counts| counts.get(&tap::name(*mac)).copied().unwrap_or(0));
        (*mac, DropCount { inbound, outbound })
    };
    Ok(macs.iter().map(count).collect())
}
