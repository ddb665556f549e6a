//! Rules for fencing unreachable hosts and failing over their guests.

mod definitions;
mod disarm;
mod partition;
mod profile;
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

/// A site whose hosts have watchdogs, so that lease expiry fences them.
fn site(hosts: u16) -> Cluster {
    let mut cluster = Cluster::of(hosts);
    for index in 0..usize::from(hosts) {
        let host = cluster.host(index);
        let mut facts = cluster.fold.state.hosts.get(&host).expect("joined").facts.clone();
        (facts.watchdog_timeout_ms, facts.capacity) =
            (Some(10_000), Capacity { cpu_threads: 1_000, memory_mib: 131_072 });
        let report = cluster.report(host);
        cluster.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("changed facts");
    }
    cluster
}

fn start_on(cluster: &mut Cluster, name: &str, host: HostId) {
    let vm = cluster.vm(name);
    cluster.root(Command::VmStart { vm, host: Some(host) }).expect("capacity is available");
}

fn mark_unreachable(cluster: &mut Cluster, host: HostId) -> Seq {
    cluster.duty(Command::HostLost { host }).expect("the host is unreachable").seq
}

fn fence(cluster: &mut Cluster, host: HostId, lost_at: Seq) -> Result<Seq, Rejection> {
    let evidence = ReleaseEvidence::Lease;
    cluster.duty(Command::HostFence { host, lost_at, evidence }).map(|result| result.seq)
}

#[test]
fn ha_guests_fail_over_and_others_wait_for_manual_fencing() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a definition");
    start_on(&mut cluster, "db", home);
    start_on(&mut cluster, "web", home);
    let lost_at = mark_unreachable(&mut cluster, home);
    assert_eq!(cluster.status("db"), VmStatus::Unknown);
    assert!(fencing::failover_summary(&cluster.fold.state, home).contains("1 guest to restart elsewhere"));

    fence(&mut cluster, home, lost_at).expect("its leases have expired");
    cluster.run_duties();
    assert_ne!(cluster.permit("db").host, home);
    assert_eq!(cluster.permit("web").host, home, "it has no lease and may still be running");
    assert_eq!(fencing::pending_fencing(&cluster.fold.state, home), None, "no further evidence is needed");

    cluster.root(Command::HostConfirmOff { host: home }).expect("the host is unreachable");
    assert_eq!(cluster.status("web"), VmStatus::Down);
    cluster.start("web").expect("it may start elsewhere");
    assert_ne!(cluster.permit("web").host, home);

    // After the host recovers, fencing evidence for the old failure is stale.
    cluster.duty(Command::HostRecover { host: home }).expect("the host is reachable again");
    assert!(cluster.fold.state.lost_hosts.is_empty());
    assert_eq!(fence(&mut cluster, home, lost_at), Err(Rejection::StaleReport));
}

#[test]
fn evidence_of_one_failure_is_stale_for_the_next() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    start_on(&mut cluster, "db", home);
    let first = mark_unreachable(&mut cluster, home);
    cluster.duty(Command::HostRecover { host: home }).expect("the host is reachable again");
    assert_eq!(fence(&mut cluster, home, first), Err(Rejection::StaleReport));
    let second = mark_unreachable(&mut cluster, home);
    assert_eq!(fence(&mut cluster, home, first), Err(Rejection::StaleReport));
    cluster.reboot(home, boot(77)).expect("a new boot");
    assert_eq!(
        fence(&mut cluster, home, second),
        Err(Rejection::StaleReport),
        "the reboot has already released its permits"
    );
}

type Setup = fn(&mut Cluster, HostId);

