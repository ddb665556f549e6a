//! Turns the reports of a check into the hosts that have a problem, each with its likely cause. No I/O.

use std::collections::BTreeMap;

use statemachine::HostId;
use statemachine::network::PhysicalNetwork;
use statemachine::reasons;

use super::SegmentReport;
use super::probe::StrayFrame;

/// The most host names in one message.
const MAX_HOSTS_SHOWN: usize = 5;

struct Diagnosis<'a> {
    network: &'a PhysicalNetwork,
    reports: &'a BTreeMap<HostId, SegmentReport>,
    host_name: &'a dyn Fn(HostId) -> String,
}

/// Returns for each host the number of hosts that it exchanges frames with, and its problem. A fault of one switch port
/// is in the reports of all hosts, and is attributed to the host that differs from the majority.
pub fn diagnose(
    network: &PhysicalNetwork,
    reports: &BTreeMap<HostId, SegmentReport>,
    host_name: &dyn Fn(HostId) -> String,
) -> BTreeMap<HostId, (usize, Option<String>)> {
    let check = Diagnosis { network, reports, host_name };
    let peers: BTreeMap<HostId, BTreeMap<HostId, u16>> =
        reports.keys().map(|host| (*host, check.frame_size_by_peer(*host))).collect();
    let is_in_minority = |host: &HostId| reports.len() > 1 && 2 * (peers[host].len() + 1) <= reports.len();
    let largest_frames: BTreeMap<_, _> =
        peers.iter().map(|(host, sizes)| (*host, sizes.values().max().copied())).collect();
    let problem = |host: HostId| {
        let other_hosts = || reports.keys().copied().filter(move |other| *other != host);
        let unreached: Vec<_> = other_hosts().filter(|other| !peers[&host].contains_key(other)).collect();
        if is_in_minority(&host) {
            return Some(reasons::frames_blocked(&check.format_host_names(&unreached), &check.cause(host)));
        }
        let unreached_connected_hosts: Vec<_> = unreached.into_iter().filter(|other| !is_in_minority(other)).collect();
        if !unreached_connected_hosts.is_empty() {
            let hosts = check.format_host_names(&unreached_connected_hosts);
            return Some(reasons::frames_blocked_between_switches(&hosts));
        }
        let mtu = network.mtu;
        if let Some(size) = largest_frames[&host].filter(|size| *size < mtu) {
            return Some(reasons::port_mtu_too_small(&mtu, &size));
        }
        let small_mtu_peers: Vec<_> = peers[&host]
            .iter()
            .filter(|(peer, size)| **size < mtu && largest_frames[peer] == Some(mtu))
            .map(|it| *it.0)
            .collect();
        (!small_mtu_peers.is_empty())
            .then(|| reasons::path_mtu_too_small(&mtu, &check.format_host_names(&small_mtu_peers)))
    };
    reports.keys().map(|host| (*host, (peers[host].len(), problem(*host)))).collect()
}

