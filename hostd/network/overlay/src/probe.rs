//! Detects blocked overlay ports, and paths that drop large frames, with full-size ICMP echo requests through the
//! tunnels. The peer's kernel responds, so a probe depends neither on its hostd nor on its release.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};
use statemachine::HostId;

use crate::error::{OperationContext, Result};
use crate::namespace::Namespace;
use crate::underlay::VXLAN_OVERHEAD_BYTES;

const IPV4_IHL_MASK: u8 = 0xf;
const MIN_BUFFERED_TARGETS: usize = 64;

/// The probes in a row without a response that make a peer unreachable.
pub(crate) const FAILURE_THRESHOLD: u8 = 3;
/// For each attempt of [`ProbeRound::find_unreachable_hosts`].
const UNENCRYPTED_TIMEOUT: Duration = Duration::from_millis(800);
/// If two hosts start a WireGuard handshake at the same time, both fail, and retry after up to 5.4 s.
const ENCRYPTED_TIMEOUT: Duration = Duration::from_millis(2200);
/// Type 8, code 0, the checksum, identifier 0 and sequence number 0. Padding with zeros keeps the checksum.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0xf7, 0xff, 0, 0, 0, 0];
const ECHO_REPLY: u8 = 0;
const IPV4_HEADER_BYTES: u16 = 20;
/// Enough for a jumbo frame. The kernel doubles the value.
const BUFFER_BYTES_PER_TARGET: usize = 32 << 10;

/// A host, and whether the probe goes through WireGuard.
pub(crate) type TunnelTarget = (HostId, bool);

/// Whether each target responded.
pub type RespondedByTarget = BTreeMap<TunnelTarget, bool>;

/// One request to each peer. It holds no lock while it waits.
#[derive(Clone)]
pub struct ProbeRound {
    pub(crate) local_host: HostId,
    pub(crate) namespace: Arc<Namespace>,
    /// Each with the largest MTU of the networks that the probe stands for.
    pub(crate) targets: BTreeMap<Ipv4Addr, (TunnelTarget, u16)>,
}

impl ProbeRound {
    /// Returns when all peers have responded, or after `timeout`.
    pub fn run(mut self, timeout: Duration) -> Result<RespondedByTarget> {
        let open = || socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::ICMP));
        // `UdpSocket` only provides `sendto` and `recvfrom` for the raw socket.
        let socket = UdpSocket::from(self.namespace.run(|| open().with_operation("open a socket for overlay probes"))?);
        // The socket also receives the requests of the peers.
        let buffer_bytes = self.targets.len().max(MIN_BUFFERED_TARGETS) * BUFFER_BYTES_PER_TARGET;
        sockopt::set_socket_recv_buffer_size_force(&socket, buffer_bytes)
            .and_then(|()| sockopt::set_socket_send_buffer_size_force(&socket, buffer_bytes))
            .with_operation("size the probe socket")?;
        let mut result: RespondedByTarget = self.targets.values().map(|(target, _)| (*target, false)).collect();
        // A peer that cannot be sent to does not respond.
        self.targets.retain(|address, ((_, encrypted), mtu)| {
            socket.send_to(&echo_request(*mtu, *encrypted), (*address, 0)).is_ok()
        });
        let (deadline, mut packet) = (Instant::now() + timeout, [0; 128]);
        while !self.targets.is_empty() && socket.set_read_timeout(Some(deadline - Instant::now())).is_ok() {
            let Ok((_, std::net::SocketAddr::V4(sender))) = socket.recv_from(&mut packet) else { continue };
            let header_bytes = usize::from(packet[0] & IPV4_IHL_MASK) * 4;
            if packet[header_bytes] == ECHO_REPLY {
                result.extend(self.targets.remove(sender.ip()).map(|(target, _)| (target, true)));
            }
        }
        Ok(result)
    }

    /// The peers that miss [`FAILURE_THRESHOLD`] probes in a row. Blocks for several seconds if there is one.
    pub(crate) fn find_unreachable_hosts(mut self) -> Result<Vec<HostId>> {
        let is_encrypted = self.targets.values().any(|((_, encrypted), _)| *encrypted);
        let timeout = if is_encrypted { ENCRYPTED_TIMEOUT } else { UNENCRYPTED_TIMEOUT };
        for _ in 0..FAILURE_THRESHOLD {
            let result = self.clone().run(timeout)?;
            self.targets.retain(|_, (target, _)| !result[&*target]);
        }
        Ok(self.targets.into_values().map(|((host, _), _)| host).collect())
    }
}

/// A request that is as large on the wire as a guest's packet of `mtu` bytes. In WireGuard, a guest's packet has the
/// headers of VXLAN, and a probe does not.
fn echo_request(mtu: u16, encrypted: bool) -> Vec<u8> {
    let packet_bytes = mtu + if encrypted { VXLAN_OVERHEAD_BYTES } else { 0 };
    let mut request = ECHO_REQUEST.to_vec();
    request.resize(usize::from(packet_bytes - IPV4_HEADER_BYTES), 0);
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_of_the_default_mtu_fills_an_ethernet_frame() {
        // The probe's IPv4 header, and the outer IPv4 and UDP headers with those of WireGuard or of VXLAN and Ethernet.
        assert_eq!(echo_request(1390, true).len() + 20 + 28 + 32, 1500);
        assert_eq!(echo_request(1450, false).len() + 20 + 28 + 22, 1500);
    }
}