#[test]
fn manual_fencing_is_required_where_lease_expiry_is_no_evidence() {
    let cases: [(&str, Setup); 4] = [
        ("no watchdog", |cluster, host| {
            change(cluster, host, |facts| facts.watchdog_timeout_ms = None);
        }),
        ("clock may stop", |cluster, host| {
            change(cluster, host, |facts| facts.clock_runs_while_stopped = false);
        }),
        ("quorate site fencing arm", |cluster, _| {
            cluster.root(Command::FencingSwitch { armed: false }).expect("an operator may disarm fencing");
        }),
        ("suggests a network failure", |cluster, _| {
            let another = cluster.host(1);
            mark_unreachable(cluster, another);
        }),
    ];
    for (why, setup) in cases {
        let mut cluster = site(4);
        let home = cluster.host(3);
        cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
        start_on(&mut cluster, "db", home);
        setup(&mut cluster, home);
        let lost_at = mark_unreachable(&mut cluster, home);
        assert_eq!(fencing::pending_fencing(&cluster.fold.state, home), None, "{why}");
        let rejection = fence(&mut cluster, home, lost_at).expect_err(why);
        assert!(rejection.to_string().contains(why), "{rejection}");
        let outlook = fencing::failover_summary(&cluster.fold.state, home);
        assert!(outlook.contains(why) && outlook.contains("quorate host fence host4 --confirm-off"), "{outlook}");

        cluster.root(Command::HostConfirmOff { host: home }).expect("an operator confirms the power-off");
        cluster.run_duties();
        assert_ne!(cluster.permit("db").host, home, "{why}");
    }
}

fn change(cluster: &mut Cluster, host: HostId, change: fn(&mut statemachine::command::HostFacts)) {
    let mut facts = cluster.fold.state.hosts.get(&host).expect("joined").facts.clone();
    change(&mut facts);
    let report = cluster.report(host);
    cluster.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("changed facts");
}

#[test]
fn manual_fencing_of_a_reachable_host_is_rejected() {
    let mut cluster = site(2);
    let host = cluster.host(1);
    let rejection = cluster.root(Command::HostConfirmOff { host }).expect_err("it is up");
    assert_eq!(rejection.class(), RejectionClass::Conflict);
    assert!(rejection.to_string().contains("it is responding"), "{rejection}");
    cluster.duty(Command::HostSuspect { host }).expect("the host is unreachable");
    let rejection = cluster.root(Command::HostConfirmOff { host }).expect_err("it may be a slow link");
    assert!(rejection.to_string().contains("10 seconds"), "{rejection}");
}

#[test]
fn the_spm_role_of_a_fenced_host_moves_to_another() {
    let mut cluster = site(3);
    let (data_center, manager) = (DataCenterId(1), cluster.host(2));
    cluster.duty(Command::SpmGrant { data_center, host: manager }).expect("it is up");
    let lost_at = mark_unreachable(&mut cluster, manager);
    assert!(fencing::pending_fencing(&cluster.fold.state, manager).is_some(), "though it has no guests");
    fence(&mut cluster, manager, lost_at).expect("its lease has expired");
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
        start_on(&mut cluster, &name, home);
    }
    let lost_at = mark_unreachable(&mut cluster, home);
    let mut batches = 0;
    while let Some((loss, evidence)) = fencing::pending_fencing(&cluster.fold.state, home) {
        assert_eq!((loss.at, evidence), (lost_at, ReleaseEvidence::Lease));
        fence(&mut cluster, home, lost_at).expect("its leases have expired");
        batches += 1;
        assert!(batches < 10, "fencing does not terminate");
    }
    assert!(batches > 1, "one batch cannot hold them");
    let waits = |vm: &&statemachine::state::Vm| vm.awaits_placement();
    assert_eq!(cluster.fold.state.vms.values().filter(waits).count(), GUESTS);
    assert_eq!(
        planner::pending_commands(&cluster.fold.state, cluster.host(0)).len(),
        GUESTS + 2,
        "plus the SPM grant and the leader record"
    );
    let ended = |vm: &statemachine::state::Vm| vm.last_exit.as_ref().map(|exit| exit.reason);
    assert!(cluster.fold.state.vms.values().all(|vm| ended(vm) == Some(ExitReason::HostFenced)));
}

