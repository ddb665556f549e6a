//! What becomes of the guests of hosts that are lost. One story each.

mod definitions;
mod disarm;
mod protection;

use statemachine::command::{Actor, Command};
use statemachine::event::ReleaseEvidence;
use statemachine::ids::{DataCenterId, HostId, Seq};
use statemachine::rejection::{Rejection, RejectionClass};
use statemachine::state::{
    Capacity, ExitReason, FenceDevice, PowerAction, PowerOutcome, ReleaseClass, RunStrategy, Sealed, StopMode,
};
use statemachine::view::VmStatus;
use statemachine::{fencing, planner};

use crate::cluster::{Cluster, boot};

/// Hosts whose silence proves something.
fn site(hosts: u16) -> Cluster {
    let mut cluster = Cluster::of(hosts);
    for index in 0..usize::from(hosts) {
        let host = cluster.host(index);
        let mut facts = cluster.fold.state.hosts.get(&host).expect("joined").facts.clone();
        (facts.watchdog_timeout_ms, facts.capacity) =
            (Some(10_000), Capacity { cpu_threads: 1_000, memory_mib: 131_072 });
        let report = cluster.report(host);
        cluster.ask(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("changed facts");
    }
    cluster
}

fn starts(cluster: &mut Cluster, name: &str, host: HostId) {
    let vm = cluster.vm(name);
    cluster.root(Command::VmStart { vm, host: Some(host) }).expect("there is room");
}

fn lose(cluster: &mut Cluster, host: HostId) -> Seq {
    cluster.duty(Command::HostLost { host }).expect("it is silent").seq
}

fn fence(cluster: &mut Cluster, host: HostId, lost_at: Seq) -> Result<Seq, Rejection> {
    let evidence = ReleaseEvidence::Lease;
    cluster.duty(Command::HostFence { host, lost_at, evidence }).map(|answer| answer.seq)
}

#[test]
fn a_lost_hosts_highly_available_guests_run_elsewhere_and_others_wait_for_a_word() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a definition");
    starts(&mut cluster, "db", home);
    starts(&mut cluster, "web", home);
    let lost_at = lose(&mut cluster, home);
    assert_eq!(cluster.status("db"), VmStatus::Unknown);
    assert!(fencing::outlook(&cluster.fold.state, home).contains("1 guest to start elsewhere"));

    fence(&mut cluster, home, lost_at).expect("its leases are over");
    cluster.run_duties();
    assert_ne!(cluster.permit("db").host, home);
    assert_eq!(cluster.permit("web").host, home, "no lease ends it: it may run");
    assert_eq!(fencing::wanted(&cluster.fold.state, home), None, "no more is to be proven");

    cluster.root(Command::HostConfirmOff { host: home }).expect("it is silent");
    assert_eq!(cluster.status("web"), VmStatus::Down);
    cluster.start("web").expect("it may start elsewhere");
    assert_ne!(cluster.permit("web").host, home);

    // Whatever the host says when it is back, its guests are others' now.
    cluster.duty(Command::HostRecover { host: home }).expect("it is heard again");
    assert!(cluster.fold.state.losses.is_empty());
    assert_eq!(fence(&mut cluster, home, lost_at), Err(Rejection::StaleReport));
}

#[test]
fn a_proof_of_one_loss_says_nothing_of_the_next() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    starts(&mut cluster, "db", home);
    let first = lose(&mut cluster, home);
    cluster.duty(Command::HostRecover { host: home }).expect("it is heard again");
    assert_eq!(fence(&mut cluster, home, first), Err(Rejection::StaleReport));
    let second = lose(&mut cluster, home);
    assert_eq!(fence(&mut cluster, home, first), Err(Rejection::StaleReport));
    cluster.reboot(home, boot(77)).expect("a new boot");
    assert_eq!(fence(&mut cluster, home, second), Err(Rejection::StaleReport), "its new boot has said all");
}

type Hinder = fn(&mut Cluster, HostId);

