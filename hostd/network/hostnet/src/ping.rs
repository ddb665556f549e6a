//! ICMP echo requests of a given size.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};

use crate::error::{OperationContext, Result};

/// The size of an ordinary ping.
pub(crate) const SMALL: u32 = 84;
const TIMEOUT: Duration = Duration::from_millis(1500);
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// Identifies the replies to one call. Those to an earlier one may have taken another path.
static ROUND: AtomicU16 = AtomicU16::new(0);

/// An address, and the size of the IP packet.
pub(crate) type Probe = (IpAddr, u32);

/// Returns the probes that got a reply.
pub(crate) fn send(probes: &BTreeSet<Probe>) -> Result<BTreeSet<Probe>> {
    let mut replied = BTreeSet::new();
    for is_ipv4 in [true, false] {
        let own: BTreeSet<Probe> = probes.iter().filter(|(ip, _)| ip.is_ipv4() == is_ipv4).copied().collect();
        if !own.is_empty() {
            replied.extend(send_in_family(own, is_ipv4)?);
        }
    }
    Ok(replied)
}

/// Returns the addresses that reply to a small request.
pub(crate) fn responders(addresses: impl IntoIterator<Item = IpAddr>) -> Result<BTreeSet<IpAddr>> {
    let replied = send(&addresses.into_iter().map(|address| (address, SMALL)).collect())?;
    Ok(replied.into_iter().map(|(address, _)| address).collect())
}

fn send_in_family(mut waiting: BTreeSet<Probe>, is_ipv4: bool) -> Result<BTreeSet<Probe>> {
    let (family, protocol, header_bytes, request, reply) = match is_ipv4 {
        true => (AddressFamily::INET, ipproto::ICMP, 20, 8, 0),
        false => (AddressFamily::INET6, ipproto::ICMPV6, 40, 128, 129),
    };
    let socket = socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, Some(protocol));
    // `UdpSocket` only provides `sendto` and `recvfrom` for the raw socket.
    let socket = UdpSocket::from(socket.during("open an ICMP socket")?);
    // Only a container denies this, and its default size suffices for ordinary frames.
    let _ = sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER_BYTES);
    let identity = [(std::process::id() as u16).to_be_bytes(), ROUND.fetch_add(1, Ordering::Relaxed).to_be_bytes()];
    let sum = identity.iter().chain(&[[request, 0]]).map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    // The payload is zero, so it does not affect the checksum. The kernel computes that of ICMPv6.
    let checksum = (!fold(sum)).to_be_bytes();
    waiting.retain(|(address, size)| {
        let mut packet = [&[request, 0], &checksum[..], identity.as_flattened()].concat();
        packet.resize(*size as usize - header_bytes, 0);
        socket.send_to(&packet, (*address, 0)).is_ok()
    });
    let (deadline, mut buffer, mut replied) = (Instant::now() + TIMEOUT, vec![0; 1 << 16], BTreeSet::new());
    while !waiting.is_empty() && socket.set_read_timeout(Some(deadline - Instant::now())).is_ok() {
        let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
        // Only an IPv4 socket returns the IP header.
        let start = if is_ipv4 { usize::from(buffer[0] & 0xf) * 4 } else { 0 };
        let message = buffer.get(start..length).unwrap_or_default();
        if message.first() == Some(&reply) && message.get(4..8) == Some(identity.as_flattened()) {
            replied.extend(waiting.take(&(from.ip(), (message.len() + header_bytes) as u32)));
        }
    }
    Ok(replied)
}

/// Adds the carries of a one's complement sum.
fn fold(sum: u32) -> u16 {
    let once = (sum & 0xffff) + (sum >> 16);
    ((once & 0xffff) + (once >> 16)) as u16
}