#[test]
fn any_live_host_power_cycles_an_unreachable_host() {
    let mut cluster = site(3);
    let [leader, other, home] = [0, 1, 2].map(|index| cluster.host(index));
    // Without a watchdog, the fence device is the only evidence.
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
    start_on(&mut cluster, "db", home);
    let off = Command::HostPower { host: home, action: PowerAction::Off, proxy_host: None };
    let rejection = cluster.root(off.clone()).expect_err("a guest runs there").to_string();
    assert!(rejection.contains("has 1 guest; evacuate it"), "{rejection}");

    let lost_at = mark_unreachable(&mut cluster, home);
    let power_due = |cluster: &Cluster| {
        let due = planner::pending_commands(&cluster.fold.state, leader);
        due.into_iter().find(|command| matches!(command, Command::HostPower { .. }))
    };
    let ordered = |action, proxy_host| Some(Command::HostPower { host: home, action, proxy_host: Some(proxy_host) });
    assert_eq!(power_due(&cluster), ordered(PowerAction::Off, leader));
    let request_seq =
        cluster.duty(power_due(&cluster).expect("a power request is due")).expect("the host is unreachable").seq;
    assert_eq!(power_due(&cluster), None, "a power request is in progress");
    let report_outcome = |cluster: &mut Cluster, proxy_host, request_seq, outcome| {
        cluster.submit(
            Actor::Host(proxy_host),
            proxy_host,
            Command::ReportPower { proxy_host, host: home, request_seq, outcome },
        )
    };
    let failed = PowerOutcome::Failed("Unable to connect".to_owned());
    report_outcome(&mut cluster, leader, request_seq, failed).expect("the request is assigned to this host");
    assert!(fencing::failover_summary(&cluster.fold.state, home).contains("Unable to connect"));
    assert_eq!(power_due(&cluster), ordered(PowerAction::Off, other), "perhaps another host reaches it");
    let again =
        cluster.duty(power_due(&cluster).expect("a power request is due")).expect("the host is unreachable").seq;
    assert_eq!(report_outcome(&mut cluster, leader, request_seq, PowerOutcome::Done), Err(Rejection::StaleReport));

    let proof = Command::HostFence { host: home, lost_at, evidence: ReleaseEvidence::Power };
    assert!(cluster.duty(proof.clone()).is_err(), "it may run yet");
    report_outcome(&mut cluster, other, again, PowerOutcome::Done).expect("the request is assigned to this host");
    cluster.duty(proof).expect("it is off");
    cluster.run_duties();
    assert_ne!(cluster.permit("db").host, home);
    let last = cluster.fold.state.power_orders.get(&home).expect("a power-on is requested").clone();
    assert_eq!((last.action, last.outcome), (PowerAction::On, None));
    cluster.reboot(home, boot(77)).expect("a new boot");
    assert!(cluster.fold.state.power_orders.is_empty() && power_due(&cluster).is_none());
}

#[test]
fn a_host_without_ha_guests_is_not_powered_off() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    let options = [].into();
    let device =
        FenceDevice { name: "ups".to_owned(), agent: "fence_apc".to_owned(), options, secrets: [].into(), order: 1 };
    add_verified(&mut cluster, home, &device);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a definition");
    start_on(&mut cluster, "web", home);
    mark_unreachable(&mut cluster, home);
    assert_eq!(fencing::next_power_action(&cluster.fold.state, home), None);
}

/// A `fence_ipmilan` device without secrets, with `option` set to an address.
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
    cluster.duty(Command::FenceDeviceCheck { host, device: Box::new(device.clone()), power }).map(|result| result.seq)
}

pub(crate) fn add_verified(cluster: &mut Cluster, host: HostId, device: &FenceDevice) {
    add(cluster, host, device);
    check(cluster, host, device, PowerAction::On).expect("the current definition");
}

/// Reports the pending power request as successful.
fn complete_power_request(cluster: &mut Cluster, host: HostId) {
    let order = cluster.fold.state.power_orders.get(&host).expect("a power request is pending").clone();
    let report =
        Command::ReportPower { proxy_host: order.proxy_host, host, request_seq: order.at, outcome: PowerOutcome::Done };
    cluster
        .submit(Actor::Host(order.proxy_host), order.proxy_host, report)
        .expect("the request is assigned to this host");
}

fn action_due(cluster: &Cluster, host: HostId) -> Option<PowerAction> {
    fencing::next_power_action(&cluster.fold.state, host).map(|(action, _)| action)
}

#[test]
fn a_host_that_an_operator_powered_off_stays_off() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    start_on(&mut cluster, "db", home);
    mark_unreachable(&mut cluster, home);
    cluster
        .root(Command::HostPower { host: home, action: PowerAction::Off, proxy_host: None })
        .expect("the host is unreachable");
    complete_power_request(&mut cluster, home);
    let (loss, evidence) = fencing::pending_fencing(&cluster.fold.state, home).expect("it is off");
    cluster.duty(Command::HostFence { host: home, lost_at: loss.at, evidence }).expect("the power-off is confirmed");
    assert_eq!(action_due(&cluster, home), None);
}

