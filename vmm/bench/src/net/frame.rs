//! The frames of the NIC cases, each preceded by its virtio header.

use virtio_bindings::virtio_net::{VIRTIO_NET_HDR_F_NEEDS_CSUM, VIRTIO_NET_HDR_GSO_TCPV4};
use vmm::devices::net::header::{FrameHeader, HEADER_BYTES};

const ETHER_TYPE_IPV4: [u8; 2] = [0x08, 0x00];
const IPV4_VERSION_AND_IHL: u8 = 0x45;
const IP_DONT_FRAGMENT: u8 = 0x40;
const IP_TTL: u8 = 64;
const IP_PROTOCOL_TCP: u8 = 6;
const DISCARD_PORT: u8 = 9;
const TCP_DATA_OFFSET: u8 = 0x50;
const TCP_ACK: u8 = 0x10;
const TCP_CHECKSUM_OFFSET: u16 = 16;
/// Starts at the EtherType.
const ARP_REQUEST_HEADER: [u8; 10] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4, 0, 1];
const ARP_FRAME_BYTES: usize = 42;
const ARP_OPERATION_RANGE: std::ops::Range<usize> = 20..22;
const ARP_SENDER_IP_RANGE: std::ops::Range<usize> = 28..32;
const ARP_REPLY: [u8; 2] = [0, 2];

pub(crate) const GUEST_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 2];
/// Not the tap's address, so the host drops these frames as early as it can.
const OTHER_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 3];
pub(crate) const HOST_IP: [u8; 4] = [10, 0, 0, 1];
const GUEST_IP: [u8; 4] = [10, 0, 0, 2];

const ETHERNET_BYTES: usize = 14;
const TCP_START: usize = ETHERNET_BYTES + 20;
const PAYLOAD_START: usize = TCP_START + 20;
const SEGMENT_BYTES: usize = 1448;
/// The most whole segments that fit into 64 KiB.
pub(crate) const TSO_FRAME_BYTES: usize = PAYLOAD_START + 45 * SEGMENT_BYTES;

/// A TCP frame of `bytes` bytes with checksum offload, and with segmentation offload if it exceeds the MTU.
pub(crate) fn tcp(bytes: usize) -> Vec<u8> {
    let flags = VIRTIO_NET_HDR_F_NEEDS_CSUM as u8;
    let mut header = FrameHeader {
        flags,
        checksum_start: TCP_START as u16,
        checksum_offset: TCP_CHECKSUM_OFFSET,
        ..Default::default()
    };
    if bytes > PAYLOAD_START + SEGMENT_BYTES {
        header.gso_type = VIRTIO_NET_HDR_GSO_TCPV4 as u8;
        (header.header_len, header.gso_size) = (PAYLOAD_START as u16, SEGMENT_BYTES as u16);
    }
    let [high, low] = ((bytes - ETHERNET_BYTES) as u16).to_be_bytes();
    let ethernet = [&OTHER_MAC[..], &GUEST_MAC, &ETHER_TYPE_IPV4].concat();
    let ip = [
        &[IPV4_VERSION_AND_IHL, 0, high, low, 0, 0, IP_DONT_FRAGMENT, 0, IP_TTL, IP_PROTOCOL_TCP, 0, 0][..],
        &GUEST_IP,
        &HOST_IP,
    ]
    .concat();
    let tcp =
        [0, DISCARD_PORT, 0, DISCARD_PORT, 0, 0, 0, 0, 0, 0, 0, 0, TCP_DATA_OFFSET, TCP_ACK, 0xff, 0xff, 0, 0, 0, 0];
    // The period is prime, so a misplaced buffer changes the payload.
    let payload: Vec<u8> = (PAYLOAD_START..bytes).map(|offset| (offset % 251) as u8).collect();
    [&header.encode()[..], &ethernet, &ip, &tcp, &payload].concat()
}

/// The guest's request for the host's MAC address.
pub(crate) fn arp_request() -> Vec<u8> {
    let arp = ARP_REQUEST_HEADER;
    [&[0; HEADER_BYTES][..], &[0xff; 6], &GUEST_MAC, &arp, &GUEST_MAC, &GUEST_IP, &[0; 6], &HOST_IP].concat()
}

pub(crate) fn is_arp_response(message: &[u8]) -> bool {
    let frame = message.get(HEADER_BYTES..).unwrap_or_default();
    frame.len() == ARP_FRAME_BYTES
        && frame[..6] == GUEST_MAC
        && frame[ARP_OPERATION_RANGE] == ARP_REPLY
        && frame[ARP_SENDER_IP_RANGE] == HOST_IP
}