#[test]
fn silence_proves_nothing_where_a_guest_might_go_on_and_a_person_decides() {
    let cases: [(&str, Hinder); 4] = [
        ("no watchdog", |cluster, host| {
            change(cluster, host, |facts| facts.watchdog_timeout_ms = None);
        }),
        ("clock may stand still", |cluster, host| {
            change(cluster, host, |facts| facts.clock_runs_while_stopped = false);
        }),
        ("quorate fencing arm", |cluster, _| {
            cluster.root(Command::FencingSwitch { armed: false }).expect("a person's wish");
        }),
        ("the network may have failed", |cluster, _| {
            let another = cluster.host(1);
            lose(cluster, another);
        }),
    ];
    for (why, hinder) in cases {
        let mut cluster = site(4);
        let home = cluster.host(3);
        cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
        starts(&mut cluster, "db", home);
        hinder(&mut cluster, home);
        let lost_at = lose(&mut cluster, home);
        assert_eq!(fencing::wanted(&cluster.fold.state, home), None, "{why}");
        let refusal = fence(&mut cluster, home, lost_at).expect_err(why);
        assert!(refusal.to_string().contains(why), "{refusal}");
        let outlook = fencing::outlook(&cluster.fold.state, home);
        assert!(outlook.contains(why) && outlook.contains("quorate host fence host4 --is-off"), "{outlook}");

        cluster.root(Command::HostConfirmOff { host: home }).expect("a person's word");
        cluster.run_duties();
        assert_ne!(cluster.permit("db").host, home, "{why}");
    }
}

