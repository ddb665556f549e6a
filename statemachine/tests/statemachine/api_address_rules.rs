//! The site's API address, and a model of hosts that take it over.

use std::time::Duration;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngSeed, TestRunner};
use statemachine::command::{Actor, ApiReport, Command, InboundCommand};
use statemachine::network::{ApiAddress, ApiPhase};
use statemachine::{Rejection, Seq};

use crate::cluster::Cluster;
use crate::inbound_rules::{range, tcp};
use crate::network_rules::{assert_rejected, nic};

const ADDRESS: &str = "10.0.0.10:443";

impl Cluster {
    fn with_lan() -> Cluster {
        let mut cluster = Cluster::with_network(3);
        (0..3).for_each(|index| cluster.report_address(cluster.host(index), &format!("10.0.0.{}/24", index + 1)));
        cluster
    }

    fn set_api(&mut self, address: &str) -> Result<(), Rejection> {
        self.inbound(InboundCommand::ApiSet { address: address.parse().ok() })
    }

    fn report_api(&mut self, host: usize, since: Seq, report: ApiReport) -> Result<(), Rejection> {
        let host = self.host(host);
        self.submit(Actor::Host(host), host, InboundCommand::ApiReport { host, since, report }.into()).map(drop)
    }

    fn api(&self) -> ApiAddress {
        self.fold.state.api_address().unwrap().clone()
    }

    fn assign(&mut self) -> ApiAddress {
        self.run_duties();
        self.api()
    }
}

#[test]
fn the_address_must_be_free_and_in_a_subnet_of_the_hosts() {
    let mut cluster = Cluster::with_lan();
    cluster.create_physical("office", 20).and(cluster.set_range("office", Some(range()))).unwrap();
    cluster.create_vm("a", vec![nic("lan", None)]).and(cluster.forward(tcp(8443), "a")).unwrap();
    for (address, expected) in [
        ("10.0.0.2:443", "belongs to host host2"),
        ("10.0.0.10:22", "except SSH"),
        ("10.0.1.2:443", "no host is in a subnet"),
        ("10.0.0.255:443", "not a host address of 10.0.0.0/24"),
        ("10.0.0.100:443", "floating range of network office"),
        ("10.0.0.10:8443", "forwarded to a guest"),
    ] {
        assert_rejected(cluster.set_api(address), expected);
    }
    cluster.set_api(ADDRESS).unwrap();
    assert_rejected(cluster.forward(tcp(443), "a"), "for the API address");
}

#[test]
fn the_address_leaves_a_suspected_host_or_one_in_maintenance_and_stays_away() {
    let mut cluster = Cluster::with_lan();
    let [one, two, three] = [0, 1, 2].map(|index| cluster.host(index));
    cluster.report_address(two, "10.1.0.2/24");
    cluster.set_api(ADDRESS).unwrap();
    let first = cluster.assign();
    assert_eq!((first.holder, &first.phase), (Some(one), &ApiPhase::Waiting { former: None }));
    cluster.report_api(0, first.since, ApiReport::Active).unwrap();

    cluster.root(Command::HostMaintenance { host: one }).unwrap();
    let second = cluster.assign();
    assert_eq!(second.holder, Some(three));
    assert!(
        !second.may_be_held_by(three, Duration::from_secs(8)) && second.may_be_held_by(three, Duration::from_secs(9))
    );
    assert!(cluster.report_api(1, second.since, ApiReport::Released).is_err());
    assert!(cluster.report_api(0, first.since, ApiReport::Released).is_err());
    cluster.report_api(0, second.since, ApiReport::Released).unwrap();
    assert!(cluster.api().may_be_held_by(three, Duration::ZERO));

    cluster.duty(Command::HostSuspect { host: three }).unwrap();
    assert_eq!(cluster.assign().holder, Some(one), "a host in maintenance is better than none");
    cluster.root(Command::HostActivate { host: one }).and(cluster.duty(Command::HostRecover { host: three })).unwrap();
    assert_eq!(cluster.assign().holder, Some(one));
}

#[test]
fn the_address_leaves_a_host_that_cannot_serve_it_until_all_have_tried() {
    let mut cluster = Cluster::with_lan();
    cluster.set_api(ADDRESS).unwrap();
    let mut holders = Vec::new();
    for _ in 0..5 {
        let api = cluster.assign();
        let holder = (0..3).find(|index| api.holder == Some(cluster.host(*index))).unwrap();
        if let Some(former) = holders.last().filter(|former| **former != holder) {
            cluster.report_api(*former, api.since, ApiReport::Released).unwrap();
            assert!(!cluster.api().is_handed_over(), "the cause may be another machine with the address");
        }
        cluster.report_api(holder, api.since, ApiReport::Failed("no link".to_owned())).unwrap();
        holders.push(holder);
    }
    assert_eq!(holders, [0, 2, 1, 1, 1]);
}

