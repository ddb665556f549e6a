//! The frames with which a host probes for an address and announces it: ARP (RFC 5227), and neighbor discovery (RFC 4862
//! and RFC 4861). No I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::{Icmpv6Type, PacketBuilder};
use pnet_base::MacAddr;

const IPV6_MULTICAST_MAC_BYTE: u8 = 0x33;

const SOURCE_MAC_FIELD: std::ops::Range<usize> = 6..12;
const ARP_SENDER_IP_FIELD: std::ops::Range<usize> = 14..18;
const NDP_TARGET_FIELD: std::ops::Range<usize> = 8..24;
const NEXT_HEADER_OFFSET: usize = 6;
const SOLICITED_NODE_MASK: u128 = 0xff_ffff;

const ETHERNET_HEADER_BYTES: usize = 14;
const IPV6_HEADER_BYTES: usize = 40;
/// The EtherType, the types and lengths of Ethernet and IPv4 addresses, and the operation "request".
const ARP_REQUEST: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const OVERRIDE_FLAG: u8 = 0x20;
/// The type and length of the option "target link-layer address".
const TARGET_MAC_OPTION: [u8; 2] = [2, 1];

/// The EtherType of the responses to a probe.
pub(super) fn ether_type(ip: IpAddr) -> u16 {
    (if ip.is_ipv4() { libc::ETH_P_ARP } else { libc::ETH_P_IPV6 }) as u16
}

/// A request to which a machine that has `ip` responds. It changes no neighbor cache.
pub(super) fn probe(ip: IpAddr, source_mac: MacAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp_request(source_mac, Ipv4Addr::UNSPECIFIED, ip),
        IpAddr::V6(ip) => {
            let group = Ipv6Addr::from_bits(SOLICITED_NODES.to_bits() | ip.to_bits() & SOLICITED_NODE_MASK);
            neighbor_message(source_mac, [Ipv6Addr::UNSPECIFIED, group], [SOLICITATION, 0], &ip.octets())
        }
    }
}

/// A gratuitous ARP request or an unsolicited neighbor advertisement.
pub(super) fn announcement(ip: IpAddr, source_mac: MacAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp_request(source_mac, ip, ip),
        IpAddr::V6(ip) => {
            let body = [&ip.octets()[..], &TARGET_MAC_OPTION, &source_mac.octets()].concat();
            neighbor_message(source_mac, [ip, ALL_NODES], [ADVERTISEMENT, OVERRIDE_FLAG], &body)
        }
    }
}

/// The sender of a frame of [`ether_type`], if the frame shows that it has `ip`.
pub(super) fn parse_owner_mac(frame: &[u8], ip: IpAddr) -> Option<MacAddr> {
    let (header, packet) = frame.split_at_checked(ETHERNET_HEADER_BYTES)?;
    let has_address = match ip {
        IpAddr::V4(ip) => packet.get(ARP_SENDER_IP_FIELD)? == ip.octets(),
        IpAddr::V6(ip) => {
            let message = packet.get(IPV6_HEADER_BYTES..)?;
            i32::from(packet[NEXT_HEADER_OFFSET]) == libc::IPPROTO_ICMPV6
                && message.get(NDP_TARGET_FIELD)? == ip.octets()
                && message[0] == ADVERTISEMENT
        }
    };
    has_address.then(|| <[u8; 6]>::try_from(&header[SOURCE_MAC_FIELD]).ok().map(MacAddr::from))?
}

fn arp_request(source_mac: MacAddr, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let (destination_mac, source_mac) = (MacAddr::broadcast().octets(), source_mac.octets());
    [&destination_mac[..], &source_mac, &ARP_REQUEST, &source_mac, &sender.octets(), &[0; 6], &target.octets()].concat()
}

fn neighbor_message(
    source_mac: MacAddr,
    [source, group]: [Ipv6Addr; 2],
    [kind, flags]: [u8; 2],
    body: &[u8],
) -> Vec<u8> {
    let [.., a, b, c, d] = group.octets();
    let builder =
        PacketBuilder::ethernet2(source_mac.octets(), [IPV6_MULTICAST_MAC_BYTE, IPV6_MULTICAST_MAC_BYTE, a, b, c, d])
            .ipv6(source.octets(), group.octets(), u8::MAX)
            .icmpv6(Icmpv6Type::Unknown { type_u8: kind, code_u8: 0, bytes5to8: [flags, 0, 0, 0] });
    let mut frame = Vec::new();
    // The builder fails only for a payload that exceeds a packet.
    let _ = builder.write(&mut frame, body);
    frame
}
