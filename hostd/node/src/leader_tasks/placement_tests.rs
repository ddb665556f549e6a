//! The clock is paused, so durations count the checks and commits that ran one after another.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use statemachine::command::{Actor, AffinityGroupChange, VmChange, VmSchedulingChange, VmSubject};
use statemachine::state::{Affinity, FenceDevice, GuestStatus, PowerAction, ReleaseClass, RunStrategy, VmSpec};

use super::*;
use crate::grants::lease_manager::Timers;
use crate::test_site::{Site, TestCluster, spec};

const LATENCY: Duration = Duration::from_millis(10);

fn site(hosts: usize) -> (Arc<Site>, Arc<TestCluster>) {
    let site = Arc::new(Site::with_hosts(hosts));
    let cluster = TestCluster::new(&site, site.hosts[0]);
    *cluster.latency.lock().unwrap() = LATENCY;
    (site, cluster)
}

fn waiting_vm(site: &Site, memory_mib: u64, priority: u8) -> VmId {
    let name = format!("vm{}", site.current_fold().state.vms.len());
    let vm = site.define(&name, VmSpec { memory_mib, ..spec(ReleaseClass::Operator) });
    let change = Box::new(VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() });
    let scheduling = VmSchedulingChange { priority: Some(priority), ..VmSchedulingChange::default() };
    site.run_as_root(Command::VmSchedule { subject: VmSubject::Change { vm, change }, scheduling });
    vm
}

fn proposer(cluster: &Arc<TestCluster>) -> Proposer {
    Proposer::new(cluster.clone(), Arc::default(), Backoff::default())
}

fn placements(site: &Site) -> Vec<Command> {
    planner::placements(&site.current_fold().state).collect()
}

fn hosts_of_vms(site: &Site) -> BTreeMap<VmId, Option<HostId>> {
    site.current_fold().state.vms.iter().map(|(id, vm)| (*id, vm.permit.map(|permit| permit.host))).collect()
}

/// Without heartbeats the lease manager would suspect every host, so it runs on a host that does not lead.
fn lead(cluster: &Arc<TestCluster>, site: &Arc<Site>) -> LeaderTasksHandle {
    cluster.become_leader(1);
    let grants = Grants::spawn(Timers::default(), TestCluster::new(site, site.hosts[0]));
    start(&TaskDriver::default(), cluster.clone(), grants, Retention::default())
}

async fn time_until(site: &Site, condition: impl Fn(&statemachine::state::State) -> bool) -> Duration {
    let (started, mut fold) = (Instant::now(), site.watch());
    let held = fold.wait_for(|fold| condition(&fold.state));
    tokio::time::timeout(Duration::from_secs(600), held).await.expect("the condition holds in time").unwrap();
    started.elapsed()
}

async fn time_until_placed(site: &Site, vm: VmId) -> Duration {
    time_until(site, |state| state.vms.get(&vm).unwrap().permit.is_some()).await
}

#[tokio::test(start_paused = true)]
async fn a_batch_places_each_vm_where_single_placements_would() {
    let (mut placed, mut unplaced) = (0, 0);
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let (site, cluster) = site(random.random_range(1..14));
        let lacks_file = [0.0, 0.1, 0.8][seed as usize % 3];
        for _ in 0..random.random_range(2..40) {
            let vm = waiting_vm(&site, 512 << random.random_range(0..4), random.random_range(1..=100));
            let lacking = site.hosts.iter().filter(|_| random.random_bool(lacks_file));
            cluster.without_files.lock().unwrap().extend(lacking.map(|host| (vm, *host)));
        }
        let broken = site.hosts.iter().filter(|_| random.random_bool(0.2));
        cluster.preflight_failures.lock().unwrap().extend(broken.map(|host| (*host, "no KVM".to_owned())));

        let before = site.current_fold();
        proposer(&cluster).propose(placements(&site)).await;
        let expected = hosts_of_vms(&site);
        *site.fold.lock().unwrap() = before;
        cluster.checks.lock().unwrap().clear();
        proposer(&cluster).propose_batch(placements(&site)).await;

        assert_eq!(hosts_of_vms(&site), expected, "seed {seed}");
        for (vm, host) in expected {
            let is_checked = host.is_none_or(|host| cluster.checks.lock().unwrap().contains(&(vm, host)));
            assert!(is_checked, "seed {seed}: VM {vm} is on a host that has not checked it");
            *(if host.is_some() { &mut placed } else { &mut unplaced }) += 1;
        }
    }
    assert!(placed > 100 && unplaced > 100, "{placed} placed, {unplaced} not");
}

