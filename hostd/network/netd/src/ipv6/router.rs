//! Computes router advertisements and when they are due, without I/O.

use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use etherparse::icmpv6::RouterAdvertisementHeader;
use etherparse::{Icmpv6Slice, Icmpv6Type};
use ipnet::Ipv6Net;
use pnet_base::MacAddr;

use super::frame::{HOP_LIMIT, Packet, SERVER_ADDRESS, headers};
use crate::dhcp::LEASE_SECONDS;
use crate::index::Index;

const OPTION_UNIT_BYTES: usize = 8;
const PREFIX_OPTION_UNITS: u8 = 4;
const TIMER_FIELDS_BYTES: usize = 8;

const ADVERTISEMENT_INTERVAL: Duration = Duration::from_secs(200);
const ROUTER_LIFETIME_SECONDS: u16 = 1800;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_MAC: MacAddr = MacAddr(0x33, 0x33, 0, 0, 0, 1);
const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);

const OPTION_SOURCE_MAC: u8 = 1;
const OPTION_PREFIX: u8 = 3;
const OPTION_MTU: u8 = 5;
const PREFIX_ON_LINK: u8 = 0x80;

/// The subnet of the last unsolicited advertisement, whether it offered a default route, and its time.
#[derive(Default)]
pub(super) struct AdvertisementSchedule {
    last_sent: Option<((Ipv6Net, bool), Instant)>,
}

impl AdvertisementSchedule {
    /// `send` returns whether it succeeded. After a failure the advertisement stays due.
    pub(super) fn send_if_due(&mut self, now: Instant, index: &Index, send: impl FnOnce(&[u8]) -> bool) {
        let content = index.table.ipv6_subnet.map(|subnet| (subnet, index.dhcp.has_ipv6_route));
        self.last_sent.take_if(|(last_content, sent_at)| {
            content != Some(*last_content) || now >= *sent_at + ADVERTISEMENT_INTERVAL
        });
        if self.last_sent.is_none() && advertisement(index, ALL_NODES_MAC, ALL_NODES).is_some_and(|frame| send(&frame))
        {
            self.last_sent = content.map(|content| (content, now));
        }
    }
}

/// The response always goes to the sender's MAC address (RFC 6085), so that a guest cannot make the server flood.
pub(super) fn respond(packet: &Packet<'_>, index: &Index) -> Option<Vec<u8>> {
    let address = if packet.source.is_unspecified() { ALL_NODES } else { packet.source };
    if is_valid_solicitation(packet) { advertisement(index, packet.mac, address) } else { None }
}

/// Implements RFC 4861, section 6.1.1.
fn is_valid_solicitation(packet: &Packet<'_>) -> bool {
    let Ok(message) = Icmpv6Slice::from_slice(packet.payload) else { return false };
    let mut options = message.payload();
    while let [kind, units @ 1..=u8::MAX, ..] = *options
        && let Some(rest) = options.get(OPTION_UNIT_BYTES * usize::from(units)..)
    {
        if kind == OPTION_SOURCE_MAC && packet.source.is_unspecified() {
            return false;
        }
        options = rest;
    }
    options.is_empty()
        && message.icmp_type() == Icmpv6Type::RouterSolicitation
        && packet.hop_limit == HOP_LIMIT
        && [ALL_ROUTERS, SERVER_ADDRESS].contains(&packet.destination)
}

/// The prefix is not autonomous, because a NIC has only its address from DHCPv6.
fn advertisement(Index { table, dhcp, .. }: &Index, mac: MacAddr, address: Ipv6Addr) -> Option<Vec<u8>> {
    let subnet = table.ipv6_subnet?;
    let header = RouterAdvertisementHeader {
        cur_hop_limit: 0,
        managed_address_config: true,
        other_config: false,
        router_lifetime: if dhcp.has_ipv6_route { ROUTER_LIFETIME_SECONDS } else { 0 },
    };
    // The reachable time and the retransmission timer are unspecified.
    let mut body = vec![0; TIMER_FIELDS_BYTES];
    body.extend([OPTION_SOURCE_MAC, 1]);
    body.extend(table.gateway_mac.octets());
    body.extend([OPTION_MTU, 1, 0, 0]);
    body.extend(u32::from(table.mtu).to_be_bytes());
    body.extend([OPTION_PREFIX, PREFIX_OPTION_UNITS, subnet.prefix_len(), PREFIX_ON_LINK]);
    // The valid lifetime, the preferred lifetime and a reserved field.
    body.extend([LEASE_SECONDS, LEASE_SECONDS, 0].map(u32::to_be_bytes).as_flattened());
    body.extend(subnet.network().octets());

    let mut frame = Vec::new();
    headers(table, mac, address).icmpv6(Icmpv6Type::RouterAdvertisement(header)).write(&mut frame, &body).ok()?;
    Some(frame)
}
