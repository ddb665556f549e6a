//! Tests that a simulated host failure predicts the real outcome.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use statemachine::command::{Actor, Command, VmChange, VmSpecChange};
use statemachine::fencing::protection::HaProtection;
use statemachine::ids::{HostId, VmId};
use statemachine::simulation::{PlacementSimulation, PredictedOutcome};
use statemachine::state::{Capacity, FenceDevice, PowerAction, PowerOutcome, ReleaseClass, RunStrategy, VmSpec};
use statemachine::{fencing, planner};

use crate::cluster::Cluster;

#[derive(Debug, Clone)]
struct Guest {
    home: usize,
    memory_gib: u64,
    highly_available: bool,
    release: Option<ReleaseClass>,
    /// HA is switched after the start.
    changes: bool,
}

/// The fencing hardware of a host.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Proof {
    Watchdog,
    Device,
    WatchdogAndDevice,
    /// It was verified, and has failed since.
    FailingDevice,
    WatchdogAndFailingDevice,
    None,
}

impl Proof {
    fn has_watchdog(self) -> bool {
        matches!(self, Proof::Watchdog | Proof::WatchdogAndDevice | Proof::WatchdogAndFailingDevice)
    }

    fn device_fails(self) -> bool {
        matches!(self, Proof::FailingDevice | Proof::WatchdogAndFailingDevice)
    }
}

#[derive(Debug, Clone)]
struct Site {
    hosts: Vec<Proof>,
    guests: Vec<Guest>,
    lost: usize,
    is_disarmed: bool,
}

fn site() -> impl Strategy<Value = Site> {
    use Proof::{Device, FailingDevice, Watchdog, WatchdogAndDevice, WatchdogAndFailingDevice};
    let proofs =
        vec![Watchdog, Watchdog, Device, WatchdogAndDevice, FailingDevice, WatchdogAndFailingDevice, Proof::None];
    let classes =
        vec![None, None, None, Some(ReleaseClass::Lease), Some(ReleaseClass::Power), Some(ReleaseClass::Storage)];
    let guest =
        (0..6_usize, 1..80_u64, prop::bool::weighted(0.8), prop::sample::select(classes), prop::bool::weighted(0.2));
    let guest = guest.prop_map(|(home, memory_gib, highly_available, release, changes)| Guest {
        home,
        memory_gib,
        highly_available,
        release,
        changes,
    });
    let (hosts, guests) =
        (prop::collection::vec(prop::sample::select(proofs), 3..7), prop::collection::vec(guest, 1..14));
    (hosts, guests, 1..3_usize, prop::bool::weighted(0.1)).prop_map(|(hosts, guests, lost, is_disarmed)| Site {
        hosts,
        guests,
        lost,
        is_disarmed,
    })
}

fn build(site: &Site) -> Cluster {
    let mut cluster = Cluster::of(u16::try_from(site.hosts.len()).expect("a few"));
    for (index, proof) in site.hosts.iter().enumerate() {
        let host = cluster.host(index);
        let mut facts = cluster.fold.state.hosts.get(&host).expect("joined").facts.clone();
        facts.watchdog_timeout_ms = proof.has_watchdog().then_some(10_000);
        facts.capacity = Capacity { cpu_threads: 64, memory_mib: 131_072 };
        let report = cluster.report(host);
        cluster.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("changed facts");
        if !matches!(proof, Proof::Watchdog | Proof::None) {
            let (name, agent) = ("bmc".to_owned(), "fence_lab".to_owned());
            let device =
                FenceDevice { name, agent, options: Default::default(), secrets: Default::default(), order: 1 };
            cluster.root(Command::FenceDeviceSet { host, device: Box::new(device.clone()) }).expect("a device");
            let verified = Command::FenceDeviceCheck { host, device: Box::new(device.clone()), power: PowerAction::On };
            cluster.duty(verified).expect("the current definition");
            let health =
                Command::FenceDeviceHealth { host, device: Box::new(device), is_failing: proof.device_fails() };
            cluster.duty(health).expect("the current definition");
        }
    }
    for (index, guest) in site.guests.iter().enumerate() {
        let name = format!("vm{index}");
        let memory_mib = guest.memory_gib * 1024;
        let Guest { highly_available, release, .. } = *guest;
        let spec = VmSpec { highly_available, release, ..Cluster::spec(1, memory_mib) };
        cluster.root(Cluster::definition(&name, spec, RunStrategy::Manual)).expect("a definition");
        let (vm, home) = (cluster.vm(&name), cluster.host(guest.home % site.hosts.len()));
        // A VM that does not fit stays down.
        let _ = cluster.root(Command::VmStart { vm, host: Some(home) });
        if guest.changes {
            let spec = VmSpecChange { highly_available: Some(!highly_available), ..VmSpecChange::default() };
            cluster.root(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }).expect("a change");
        }
    }
    cluster.root(Command::FencingSwitch { armed: !site.is_disarmed }).expect("root may");
    cluster
}