#[tokio::test(start_paused = true)]
async fn unrelated_vms_do_not_fill_the_host_of_a_hard_affinity_group() {
    let (site, cluster) = site(2);
    // Each host has room for four.
    let memory_mib = site.current_fold().state.hosts.values().next().unwrap().facts.capacity.memory_mib * 2 / 9;
    let vms: Vec<_> = (0..8).map(|_| waiting_vm(&site, memory_mib, 50)).collect();
    let order: Vec<_> = hosts_of_vms(&site).into_keys().collect();
    let add_vms = vec![order[0], order[5], order[6], order[7]];
    let change = AffinityGroupChange { among_vms: Some(Affinity::Together), add_vms, ..AffinityGroupChange::default() };
    site.run_as_root(Command::AffinityGroupCreate { name: "shop".to_owned(), cluster: None, change });
    proposer(&cluster).propose_batch(placements(&site)).await;
    assert_eq!(hosts_of_vms(&site).values().flatten().count(), vms.len());
}

#[tokio::test(start_paused = true)]
async fn a_batch_shares_its_round_trips_also_with_a_broken_host() {
    for (broken, round_trips_max) in [(0, 15), (1, 50)] {
        let (site, cluster) = site(20);
        let vms: Vec<_> = (0..120).map(|_| waiting_vm(&site, 256, 50)).collect();
        cluster
            .preflight_failures
            .lock()
            .unwrap()
            .extend(site.hosts[..broken].iter().map(|it| (*it, "no KVM".to_owned())));
        let started = Instant::now();
        proposer(&cluster).propose_batch(placements(&site)).await;
        assert_eq!(hosts_of_vms(&site).values().flatten().count(), vms.len());
        // One after another, each VM needs two.
        assert!(started.elapsed() <= round_trips_max * LATENCY, "{:?} with {broken} broken", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn slow_checks_of_later_vms_do_not_delay_the_first() {
    let (site, cluster) = site(3);
    *cluster.latency.lock().unwrap() = Duration::from_secs(1);
    let first = waiting_vm(&site, 64, 100);
    let others: Vec<_> = (0..150).map(|_| waiting_vm(&site, 64, 50)).collect();
    let tasks = lead(&cluster, &site);
    assert!(time_until_placed(&site, first).await < Duration::from_secs(2));
    let all = time_until(&site, |state| others.iter().all(|vm| state.vms.get(vm).unwrap().permit.is_some())).await;
    assert!(all < Duration::from_secs(12), "{all:?}");
    tasks.shutdown();
}

#[tokio::test(start_paused = true)]
async fn vms_that_fit_nowhere_are_not_retried_after_each_placement() {
    let (site, cluster) = site(2);
    let occupants = [0, 1].map(|_| waiting_vm(&site, 6000, 100));
    let too_large: Vec<_> = (0..100).map(|_| waiting_vm(&site, 6000, 90)).collect();
    let first = waiting_vm(&site, 64, 1);
    let tasks = lead(&cluster, &site);
    assert!(time_until_placed(&site, first).await < 20 * LATENCY);

    let rejected = || tasks.counters.issued.load(Ordering::Relaxed) - tasks.counters.accepted.load(Ordering::Relaxed);
    for _ in 0..3 {
        time_until_placed(&site, waiting_vm(&site, 64, 1)).await;
    }
    assert!(rejected() <= too_large.len() as u64 + 3, "{} rejections", rejected());

    // By now their backoff is at its maximum, and freed capacity ends it.
    tokio::time::sleep(Duration::from_secs(100)).await;
    let permit = site.current_fold().state.vms.get(&occupants[0]).unwrap().permit.unwrap();
    site.run_as_root(Command::VmStop { vm: occupants[0], mode: statemachine::state::StopMode::PowerOff });
    site.report_exit(occupants[0], permit.epoch, permit.host);
    let is_one_placed =
        |state: &statemachine::state::State| too_large.iter().any(|vm| state.vms.get(vm).unwrap().permit.is_some());
    assert!(time_until(&site, is_one_placed).await < 20 * LATENCY);
    tasks.shutdown();
}

#[tokio::test(start_paused = true)]
async fn vms_on_hung_storage_delay_others_only_once() {
    let (site, cluster) = site(3);
    let hung: Vec<_> = (0..20).map(|_| waiting_vm(&site, 64, 100)).collect();
    cluster.on_hung_storage.lock().unwrap().extend(&hung);
    let healthy = waiting_vm(&site, 64, 1);
    let tasks = lead(&cluster, &site);
    // One host is checked, and then the others.
    assert!(time_until_placed(&site, healthy).await < Duration::from_secs(4));
    for _ in 0..10 {
        assert!(time_until_placed(&site, waiting_vm(&site, 64, 1)).await < 20 * LATENCY);
        tokio::time::sleep(Duration::from_millis(700)).await;
    }
    assert_eq!(tasks.unplaced_vms(&site.current_fold()).len(), hung.len());
    cluster.on_hung_storage.lock().unwrap().clear();
    time_until(&site, |state| state.vms.values().all(|vm| vm.permit.is_some())).await;
    tasks.shutdown();
}

#[tokio::test(start_paused = true)]
async fn a_power_order_does_not_wait_for_a_preflight_check() {
    let site = Arc::new(Site::with_hosts(3));
    let cluster = TestCluster::with_platform(super::tests::booted(BOOT_GRACE_PERIOD), &site, site.hosts[0]);
    let (leader, failing) = (site.hosts[0], site.hosts[2]);
    let (name, agent) = ("bmc".to_owned(), "fence_ipmilan".to_owned());
    let device = Box::new(FenceDevice { name, agent, options: [].into(), secrets: [].into(), order: 1 });
    site.run_as_root(Command::FenceDeviceSet { host: failing, device: device.clone() });
    site.expect_accepted(
        Actor::LeaderTask(leader),
        Command::FenceDeviceCheck { host: failing, device, power: PowerAction::On },
    );
    site.start(site.define("db", VmSpec { highly_available: true, ..spec(ReleaseClass::Lease) }), failing);
    cluster.on_hung_storage.lock().unwrap().insert(waiting_vm(&site, 64, 100));
    let tasks = lead(&cluster, &site);
    while cluster.checks.lock().unwrap().is_empty() {
        tokio::time::sleep(LATENCY).await;
    }
    site.run_as_leader(Command::HostLost { host: failing });
    assert!(time_until(&site, |state| state.power_orders.contains(&failing)).await < 20 * LATENCY);
    tasks.shutdown();
}

#[tokio::test(start_paused = true)]
async fn hosts_in_maintenance_use_all_migration_slots_at_once() {
    let (site, cluster) = site(16);
    for (number, host) in site.hosts[1..9].iter().flat_map(|host| [*host; 4]).enumerate() {
        let vm = site.define(&format!("vm{number}"), spec(ReleaseClass::Operator));
        site.start(vm, host);
        site.report_status(vm, host, GuestStatus::Up);
    }
    for host in &site.hosts[1..9] {
        site.run_as_root(Command::HostMaintenance { host: *host });
    }
    let tasks = lead(&cluster, &site);
    assert!(time_until(&site, |state| state.active_migrations().count() == 16).await < 20 * LATENCY);

    // A guest that waits for a slot has no backoff when one becomes free.
    tokio::time::sleep(Duration::from_secs(100)).await;
    let vm = site.current_fold().state.active_migrations().next().unwrap().0;
    site.run_as_root(Command::VmCancelMigration { vm });
    assert!(time_until(&site, |state| state.active_migrations().count() == 16).await < 20 * LATENCY);
    assert!(site.current_fold().state.active_migration(vm).is_none(), "the canceled migration has a backoff");
    tasks.shutdown();
}