fn change(cluster: &mut Cluster, host: HostId, change: fn(&mut statemachine::command::HostFacts)) {
    let mut facts = cluster.fold.state.hosts.get(&host).expect("joined").facts.clone();
    change(&mut facts);
    let report = cluster.report(host);
    cluster.ask(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("changed facts");
}

#[test]
fn nobody_gives_a_word_for_a_host_that_answers() {
    let mut cluster = site(2);
    let host = cluster.host(1);
    let refusal = cluster.root(Command::HostConfirmOff { host }).expect_err("it is up");
    assert_eq!(refusal.class(), RejectionClass::Conflict);
    assert!(refusal.to_string().contains("it answers"), "{refusal}");
    cluster.duty(Command::HostSuspect { host }).expect("it is silent");
    let refusal = cluster.root(Command::HostConfirmOff { host }).expect_err("it may be a slow link");
    assert!(refusal.to_string().contains("ten seconds"), "{refusal}");
}

#[test]
fn the_storage_duty_of_a_lost_host_goes_to_another() {
    let mut cluster = site(3);
    let (data_center, manager) = (DataCenterId(1), cluster.host(2));
    cluster.duty(Command::SpmGrant { data_center, host: manager }).expect("it is up");
    let lost_at = lose(&mut cluster, manager);
    assert!(fencing::wanted(&cluster.fold.state, manager).is_some(), "though it has no guests");
    fence(&mut cluster, manager, lost_at).expect("its lease is over");
    cluster.run_duties();
    let spm = cluster.fold.state.data_centers.get(&data_center).and_then(|it| it.spm).expect("granted again");
    assert_ne!(spm.host, manager);
}

#[test]
fn the_guests_of_a_full_host_follow_in_as_many_batches_as_they_need() {
    const GUESTS: usize = 5_000;
    let mut cluster = site(3);
    let home = cluster.host(2);
    for number in 0..GUESTS {
        let name = format!("db{number}");
        cluster.root(Cluster::define_ha(&name, 1, 16)).expect("a definition");
        starts(&mut cluster, &name, home);
    }
    let lost_at = lose(&mut cluster, home);
    let mut batches = 0;
    while let Some((loss, evidence)) = fencing::wanted(&cluster.fold.state, home) {
        assert_eq!((loss.at, evidence), (lost_at, ReleaseEvidence::Lease));
        fence(&mut cluster, home, lost_at).expect("its leases are over");
        batches += 1;
        assert!(batches < 10, "it does not end");
    }
    assert!(batches > 1, "one batch cannot hold them");
    let waits = |vm: &&statemachine::state::Vm| vm.waits();
    assert_eq!(cluster.fold.state.vms.values().filter(waits).count(), GUESTS);
    assert_eq!(
        planner::due(&cluster.fold.state, cluster.host(0)).len(),
        GUESTS + 2,
        "and the storage duty, and who leads"
    );
    let ended = |vm: &statemachine::state::Vm| vm.last_exit.as_ref().map(|exit| exit.reason);
    assert!(cluster.fold.state.vms.values().all(|vm| ended(vm) == Some(ExitReason::HostFenced)));
}

#[test]
fn a_fence_device_switches_a_lost_host_off_and_on_again_by_whoever_is_up() {
    let mut cluster = site(3);
    let [leader, other, home] = [0, 1, 2].map(|index| cluster.host(index));
    // No proof by lease: the device is all there is.
    change(&mut cluster, home, |facts| facts.watchdog_timeout_ms = None);
    let device = FenceDevice {
        name: "ipmi".to_owned(),
        agent: "fence_ipmilan".to_owned(),
        options: [("ip".to_owned(), "192.0.2.9".to_owned())].into(),
        secrets: [].into(),
        order: 1,
    };
    add_verified(&mut cluster, home, &device);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    starts(&mut cluster, "db", home);
    let off = Command::HostPower { host: home, action: PowerAction::Off, by: None };
    let refusal = cluster.root(off.clone()).expect_err("a guest runs there").to_string();
    assert!(refusal.contains("with 1 guest on it"), "{refusal}");

    let lost_at = lose(&mut cluster, home);
    let power_due = |cluster: &Cluster| {
        let due = planner::due(&cluster.fold.state, leader);
        due.into_iter().find(|command| matches!(command, Command::HostPower { .. }))
    };
    let ordered = |action, by| Some(Command::HostPower { host: home, action, by: Some(by) });
    assert_eq!(power_due(&cluster), ordered(PowerAction::Off, leader));
    let order = cluster.duty(power_due(&cluster).expect("just seen")).expect("it is lost").seq;
    assert_eq!(power_due(&cluster), None, "somebody is at it");
    let answer = |cluster: &mut Cluster, by, order, outcome| {
        cluster.ask(Actor::Host(by), by, Command::ReportPower { by, host: home, order, outcome })
    };
    let failed = PowerOutcome::Failed("Unable to connect".to_owned());
    answer(&mut cluster, leader, order, failed).expect("its order");
    assert!(fencing::outlook(&cluster.fold.state, home).contains("Unable to connect"));
    assert_eq!(power_due(&cluster), ordered(PowerAction::Off, other), "perhaps another host reaches it");
    let again = cluster.duty(power_due(&cluster).expect("just seen")).expect("it is lost").seq;
    assert_eq!(answer(&mut cluster, leader, order, PowerOutcome::Done), Err(Rejection::StaleReport));

    let proof = Command::HostFence { host: home, lost_at, evidence: ReleaseEvidence::Power };
    assert!(cluster.duty(proof.clone()).is_err(), "it may run yet");
    answer(&mut cluster, other, again, PowerOutcome::Done).expect("its order");
    cluster.duty(proof).expect("it is off");
    cluster.run_duties();
    assert_ne!(cluster.permit("db").host, home);
    let last = cluster.fold.state.power_orders.get(&home).expect("it is to come back").clone();
    assert_eq!((last.action, last.outcome), (PowerAction::On, None));
    cluster.reboot(home, boot(77)).expect("a new boot");
    assert!(cluster.fold.state.power_orders.is_empty() && power_due(&cluster).is_none());
}

#[test]
fn a_host_that_runs_others_guests_alone_is_not_switched_off() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    let options = [].into();
    let device =
        FenceDevice { name: "ups".to_owned(), agent: "fence_apc".to_owned(), options, secrets: [].into(), order: 1 };
    add_verified(&mut cluster, home, &device);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a definition");
    starts(&mut cluster, "web", home);
    lose(&mut cluster, home);
    assert_eq!(fencing::power_due(&cluster.fold.state, home), None);
}

