//! Transmit offloads, as pure functions on a frame: checksums are computed here, and a TCP segmentation request is
//! translated to the form that the tap expects.

use serde::{Deserialize, Serialize};
use virtio_bindings::virtio_net::{
    VIRTIO_NET_HDR_F_NEEDS_CSUM, VIRTIO_NET_HDR_GSO_ECN, VIRTIO_NET_HDR_GSO_TCPV4, VIRTIO_NET_HDR_GSO_TCPV6,
};

use super::filter::{TAG_BYTES, TYPE_OFFSET};
use super::ring::Entry;
use crate::devices::net::header::FrameHeader;

const TCP_DATA_OFFSET: usize = 12;
const TCP_FLAGS: usize = 13;

/// The minimum Ethernet frame size, without the CRC.
pub(crate) const MIN_PADDED_FRAME_BYTES: usize = 60;

const ETHERTYPE_IPV4: u16 = 0x0800;
const ETHERTYPE_IPV6: u16 = 0x86dd;
const ETHERTYPES_VLAN: [u16; 2] = [0x8100, 0x88a8];
const IPV4_HEADER_BYTES: usize = 20;
const IPV4_LENGTH: usize = 2;
const IPV4_PROTOCOL: usize = 9;
const IPV4_CHECKSUM: usize = 10;
const IPV6_HEADER_BYTES: usize = 40;
const IPV6_LENGTH: usize = 4;
const IPV6_NEXT_HEADER: usize = 6;
const TCP_HEADER_BYTES: usize = 20;
const TCP_CHECKSUM: usize = 16;
const TCP_FLAG_CWR: u8 = 1 << 7;
const PROTOCOL_TCP: u8 = 6;
const TUCMD_TCP: u8 = 1 << 0;

/// The fields of a context descriptor that cannot be derived from the frame. Offsets are from the start of the frame.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OffloadContext {
    ip_start: u8,
    transport_start: u8,
    transport_checksum: u8,
    /// The last byte that the checksum covers; 0 for the end of the frame.
    transport_last: u16,
    is_tcp: bool,
    mss: u16,
}

/// A queue's last context of each kind. FreeBSD reuses its checksum context after a segmentation context.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ContextsByKind {
    pub checksum: Option<OffloadContext>,
    pub segmentation: Option<OffloadContext>,
}

impl OffloadContext {
    /// Whether the frame has a TCP header exactly where this context expects one.
    pub(crate) fn matches_tcp(&self, frame: &[u8]) -> bool {
        let Some((ethertype, ip_start)) = network_header(frame) else { return false };
        let ip = frame.get(ip_start..self.transport_start.into()).unwrap_or_default();
        let protocol = match (ethertype, ip.first()) {
            (ETHERTYPE_IPV4, Some(first)) if usize::from(first & 0xf) * 4 == ip.len() => ip.get(IPV4_PROTOCOL),
            (ETHERTYPE_IPV6, _) if ip.len() == IPV6_HEADER_BYTES => ip.get(IPV6_NEXT_HEADER),
            _ => None,
        };
        self.is_tcp && protocol == Some(&PROTOCOL_TCP)
    }

    pub(crate) fn decode(entry: &Entry) -> Self {
        Self {
            ip_start: entry[0],
            transport_start: entry[4],
            transport_checksum: entry[5],
            transport_last: u16::from_le_bytes([entry[6], entry[7]]),
            is_tcp: entry[11] & TUCMD_TCP != 0,
            mss: u16::from_le_bytes([entry[14], entry[15]]),
        }
    }

    /// Leaves a frame without an IPv4 header unchanged, because only that header has a checksum.
    pub(crate) fn insert_ip_checksum(&self, frame: &mut [u8]) {
        let _ = frame.get_mut(self.ip_start.into()..).and_then(insert_ipv4_checksum);
    }

    pub(crate) fn insert_transport_checksum(&self, frame: &mut [u8]) -> Option<()> {
        insert_checksum(frame, self.transport_start, self.transport_checksum, self.transport_last)
    }

