//! The UDP flows of a migrating guest. The target cannot distinguish a datagram of such a flow from the first of a new
//! one, so it gets a copy of the source's flow map.

use std::net::{Ipv4Addr, SocketAddrV4};

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::Result;
use crate::{nft, rules};

const GUEST_KEY_INDEX: usize = 0;
const PEER_KEY_INDEX: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UdpFlow {
    guest: SocketAddrV4,
    peer: SocketAddrV4,
    /// The gateway that has the flow's NAT state.
    gateway: MacAddr,
}

/// The flows of the guest with this address, in the calling thread's namespace.
pub(crate) fn list(guest: Ipv4Addr) -> Result<Vec<UdpFlow>> {
    let maps = nft::objects("map", &["list", "map", "bridge", "quorate", "udp_flows"])?;
    let elements = maps.iter().filter_map(|map| map["elem"].as_array()).flatten();
    Ok(elements.filter_map(parse).filter(|flow| *flow.guest.ip() == guest).collect())
}

/// An element is a pair of a key, with its timeout, and a value.
fn parse(element: &Value) -> Option<UdpFlow> {
    let key = element[0].pointer("/elem/val").unwrap_or(&element[0]);
    let endpoint_at = |index: usize| {
        let (ip, port) = (key["concat"][index].as_str()?, key["concat"][index + 1].as_u64()?);
        Some(SocketAddrV4::new(ip.parse().ok()?, port.try_into().ok()?))
    };
    Some(UdpFlow {
        guest: endpoint_at(GUEST_KEY_INDEX)?,
        peer: endpoint_at(PEER_KEY_INDEX)?,
        gateway: element[1].as_str()?.parse().ok()?,
    })
}

/// Adds those of `flows` that belong to `guest` and are new to the calling thread's namespace.
pub(crate) fn add(guest: Ipv4Addr, flows: &[UdpFlow]) -> Result {
    let mut new_flows: Vec<&UdpFlow> = flows.iter().filter(|flow| *flow.guest.ip() == guest).collect();
    if !new_flows.is_empty() {
        let existing_flows: std::collections::BTreeSet<_> =
            list(guest)?.iter().map(|flow| (flow.guest, flow.peer)).collect();
        new_flows.retain(|flow| !existing_flows.contains(&(flow.guest, flow.peer)));
    }
    let element = |UdpFlow { guest, peer, gateway }: &UdpFlow| {
        format!("{} . {} . {} . {} : {gateway}", guest.ip(), guest.port(), peer.ip(), peer.port())
    };
    match rules::comma_separated(new_flows.into_iter().map(element)) {
        elements if elements.is_empty() => Ok(()),
        elements => nft::load(&format!("add element bridge quorate udp_flows {{ {elements} }}")),
    }
}
