//! Chooses the peers of each round of tunnel probes, and keeps the failures that persist. No I/O.
//!
//! The hosts form a ring in the order of their ids. A round has a host's neighbors, whose WireGuard sessions stay
//! established, and only a few other peers, because each of those can cost a handshake and a keepalive as well.

use std::collections::{BTreeMap, BTreeSet};

use statemachine::HostId;
use statemachine::network::OverlayStatus;

use crate::probe::{FAILURE_THRESHOLD, ProbeRound, RespondedByTarget, TunnelTarget};

/// In each direction, so that two neighbors probe each other over one session.
const RING_NEIGHBORS: usize = 3;
/// The other peers of a round, which take turns.
const ROTATING_PEERS: usize = 2;
/// Replaces [`ROTATING_PEERS`] while a failure is unconfirmed. The scheduler avoids a host only when that host has
/// reported more than half of its peers.
const ROTATING_PEERS_AFTER_FAILURE: usize = 16;
/// Those of two rounds, because a failure is confirmed in the third.
const MAX_SUSPECTS: usize = 2 * (2 * RING_NEIGHBORS + ROTATING_PEERS_AFTER_FAILURE);
/// The unreachable peers of a round, which take turns.
const MAX_RETRIES: usize = 16;

/// Takes turns among hosts that may change between calls.
#[derive(Debug, Default)]
struct Rotation {
    last: Option<HostId>,
}

impl Rotation {
    /// `hosts` is in ring order from `own`. Each host starts at its own position, so they do not probe the same peer.
    fn next(&mut self, local_host: HostId, hosts: &[HostId], count: usize) -> Vec<HostId> {
        let position = |host: HostId| (host < local_host, host);
        let first_index = hosts.partition_point(|host| Some(position(*host)) <= self.last.map(position));
        let next_hosts: Vec<HostId> =
            hosts[first_index..].iter().chain(&hosts[..first_index]).copied().take(count).collect();
        self.last = next_hosts.last().copied().or(self.last);
        next_hosts
    }
}

/// Counts the failures of each peer, so that one lost packet or a slow handshake raises no alarm.
#[derive(Debug, Default)]
pub struct Reachability {
    failures: BTreeMap<TunnelTarget, u8>,
    /// The peers that [`Reachability::sample`] has left out of the current round.
    skipped: BTreeSet<TunnelTarget>,
    /// For plain VXLAN and for WireGuard: among the peers that are not neighbors, and among the unreachable ones.
    rotations: [(Rotation, Rotation); 2],
}

impl Reachability {
    /// Continues from the host's last report, so that a restart of hostd does not clear an alarm.
    pub fn from_report(status: &OverlayStatus) -> Reachability {
        let failed_targets =
            |encrypted| status.unreachable(encrypted).iter().map(move |host| ((*host, encrypted), FAILURE_THRESHOLD));
        Reachability {
            failures: failed_targets(true).chain(failed_targets(false)).collect(),
            ..Reachability::default()
        }
    }

    /// Limits a round to the neighbors, the peers whose turn it is, and those that have failed.
    pub fn sample(&mut self, round: &mut ProbeRound) {
        let chosen = self.choose(round.local_host, round.targets.values().map(|(target, _)| *target).collect());
        round.targets.retain(|_, (target, _)| chosen.contains(target));
    }

    fn choose(&mut self, local_host: HostId, targets: BTreeSet<TunnelTarget>) -> BTreeSet<TunnelTarget> {
        let mut chosen = BTreeSet::new();
        for (encrypted, (rotation, retries)) in [false, true].into_iter().zip(&mut self.rotations) {
            let mut ring: Vec<HostId> =
                targets.iter().filter(|(_, is_encrypted)| *is_encrypted == encrypted).map(|(host, _)| *host).collect();
            ring.sort_by_key(|host| *host < local_host);
            let (following, rest) = ring.split_at(RING_NEIGHBORS.min(ring.len()));
            let (distant_hosts, preceding) = rest.split_at(rest.len().saturating_sub(RING_NEIGHBORS));

            let failure_count = |host: &HostId| self.failures.get(&(*host, encrypted)).copied().unwrap_or(0);
            let failed_hosts = ring.iter().copied().filter(|host| failure_count(host) > 0);
            let (suspects, unreachable): (Vec<_>, Vec<_>) =
                failed_hosts.partition(|host| failure_count(host) < FAILURE_THRESHOLD);
            let count = if suspects.is_empty() { ROTATING_PEERS } else { ROTATING_PEERS_AFTER_FAILURE };

            let mut peers = [following, preceding].concat();
            peers.extend(rotation.next(local_host, distant_hosts, count));
            peers.extend(suspects.into_iter().take(MAX_SUSPECTS));
            peers.extend(retries.next(local_host, &unreachable, MAX_RETRIES));
            chosen.extend(peers.into_iter().map(|host| (host, encrypted)));
        }
        self.skipped = &targets - &chosen;
        chosen
    }

    /// Peers that are neither in the round nor skipped are forgotten.
    pub fn record(&mut self, round: &RespondedByTarget) {
        let (previous_failures, skipped) = (std::mem::take(&mut self.failures), std::mem::take(&mut self.skipped));
        let failed = round.iter().filter(|(_, has_responded)| !**has_responded);
        self.failures
            .extend(failed.map(|(target, _)| (*target, previous_failures.get(target).unwrap_or(&0).saturating_add(1))));
        self.failures.extend(previous_failures.into_iter().filter(|(target, _)| skipped.contains(target)));
    }

    pub fn unreachable(&self, encrypted: bool) -> BTreeSet<HostId> {
        let failing = self
            .failures
            .iter()
            .filter(|((_, is_encrypted), failures)| *is_encrypted == encrypted && **failures >= FAILURE_THRESHOLD);
        failing.map(|((host, _), _)| *host).collect()
    }
}

#[cfg(test)]
#[path = "reachability_tests.rs"]
mod tests;
