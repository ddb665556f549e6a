//! Lease expiry is no evidence for a host that suspended its watchdog while fencing was disarmed.

use statemachine::fencing::protection::{HaProtection, ProtectionGap};

use super::*;

fn switch(cluster: &mut Cluster, armed: bool) -> Seq {
    cluster.root(Command::FencingSwitch { armed }).expect("root may").seq
}

fn report(cluster: &mut Cluster, host: HostId, disarmed_at: Seq, is_suspended: bool) -> Result<(), Rejection> {
    cluster.submit(Actor::Host(host), host, Command::ReportWatchdog { host, disarmed_at, is_suspended }).map(drop)
}

fn site_with_guest() -> (Cluster, HostId) {
    let mut cluster = site(3);
    let home = cluster.host(2);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    start_on(&mut cluster, "db", home);
    (cluster, home)
}

fn gaps(cluster: &Cluster) -> Vec<ProtectionGap> {
    let state = &cluster.fold.state;
    HaProtection::new(state, &[]).gaps(state.vms.get(&cluster.vm("db")).expect("defined"))
}

#[test]
fn the_outlook_names_disarmed_fencing_first_and_counts_all_guests_of_a_power_off() {
    let (mut cluster, home) = site_with_guest();
    let mut cache = Cluster::define_ha("cache", 1, 64);
    let Command::VmDefine { spec, .. } = &mut cache else { panic!("not a VM definition") };
    spec.release = Some(ReleaseClass::Power);
    cluster.root(cache).expect("a definition");
    start_on(&mut cluster, "cache", home);
    change(&mut cluster, home, |facts| facts.watchdog_timeout_ms = None);
    add_verified(&mut cluster, home, &super::definitions::definition("bmc", "fence_ipmilan", &[("ip", "192.0.2.9")]));
    switch(&mut cluster, false);
    mark_unreachable(&mut cluster, home);
    let outlook = fencing::failover_summary(&cluster.fold.state, home);
    assert!(outlook.contains("2 guests that must wait: fencing is disarmed"), "{outlook}");

    switch(&mut cluster, true);
    let outlook = fencing::failover_summary(&cluster.fold.state, home);
    assert!(outlook.contains("2 guests to restart elsewhere once it is powered off"), "{outlook}");
}

#[test]
fn arming_does_not_fence_a_host_until_it_has_resumed_its_watchdog() {
    let (mut cluster, home) = site_with_guest();
    let disarmed_at = switch(&mut cluster, false);
    assert_eq!(fencing::hosts_with_active_watchdog(&cluster.fold.state), ["host1", "host2", "host3"]);
    report(&mut cluster, home, disarmed_at, true).expect("fencing is disarmed");
    assert_eq!(fencing::hosts_with_active_watchdog(&cluster.fold.state), ["host1", "host2"]);
    assert_eq!(gaps(&cluster), [ProtectionGap::Disarmed]);

    switch(&mut cluster, true);
    assert_eq!(gaps(&cluster), [ProtectionGap::WatchdogSuspended { host: "host3".to_owned() }]);
    let lost_at = mark_unreachable(&mut cluster, home);
    assert_eq!(fencing::pending_fencing(&cluster.fold.state, home), None);
    let error = fence(&mut cluster, home, lost_at).expect_err("its guest may still write").to_string();
    assert!(error.contains("its watchdog is suspended"), "{error}");

    report(&mut cluster, home, disarmed_at, false).expect("fencing is armed");
    fence(&mut cluster, home, lost_at).expect("its watchdog enforces leases");
}

#[test]
fn arming_fences_a_host_that_never_suspended_its_watchdog() {
    let (mut cluster, home) = site_with_guest();
    let lost_at = mark_unreachable(&mut cluster, home);
    let disarmed_at = switch(&mut cluster, false);
    switch(&mut cluster, true);
    assert_eq!(report(&mut cluster, home, disarmed_at, true), Err(Rejection::StaleReport));
    fence(&mut cluster, home, lost_at).expect("its watchdog enforces leases");
}

#[test]
fn a_delayed_report_does_not_end_a_later_suspension() {
    let (mut cluster, home) = site_with_guest();
    let first = switch(&mut cluster, false);
    report(&mut cluster, home, first, true).expect("fencing is disarmed");
    assert_eq!(report(&mut cluster, home, first, false), Err(Rejection::StaleReport), "still disarmed");
    switch(&mut cluster, true);
    let second = switch(&mut cluster, false);
    assert_eq!(report(&mut cluster, home, first, true), Err(Rejection::StaleReport));
    report(&mut cluster, home, second, true).expect("fencing is disarmed");
    switch(&mut cluster, true);
    assert_eq!(report(&mut cluster, home, first, false), Err(Rejection::StaleReport));
    assert_eq!(cluster.fold.state.suspended_watchdogs.get(&home), Some(&second));
    report(&mut cluster, home, second, false).expect("fencing is armed");
    assert_eq!(gaps(&cluster), []);
}