#[test]
fn a_host_that_fails_repeatedly_stays_off() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    let mut comes_back = Vec::new();
    for time in 0..6 {
        // The fifth time is long after the others.
        cluster.clock_ms += if time == 4 { 3_600_000 } else { 300_000 };
        start_on(&mut cluster, "db", home);
        mark_unreachable(&mut cluster, home);
        cluster.run_duties();
        complete_power_request(&mut cluster, home);
        let (loss, evidence) = fencing::pending_fencing(&cluster.fold.state, home).expect("it is off");
        cluster
            .duty(Command::HostFence { host: home, lost_at: loss.at, evidence })
            .expect("the power-off is confirmed");
        comes_back.push(action_due(&cluster, home) == Some(PowerAction::On));
        let outlook = fencing::failover_summary(&cluster.fold.state, home);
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
fn a_power_off_after_lease_expiry_is_followed_by_a_power_on() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    start_on(&mut cluster, "db", home);
    let lost_at = mark_unreachable(&mut cluster, home);
    cluster.run_duties();
    fence(&mut cluster, home, lost_at).expect("its leases have expired");
    assert_eq!(action_due(&cluster, home), None, "the power-off is in progress, so the power state is unknown");
    complete_power_request(&mut cluster, home);
    assert_eq!(action_due(&cluster, home), Some(PowerAction::On));
}

#[test]
fn a_power_request_lasts_until_the_host_recovers() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    cluster.root(Command::HostPower { host: home, action: PowerAction::Off, proxy_host: None }).expect("it is empty");
    cluster.duty(Command::HostSuspect { host: home }).expect("the host is unreachable");
    complete_power_request(&mut cluster, home);
    cluster.duty(Command::HostRecover { host: home }).expect("the host is reachable again");
    assert!(cluster.fold.state.power_orders.is_empty());
}

#[test]
fn unsafe_fence_agents_and_options_are_rejected() {
    let mut cluster = site(3);
    let host = cluster.host(2);
    let mut rejection = |device| {
        let set = Command::FenceDeviceSet { host, device: Box::new(device) };
        cluster.root(set).expect_err("the device is rejected").to_string()
    };
    let storage = rejection(FenceDevice { agent: "fence_scsi".to_owned(), ..device("devices") });
    assert!(storage.contains("its guests could keep running"), "{storage}");
    for option in ["password", "passwd", "snmp_priv_passwd"] {
        assert!(rejection(device(option)).contains("as a secret"), "{option}");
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
        assert!(rejection(device(option)).contains("is not allowed"), "{option}");
    }
}

#[test]
fn a_power_class_guest_waits_for_a_retry_of_the_fence_device() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    has_device(&mut cluster, home);
    let Command::VmDefine { name, cluster: its, mut spec, run_strategy } = Cluster::define_ha("db", 1, 64) else {
        unreachable!("it defines a VM")
    };
    cluster.root(Cluster::define_ha("web", 1, 64)).expect("a definition");
    spec.release = Some(ReleaseClass::Power);
    cluster.root(Command::VmDefine { name, cluster: its, spec, run_strategy }).expect("a definition");
    start_on(&mut cluster, "db", home);
    start_on(&mut cluster, "web", home);
    let lost_at = mark_unreachable(&mut cluster, home);
    cluster.run_duties();
    let order = cluster.fold.state.power_orders.get(&home).expect("the host is unreachable").clone();
    let outcome = PowerOutcome::Failed("no answer".to_owned());
    let report = Command::ReportPower { proxy_host: order.proxy_host, host: home, request_seq: order.at, outcome };
    cluster
        .submit(Actor::Host(order.proxy_host), order.proxy_host, report)
        .expect("the request is assigned to this host");
    fence(&mut cluster, home, lost_at).expect("its leases have expired");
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
    start_on(&mut cluster, "db", home);
    (cluster, home)
}

fn outlet(name: &str, order: u8) -> FenceDevice {
    let mut outlet = FenceDevice { name: name.to_owned(), order, ..device("ip") };
    outlet.options.insert("plug".to_owned(), name.to_owned());
    outlet
}

fn fence_by_power(cluster: &mut Cluster, host: HostId) -> Result<Seq, Rejection> {
    let lost_at = cluster.fold.state.lost_hosts.get(&host).expect("the host is unreachable").at;
    cluster.duty(Command::HostFence { host, lost_at, evidence: ReleaseEvidence::Power }).map(|result| result.seq)
}