    /// Prepares a large TCP frame for the tap and returns its header, or `None` if the request is invalid.
    ///
    /// Drivers leave the IP length undefined and omit the length from the pseudo-header checksum, because the hardware
    /// fills them in for each segment. The host kernel expects both to describe the whole frame.
    pub(crate) fn prepare_segmentation(&self, frame: &mut [u8]) -> Option<FrameHeader> {
        let (ethertype, ip_start) = network_header(frame)?;
        let tcp_start = usize::from(self.transport_start);
        let (before_tcp, tcp) = frame.split_at_mut_checked(tcp_start)?;
        let ip = before_tcp.get_mut(ip_start..)?;
        let tcp_header_bytes = usize::from(tcp.get(TCP_DATA_OFFSET)? >> 4) * 4;
        if !self.is_tcp || self.mss == 0 || !(TCP_HEADER_BYTES..=tcp.len()).contains(&tcp_header_bytes) {
            return None;
        }
        let gso_type = match ethertype {
            ETHERTYPE_IPV4 => {
                write_be16(ip, IPV4_LENGTH, u16::try_from(ip.len() + tcp.len()).ok()?)?;
                insert_ipv4_checksum(ip)?;
                VIRTIO_NET_HDR_GSO_TCPV4
            }
            ETHERTYPE_IPV6 => {
                let extension_bytes = ip.len().checked_sub(IPV6_HEADER_BYTES)?;
                write_be16(ip, IPV6_LENGTH, u16::try_from(extension_bytes + tcp.len()).ok()?)?;
                VIRTIO_NET_HDR_GSO_TCPV6
            }
            _ => return None,
        };
        let pseudo_header_checksum = fold_carries(u64::from(read_be16(tcp, TCP_CHECKSUM)?) + tcp.len() as u64);
        write_be16(tcp, TCP_CHECKSUM, pseudo_header_checksum)?;
        let ecn = if tcp[TCP_FLAGS] & TCP_FLAG_CWR != 0 { VIRTIO_NET_HDR_GSO_ECN } else { 0 };
        Some(FrameHeader {
            flags: VIRTIO_NET_HDR_F_NEEDS_CSUM as u8,
            gso_type: (gso_type | ecn) as u8,
            header_len: (tcp_start + tcp_header_bytes) as u16,
            gso_size: self.mss,
            checksum_start: tcp_start as u16,
            checksum_offset: TCP_CHECKSUM as u16,
            num_buffers: 0,
        })
    }
}

/// Stores the checksum of the bytes from `start` to `last` (0: the end) at `field`, where the driver has put the
/// pseudo-header checksum. Returns `None` if an offset is outside the frame.
pub(crate) fn insert_checksum(frame: &mut [u8], start: u8, checksum_offset: u8, last_offset: u16) -> Option<()> {
    let end = if last_offset == 0 { frame.len() } else { frame.len().min(usize::from(last_offset) + 1) };
    let checksum = !ones_complement_sum(frame.get(start.into()..end)?);
    // In UDP, zero means "no checksum". The other form of zero is valid for TCP too.
    write_be16(frame, checksum_offset.into(), if checksum == 0 { 0xffff } else { checksum })
}

fn insert_ipv4_checksum(packet: &mut [u8]) -> Option<()> {
    let header_bytes = usize::from(packet.first().filter(|first| *first >> 4 == 4)? & 0xf) * 4;
    let header = packet.get_mut(..header_bytes).filter(|header| header.len() >= IPV4_HEADER_BYTES)?;
    write_be16(header, IPV4_CHECKSUM, 0)?;
    write_be16(header, IPV4_CHECKSUM, !ones_complement_sum(header))
}

/// The EtherType after up to two VLAN tags, and the offset of the header that it announces.
fn network_header(frame: &[u8]) -> Option<(u16, usize)> {
    let mut types = (0..3)
        .map(|tags| TYPE_OFFSET + tags * TAG_BYTES)
        .map_while(|offset| Some((read_be16(frame, offset)?, offset + 2)));
    types.find(|(ethertype, _)| !ETHERTYPES_VLAN.contains(ethertype))
}

/// The RFC 1071 sum, not complemented.
fn ones_complement_sum(bytes: &[u8]) -> u16 {
    let (words, odd) = bytes.as_chunks::<2>();
    let total: u64 = words.iter().map(|word| u64::from(u16::from_be_bytes(*word))).sum();
    fold_carries(total + odd.first().map_or(0, |byte| u64::from(*byte) << 8))
}

fn fold_carries(mut total: u64) -> u16 {
    while total > 0xffff {
        total = (total & 0xffff) + (total >> 16);
    }
    total as u16
}

fn read_be16(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes.get(offset..)?.first_chunk().copied().map(u16::from_be_bytes)
}

fn write_be16(bytes: &mut [u8], offset: usize, value: u16) -> Option<()> {
    *bytes.get_mut(offset..)?.first_chunk_mut()? = value.to_be_bytes();
    Some(())
}