/// A device without words: `fence_ipmilan` at an address.
fn device(option: &str) -> FenceDevice {
    let options = [(option.to_owned(), "192.0.2.9".to_owned())].into();
    FenceDevice { name: "ipmi".to_owned(), agent: "fence_ipmilan".to_owned(), options, secrets: [].into(), order: 1 }
}

fn has_device(cluster: &mut Cluster, host: HostId) {
    add_verified(cluster, host, &device("ip"));
}

fn add(cluster: &mut Cluster, host: HostId, device: &FenceDevice) {
    cluster.root(Command::FenceDeviceSet { host, device: Box::new(device.clone()) }).expect("a valid device");
}

/// The leader records what the device reported while its host was running.
fn check(cluster: &mut Cluster, host: HostId, device: &FenceDevice, power: PowerAction) -> Result<Seq, Rejection> {
    cluster.duty(Command::FenceDeviceCheck { host, device: Box::new(device.clone()), power }).map(|answer| answer.seq)
}

fn add_verified(cluster: &mut Cluster, host: HostId, device: &FenceDevice) {
    add(cluster, host, device);
    check(cluster, host, device, PowerAction::On).expect("the current definition");
}

/// Has the order that stands answered.
fn obeyed(cluster: &mut Cluster, host: HostId) {
    let order = cluster.fold.state.power_orders.get(&host).expect("there is one").clone();
    let report = Command::ReportPower { by: order.by, host, order: order.at, outcome: PowerOutcome::Done };
    cluster.ask(Actor::Host(order.by), order.by, report).expect("its order");
}

fn action_due(cluster: &Cluster, host: HostId) -> Option<PowerAction> {
    fencing::power_due(&cluster.fold.state, host).map(|(action, _)| action)
}

#[test]
fn a_host_that_a_person_switched_off_stays_off() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    starts(&mut cluster, "db", home);
    lose(&mut cluster, home);
    cluster.root(Command::HostPower { host: home, action: PowerAction::Off, by: None }).expect("it is lost");
    obeyed(&mut cluster, home);
    let (loss, evidence) = fencing::wanted(&cluster.fold.state, home).expect("it is off");
    cluster.duty(Command::HostFence { host: home, lost_at: loss.at, evidence }).expect("it is proven");
    assert_eq!(action_due(&cluster, home), None);
}

#[test]
fn a_host_that_is_lost_again_and_again_stays_off() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    let mut comes_back = Vec::new();
    for time in 0..6 {
        // The fifth time is long after the others.
        cluster.clock_ms += if time == 4 { 3_600_000 } else { 300_000 };
        starts(&mut cluster, "db", home);
        lose(&mut cluster, home);
        cluster.run_duties();
        obeyed(&mut cluster, home);
        let (loss, evidence) = fencing::wanted(&cluster.fold.state, home).expect("it is off");
        cluster.duty(Command::HostFence { host: home, lost_at: loss.at, evidence }).expect("it is proven");
        comes_back.push(action_due(&cluster, home) == Some(PowerAction::On));
        let outlook = fencing::outlook(&cluster.fold.state, home);
        assert_eq!(outlook.contains("quorate host power host3 on"), comes_back.last() == Some(&false), "{outlook}");
        cluster.reboot(home, boot(100 + time)).expect("a new boot");
        cluster.run_duties();
        let vm = cluster.vm("db");
        cluster.root(Command::VmStop { vm, mode: StopMode::PowerOff }).expect("it runs elsewhere");
        cluster.exit("db", ExitReason::PoweredOff);
    }
    assert_eq!(comes_back, [true, true, true, false, true, true]);
}

#[test]
fn a_device_that_obeys_after_the_leases_are_over_brings_the_host_back() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    starts(&mut cluster, "db", home);
    let lost_at = lose(&mut cluster, home);
    cluster.run_duties();
    fence(&mut cluster, home, lost_at).expect("its leases are over");
    assert_eq!(action_due(&cluster, home), None, "somebody is at it, and it may be off or on");
    obeyed(&mut cluster, home);
    assert_eq!(action_due(&cluster, home), Some(PowerAction::On));
}

