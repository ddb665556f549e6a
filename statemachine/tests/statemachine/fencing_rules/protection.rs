//! What is predicted for a VM before its host is lost, and when a fence device is not used.

use statemachine::fencing::protection::{HaProtection, ProtectionGap};

use super::*;

fn report_service(cluster: &mut Cluster, host: HostId, is_stopped: bool) {
    let boot = cluster.report(host).boot;
    cluster.submit(Actor::Host(host), host, Command::ReportService { host, boot, is_stopped }).expect("its own boot");
}

#[test]
fn the_power_is_not_cut_where_that_does_harm_and_a_lease_is_enough() {
    fn plain_guest(cluster: &mut Cluster, home: HostId) {
        cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a definition");
        start_on(cluster, "web", home);
    }
    let cases: [(&str, ReleaseClass, bool, Setup); 7] = [
        ("only HA guests", ReleaseClass::Lease, true, |_, _| {}),
        ("a plain guest", ReleaseClass::Lease, false, plain_guest),
        ("an orderly stop", ReleaseClass::Lease, false, |cluster, home| report_service(cluster, home, true)),
        ("hostd started again", ReleaseClass::Lease, true, |cluster, home| {
            report_service(cluster, home, true);
            report_service(cluster, home, false);
        }),
        ("no watchdog", ReleaseClass::Lease, true, |cluster, home| {
            plain_guest(cluster, home);
            change(cluster, home, |facts| facts.watchdog_timeout_ms = None);
        }),
        ("class power and a plain guest", ReleaseClass::Power, true, plain_guest),
        ("class power and an orderly stop", ReleaseClass::Power, true, |cluster, home| {
            report_service(cluster, home, true)
        }),
    ];
    for (case, class, is_cut, prepare) in cases {
        let (mut cluster, home) = site_with_guest(class);
        has_device(&mut cluster, home);
        prepare(&mut cluster, home);
        assert_eq!(
            fencing::failover_summary(&cluster.fold.state, home).contains("ipmi powers it off"),
            is_cut,
            "{case}"
        );
        let lost_at = mark_unreachable(&mut cluster, home);
        assert_eq!(action_due(&cluster, home), is_cut.then_some(PowerAction::Off), "{case}");
        if !is_cut {
            fence(&mut cluster, home, lost_at).expect("its leases have expired");
            cluster.run_duties();
            assert_ne!(cluster.permit("db").host, home, "{case}");
            assert!(cluster.fold.state.power_orders.is_empty(), "{case}");
        }
    }
}

fn gaps_of_db(cluster: &Cluster, voters: &[HostId]) -> Vec<ProtectionGap> {
    let (_, vm) = cluster.fold.state.vm_by_name("db").expect("defined");
    HaProtection::new(&cluster.fold.state, voters).gaps(vm)
}

#[test]
fn a_vm_is_not_protected_on_a_host_whose_clock_may_stop() {
    let (mut cluster, home) = site_with_guest(ReleaseClass::Lease);
    assert_eq!(gaps_of_db(&cluster, &[]), []);
    change(&mut cluster, home, |facts| facts.clock_runs_while_stopped = false);
    let gaps = gaps_of_db(&cluster, &[]);
    assert!(matches!(&gaps[..], [ProtectionGap::NoFencing { why, .. }] if why.contains("its clock may")), "{gaps:?}");
}

#[test]
fn a_failing_device_protects_nothing_until_it_works_or_is_changed() {
    let (mut cluster, home) = site_with_power_guest();
    has_device(&mut cluster, home);
    let set_failing = |cluster: &mut Cluster, is_failing| {
        let health = Command::FenceDeviceHealth { host: home, device: Box::new(device("ip")), is_failing };
        cluster.duty(health).expect("the current definition");
    };
    set_failing(&mut cluster, true);
    let gaps = gaps_of_db(&cluster, &[]);
    assert!(
        matches!(&gaps[..], [ProtectionGap::NoFencing { why, .. }] if why.contains("ipmi failed its last check")),
        "{gaps:?}"
    );
    let outlook = HaProtection::new(&cluster.fold.state, &[]).failover_summary(home);
    assert!(!outlook.contains("powers it off") && outlook.contains("not protected: db"), "{outlook}");
    set_failing(&mut cluster, false);
    assert_eq!(gaps_of_db(&cluster, &[]), []);
    set_failing(&mut cluster, true);
    add_verified(&mut cluster, home, &device("plug"));
    assert_eq!(gaps_of_db(&cluster, &[]), []);
}

#[test]
fn a_vm_is_not_protected_on_a_host_that_the_quorum_depends_on() {
    let (mut cluster, home) = site_with_guest(ReleaseClass::Lease);
    let voters = [0, 1, 2].map(|index| cluster.host(index));
    let no_quorum = || ProtectionGap::NoQuorum { host: "host3".to_owned() };
    assert_eq!(gaps_of_db(&cluster, &voters), []);
    assert_eq!(gaps_of_db(&cluster, &[home]), [no_quorum()]);
    let outlook = HaProtection::new(&cluster.fold.state, &[home]).failover_summary(home);
    assert!(outlook.starts_with("if it fails, no guest restarts") && outlook.contains("--witness"), "{outlook}");
    mark_unreachable(&mut cluster, voters[1]);
    assert_eq!(gaps_of_db(&cluster, &voters).first(), Some(&no_quorum()));
}

#[test]
fn no_failover_is_promised_for_a_loss_that_would_silence_half_of_the_hosts() {
    let mut cluster = site(4);
    let (home, other) = (cluster.host(2), cluster.host(3));
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    start_on(&mut cluster, "db", home);
    mark_unreachable(&mut cluster, other);
    assert!(matches!(gaps_of_db(&cluster, &[])[..], [ProtectionGap::NoFencing { .. }]));
    let outlook = HaProtection::new(&cluster.fold.state, &[]).failover_summary(home);
    assert!(outlook.contains("2 of 4 hosts would then be unreachable"), "{outlook}");
}

#[test]
fn a_voter_that_receives_no_log_entries_does_not_count() {
    let cluster = Cluster::of(3);
    let voters = [0, 1, 2].map(|index| cluster.host(index));
    let name = &cluster.fold.state.hosts.get(&voters[0]).unwrap().name;
    let needs_first = |disconnected| {
        let outlook =
            HaProtection::new(&cluster.fold.state, &voters).without_votes_of(disconnected).failover_summary(voters[0]);
        outlook.contains(&statemachine::reasons::quorum_needs_host(name))
    };
    assert_eq!([vec![], vec![voters[0]], vec![voters[1]]].map(needs_first), [false, false, true]);
}
