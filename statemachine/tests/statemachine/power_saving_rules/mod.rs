//! Rules for powering idle hosts off and on.

mod random;
mod site;

use std::collections::BTreeSet;

use statemachine::command::{Actor, AffinityGroupChange, Command, HostChange, PowerSavingCommand};
use statemachine::rejection::Rejection;
use statemachine::state::{Affinity, GuestStatus, PolicyName, PowerAction, PowerSavingPhase, WakeReason};
use statemachine::view::{HostStatus, VmStatus, host_status_in};
use statemachine::{HostId, fencing, planner, reasons, upgrade};

use self::site::Site;

/// Six hosts, of which the last three are off.
fn saving_site(reserve: u16) -> Site {
    let mut site = Site::of(6, reserve);
    site.run_minutes(60);
    assert_eq!(site.off(), [3, 4, 5]);
    site
}

fn status(site: &Site, index: usize) -> HostStatus {
    let host = site.hosts[index];
    host_status_in(site.state(), host, site.state().hosts.get(&host).expect("joined"))
}

fn phase(site: &Site, index: usize) -> Option<PowerSavingPhase> {
    site.state().power_saving_phase(site.hosts[index])
}

fn pin(site: &mut Site, vm: &str, host: HostId) {
    let change = AffinityGroupChange {
        with_hosts: Some(Affinity::Together),
        add_vms: [site.cluster.vm(vm)].into(),
        add_hosts: [host].into(),
        ..Default::default()
    };
    site.cluster.root(Command::AffinityGroupCreate { name: vm.to_owned(), cluster: None, change }).expect("a group");
}

fn must_stay_on(site: &mut Site, index: usize) -> bool {
    let result = site.cluster.duty(PowerSavingCommand::PowerOff { host: site.hosts[index] }.into());
    matches!(result, Err(Rejection::HostState { why, .. }) if why == reasons::HOST_MUST_STAY_ON)
}

#[test]
fn idle_hosts_go_off_one_at_a_time_and_are_not_fenced() {
    let mut site = Site::of(6, 1);
    site.run_minutes(10);
    assert!(site.accepted.is_empty(), "no host has been idle for ten minutes");
    site.run_minutes(5);
    assert_eq!(site.off(), [5]);
    site.run_minutes(120);
    assert_eq!(site.off(), [3, 4, 5]);
    assert_eq!(site.accepted.len(), 3);
    assert_eq!(status(&site, 5), HostStatus::Maintenance);
    assert_eq!(fencing::next_power_action(site.state(), site.hosts[5]), None);
    assert_eq!(fencing::pending_fencing(site.state(), site.hosts[5]), None);
}

#[test]
fn the_option_needs_the_policy_and_a_possible_reserve() {
    let mut site = Site::of(4, 1);
    site.set(Some(false), None);
    site.set_policy(PolicyName::None);
    let cluster = site.cluster_id();
    let set = |power_off_idle_hosts, hosts_in_reserve| {
        Command::from(PowerSavingCommand::Set { cluster, power_off_idle_hosts, hosts_in_reserve })
    };
    assert!(matches!(site.cluster.root(set(Some(true), None)), Err(Rejection::ClusterState { .. })));
    assert!(matches!(site.cluster.root(set(None, Some(501))), Err(Rejection::Invalid { .. })));
    site.set_policy(PolicyName::PowerSaving);
    assert!(must_stay_on(&mut site, 3), "the option is off");
}

#[test]
fn hosts_with_a_role_or_without_a_working_device_stay_on() {
    let mut site = Site::of(9, 0);
    site.voters = vec![site.hosts[0], site.hosts[1], site.hosts[3]];
    site.define("pinned", 64, false);
    let hosts = site.hosts.clone();
    pin(&mut site, "pinned", hosts[4]);
    site.fill(5, false);
    let device = site.state().fence_devices.get(&hosts[6]).expect("defined")[0].clone();
    let health = Command::FenceDeviceHealth { host: hosts[6], device: device.into(), is_failing: true };
    site.cluster.duty(health).expect("a current result");
    let mut unverified = site.state().fence_devices.get(&hosts[7]).expect("defined")[0].clone();
    unverified.options.insert("plug".to_owned(), "999".to_owned());
    site.cluster.root(Command::FenceDeviceSet { host: hosts[7], device: unverified.into() }).expect("a free plug");
    site.run_minutes(120);
    assert_eq!(site.off(), [8]);
    for index in [0, 1, 2, 4, 5, 6, 7] {
        assert!(must_stay_on(&mut site, index), "host {index}");
    }
}