#[test]
fn an_order_outlasts_the_silence_that_it_makes_and_ends_when_the_host_is_heard() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Command::HostPower { host: home, action: PowerAction::Off, by: None }).expect("it is empty");
    cluster.duty(Command::HostSuspect { host: home }).expect("it is silent");
    obeyed(&mut cluster, home);
    cluster.duty(Command::HostRecover { host: home }).expect("it is heard again");
    assert!(cluster.fold.state.power_orders.is_empty());
}

#[test]
fn a_device_is_refused_that_leaves_guests_running_or_tells_secrets_or_runs_programs() {
    let mut cluster = site(3);
    let host = cluster.host(2);
    let mut refusal = |device| {
        let set = Command::FenceDeviceSet { host, device: Box::new(device) };
        cluster.root(set).expect_err("it is refused").to_string()
    };
    let storage = refusal(FenceDevice { agent: "fence_scsi".to_owned(), ..device("devices") });
    assert!(storage.contains("its guests may run on"), "{storage}");
    for option in ["password", "passwd", "snmp_priv_passwd"] {
        assert!(refusal(device(option)).contains("as a secret"), "{option}");
    }
    for option in [
        "password_script",
        "ssh_path",
        "ipmitool-path",
        "ssh_options",
        "verbose",
        "debug_file",
        "missing_as_off",
        "exec",
        "runonfail",
        "method",
        "action",
    ] {
        assert!(refusal(device(option)).contains("is not taken"), "{option}");
    }
}

#[test]
fn a_guest_that_no_lease_ends_waits_for_the_device_that_failed_at_first() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    let Command::VmDefine { name, cluster: its, mut spec, run_strategy } = Cluster::define_ha("db", 1, 64) else {
        unreachable!("it defines a VM")
    };
    cluster.root(Cluster::define_ha("web", 1, 64)).expect("a definition");
    spec.release = Some(ReleaseClass::Power);
    cluster.root(Command::VmDefine { name, cluster: its, spec, run_strategy }).expect("a definition");
    starts(&mut cluster, "db", home);
    starts(&mut cluster, "web", home);
    let lost_at = lose(&mut cluster, home);
    cluster.run_duties();
    let order = cluster.fold.state.power_orders.get(&home).expect("it is lost").clone();
    let outcome = PowerOutcome::Failed("no answer".to_owned());
    let report = Command::ReportPower { by: order.by, host: home, order: order.at, outcome };
    cluster.ask(Actor::Host(order.by), order.by, report).expect("its order");
    fence(&mut cluster, home, lost_at).expect("its leases are over");
    assert_eq!(cluster.permit("db").host, home);
    assert_eq!(action_due(&cluster, home), Some(PowerAction::Off));
}

/// A site whose third host runs `db`, which only a power-off releases.
fn site_with_power_guest() -> (Cluster, HostId) {
    site_with_guest(ReleaseClass::Power)
}

fn site_with_guest(release: ReleaseClass) -> (Cluster, HostId) {
    let mut cluster = site(3);
    let home = cluster.host(2);
    let Command::VmDefine { name, cluster: its, mut spec, run_strategy } = Cluster::define_ha("db", 1, 64) else {
        unreachable!("it defines a VM")
    };
    spec.release = Some(release);
    cluster.root(Command::VmDefine { name, cluster: its, spec, run_strategy }).expect("a definition");
    starts(&mut cluster, "db", home);
    (cluster, home)
}

fn outlet(name: &str, order: u8) -> FenceDevice {
    let mut outlet = FenceDevice { name: name.to_owned(), order, ..device("ip") };
    outlet.options.insert("plug".to_owned(), name.to_owned());
    outlet
}

fn fence_by_power(cluster: &mut Cluster, host: HostId) -> Result<Seq, Rejection> {
    let lost_at = cluster.fold.state.losses.get(&host).expect("it is lost").at;
    cluster.duty(Command::HostFence { host, lost_at, evidence: ReleaseEvidence::Power }).map(|answer| answer.seq)
}

