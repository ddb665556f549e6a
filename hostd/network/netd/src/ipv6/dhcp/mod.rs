//! The DHCPv6 server. Each NIC has one address, which comes from the table, so there is no lease database.

mod options;
mod reply;
mod request;

use std::net::Ipv6Addr;

use etherparse::UdpSlice;

use self::request::Request;
use super::frame::{Packet, SERVER_ADDRESS, headers};
use crate::Table;

const IPV6_MIN_MTU: usize = 1280;
const IPV6_HEADER_BYTES: usize = 40;
const UDP_HEADER_BYTES: usize = 8;

const ALL_SERVERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2);
const CLIENT_PORT: u16 = 546;
const SERVER_PORT: u16 = 547;
/// The type DUID-LL and the hardware type Ethernet (RFC 8415, section 11.4).
const DUID_PREFIX: [u8; 4] = [0, 3, 0, 1];
/// The minimum MTU of IPv6 without the IPv6 and UDP headers. The server does not fragment.
const MAX_REPLY_BYTES: usize = IPV6_MIN_MTU - IPV6_HEADER_BYTES - UDP_HEADER_BYTES;

/// Returns the frame with the reply to a UDP packet from the NIC whose address is `assigned`.
pub(super) fn respond(packet: &Packet<'_>, assigned: Ipv6Addr, table: &Table) -> Option<Vec<u8>> {
    let udp = UdpSlice::from_slice(packet.payload).ok()?;
    let is_unicast = packet.destination == SERVER_ADDRESS;
    let is_for_server = udp.destination_port() == SERVER_PORT && (is_unicast || packet.destination == ALL_SERVERS);
    if !is_for_server || packet.source.is_unspecified() {
        return None;
    }
    let server_id = [&DUID_PREFIX[..], &table.gateway_mac.octets()].concat();
    let request = Request::decode(udp.payload(), is_unicast).filter(|request| request.is_valid_for(&server_id))?;
    let reply = reply::encode(&request, &server_id, assigned, table.ipv6_subnet?)?;
    if reply.len() > MAX_REPLY_BYTES {
        return None;
    }
    let mut frame = Vec::new();
    headers(table, packet.mac, packet.source).udp(SERVER_PORT, CLIENT_PORT).write(&mut frame, &reply).ok()?;
    Some(frame)
}