impl Diagnosis<'_> {
    /// The hosts that `host` reaches and hears, each with the largest payload that passes in both directions.
    fn frame_size_by_peer(&self, host: HostId) -> BTreeMap<HostId, u16> {
        let bidirectional_size = |(peer, size): (&HostId, &u16)| {
            Some((*peer, *size.min(self.reports.get(peer)?.largest_frame_by_sender.get(&host)?)))
        };
        self.reports[&host].largest_frame_by_sender.iter().filter_map(bidirectional_size).collect()
    }

    fn cause(&self, host: HostId) -> String {
        let (vlan, strays) = (self.network.vlan, &self.reports[&host].strays);
        // A frame in the right VLAN also passes the host's own VLAN interfaces, where it has no tag.
        let stray_in_expected_vlan = strays.iter().find(|stray| stray.vlan == vlan);
        let tagged_stray = strays.iter().find(|stray| stray.vlan.is_some());
        let mut strays_from_host =
            self.reports.values().flat_map(|report| &report.strays).filter(|stray| stray.from == host);
        if let Some(tag) = strays_from_host.find_map(|stray| stray.vlan).filter(|_| vlan.is_none()) {
            return reasons::frames_leave_in_native_vlan(&tag);
        }
        match (stray_in_expected_vlan.or(tagged_stray).or(strays.first()), vlan) {
            (Some(StrayFrame { interface, .. }), _) if stray_in_expected_vlan.is_some() => {
                reasons::frames_miss_network(&interface)
            }
            (Some(StrayFrame { interface, vlan: None, .. }), Some(vlan)) => {
                reasons::frames_arrive_untagged(&interface, &vlan)
            }
            (Some(StrayFrame { interface, vlan: Some(tag), .. }), None) => {
                reasons::native_vlans_differ(&interface, &tag)
            }
            (Some(StrayFrame { interface, vlan: Some(tag), .. }), Some(vlan)) => {
                reasons::frames_in_wrong_vlan(&interface, &tag, &vlan)
            }
            (_, Some(vlan)) => reasons::vlan_missing(&vlan),
            (_, None) => reasons::CHECK_UPLINK.to_owned(),
        }
    }

    fn format_host_names(&self, hosts: &[HostId]) -> String {
        let mut names: Vec<String> = hosts.iter().take(MAX_HOSTS_SHOWN).map(|host| (self.host_name)(*host)).collect();
        names.extend((hosts.len() > MAX_HOSTS_SHOWN).then(|| format!("and {} more", hosts.len() - MAX_HOSTS_SHOWN)));
        names.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The problems of `count` hosts, between which `path` gives the largest payload that passes.
    fn problems(
        count: u64,
        vlan: Option<u16>,
        path: impl Fn(u64, u64) -> Option<u16>,
        strays: &[(u64, StrayFrame)],
    ) -> Vec<String> {
        let network = PhysicalNetwork {
            data_center: statemachine::DataCenterId(1),
            vni: 1,
            uplink: None,
            host_uplinks: Vec::new(),
            vlan,
            mtu: 9000,
            required: false,
            profiles: BTreeMap::new(),
        };
        let report = |to| SegmentReport {
            largest_frame_by_sender: (1..=count)
                .filter(|from| *from != to)
                .filter_map(|from| Some((HostId(from), path(from, to)?)))
                .collect(),
            strays: strays.iter().filter(|(at, _)| *at == to).map(|(_, stray)| stray.clone()).collect(),
        };
        let reports = (1..=count).map(|host| (HostId(host), report(host))).collect();
        let found = diagnose(&network, &reports, &|host| format!("h{host}"));
        found.into_iter().filter_map(|(host, (_, problem))| Some(format!("h{host}: {}", problem?))).collect()
    }

    #[track_caller]
    fn assert_problems(found: Vec<String>, expected: &[&str]) {
        let matches =
            found.len() == expected.len() && found.iter().zip(expected).all(|(it, start)| it.starts_with(start));
        assert!(matches, "{found:#?}");
    }

    #[test]
    fn a_host_that_is_cut_off_is_named_with_the_cause() {
        let stray = |from, vlan| StrayFrame { from: HostId(from), interface: "eth0".to_owned(), vlan };
        let without_3 = |from, to| (from != 3 && to != 3).then_some(9000);
        for (vlan, strays, cause) in [
            (Some(20), vec![], "VLAN 20 is missing"),
            (Some(20), vec![(3, stray(1, None))], "their frames arrive untagged on eth0, so VLAN 20 is the native"),
            (Some(20), vec![(3, stray(1, None)), (3, stray(1, Some(20)))], "their frames arrive on eth0, but do not"),
            (Some(20), vec![(3, stray(1, Some(21)))], "their frames arrive on eth0 in VLAN 21 instead of 20"),
            (None, vec![(3, stray(1, Some(10)))], "their frames arrive on eth0 in VLAN 10, so"),
            (None, vec![(3, stray(1, None)), (1, stray(3, Some(30)))], "its frames reach other hosts in VLAN 30"),
            (None, vec![], "check the cable"),
        ] {
            let expected = format!("h3: it exchanges no frames with h1, h2: {cause}");
            assert_problems(problems(3, vlan, without_3, &strays), &[&expected]);
        }
        let is_deaf = |_, to| (to != 2).then_some(9000);
        assert_problems(problems(3, None, is_deaf, &[]), &["h2: it exchanges no frames with h1, h3"]);
    }

    #[test]
    fn without_a_majority_every_host_is_named() {
        assert_problems(problems(1, None, |_, _| None, &[]), &[]);
        assert_problems(problems(2, None, |_, _| None, &[]), &["h1: it exchanges no", "h2: it exchanges no"]);
        assert_eq!(problems(4, None, |from, to| ((from < 3) == (to < 3)).then_some(9000), &[]).len(), 4);
    }

    #[test]
    fn a_small_mtu_is_attributed_to_a_port_or_to_the_link_between_switches() {
        assert_problems(problems(5, None, |_, _| Some(9000), &[]), &[]);
        let port = |_, to| Some(if to == 2 { 1500 } else { 9000 });
        assert_problems(
            problems(3, None, port, &[]),
            &["h2: frames of 9000 bytes are lost, and the largest probe that passes has 1500"],
        );
        let trunk = |from, to| Some(if (from < 3) == (to < 3) { 9000 } else { 1500 });
        let found = problems(4, None, trunk, &[]);
        assert!(found.len() == 4 && found[0].starts_with("h1: frames of 9000 bytes to or from h3, h4"), "{found:#?}");
    }
}