/// Fails the `lost` hosts and runs the leader tasks until none is due. A fence device fails if `site` specifies that.
fn fail_hosts(cluster: &mut Cluster, site: &Site, lost: &[HostId]) {
    for host in lost {
        cluster.duty(Command::HostLost { host: *host }).expect("it was alive");
    }
    cluster.root(Cluster::define("bystander", 1, 64, RunStrategy::Manual)).expect("an unrelated request");
    for host in lost {
        if let Some((action, proxy_host)) = fencing::next_power_action(&cluster.fold.state, *host) {
            let request_seq = cluster
                .duty(Command::HostPower { host: *host, action, proxy_host: Some(proxy_host) })
                .expect("it is due")
                .seq;
            let fails =
                site.hosts.iter().enumerate().any(|(index, it)| cluster.host(index) == *host && it.device_fails());
            let outcome = if fails { PowerOutcome::Failed("timeout".to_owned()) } else { PowerOutcome::Done };
            let report = Command::ReportPower { proxy_host, host: *host, request_seq, outcome };
            cluster.submit(Actor::Host(proxy_host), proxy_host, report).expect("the proxy reports");
        }
        while let Some((loss, evidence)) = fencing::pending_fencing(&cluster.fold.state, *host) {
            let fence = Command::HostFence { host: *host, lost_at: loss.at, evidence };
            cluster.duty(fence).expect("it is proven");
        }
    }
    for command in planner::pending_commands(&cluster.fold.state, cluster.host(0)) {
        // A VM that fits on no host keeps waiting.
        let _ = cluster.duty(command);
    }
}

fn simulate(cluster: &Cluster, lost: &[HostId]) -> BTreeMap<VmId, PredictedOutcome> {
    let mut simulation = PlacementSimulation::host_loss(&cluster.fold, 0, lost).expect("a host is left");
    while let Some(command) = simulation.next_command() {
        simulation.execute(command);
    }
    simulation.outcomes()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_simulated_host_failure_predicts_the_real_outcome(site in site()) {
        let mut cluster = build(&site);
        let before = cluster.fold.clone();
        let lost: Vec<HostId> = (0..site.lost).map(|index| cluster.host(site.hosts.len() - 1 - index)).collect();
        let predicted = simulate(&cluster, &lost);
        prop_assert_eq!(cluster.fold.state.digest(), before.state.digest(), "a simulation changes nothing");

        fail_hosts(&mut cluster, &site, &lost);
        for (vm, known) in before.state.vms.iter() {
            let home = known.permit.map(|permit| permit.host).filter(|host| lost.contains(host));
            prop_assert_eq!(home.is_some(), predicted.contains_key(vm), "{}", known.name);
            let Some(home) = home else { continue };
            let now = cluster.fold.state.vms.get(vm).and_then(|vm| vm.permit).map(|permit| permit.host);
            // A protected VM may still wait for free capacity.
            let is_restarted = cluster.fold.state.vms.get(vm).is_some_and(|vm| vm.awaits_placement() || now.is_some_and(|now| now != home));
            let gaps = HaProtection::new(&before.state, &[]).gaps(known);
            prop_assert!(lost.len() > 1 || gaps.is_empty() == is_restarted, "{}: {:?}", known.name, gaps);
            match &predicted[vm] {
                PredictedOutcome::Starts(to) => prop_assert_eq!(now, Some(*to), "{}", known.name),
                PredictedOutcome::Migrates(to) => prop_assert!(false, "{} moves from a lost host to {}", known.name, to),
                PredictedOutcome::Waits(_) => prop_assert!(now.is_none_or(|now| now == home), "{} runs on {:?}", known.name, now),
            }
        }
    }
}

#[test]
fn a_guest_that_fits_restarts_elsewhere_and_the_others_have_a_reason() {
    let guest =
        |memory_gib, highly_available| Guest { home: 2, memory_gib, highly_available, release: None, changes: false };
    let elsewhere = |home| Guest { home, ..guest(100, true) };
    let guests = vec![guest(20, true), guest(1, false), guest(60, true), elsewhere(0), elsewhere(1)];
    let cluster = build(&Site { hosts: vec![Proof::Watchdog; 3], guests, lost: 1, is_disarmed: false });
    let predicted = simulate(&cluster, &[cluster.host(2)]);
    let fate = |name| predicted[&cluster.vm(name)].clone();
    assert!(matches!(fate("vm0"), PredictedOutcome::Starts(_)), "{:?}", fate("vm0"));
    assert!(
        matches!(fate("vm1"), PredictedOutcome::Waits(why) if why.contains("not highly available")),
        "{:?}",
        fate("vm1")
    );
    assert!(
        matches!(fate("vm2"), PredictedOutcome::Waits(why) if why.matches("MiB of memory requested").count() == 2),
        "{:?}",
        fate("vm2")
    );
}