/// Loses the host and lets every power order succeed, as a device of a powered-off machine does. Returns whether `db`
/// was released.
fn is_released_after_loss(cluster: &mut Cluster, host: HostId) -> bool {
    lose(cluster, host);
    cluster.run_duties();
    if cluster.fold.state.power_orders.contains(&host) {
        obeyed(cluster, host);
    }
    let fenced = fence_by_power(cluster, host).is_ok();
    cluster.run_duties();
    assert_eq!(cluster.permit("db").host != host, fenced);
    fenced
}

#[test]
fn only_a_device_that_reported_the_running_host_as_on_and_never_as_off_releases_guests() {
    use PowerAction::{Off, On};
    for (reports, released) in
        [(vec![], false), (vec![Off], false), (vec![On, Off], false), (vec![On], true), (vec![Off, On], false)]
    {
        let (mut cluster, home) = site_with_power_guest();
        add(&mut cluster, home, &device("ip"));
        for power in &reports {
            check(&mut cluster, home, &device("ip"), *power).expect("the current definition");
        }
        assert_eq!(is_released_after_loss(&mut cluster, home), released, "{reports:?}");
        let outlook = fencing::outlook(&cluster.fold.state, home);
        assert_eq!(outlook.contains("not verified") && outlook.contains("--is-off"), !released, "{outlook}");
    }
}

#[test]
fn a_device_that_is_changed_or_added_again_must_be_verified_again() {
    let (mut cluster, home) = site_with_power_guest();
    add_verified(&mut cluster, home, &device("ip"));
    add(&mut cluster, home, &device("plug"));
    let late = check(&mut cluster, home, &device("ip"), PowerAction::On);
    assert_eq!(late, Err(Rejection::StaleReport), "the check was of the old definition");
    assert!(!is_released_after_loss(&mut cluster, home));

    let (mut cluster, home) = site_with_power_guest();
    add_verified(&mut cluster, home, &device("ip"));
    cluster.root(Command::FenceDeviceRemove { host: home, name: "ipmi".to_owned() }).expect("it exists");
    add(&mut cluster, home, &device("ip"));
    assert!(!is_released_after_loss(&mut cluster, home));
}

#[test]
fn a_level_is_used_only_when_all_of_its_devices_are_verified() {
    let (mut cluster, home) = site_with_power_guest();
    let used = |cluster: &Cluster, action| -> Vec<String> {
        fencing::devices_for(&cluster.fold.state, home, action, false).iter().map(|it| it.name.clone()).collect()
    };
    add_verified(&mut cluster, home, &outlet("left", 1));
    add(&mut cluster, home, &outlet("right", 1));
    assert_eq!(used(&cluster, PowerAction::Off), [""; 0], "the host would keep running on its right power supply");
    check(&mut cluster, home, &outlet("right", 1), PowerAction::Off).expect("the current definition");
    add_verified(&mut cluster, home, &outlet("ipmi", 2));
    assert_eq!(used(&cluster, PowerAction::Off), ["ipmi"]);
    assert_eq!(used(&cluster, PowerAction::On), ["ipmi"], "the other machine is not switched on either");
    cluster.root(Command::FenceDeviceRemove { host: home, name: "right".to_owned() }).expect("it exists");
    add_verified(&mut cluster, home, &outlet("right", 1));
    assert_eq!(used(&cluster, PowerAction::Off), ["left", "right", "ipmi"]);
}

