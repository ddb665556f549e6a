use consensus::platform::{Clock, Platform};
use statemachine::command::{Actor, VmChange};
use statemachine::state::{FenceDevice, PowerAction, ReleaseClass, RunStrategy};

use super::*;
use crate::cluster::MembershipStep;
use crate::grants::lease_manager::Timers;
use crate::test_site::{Site, TestCluster, spec};

/// Regression found by the simulation: a departing leader requested the leadership transfer in a busy loop.
#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_is_requested_once_per_poll() {
    let site = Arc::new(Site::with_hosts(1));
    let cluster = TestCluster::new(&site, site.hosts[0]);
    let description = "TransferLeader".to_owned();
    *cluster.membership_step.lock().unwrap() = Some(MembershipStep { description, is_done: false });
    cluster.become_leader(1);
    let tasks = start(
        &TaskDriver::default(),
        cluster.clone(),
        Grants::spawn(Timers::default(), cluster.clone()),
        Retention::default(),
    );
    tokio::time::sleep(5 * POLL_INTERVAL).await;
    tasks.shutdown();
    let checks = cluster.membership_checks.load(Ordering::SeqCst);
    assert!((4..8).contains(&checks), "{checks} checks in five seconds");
}

#[tokio::test(start_paused = true)]
async fn an_unplaceable_vm_is_reported_until_it_is_placed() {
    let site = Arc::new(Site::with_hosts(1));
    let cluster = TestCluster::new(&site, site.hosts[0]);
    cluster.preflight_failures.lock().unwrap().insert(site.hosts[0], "no bridge br0".to_owned());
    let vm = site.define("web", spec(ReleaseClass::Operator));
    let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
    site.run_as_root(Command::VmChange { vm, change });
    cluster.become_leader(1);
    let tasks = start(
        &TaskDriver::default(),
        cluster.clone(),
        Grants::spawn(Timers::default(), cluster.clone()),
        Retention::default(),
    );
    tokio::time::sleep(3 * POLL_INTERVAL).await;
    let waiting = tasks.unplaced_vms(&site.current_fold());
    let is_expected = |name: &str, why: &str| name == "web" && why.contains("no bridge br0") && why.contains("VM web");
    assert!(matches!(&waiting[..], [(name, why)] if is_expected(name, why)), "{waiting:?}");

    cluster.preflight_failures.lock().unwrap().clear();
    let deadline = Instant::now() + Duration::from_secs(3600);
    while site.current_fold().state.vms.get(&vm).unwrap().permit.is_none() {
        assert!(Instant::now() < deadline, "the placement is not retried");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    assert_eq!(tasks.unplaced_vms(&site.current_fold()), []);
    tasks.shutdown();
}

struct Booted {
    ago: Duration,
}

impl Clock for Booted {
    fn wall_ms(&self) -> u64 {
        1_000_000
    }

    fn boottime_ns(&self) -> u64 {
        self.ago.as_nanos() as u64
    }
}

pub(super) fn booted(ago: Duration) -> Platform {
    Platform { clock: Arc::new(Booted { ago }), ..Platform::real() }
}

/// After a site-wide power failure, one host takes longer to boot than the leader.
#[tokio::test(start_paused = true)]
async fn a_host_that_may_still_be_booting_is_not_powered_off() {
    let site = Arc::new(Site::with_hosts(2));
    let [leader, slow] = site.hosts[..] else { panic!("two hosts") };
    let device = FenceDevice {
        name: "bmc".to_owned(),
        agent: "fence_ipmilan".to_owned(),
        options: [].into(),
        secrets: [].into(),
        order: 1,
    };
    site.run_as_root(Command::FenceDeviceSet { host: slow, device: Box::new(device.clone()) });
    let verified = Command::FenceDeviceCheck { host: slow, device: Box::new(device), power: PowerAction::On };
    site.expect_accepted(Actor::LeaderTask(leader), verified);
    let mut spec = spec(ReleaseClass::Lease);
    spec.highly_available = true;
    let vm = site.define("db", spec);
    site.start(vm, slow);
    site.expect_accepted(Actor::LeaderTask(leader), Command::HostLost { host: slow });
    let orders = async |ago: Duration| {
        let cluster = TestCluster::with_platform(booted(ago), &site, leader);
        let grants = Grants::spawn(Timers::default(), cluster.clone());
        let tasks = start(&TaskDriver::default(), cluster.clone(), grants.clone(), Retention::default());
        cluster.become_leader(1);
        // Shorter than the time after which the leader suspects hosts that send no heartbeats.
        tokio::time::sleep(3 * POLL_INTERVAL).await;
        tasks.shutdown();
        grants.shutdown();
        site.current_fold().state.power_orders.contains(&slow)
    };
    assert!(!orders(Duration::from_secs(20)).await, "the other host may still be booting");
    assert!(orders(BOOT_GRACE_PERIOD).await, "the grace period is over");
}