#[test]
fn a_host_returns_when_the_reserve_is_used_up() {
    let mut site = saving_site(1);
    (0..3).for_each(|index| site.fill(index, false));
    site.run_minutes(120);
    assert_eq!((site.off(), site.wake_reasons()), (vec![4, 5], vec![WakeReason::Reserve]));
    assert_eq!((status(&site, 3), phase(&site, 3)), (HostStatus::Up, None));
}

#[test]
fn a_start_waits_for_a_host_unless_the_vm_fits_on_none() {
    let mut site = saving_site(0);
    (0..3).for_each(|index| site.fill(index, false));
    site.define("huge", 4096, false);
    assert!(matches!(site.cluster.start("huge"), Err(Rejection::NoHostFits { .. })));
    for name in ["a", "b"] {
        site.define(name, 1500, false);
        site.cluster.start(name).expect("it fits on a host that is off");
        assert_eq!(site.cluster.status(name), VmStatus::WaitForLaunch);
    }
    site.run_minutes(2);
    assert_eq!(site.wake_reasons(), [WakeReason::WaitingVm; 2], "the second does not wait for the first to boot");
    site.run_minutes(60);
    assert_eq!(site.off(), [5]);
    let used = BTreeSet::from(["a", "b"].map(|name| site.cluster.permit(name).host));
    assert_eq!(used, BTreeSet::from([site.hosts[3], site.hosts[4]]));
}

#[test]
fn an_evacuation_without_a_target_gets_a_host() {
    let mut site = saving_site(0);
    (0..3).for_each(|index| site.fill(index, false));
    let (host, vm, epoch) = (site.hosts[2], site.cluster.vm("vm2"), site.cluster.permit("vm2").epoch);
    let up = Command::ReportVmStatus { report: site.cluster.report(host), vm, epoch, status: GuestStatus::Up };
    site.cluster.submit(Actor::Host(host), host, up).expect("the host runs the guest");
    site.cluster.root(Command::HostMaintenance { host }).expect("an active host");
    site.run_minutes(60);
    assert_eq!((site.off(), site.wake_reasons()), (vec![4, 5], vec![WakeReason::WaitingVm]));
}

#[test]
fn failover_capacity_stays_on_and_is_restored_after_a_host_failure() {
    let mut site = Site::of(6, 0);
    (0..3).for_each(|index| site.fill(index, true));
    site.run_minutes(60);
    assert_eq!(site.off(), [4, 5]);
    assert!(must_stay_on(&mut site, 3));

    site.crash(site.hosts[2]);
    site.run_minutes(60);
    assert_eq!(site.cluster.permit("vm2").host, site.hosts[3]);
    assert_eq!((site.off(), site.wake_reasons()), (vec![2, 5], vec![WakeReason::HighAvailability]));
}

#[test]
fn a_lost_voter_gets_a_replacement() {
    let mut site = saving_site(0);
    site.crash(site.hosts[1]);
    site.run_minutes(60);
    assert_eq!((site.off(), site.wake_reasons()), (vec![1, 4, 5], vec![WakeReason::Quorum]));
}

#[test]
fn a_host_that_becomes_a_history_host_returns() {
    let mut site = saving_site(0);
    for index in 0..5 {
        let change = HostChange { spm_priority: None, failure_domain: Some(format!("rack{}", index % 2)) };
        site.cluster.root(Command::HostChange { host: site.hosts[index], change }).expect("a valid name");
    }
    site.run_minutes(60);
    assert_eq!((site.off(), site.wake_reasons()), (vec![3, 4], vec![WakeReason::Role]));
}

#[test]
fn all_hosts_return_without_the_policy_except_those_of_an_operator() {
    let changes: [fn(&mut Site); 2] = [|site| site.set(Some(false), None), |site| site.set_policy(PolicyName::None)];
    for change in changes {
        let mut site = saving_site(0);
        site.cluster.root(Command::HostMaintenance { host: site.hosts[3] }).expect("it is off");
        let off = Command::HostPower { host: site.hosts[4], action: PowerAction::Off, proxy_host: None };
        site.cluster.root(off).expect("it has a device");
        change(&mut site);
        site.run_minutes(60);
        assert_eq!((site.off(), site.wake_reasons()), (vec![3, 4], vec![WakeReason::Disabled]));
        assert_eq!(status(&site, 5), HostStatus::Up);
    }
}