#[test]
fn two_hosts_cannot_have_the_same_device() {
    let mut cluster = site(3);
    let (first, second) = (cluster.host(1), cluster.host(2));
    let pdu = |options: &[(&str, &str)]| {
        let mut pdu = device("ip");
        pdu.options.extend(options.iter().map(|(key, value)| (key.to_string(), value.to_string())));
        pdu
    };
    add(&mut cluster, first, &pdu(&[("plug", "3,4"), ("username", "admin")]));
    for options in [
        &[("plug", "3,4"), ("username", "fence")][..],
        &[("port", "04"), ("power-wait", "5"), ("ssl_insecure", "1")],
        &[("plug", "5;3"), ("plug_separator", ";")],
        &[("plug", "3"), ("hexadecimal_kg", "00ff"), ("api-key", "other")],
    ] {
        let copy = FenceDevice { name: "copy".to_owned(), order: 2, ..pdu(options) };
        let set = Command::FenceDeviceSet { host: second, device: Box::new(copy) };
        let error = cluster.root(set).expect_err("host2 has that outlet").to_string();
        assert!(error.contains("device ipmi of host host2"), "{options:?}: {error}");
    }
    add(&mut cluster, second, &pdu(&[("plug", "5,34")]));
    add(&mut cluster, second, &pdu(&[("plug", "3"), ("ipport", "2022")]));

    add(&mut cluster, first, &device("ip"));
    let redfish = FenceDevice { agent: "fence_redfish".to_owned(), ..device("ipaddr") };
    cluster.root(Command::FenceDeviceSet { host: second, device: Box::new(redfish) }).expect_err("host2 has that BMC");
}

#[test]
fn a_disqualified_device_stays_so_until_it_points_elsewhere() {
    let (mut cluster, home) = site_with_power_guest();
    let mut bmc = device("ip");
    add(&mut cluster, home, &bmc);
    check(&mut cluster, home, &bmc, PowerAction::Off).expect("the current definition");
    bmc.secrets.insert("password".to_owned(), Sealed(vec![1]));
    bmc.options.insert("username".to_owned(), "fence".to_owned());
    bmc.order = 2;
    add_verified(&mut cluster, home, &bmc);
    assert_eq!(fencing::reported_power(&cluster.fold.state, home, "ipmi"), Some(PowerAction::Off));
    bmc.options.insert("ip".to_owned(), "192.0.2.10".to_owned());
    add_verified(&mut cluster, home, &bmc);
    assert!(is_released_after_loss(&mut cluster, home));
}

#[test]
fn a_plug_of_a_disqualified_device_cannot_be_added_in_another_list_or_under_another_name() {
    let (mut cluster, home) = site_with_power_guest();
    let pdu = |name: &str, plugs: &str| {
        let mut pdu = outlet(name, 1);
        pdu.options.insert("plug".to_owned(), plugs.to_owned());
        pdu
    };
    add(&mut cluster, home, &pdu("pdu", "2,7"));
    check(&mut cluster, home, &pdu("pdu", "2,7"), PowerAction::Off).expect("the current definition");
    let outlook = fencing::outlook(&cluster.fold.state, home);
    assert!(outlook.ends_with("correct the address or plug with `quorate fencing add`"), "{outlook}");
    for device in [pdu("pdu", "5,7"), pdu("pdu", "2,7,8"), pdu("other", "2,7"), pdu("other", "7")] {
        let set = Command::FenceDeviceSet { host: home, device: Box::new(device) };
        let error = cluster.root(set).expect_err("plug 7 may be the wrong one").to_string();
        assert!(error.contains("`quorate fencing remove host3 pdu`"), "{error}");
    }
    add_verified(&mut cluster, home, &pdu("pdu", "3,4"));
    assert!(is_released_after_loss(&mut cluster, home));
}

#[test]
fn a_new_password_alone_keeps_a_device_verified() {
    let (mut cluster, home) = site_with_power_guest();
    let bmc = |sealed| FenceDevice { secrets: [("password".to_owned(), Sealed(vec![sealed]))].into(), ..device("ip") };
    add_verified(&mut cluster, home, &bmc(1));
    add(&mut cluster, home, &bmc(2));
    assert!(is_released_after_loss(&mut cluster, home));
}

