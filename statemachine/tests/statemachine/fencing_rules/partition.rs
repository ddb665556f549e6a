//! Which unreachable hosts suggest a network failure, and so prevent fencing by lease expiry.

use statemachine::command::InventoryCommand;
use statemachine::fencing::protection::HaProtection;
use statemachine::state::Created;

use super::*;

/// The HA guest `db` runs on the second host, which is returned.
fn site_with_db(hosts: u16) -> (Cluster, HostId) {
    let mut cluster = site(hosts);
    let home = cluster.host(1);
    start_ha(&mut cluster, "db", home);
    (cluster, home)
}

fn start_ha(cluster: &mut Cluster, name: &str, host: HostId) {
    cluster.root(Cluster::define_ha(name, 1, 64)).expect("a definition");
    start_on(cluster, name, host);
}

/// Fails `home`, and returns whether `db` restarts. The alarm and the host's summary must have predicted that.
fn fails_over(cluster: &mut Cluster, home: HostId) -> bool {
    let protection = HaProtection::new(&cluster.fold.state, &[]);
    let predicted =
        [protection.unprotected_vms().is_empty(), protection.failover_summary(home).contains("within 30 seconds")];
    let lost_at = mark_unreachable(cluster, home);
    let _ = fence(cluster, home, lost_at);
    cluster.run_duties();
    let has_moved = cluster.permit("db").host != home;
    assert_eq!(predicted, [has_moved; 2]);
    has_moved
}

fn switch_power(cluster: &mut Cluster, host: HostId, action: PowerAction, outcome: PowerOutcome) {
    let proxy_host = cluster.host(0);
    let request_seq =
        cluster.duty(Command::HostPower { host, action, proxy_host: Some(proxy_host) }).expect("it has a device").seq;
    cluster
        .submit(Actor::Host(proxy_host), proxy_host, Command::ReportPower { proxy_host, host, request_seq, outcome })
        .expect("its order");
}

fn fence_by_power(cluster: &mut Cluster, host: HostId, lost_at: Seq, power_on: PowerOutcome) {
    switch_power(cluster, host, PowerAction::Off, PowerOutcome::Done);
    cluster.duty(Command::HostFence { host, lost_at, evidence: ReleaseEvidence::Power }).expect("it is off");
    switch_power(cluster, host, PowerAction::On, power_on);
}

fn enter_maintenance(cluster: &mut Cluster, host: HostId) {
    cluster.root(Command::HostMaintenance { host }).expect("a host");
}

#[test]
fn a_host_that_is_off_on_purpose_or_fenced_does_not_block_the_next_failover() {
    let cases: [(&str, bool, Setup); 9] = [
        ("unexplained", false, |_, _| {}),
        ("still evacuating", false, |cluster, host| {
            start_ha(cluster, "web", host);
            enter_maintenance(cluster, host);
        }),
        ("maintenance", true, enter_maintenance),
        ("shut down", true, |cluster, host| {
            let boot = cluster.report(host).boot;
            cluster.submit(Actor::Host(host), host, Command::HostShutDown { host, boot }).expect("its own boot");
        }),
        ("hostd stopped", true, |cluster, host| {
            let stopped = Command::ReportService { host, boot: cluster.report(host).boot, is_stopped: true };
            cluster.submit(Actor::Host(host), host, stopped).expect("its own boot");
        }),
        ("powered off", true, |cluster, host| {
            has_device(cluster, host);
            cluster.root(Command::HostPower { host, action: PowerAction::Off, proxy_host: None }).expect("it is empty");
        }),
        ("confirmed off", true, |cluster, host| {
            mark_unreachable(cluster, host);
            cluster.root(Command::HostConfirmOff { host }).expect("it is unreachable");
        }),
        ("fenced by lease", true, |cluster, host| {
            let lost_at = mark_unreachable(cluster, host);
            fence(cluster, host, lost_at).expect("a single loss");
        }),
        ("fenced by power", true, |cluster, host| {
            has_device(cluster, host);
            let lost_at = mark_unreachable(cluster, host);
            fence_by_power(cluster, host, lost_at, PowerOutcome::Done);
        }),
    ];
    let wrong = cases.into_iter().filter(|(_, restarts, prepare)| {
        let (mut cluster, home) = site_with_db(4);
        let other = cluster.host(3);
        prepare(&mut cluster, other);
        mark_unreachable(&mut cluster, other);
        fails_over(&mut cluster, home) != *restarts
    });
    assert_eq!(wrong.map(|(case, ..)| case).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_host_in_maintenance_does_not_hide_a_partition_of_the_others() {
    let (mut cluster, home) = site_with_db(5);
    let (off, other) = (cluster.host(3), cluster.host(4));
    enter_maintenance(&mut cluster, off);
    mark_unreachable(&mut cluster, off);
    mark_unreachable(&mut cluster, other);
    assert!(!fails_over(&mut cluster, home));
    let outlook = fencing::failover_summary(&cluster.fold.state, home);
    assert!(outlook.contains("2 of 4 hosts are unreachable"), "{outlook}");
}

#[test]
fn a_host_that_is_power_cycled_during_a_partition_still_counts() {
    let (mut cluster, home) = site_with_db(4);
    let other = cluster.host(3);
    has_device(&mut cluster, other);
    let [other_lost_at, lost_at] = [other, home].map(|host| mark_unreachable(&mut cluster, host));
    fence_by_power(&mut cluster, other, other_lost_at, PowerOutcome::Done);
    let rejection = fence(&mut cluster, home, lost_at).expect_err("both were lost at once");
    assert!(rejection.to_string().contains("2 of 4 hosts are unreachable"), "{rejection}");
}

#[test]
fn retries_to_power_on_a_fenced_host_do_not_block_a_failover() {
    let (mut cluster, home) = site_with_db(4);
    let other = cluster.host(3);
    let failed = || PowerOutcome::Failed("no power".to_owned());
    has_device(&mut cluster, other);
    let other_lost_at = mark_unreachable(&mut cluster, other);
    fence_by_power(&mut cluster, other, other_lost_at, failed());
    let lost_at = mark_unreachable(&mut cluster, home);
    switch_power(&mut cluster, other, PowerAction::On, failed());
    fence(&mut cluster, home, lost_at).expect("the other host was fenced before");
}

#[test]
fn a_partition_needs_half_of_the_cluster_and_half_of_the_site() {
    let restarts = [&[4, 5, 6][..], &[3], &[3, 4, 5]].map(|lost| {
        let (mut cluster, home) = site_with_db(7);
        let create =
            InventoryCommand::ClusterCreate { name: "lab".to_owned(), settings: Default::default(), data_center: None };
        let created = cluster.root(Command::Inventory(Box::new(create))).expect("a new name").created;
        let Some(Created::Cluster(lab)) = created else { panic!("{created:?}") };
        for host in [4, 5, 6].map(|index| cluster.host(index)) {
            enter_maintenance(&mut cluster, host);
            let set = InventoryCommand::HostClusterSet { host, cluster: lab };
            cluster.root(Command::Inventory(Box::new(set))).expect("it is empty");
            cluster.root(Command::HostActivate { host }).expect("a host");
        }
        for index in lost {
            let host = cluster.host(*index);
            mark_unreachable(&mut cluster, host);
        }
        fails_over(&mut cluster, home)
    });
    assert_eq!(restarts, [true, true, false]);
}