#[test]
fn an_activation_powers_the_host_on_but_never_overtakes_its_power_off() {
    let mut site = Site::of(4, 0);
    let host = site.hosts[3];
    site.cluster.duty(PowerSavingCommand::PowerOff { host }.into()).expect("it is idle");
    for command in [Command::HostActivate { host }, Command::HostMaintenance { host }] {
        assert!(matches!(site.cluster.root(command), Err(Rejection::HostState { .. })));
    }
    site.run_minutes(1);
    assert_eq!(site.off(), [3]);
    assert!(site.cluster.root(Command::HostActivate { host }).is_err(), "the log still lists it as alive");
    assert_eq!(site.cluster.duty(PowerSavingCommand::Activate { host }.into()), Err(Rejection::StaleReport));
    site.run_minutes(1);
    site.cluster.root(Command::HostActivate { host }).expect("it is off");
    assert_eq!(phase(&site, 3), Some(PowerSavingPhase::Starting));
    site.run_minutes(3);
    assert_eq!(status(&site, 3), HostStatus::Up);
}

#[test]
fn a_host_that_does_not_return_is_marked_and_the_next_is_tried() {
    let mut site = saving_site(1);
    site.broken_devices.insert(site.hosts[3]);
    site.unbootable.insert(site.hosts[4]);
    (0..3).for_each(|index| site.fill(index, false));
    site.run_minutes(60);
    assert_eq!([3, 4].map(|index| phase(&site, index)), [Some(PowerSavingPhase::PowerOnFailed); 2]);
    assert_eq!([3, 5].map(|index| status(&site, index)), [HostStatus::NonResponsive, HostStatus::Up]);

    site.broken_devices.clear();
    site.unbootable.clear();
    site.cluster.root(Command::HostActivate { host: site.hosts[3] }).expect("another attempt");
    site.run_minutes(5);
    assert!(site.state().power_saving_hosts.is_empty());
}

#[test]
fn a_failed_power_off_is_not_repeated_and_its_host_stays_available() {
    let mut site = Site::of(5, 1);
    site.broken_devices.insert(site.hosts[4]);
    site.run_minutes(120);
    assert_eq!((site.off().len(), phase(&site, 4)), (0, Some(PowerSavingPhase::PowerOffFailed)));
    assert_eq!(site.accepted.len(), 2, "one order, and its failure");
    (0..4).for_each(|index| site.fill(index, false));
    site.run_minutes(2);
    assert_eq!(status(&site, 4), HostStatus::Up);
}

#[test]
fn an_upgrade_includes_the_hosts_that_are_off() {
    let mut site = saving_site(0);
    site.cluster.root(Command::SiteUpgrade { hosts: BTreeSet::new(), reboot: false }).expect("no voter is down");
    assert_eq!(site.state().upgrades.len(), 6);
    assert_eq!(upgrade::next_host(site.state(), site.hosts[0]), None);
    site.run_minutes(60);
    assert_eq!((site.off().len(), site.wake_reasons()), (0, vec![WakeReason::Upgrade; 3]));
}

#[test]
fn a_host_that_is_off_holds_back_the_feature_level_and_returns_for_its_upgrade() {
    let mut site = saving_site(0);
    let (old, state) = (site.hosts[5], &mut site.cluster.fold.state);
    // No later level exists, so the site and one host are moved one back.
    state.site.as_mut().expect("initialized").feature_level -= 1;
    state.hosts.update(&old, |host| host.facts.feature_level -= 1);
    let activates = |command: &Command| matches!(command, Command::FeatureLevelActivate { .. });
    assert!(!planner::site_commands(state, site.hosts[0]).iter().any(activates));
    let due = statemachine::power_saving::pending_commands(state, &site.voters, 0);
    let wake = PowerSavingCommand::PowerOn { host: old, reason: WakeReason::Upgrade };
    assert_eq!(due, [(std::time::Duration::ZERO, Command::from(wake))]);
}
