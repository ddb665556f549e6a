//! ICMP echo requests of a given size.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};

use crate::error::{OperationContext, Result};

const ECHO_ID_AND_SEQUENCE_FIELD: std::ops::Range<usize> = 4..8;

const IPV4_HEADER_BYTES: usize = 20;
const IPV6_HEADER_BYTES: usize = 40;
const ICMP_ECHO_REQUEST: u8 = 8;
const ICMP_ECHO_REPLY: u8 = 0;
const ICMPV6_ECHO_REQUEST: u8 = 128;
const ICMPV6_ECHO_REPLY: u8 = 129;
const IPV4_IHL_MASK: u8 = 0xf;
const MAX_PACKET_BYTES: usize = 1 << 16;

/// The size of an ordinary ping.
pub(crate) const SMALL_PACKET_BYTES: u32 = 84;
const TIMEOUT: Duration = Duration::from_millis(1500);
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// Identifies the replies to one call. Those to an earlier one may have taken another path.
static NEXT_SEQUENCE: AtomicU16 = AtomicU16::new(0);

/// An address, and the size of the IP packet.
pub(crate) type Probe = (IpAddr, u32);

/// Returns the probes that got a reply.
pub(crate) fn send(probes: &BTreeSet<Probe>) -> Result<BTreeSet<Probe>> {
    let mut replied = BTreeSet::new();
    for is_ipv4 in [true, false] {
        let family_probes: BTreeSet<Probe> = probes.iter().filter(|(ip, _)| ip.is_ipv4() == is_ipv4).copied().collect();
        if !family_probes.is_empty() {
            replied.extend(send_in_family(family_probes, is_ipv4)?);
        }
    }
    Ok(replied)
}

/// Returns the addresses that reply to a small request.
pub(crate) fn responders(addresses: impl IntoIterator<Item = IpAddr>) -> Result<BTreeSet<IpAddr>> {
    let replied = send(&addresses.into_iter().map(|address| (address, SMALL_PACKET_BYTES)).collect())?;
    Ok(replied.into_iter().map(|(address, _)| address).collect())
}

fn send_in_family(mut pending_probes: BTreeSet<Probe>, is_ipv4: bool) -> Result<BTreeSet<Probe>> {
    let (family, protocol, header_bytes, request_type, reply_type) = match is_ipv4 {
        true => (AddressFamily::INET, ipproto::ICMP, IPV4_HEADER_BYTES, ICMP_ECHO_REQUEST, ICMP_ECHO_REPLY),
        false => (AddressFamily::INET6, ipproto::ICMPV6, IPV6_HEADER_BYTES, ICMPV6_ECHO_REQUEST, ICMPV6_ECHO_REPLY),
    };
    let socket = socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, Some(protocol));
    // `UdpSocket` only provides `sendto` and `recvfrom` for the raw socket.
    let socket = UdpSocket::from(socket.with_operation("open an ICMP socket")?);
    // Only a container denies this, and its default size suffices for ordinary frames.
    let _ = sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER_BYTES);
    let id_and_sequence =
        [(std::process::id() as u16).to_be_bytes(), NEXT_SEQUENCE.fetch_add(1, Ordering::Relaxed).to_be_bytes()];
    let sum = id_and_sequence.iter().chain(&[[request_type, 0]]).map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    // The payload is zero, so it does not affect the checksum. The kernel computes that of ICMPv6.
    let checksum = (!fold_checksum(sum)).to_be_bytes();
    pending_probes.retain(|(address, size)| {
        let mut packet = [&[request_type, 0], &checksum[..], id_and_sequence.as_flattened()].concat();
        packet.resize(*size as usize - header_bytes, 0);
        socket.send_to(&packet, (*address, 0)).is_ok()
    });
    let (deadline, mut buffer, mut replied) = (Instant::now() + TIMEOUT, vec![0; MAX_PACKET_BYTES], BTreeSet::new());
    while !pending_probes.is_empty() && socket.set_read_timeout(Some(deadline - Instant::now())).is_ok() {
        let Ok((length, sender)) = socket.recv_from(&mut buffer) else { continue };
        // Only an IPv4 socket returns the IP header.
        let icmp_offset = if is_ipv4 { usize::from(buffer[0] & IPV4_IHL_MASK) * 4 } else { 0 };
        let message = buffer.get(icmp_offset..length).unwrap_or_default();
        if message.first() == Some(&reply_type)
            && message.get(ECHO_ID_AND_SEQUENCE_FIELD) == Some(id_and_sequence.as_flattened())
        {
            replied.extend(pending_probes.take(&(sender.ip(), (message.len() + header_bytes) as u32)));
        }
    }
    Ok(replied)
}

/// Adds the carries of a one's complement sum.
fn fold_checksum(sum: u32) -> u16 {
    let folded_once = (sum & 0xffff) + (sum >> 16);
    ((folded_once & 0xffff) + (folded_once >> 16)) as u16
}
