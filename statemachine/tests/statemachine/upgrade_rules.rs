//! Tests of the rolling site upgrade.

use statemachine::command::{Actor, Command};
use statemachine::ids::HostId;
use statemachine::planner;
use statemachine::rejection::Rejection;
use statemachine::state::UpgradeStep;

use crate::cluster::Cluster;

fn upgrade() -> Command {
    Command::SiteUpgrade { hosts: [].into(), reboot: false }
}

/// Starts the upgrade of the next host, if one is due, and returns that host.
fn next(cluster: &mut Cluster) -> Option<HostId> {
    let due = planner::pending_commands(&cluster.fold.state, cluster.host(0));
    let (host, command) = due.into_iter().find_map(|command| match command {
        Command::HostUpgrade { host } => Some((host, command)),
        _ => None,
    })?;
    cluster.duty(command).expect("it is its turn");
    Some(host)
}

fn report_result(cluster: &mut Cluster, host: HostId, failure: Option<&str>) -> Result<(), Rejection> {
    let request_seq = match cluster.fold.state.upgrades.get(&host).map(|upgrade| upgrade.step.clone()) {
        Some(UpgradeStep::InProgress { started_seq: request_seq, .. }) => request_seq,
        other => panic!("the host is not upgrading: {other:?}"),
    };
    let failure = failure.map(str::to_owned);
    cluster.submit(Actor::Host(host), host, Command::ReportUpgrade { host, request_seq, failure }).map(drop)
}

#[test]
fn hosts_are_upgraded_one_after_the_other_and_the_leader_last() {
    let mut cluster = Cluster::of(3);
    let [leader, second, third] = [0, 1, 2].map(|index| cluster.host(index));
    cluster.root(upgrade()).expect("all hosts are up");
    for host in [second, third, leader] {
        assert_eq!(next(&mut cluster), Some(host));
        assert_eq!(next(&mut cluster), None, "one at a time");
        report_result(&mut cluster, host, None).expect("its own report");
    }
    assert_eq!(next(&mut cluster), None);
    assert!(cluster.fold.state.upgrades.values().all(|upgrade| upgrade.step == UpgradeStep::Done));
    cluster.root(upgrade()).expect("the next release");
}

#[test]
fn a_host_that_fails_or_is_away_holds_up_the_others() {
    let mut cluster = Cluster::of(3);
    let second = cluster.host(1);
    cluster.root(upgrade()).expect("all hosts are up");
    let again = cluster.root(upgrade()).expect_err("one is under way").to_string();
    assert!(again.contains("quorate site upgrade --stop"), "{again}");
    next(&mut cluster).expect("the second host");
    let busy = cluster.root(upgrade()).expect_err("a host is upgrading").to_string();
    assert!(busy.contains("it is being upgraded"), "{busy}");
    cluster.duty(Command::HostSuspect { host: second }).expect("hostd starts again");
    report_result(&mut cluster, second, None).expect("its own report");
    assert_eq!(next(&mut cluster), None, "the upgraded host is not responding yet");
    cluster.duty(Command::HostRecover { host: second }).expect("it is back");
    let third = next(&mut cluster).expect("the third host");
    report_result(&mut cluster, third, Some("no space left on device")).expect("its own report");
    assert_eq!(next(&mut cluster), None, "a new release that fails on one fails on others");
    cluster.root(upgrade()).expect("a new upgrade after the fix");
}

#[test]
fn a_site_that_would_lose_its_majority_is_left_as_it_is() {
    let mut cluster = Cluster::of(3);
    let third = cluster.host(2);
    cluster.duty(Command::HostLost { host: third }).expect("it is silent");
    let error = cluster.root(upgrade()).expect_err("two of three are up").to_string();
    assert!(error.contains("the site could lose quorum"), "{error}");

    let mut cluster = Cluster::of(5);
    let fifth = cluster.host(4);
    cluster.duty(Command::HostLost { host: fifth }).expect("it is silent");
    cluster.root(upgrade()).expect_err("it may be one of three voters");
    cluster.root(Command::VoterCount { voters: 5 }).expect("there are five hosts");
    cluster.root(upgrade()).expect("three of five voters are left");
    assert!(!cluster.fold.state.upgrades.contains(&fifth));
}

#[test]
fn a_stopped_upgrade_waits_for_the_current_host_unless_it_is_unreachable() {
    let mut cluster = Cluster::of(3);
    cluster.root(upgrade()).expect("all hosts are up");
    let second = next(&mut cluster).expect("the second host");
    cluster.root(Command::SiteUpgradeStop).expect("it is under way");
    assert_eq!(next(&mut cluster), None);
    assert!(cluster.root(upgrade()).is_err(), "a host is upgrading");
    cluster.duty(Command::HostLost { host: second }).expect("it is silent");
    cluster.root(Command::SiteUpgradeStop).expect("it does not end");
    cluster.duty(Command::HostRecover { host: second }).expect("it is back");
    cluster.root(upgrade()).expect("no host is upgrading");
}

#[test]
fn an_unreachable_host_of_the_last_upgrade_does_not_block_the_next() {
    let mut cluster = Cluster::of(5);
    cluster.root(Command::VoterCount { voters: 5 }).expect("there are five hosts");
    cluster.root(upgrade()).expect("all hosts are up");
    while let Some(host) = next(&mut cluster) {
        report_result(&mut cluster, host, None).expect("its own report");
    }
    let fifth = cluster.host(4);
    cluster.duty(Command::HostLost { host: fifth }).expect("it is silent");
    cluster.root(upgrade()).expect("it is left out");
    assert!(next(&mut cluster).is_some());
}
