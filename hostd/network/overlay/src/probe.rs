//! Detects blocked overlay ports, and paths that drop large frames, with full-size ICMP echo requests through the
//! tunnels. The peer's kernel responds, so a probe depends neither on its hostd nor on its release.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with, sockopt};
use statemachine::HostId;
use statemachine::network::OverlayStatus;

use crate::error::{OperationContext, Result};
use crate::namespace::Namespace;
use crate::underlay::VXLAN_BYTES;

/// The rounds in a row without a response that make a peer unreachable.
const FAILURES: u8 = 3;
/// Type 8, code 0, the checksum, identifier 0 and sequence number 0. Padding with zeros keeps the checksum.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0xf7, 0xff, 0, 0, 0, 0];
const ECHO_REPLY: u8 = 0;
const IPV4_HEADER_BYTES: u16 = 20;
/// Enough for the jumbo frames of 500 hosts over both types of overlay. The kernel doubles the value.
const BUFFER_BYTES: usize = 16 << 20;

/// A host, and whether the probe goes through WireGuard.
type Target = (HostId, bool);

/// Whether each target responded.
pub type ProbeResult = BTreeMap<Target, bool>;

/// One request to each peer. It holds no lock while it waits.
pub struct ProbeRound {
    pub(crate) namespace: Arc<Namespace>,
    /// Each with the largest MTU of the networks that the probe stands for.
    pub(crate) targets: BTreeMap<Ipv4Addr, (Target, u16)>,
}

impl ProbeRound {
    /// Returns when all peers have responded, or after `timeout`.
    pub fn run(mut self, timeout: Duration) -> Result<ProbeResult> {
        let open = || socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::ICMP));
        // `UdpSocket` only provides `sendto` and `recvfrom` for the raw socket.
        let socket = UdpSocket::from(self.namespace.run(|| open().during("open a socket for overlay probes"))?);
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES)
            .and_then(|()| sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES))
            .during("size the probe socket")?;
        let mut result: ProbeResult = self.targets.values().map(|(target, _)| (*target, false)).collect();
        // A peer that cannot be sent to does not respond.
        self.targets.retain(|address, ((_, encrypted), mtu)| {
            socket.send_to(&echo_request(*mtu, *encrypted), (*address, 0)).is_ok()
        });
        let (deadline, mut packet) = (Instant::now() + timeout, [0; 128]);
        while !self.targets.is_empty() && socket.set_read_timeout(Some(deadline - Instant::now())).is_ok() {
            let Ok((_, std::net::SocketAddr::V4(from))) = socket.recv_from(&mut packet) else { continue };
            let header_bytes = usize::from(packet[0] & 0xf) * 4;
            if packet[header_bytes] == ECHO_REPLY {
                result.extend(self.targets.remove(from.ip()).map(|(target, _)| (target, true)));
            }
        }
        Ok(result)
    }
}

/// A request that is as large on the wire as a guest's packet of `mtu` bytes. In WireGuard, a guest's packet has the
/// headers of VXLAN, and a probe does not.
fn echo_request(mtu: u16, encrypted: bool) -> Vec<u8> {
    let packet_bytes = mtu + if encrypted { VXLAN_BYTES } else { 0 };
    let mut request = ECHO_REQUEST.to_vec();
    request.resize(usize::from(packet_bytes - IPV4_HEADER_BYTES), 0);
    request
}

/// Counts the failures of each peer, so that one lost packet or a slow handshake raises no alarm.
#[derive(Debug, Default)]
pub struct Reachability(BTreeMap<Target, u8>);

impl Reachability {
    /// Continues from the host's last report, so that a restart of hostd does not clear an alarm.
    pub fn from_report(status: &OverlayStatus) -> Reachability {
        let of = |encrypted| status.unreachable(encrypted).iter().map(move |host| ((*host, encrypted), FAILURES));
        Reachability(of(true).chain(of(false)).collect())
    }

    /// Peers that are not in the round are forgotten.
    pub fn record(&mut self, round: &ProbeResult) {
        let failed = round.iter().filter(|(_, has_responded)| !**has_responded);
        self.0 = failed.map(|(target, _)| (*target, self.0.get(target).unwrap_or(&0).saturating_add(1))).collect();
    }

    pub fn unreachable(&self, encrypted: bool) -> BTreeSet<HostId> {
        let failing = self.0.iter().filter(|(target, failures)| target.1 == encrypted && **failures >= FAILURES);
        failing.map(|((host, _), _)| *host).collect()
    }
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

    #[test]
    fn a_peer_is_unreachable_after_three_failures_in_a_row() {
        let mut reachability = Reachability::default();
        let mut after = |has_responded| {
            reachability.record(&[((HostId(2), true), has_responded)].into());
            assert!(reachability.unreachable(false).is_empty());
            reachability.unreachable(true).len()
        };
        assert_eq!([false, false, true, false, false, false, false, true].map(&mut after), [0, 0, 0, 0, 0, 1, 1, 0]);
    }
}