#[test]
fn the_outlook_names_an_unverified_device_beside_a_verified_level() {
    let (mut cluster, home) = site_with_power_guest();
    add_verified(&mut cluster, home, &outlet("pdu", 2));
    add(&mut cluster, home, &outlet("ipmi", 1));
    check(&mut cluster, home, &outlet("ipmi", 1), PowerAction::Off).expect("the current definition");
    assert_eq!(
        fencing::outlook(&cluster.fold.state, home),
        "when it is lost, pdu switches it off, and its highly available guests start elsewhere; \
         not verified: ipmi reported the running host as off"
    );
}

#[test]
fn the_outlook_does_not_promise_failover_for_release_class_storage() {
    let (mut cluster, home) = site_with_guest(ReleaseClass::Storage);
    let exception = "; there is no failover for db, because release class `storage` is not implemented";
    let outlook = fencing::outlook(&cluster.fold.state, home);
    assert!(outlook.ends_with(exception), "{outlook}");
    lose(&mut cluster, home);
    let outlook = fencing::outlook(&cluster.fold.state, home);
    assert!(outlook.ends_with(exception), "{outlook}");
}

#[test]
fn an_operators_power_off_through_an_unverified_device_is_not_evidence() {
    let (mut cluster, home) = site_with_power_guest();
    add(&mut cluster, home, &device("ip"));
    lose(&mut cluster, home);
    let off = Command::HostPower { host: home, action: PowerAction::Off, by: None };
    cluster.root(off.clone()).expect("an operator may use a device that was not checked");
    obeyed(&mut cluster, home);
    assert!(fence_by_power(&mut cluster, home).is_err());
    check(&mut cluster, home, &device("ip"), PowerAction::Off).expect("the current definition");
    let error = cluster.root(off).expect_err("it controls another machine").to_string();
    assert!(error.contains("ipmi reported the running host as off"), "{error}");
}

#[test]
fn a_power_off_is_repeated_when_the_devices_changed_after_it_was_ordered() {
    let (mut cluster, home) = site_with_power_guest();
    add_verified(&mut cluster, home, &outlet("left", 1));
    add_verified(&mut cluster, home, &outlet("ipmi", 2));
    lose(&mut cluster, home);
    cluster.run_duties();
    obeyed(&mut cluster, home);
    add(&mut cluster, home, &outlet("right", 1));
    assert!(fence_by_power(&mut cluster, home).is_err(), "only the left power supply may be off");
    assert_eq!(action_due(&cluster, home), Some(PowerAction::Off));
    cluster.run_duties();
    obeyed(&mut cluster, home);
    fence_by_power(&mut cluster, home).expect("the verified level has switched it off");
}

#[test]
fn devices_are_trusted_as_before_until_all_hosts_are_upgraded() {
    let (mut cluster, home) = site_with_power_guest();
    cluster.fold.state.site.as_mut().expect("a site").feature_level = 11;
    let old = cluster.host(1);
    change(&mut cluster, old, |facts| facts.feature_level = 11);
    add(&mut cluster, home, &device("ip"));
    let early = check(&mut cluster, home, &device("ip"), PowerAction::On);
    assert_eq!(early, Err(Rejection::FeatureLevel { needed: 12, level: 11 }));
    assert!(is_released_after_loss(&mut cluster, home));
}

#[test]
fn the_loss_of_the_last_old_host_does_not_switch_off_its_own_fencing() {
    let (mut cluster, home) = site_with_power_guest();
    cluster.fold.state.site.as_mut().expect("a site").feature_level = 11;
    change(&mut cluster, home, |facts| facts.feature_level = 11);
    add(&mut cluster, home, &device("ip"));
    assert!(is_released_after_loss(&mut cluster, home));
    cluster.run_duties();
    assert_eq!(cluster.fold.state.feature_level(), statemachine::decide::FEATURE_LEVEL);
}

#[test]
fn a_url_path_and_the_default_method_are_accepted() {
    let mut cluster = site(3);
    let (host, mut bmc) = (cluster.host(2), device("api_path"));
    bmc.options.insert("method".to_owned(), "onoff".to_owned());
    add(&mut cluster, host, &bmc);
    assert_eq!(cluster.fold.state.fence_devices.get(&host), Some(&vec![bmc]));
}