/// Loses the host and lets every power order succeed, as a device of a powered-off machine does. Returns whether `db`
/// was released.
fn is_released_after_loss(cluster: &mut Cluster, host: HostId) -> bool {
    mark_unreachable(cluster, host);
    cluster.run_duties();
    if cluster.fold.state.power_orders.contains(&host) {
        complete_power_request(cluster, host);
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
        let outlook = fencing::failover_summary(&cluster.fold.state, home);
        assert_eq!(outlook.contains("not verified") && outlook.contains("--confirm-off"), !released, "{outlook}");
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
    let outlook = fencing::failover_summary(&cluster.fold.state, home);
    assert!(outlook.ends_with("correct the address or plug with `quorate fence-device create`"), "{outlook}");
    for device in [pdu("pdu", "5,7"), pdu("pdu", "2,7,8"), pdu("other", "2,7"), pdu("other", "7")] {
        let set = Command::FenceDeviceSet { host: home, device: Box::new(device) };
        let error = cluster.root(set).expect_err("plug 7 may be the wrong one").to_string();
        assert!(error.contains("`quorate fence-device delete host3 pdu`"), "{error}");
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
        fencing::failover_summary(&cluster.fold.state, home),
        "if it fails, pdu powers it off, and its highly available guests restart elsewhere; \
         tests cannot detect devices that are swapped between running hosts, so power each host off once in \
         maintenance; \
         not verified: ipmi reported the running host as off"
    );
}

#[test]
fn the_outlook_does_not_promise_failover_for_release_class_storage_without_luns() {
    let (mut cluster, home) = site_with_guest(ReleaseClass::Storage);
    let exception =
        &format!("; there is no failover for db, because {}", statemachine::reasons::STORAGE_RELEASE_NEEDS_LUNS);
    let outlook = fencing::failover_summary(&cluster.fold.state, home);
    assert!(outlook.ends_with(exception), "{outlook}");
    mark_unreachable(&mut cluster, home);
    let outlook = fencing::failover_summary(&cluster.fold.state, home);
    assert!(outlook.ends_with(exception), "{outlook}");
}

#[test]
fn an_operators_power_off_through_an_unverified_device_is_not_evidence() {
    let (mut cluster, home) = site_with_power_guest();
    add(&mut cluster, home, &device("ip"));
    mark_unreachable(&mut cluster, home);
    let off = Command::HostPower { host: home, action: PowerAction::Off, proxy_host: None };
    cluster.root(off.clone()).expect("an operator may use a device that was not checked");
    complete_power_request(&mut cluster, home);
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
    mark_unreachable(&mut cluster, home);
    cluster.run_duties();
    complete_power_request(&mut cluster, home);
    add(&mut cluster, home, &outlet("right", 1));
    assert!(fence_by_power(&mut cluster, home).is_err(), "only the left power supply may be off");
    assert_eq!(action_due(&cluster, home), Some(PowerAction::Off));
    cluster.run_duties();
    complete_power_request(&mut cluster, home);
    fence_by_power(&mut cluster, home).expect("the verified level has switched it off");
}

#[test]
fn a_lost_host_of_release_0_2_waits_for_the_operator_because_its_devices_are_not_verified() {
    let (mut cluster, home) = site_with_power_guest();
    add(&mut cluster, home, &device("ip"));
    cluster.fold.state.site.as_mut().expect("a site").feature_level = 11;
    change(&mut cluster, home, |facts| facts.feature_level = 11);
    assert!(!is_released_after_loss(&mut cluster, home));
    assert_eq!(cluster.fold.state.feature_level(), statemachine::decide::FEATURE_LEVEL);
    cluster.root(Command::HostConfirmOff { host: home }).expect("the host is unreachable");
    cluster.run_duties();
    assert_ne!(cluster.permit("db").host, home);
}

#[test]
fn a_url_path_and_the_default_method_are_accepted() {
    let mut cluster = site(3);
    let (host, mut bmc) = (cluster.host(2), device("api_path"));
    bmc.options.insert("method".to_owned(), "onoff".to_owned());
    add(&mut cluster, host, &bmc);
    assert_eq!(cluster.fold.state.fence_devices.get(&host), Some(&vec![bmc]));
}
