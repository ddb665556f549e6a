//! How a site of an earlier release reaches the feature level of this build.

use statemachine::command::{Actor, Command, HostFacts, ReportId};
use statemachine::decide::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};
use statemachine::ids::HostId;
use statemachine::planner;
use statemachine::rejection::Rejection;
use statemachine::state::{RunStrategy, TokenPurpose};

use crate::cluster::{Cluster, boot};

/// The levels of releases 0.1, 0.2 and 0.3.
const OLD_LEVELS: [u32; 3] = [3, 11, 12];

/// Three hosts, of which the first runs the VM `web`.
fn site_with_guest() -> (Cluster, [HostId; 3]) {
    let mut cluster = Cluster::of(3);
    let hosts = [0, 1, 2].map(|index| cluster.host(index));
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Always)).unwrap();
    cluster.root(Command::VmStart { vm: cluster.vm("web"), host: Some(hosts[0]) }).unwrap();
    (cluster, hosts)
}

/// Gives the site and all of its hosts the level that an earlier release has stored.
fn set_stored_level(cluster: &mut Cluster, level: u32) {
    let state = &mut cluster.fold.state;
    state.site.as_mut().unwrap().feature_level = level;
    let hosts: Vec<HostId> = state.hosts.iter().map(|(id, _)| *id).collect();
    for host in hosts {
        state.hosts.update(&host, |host| host.facts.feature_level = level);
    }
}

fn upgraded_facts(cluster: &Cluster, host: HostId) -> HostFacts {
    HostFacts { feature_level: FEATURE_LEVEL, ..cluster.fold.state.hosts.get(&host).unwrap().facts.clone() }
}

fn upgrade(cluster: &mut Cluster, host: HostId) {
    let (report, facts) = (cluster.report(host), upgraded_facts(cluster, host));
    cluster.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).unwrap();
}

#[test]
fn an_old_site_accepts_no_change_until_its_last_reachable_host_is_upgraded() {
    for level in OLD_LEVELS {
        let (mut cluster, [first, second, last]) = site_with_guest();
        let permit = cluster.permit("web");
        set_stored_level(&mut cluster, level);
        upgrade(&mut cluster, first);
        upgrade(&mut cluster, second);
        assert_eq!(planner::pending_commands(&cluster.fold.state, first), []);
        let early = cluster.duty(Command::FeatureLevelActivate { level: MIN_FEATURE_LEVEL });
        assert!(matches!(early, Err(Rejection::HostState { ref name, .. }) if name == "host3"), "{early:?}");
        let change = Command::VoterCount { voters: 5 };
        assert_eq!(cluster.root(change.clone()), Err(Rejection::FeatureLevel { needed: MIN_FEATURE_LEVEL, level }));

        upgrade(&mut cluster, last);
        cluster.run_duties();
        assert_eq!((cluster.fold.state.feature_level(), cluster.permit("web")), (FEATURE_LEVEL, permit));
        cluster.root(change).unwrap();
    }
}

#[test]
fn dead_hosts_do_not_block_an_old_site_even_if_they_never_reported() {
    for level in OLD_LEVELS {
        let (mut cluster, [first, second, dead]) = site_with_guest();
        let secret_hash = cluster.token(TokenPurpose::Join, 60_000);
        let join = Command::HostJoin { secret_hash, candidate: Cluster::candidate(4) };
        cluster.submit(Actor::JoiningHost, first, join).unwrap();
        set_stored_level(&mut cluster, level);
        cluster.duty(Command::HostLost { host: second }).unwrap();
        cluster.duty(Command::HostRecover { host: second }).unwrap();
        upgrade(&mut cluster, first);
        upgrade(&mut cluster, second);
        cluster.duty(Command::HostSuspect { host: dead }).unwrap();
        assert_eq!(planner::pending_commands(&cluster.fold.state, first), []);

        cluster.duty(Command::HostLost { host: dead }).unwrap();
        cluster.run_duties();
        assert_eq!(cluster.fold.state.feature_level(), FEATURE_LEVEL);
    }
}

#[test]
fn the_guests_of_a_host_that_rebooted_for_the_upgrade_restart_after_the_level_has_risen() {
    for level in OLD_LEVELS {
        let (mut cluster, [rebooted, second, third]) = site_with_guest();
        let epoch = cluster.permit("web").epoch;
        set_stored_level(&mut cluster, level);
        let facts = HostFacts { boot: boot(99), ..upgraded_facts(&cluster, rebooted) };
        let report = ReportId { host: rebooted, boot: facts.boot, counter: 1 };
        cluster.submit(Actor::Host(rebooted), rebooted, Command::ReportHost { report, facts }).unwrap();
        let early = cluster.duty(Command::VmPlace { vm: cluster.vm("web") });
        assert!(early.unwrap_err().is_below_min_feature_level());

        upgrade(&mut cluster, second);
        upgrade(&mut cluster, third);
        cluster.run_duties();
        assert_ne!(cluster.permit("web").epoch, epoch);
    }
}

#[test]
fn a_site_of_the_last_release_accepts_changes_while_its_hosts_are_upgraded() {
    let (mut cluster, [first, ..]) = site_with_guest();
    set_stored_level(&mut cluster, MIN_FEATURE_LEVEL);
    upgrade(&mut cluster, first);
    cluster.run_duties();
    cluster.root(Command::VoterCount { voters: 5 }).unwrap();
    assert_eq!(cluster.fold.state.feature_level(), MIN_FEATURE_LEVEL);
}
