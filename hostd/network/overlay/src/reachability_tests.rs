//! The bounds of docs/design/networks.md, on sites with random host ids.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

struct Prober {
    own: HostId,
    peers: BTreeSet<HostId>,
    reachability: Reachability,
}

impl Prober {
    fn new(own: HostId, hosts: &[HostId]) -> Prober {
        let peers = hosts.iter().copied().filter(|host| *host != own).collect();
        Prober { own, peers, reachability: Reachability::default() }
    }

    /// Returns the peers that it has probed through WireGuard. Plain VXLAN always works, and has its own peers.
    fn round(&mut self, is_blocked: impl Fn(HostId) -> bool) -> BTreeSet<HostId> {
        let all = self.peers.iter().flat_map(|host| [(*host, false), (*host, true)]).collect();
        let chosen = self.reachability.choose(self.own, all);
        self.reachability.record(&chosen.iter().map(|it| (*it, !(it.1 && is_blocked(it.0)))).collect());
        let (encrypted, plain): (Vec<TunnelTarget>, Vec<TunnelTarget>) = chosen.into_iter().partition(|it| it.1);
        assert_eq!(plain.len(), self.peers.len().min(8));
        assert!(encrypted.len() <= 82, "{}", encrypted.len());
        encrypted.into_iter().map(|it| it.0).collect()
    }

    fn unreachable(&self) -> BTreeSet<HostId> {
        self.reachability.unreachable(true)
    }
}

/// The ids have gaps, as after removals.
fn site(count: usize, random: &mut StdRng) -> Vec<HostId> {
    let mut id = 0;
    let next = |_| {
        id += random.random_range(1..4);
        HostId(id)
    };
    (0..count).map(next).collect()
}

/// The rounds in which a host probes all its peers.
fn period(hosts: usize) -> usize {
    hosts.saturating_sub(7).div_ceil(2).max(1)
}

/// One host of each of several sites, at a random point of its rotation.
fn probers() -> impl Iterator<Item = (Prober, StdRng)> {
    [2, 5, 9, 10, 11, 17, 24, 41, 100, 500].into_iter().map(|count| {
        let mut random = StdRng::seed_from_u64(count as u64);
        let hosts = site(count, &mut random);
        let mut prober = Prober::new(hosts[random.random_range(0..count)], &hosts);
        (0..random.random_range(0..50)).for_each(|_| drop(prober.round(|_| false)));
        (prober, random)
    })
}

#[test]
fn each_host_probes_and_is_probed_by_eight_peers_and_all_pairs_have_their_turn() {
    for count in (1..=20).chain([47]) {
        let hosts = site(count, &mut StdRng::seed_from_u64(count as u64));
        let mut probers: Vec<_> = hosts.iter().map(|own| Prober::new(*own, &hosts)).collect();
        for _ in 0..2 {
            let mut pairs = BTreeSet::new();
            for _ in 0..period(count) {
                let mut received = BTreeMap::<HostId, usize>::new();
                for prober in &mut probers {
                    for peer in prober.round(|_| false) {
                        *received.entry(peer).or_default() += 1;
                        pairs.insert((prober.own, peer));
                    }
                }
                assert!(received.values().all(|probes| *probes == 8.min(count - 1)), "{count} hosts: {received:?}");
            }
            assert_eq!(pairs.len(), count * (count - 1), "{count} hosts");
        }
    }
}

#[test]
fn a_round_has_at_most_two_peers_that_need_a_new_session() {
    for (mut prober, _) in probers() {
        let (previous, current) = (prober.round(|_| false), prober.round(|_| false));
        assert!((&current - &previous).len() <= 2, "{} peers", prober.peers.len());
    }
}

#[test]
fn six_peers_report_a_host_that_is_cut_off_after_three_rounds() {
    let hosts = site(100, &mut StdRng::seed_from_u64(1));
    for broken in [hosts[0], hosts[50], hosts[99]] {
        let has_reported = |own: &&HostId| {
            let mut prober = Prober::new(**own, &hosts);
            (0..3).for_each(|_| drop(prober.round(|peer| peer == broken)));
            prober.unreachable() == [broken].into()
        };
        assert!(hosts.iter().filter(has_reported).count() >= 6);
    }
}

#[test]
fn a_host_that_is_cut_off_reports_and_clears_sixteen_peers_a_round() {
    for (mut prober, _) in probers() {
        let count = prober.peers.len();
        for round in 1..=3 + count.div_ceil(16) {
            prober.round(|_| true);
            let expected = round.checked_sub(3).map_or(0, |later| count.min(8 + 16 * later));
            assert_eq!(prober.unreachable().len(), expected, "{count} peers, round {round}");
        }
        (0..count.div_ceil(16)).for_each(|_| drop(prober.round(|_| false)));
        assert_eq!(prober.unreachable(), BTreeSet::new(), "{count} peers");
    }
}

#[test]
fn any_blocked_paths_are_found_within_a_period_and_then_probed_in_every_round() {
    for (mut prober, mut random) in probers() {
        let peers = Vec::from_iter(prober.peers.clone());
        let blocked: BTreeSet<_> =
            (0..random.random_range(1..=16)).map(|_| peers[random.random_range(0..peers.len())]).collect();
        let mut failed = BTreeSet::new();
        for _ in 0..period(peers.len() + 1) + 2 {
            let probed = prober.round(|peer| blocked.contains(&peer));
            assert!(probed.is_superset(&failed), "{} peers", peers.len());
            failed = &probed & &blocked;
        }
        assert_eq!(prober.unreachable(), blocked);
        prober.round(|_| false);
        assert_eq!(prober.unreachable(), BTreeSet::new());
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
