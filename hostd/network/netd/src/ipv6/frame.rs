//! The Ethernet and IPv6 headers.

use std::net::Ipv6Addr;

use etherparse::{EtherType, Ethernet2Slice, IpHeaders, IpNumber, Ipv6Slice, PacketBuilder, PacketBuilderStep};
use pnet_base::MacAddr;

use crate::Table;

pub(super) const SERVER_ADDRESS: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
/// Neighbor discovery requires this hop limit, which proves that no router forwarded the packet.
pub(super) const HOP_LIMIT: u8 = 255;

/// A received packet. The checksum in its payload is not verified, because it is partial if the guest offloads it.
pub(super) struct Packet<'a> {
    /// The source MAC address.
    pub(super) mac: MacAddr,
    pub(super) source: Ipv6Addr,
    pub(super) destination: Ipv6Addr,
    pub(super) hop_limit: u8,
    pub(super) protocol: IpNumber,
    pub(super) payload: &'a [u8],
}

impl<'a> Packet<'a> {
    /// Returns `None` for anything but a complete, unfragmented IPv6 packet.
    pub(super) fn decode(frame: &'a [u8]) -> Option<Self> {
        let ethernet = Ethernet2Slice::from_slice_without_fcs(frame).ok()?;
        let ip = Ipv6Slice::from_slice(ethernet.payload_slice()).ok()?;
        let (header, payload) = (ip.header(), ip.payload());
        if ethernet.ether_type() != EtherType::IPV6 || payload.fragmented || header.source_addr().is_multicast() {
            return None;
        }
        Some(Self {
            mac: ethernet.source().into(),
            source: header.source_addr(),
            destination: header.destination_addr(),
            hop_limit: header.hop_limit(),
            protocol: payload.ip_number,
            payload: payload.payload,
        })
    }
}

/// Starts a frame from the server to `mac` and `address`.
pub(super) fn headers(table: &Table, mac: MacAddr, address: Ipv6Addr) -> PacketBuilderStep<IpHeaders> {
    let ethernet = PacketBuilder::ethernet2(table.gateway_mac.octets(), mac.octets());
    ethernet.ipv6(SERVER_ADDRESS.octets(), address.octets(), HOP_LIMIT)
}
