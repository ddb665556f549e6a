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
/// Besides the suspects, so that the work of a host does not grow with the site.
const PEERS_PER_ROUND: usize = 16;
/// Type 8, code 0, the checksum, identifier 0 and sequence number 0. Padding with zeros keeps the checksum.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0xf7, 0xff, 0, 0, 0, 0];
const ECHO_REPLY: u8 = 0;
const IPV4_HEADER_BYTES: u16 = 20;
/// Enough for the jumbo frames of a round. The kernel doubles the value.
const BUFFER_BYTES: usize = 2 << 20;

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
pub struct Reachability {
    failures: BTreeMap<Target, u8>,
    /// The peers that [`Reachability::sample`] has left out of the current round.
    skipped: BTreeSet<Target>,
    /// The last peer that has had its turn.
    cursor: Option<Target>,
}

impl Reachability {
    /// Continues from the host's last report, so that a restart of hostd does not clear an alarm.
    pub fn from_report(status: &OverlayStatus) -> Reachability {
        let of = |encrypted| status.unreachable(encrypted).iter().map(move |host| ((*host, encrypted), FAILURES));
        Reachability { failures: of(true).chain(of(false)).collect(), ..Reachability::default() }
    }

    /// Limits a round to the peers whose turn it is, and to those whose failure is not confirmed yet.
    pub fn sample(&mut self, round: &mut ProbeRound) {
        let chosen = self.choose(round.targets.values().map(|(target, _)| *target).collect());
        round.targets.retain(|_, (target, _)| chosen.contains(target));
    }

    fn choose(&mut self, all: BTreeSet<Target>) -> BTreeSet<Target> {
        let (had_turn, waiting): (Vec<Target>, Vec<Target>) = all.iter().partition(|it| Some(**it) <= self.cursor);
        let turn: Vec<Target> = waiting.into_iter().chain(had_turn).take(PEERS_PER_ROUND).collect();
        self.cursor = turn.last().copied();
        let suspects = self.failures.iter().filter(|(_, failures)| **failures < FAILURES).map(|(target, _)| *target);
        let chosen: BTreeSet<Target> = suspects.take(2 * PEERS_PER_ROUND).chain(turn).collect();
        self.skipped = &all - &chosen;
        chosen
    }

    /// Peers that are neither in the round nor skipped are forgotten.
    pub fn record(&mut self, round: &ProbeResult) {
        let (before, skipped) = (std::mem::take(&mut self.failures), std::mem::take(&mut self.skipped));
        let failed = round.iter().filter(|(_, has_responded)| !**has_responded);
        self.failures.extend(failed.map(|(target, _)| (*target, before.get(target).unwrap_or(&0).saturating_add(1))));
        self.failures.extend(before.into_iter().filter(|(target, _)| skipped.contains(target)));
    }

    pub fn unreachable(&self, encrypted: bool) -> BTreeSet<HostId> {
        let failing = self.failures.iter().filter(|(target, failures)| target.1 == encrypted && **failures >= FAILURES);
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
    fn rounds_of_a_bounded_size_find_all_failures_and_recoveries_among_500_hosts() {
        let all: BTreeSet<Target> = (1..500).map(|id| (HostId(id), true)).collect();
        let mut reachability = Reachability::default();
        for blocked in [BTreeSet::from([HostId(77)]), all.iter().map(|it| it.0).collect(), BTreeSet::new()] {
            for _ in 0..34 {
                let chosen = reachability.choose(all.clone());
                assert!(chosen.len() <= 3 * PEERS_PER_ROUND);
                reachability.record(&chosen.into_iter().map(|it| (it, !blocked.contains(&it.0))).collect());
            }
            assert_eq!(reachability.unreachable(true), blocked);
        }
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