/// One second of the model: a change of the site, and what each host does.
#[derive(Debug, Clone)]
struct Second {
    change: u8,
    /// Whether the host gets a grant, applies the log, and runs its task.
    hosts: [[bool; 3]; 3],
}

#[derive(Default, Clone)]
struct ModelHost {
    applied: (Seq, Option<ApiAddress>),
    /// When the heartbeat was sent, and the leader's seq.
    grant: Option<(u64, Seq)>,
    /// The assignment, and since when the host knows it.
    known: (Seq, u64),
    /// Until when its kernel may have the address.
    has_until: u64,
}

/// Returns whether two hosts had the address at once, and the number of takeovers. `haste` shortens the delay.
fn simulate(mut cluster: Cluster, seconds: &[Second], haste: u64) -> (bool, u32) {
    let (mut hosts, mut takeovers) = (vec![ModelHost::default(); 3], 0);
    for (now, second) in (1..).zip(seconds) {
        let host = cluster.host(usize::from(second.change) % 3);
        let _ = match second.change {
            0..3 => cluster.duty(Command::HostSuspect { host }).map(drop),
            3..9 => cluster.duty(Command::HostRecover { host }).map(drop),
            9 => cluster.set_api(""),
            10 => cluster.set_api("10.0.0.10:444"),
            11..16 => cluster.set_api(ADDRESS),
            _ => Ok(()),
        };
        cluster.run_duties();
        for (index, (model, [gets_grant, applies, runs])) in hosts.iter_mut().zip(second.hosts).enumerate() {
            let (own, seq) = (cluster.host(index), cluster.fold.head.seq);
            model.grant = gets_grant.then_some((now, seq)).or(model.grant);
            if applies {
                model.applied = (seq, cluster.fold.state.api_address().cloned());
            }
            let Some(api) = model.applied.1.as_ref().filter(|_| runs) else { continue };
            model.known = if model.known.0 == api.since { model.known } else { (api.since, now) };
            if !api.may_be_held_by(own, Duration::from_secs(now - model.known.1 + haste)) {
                model.has_until = 0;
                let _ = cluster.report_api(index, api.since, ApiReport::Released);
            } else if let Some((sent, _)) = model.grant.filter(|(_, seq)| model.applied.0 >= *seq) {
                // The kernel may be a second late.
                let until = sent + ApiAddress::LIFETIME.as_secs() + 1;
                takeovers += u32::from(model.has_until < now && now <= until);
                model.has_until = until;
                let report =
                    if second.change == 16 { ApiReport::Failed("no link".to_owned()) } else { ApiReport::Active };
                let _ = cluster.report_api(index, api.since, report);
            }
        }
        if hosts.iter().filter(|host| host.has_until >= now).count() > 1 {
            return (true, takeovers);
        }
    }
    (false, takeovers)
}

#[test]
fn two_hosts_never_have_the_address_although_they_freeze_and_lag() {
    // A host keeps its behavior for several seconds, as a frozen or partitioned one does.
    let period = (proptest::array::uniform3(any::<[bool; 3]>()), proptest::collection::vec(0..40_u8, 1..14));
    let periods = proptest::collection::vec(period, 12);
    let mut runner = TestRunner::new(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() });
    let mut takeovers = 0;
    for _ in 0..100 {
        let periods = periods.new_tree(&mut runner).unwrap().current();
        let seconds = periods.into_iter().enumerate().flat_map(|(number, (hosts, changes))| {
            let hosts = if number % 2 == 0 { [[true; 3]; 3] } else { hosts };
            changes.into_iter().map(move |change| Second { change, hosts })
        });
        let seconds: Vec<_> = seconds.collect();
        let (overlaps, count) = simulate(Cluster::with_lan(), &seconds, 0);
        assert!(!overlaps, "{seconds:?}");
        takeovers += count;
    }
    assert!(takeovers > 100, "{takeovers} takeovers");
}

#[test]
fn a_shorter_takeover_delay_would_overlap_with_a_frozen_holder() {
    let (set_address, no_change) = (11, 39);
    let overlaps = |frozen: u8, haste| {
        let healthy = [[true; 3]; 3];
        let hosts = [0, 1, 2].map(|index| [index != frozen; 3]);
        let mut seconds = vec![Second { change: set_address, hosts: healthy }];
        seconds.extend(vec![Second { change: no_change, hosts: healthy }; 12]);
        seconds.push(Second { change: frozen, hosts });
        seconds.extend(vec![Second { change: no_change, hosts }; 12]);
        simulate(Cluster::with_lan(), &seconds, haste).0
    };
    assert!((0..3).all(|frozen| !overlaps(frozen, 0)));
    assert!((0..3).any(|frozen| overlaps(frozen, 4)));
}
