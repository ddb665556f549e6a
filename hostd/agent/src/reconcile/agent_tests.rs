//! The agent with real processes ([`super::fake_vmm`]) and a log without Raft.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::host::DrainView;
use rand::RngExt;
use statemachine::command::Command;
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, HostId};
use statemachine::state::{Desired, ExitReason, GuestStatus, ReleaseClass, StopMode, Vm, VmSpec};
use tokio::time::Instant;
use vmm_control::channel::{ChannelKey, Compression};

use super::plan::Phase;
use super::*;
use crate::config::{GuestsAtShutdown, Shutdown};
use crate::drain::Drain;
use crate::grants::Grants;
use crate::grants::lease_manager::Timers;
use crate::lease::{self, LeaseConfig, LeaseHandle};
use crate::migration::direct::DirectChannel;
use crate::migration::source::Transfer;
use crate::migration::{DialError, Stream};
use crate::test_site::{Site, TestCluster, boot, facts, spec};

const TIMEOUT: Duration = Duration::from_secs(60);

/// These tests never migrate a guest.
struct Unreachable;

impl Dialer for Unreachable {
    fn channels(&self) -> u16 {
        1
    }

    fn compression(&self) -> Compression {
        Compression::None
    }

    fn dial_main_stream(&self, _: Transfer) -> BoxFuture<'static, Result<Box<dyn Stream>, DialError>> {
        futures::future::ready(Err(DialError::Permanent("there is no other host".to_owned()))).boxed()
    }

    fn dial_direct(&self, _: Transfer, _: u16, _: ChannelKey) -> BoxFuture<'static, Result<DirectChannel, DialError>> {
        futures::future::ready(Err(DialError::Permanent("there is no other host".to_owned()))).boxed()
    }
}

/// A single host that is the leader of its site and runs hostd's lease task and agent.
struct Host {
    dir: tempfile::TempDir,
    site: Arc<Site>,
    cluster: Arc<TestCluster>,
    grants: Arc<Grants>,
    hostd: Option<Hostd>,
}

struct Hostd {
    agent: Arc<AgentHandle>,
    lease: LeaseHandle,
    _facts: watch::Sender<HostFacts>,
}

impl Host {
    async fn new() -> Host {
        let dir = tempfile::tempdir().unwrap();
        fake_vmm::install(dir.path());
        std::fs::write(dir.path().join("vmlinuz"), "kernel").unwrap();
        let site = Arc::new(Site::with_hosts(1));
        let cluster = TestCluster::new(&site, site.hosts[0]);
        cluster.become_leader(1);
        let timers = Timers { round_interval: Duration::from_millis(20), ..Timers::default() };
        let grants = Grants::spawn(timers, cluster.clone());
        let _ = cluster.lease_manager.set(grants.clone());
        let mut host = Host { dir, site, cluster, grants, hostd: None };
        host.start_hostd().await;
        host
    }

    fn id(&self) -> HostId {
        self.site.hosts[0]
    }

    async fn start_hostd(&mut self) {
        let own: Arc<dyn Cluster> = self.cluster.clone();
        let (publish, guests) = guest_channel();
        let (sender, facts) = watch::channel(facts(boot(1)));
        let (heartbeat_interval, lease_duration) = (Duration::from_millis(100), Duration::from_secs(12));
        let lease_duration =
            lease::spawn(LeaseConfig { facts: facts.clone(), heartbeat_interval, lease_duration }, own.clone(), guests);
        let config = AgentConfig {
            vms_dir: self.dir.path().join("vm"),
            marks_dir: self.dir.path().join("marks"),
            suspended_dir: self.dir.path().join("asleep"),
            vmm: self.dir.path().join("vmm"),
            resolver: Default::default(),
            networks: Default::default(),
            allowed_paths: vec![self.dir.path().to_owned()],
            firmware: Default::default(),
            stop_timers: StopTimers::default(),
        };
        let driver = TaskDriver::default();
        let agent = super::start(&driver, config, Arc::new(Unreachable), own, facts, lease_duration.grant(), publish)
            .await
            .unwrap();
        self.hostd = Some(Hostd { agent: Arc::new(agent), lease: lease_duration, _facts: sender });
    }

    /// Stops hostd and leaves its guests running. Work on its blocking threads continues, much as after a kill.
    async fn stop_hostd(&mut self) {
        let Some(hostd) = self.hostd.take() else { return };
        hostd.lease.shutdown();
        hostd.agent.shutdown().await;
    }

    fn spec(&self, release: ReleaseClass) -> VmSpec {
        VmSpec { kernel: self.dir.path().join("vmlinuz").display().to_string(), ..spec(release) }
    }

    fn start(&self, name: &str, release: ReleaseClass) -> (VmId, Epoch) {
        let vm = self.site.define(name, self.spec(release));
        (vm, self.site.start(vm, self.id()))
    }

    async fn until(&self, what: &str, condition: impl Fn(&Fold) -> bool) {
        let mut fold = self.site.watch();
        let reached = tokio::time::timeout(TIMEOUT, fold.wait_for(|fold| condition(fold))).await.is_ok();
        let guests = self.hostd.as_ref().map(|hostd| hostd.agent.running());
        let vms = self.site.current_fold().state.vms;
        assert!(reached, "{what} within {} s; guests: {guests:?}; vms: {vms:?}", TIMEOUT.as_secs());
    }

    async fn until_up(&self, vm: VmId, epoch: Epoch) {
        let up = |seen: statemachine::state::Observed| (seen.epoch, seen.status) == (epoch, GuestStatus::Up);
        self.until("the guest is up", |fold| of(fold, vm).is_some_and(|vm| vm.observed.is_some_and(up))).await;
    }

    async fn until_ended(&self, vm: VmId, epoch: Epoch) -> (ExitReason, String) {
        let ended = |known: &Vm| known.last_exit.as_ref().is_some_and(|exit| exit.epoch == epoch);
        self.until("the guest has ended", |fold| of(fold, vm).is_some_and(ended)).await;
        let exit = of(&self.site.current_fold(), vm).and_then(|vm| vm.last_exit.clone()).unwrap();
        (exit.reason, exit.detail)
    }

    fn run_dir(&self, vm: VmId) -> PathBuf {
        self.dir.path().join("vm").join(vm.to_string())
    }

    fn journal(&self, vm: VmId) -> Vec<String> {
        let text = std::fs::read_to_string(self.run_dir(vm).join("vmm").join(fake_vmm::JOURNAL)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// The epoch and pid of every start.
    fn starts(&self, vm: VmId) -> Vec<(u64, i32)> {
        let start = |line: &String| {
            let (epoch, pid) = line.strip_prefix("start ")?.split_once(' ')?;
            Some((epoch.parse().ok()?, pid.parse().ok()?))
        };
        self.journal(vm).iter().filter_map(start).collect()
    }
}

impl Drop for Host {
    /// Kills the guests, which would otherwise outlive the test.
    fn drop(&mut self) {
        self.grants.shutdown();
        for (vm, _) in self.site.current_fold().state.vms.iter() {
            for (_, pid) in self.starts(*vm) {
                kill(pid);
            }
            // A cgroup can be removed only shortly after its last process has exited.
            let group = Cgroups::detect().for_vm(*vm);
            let until = std::time::Instant::now() + Duration::from_secs(5);
            while !group.is_empty().unwrap_or(true) && std::time::Instant::now() < until {
                std::thread::sleep(Duration::from_millis(10));
            }
            group.remove();
        }
    }
}

fn of(fold: &Fold, vm: VmId) -> Option<&Vm> {
    fold.state.vms.get(&vm)
}

fn kill(pid: i32) {
    if let Some(pid) = rustix::process::Pid::from_raw(pid) {
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
    }
}

#[tokio::test]
async fn a_permit_starts_a_guest_and_a_shutdown_releases_it() {
    let oom_score_file = |process: &str| PathBuf::from(format!("/proc/{process}/oom_score_adj"));
    std::fs::write(oom_score_file("self"), "300").unwrap();
    let host = Host::new().await;
    let (vm, epoch) = host.start("web", ReleaseClass::Operator);
    host.until_up(vm, epoch).await;
    let adjustment = std::fs::read_to_string(oom_score_file(&host.starts(vm)[0].1.to_string())).unwrap();
    assert_eq!(adjustment, "0\n", "a guest does not inherit hostd's OOM score adjustment");
    let agent = &host.hostd.as_ref().unwrap().agent;
    assert_eq!(agent.control_socket(vm), Some(host.run_dir(vm).join("vmm/control.sock")));
    assert_eq!(agent.running().len(), 1);
    assert!(host.run_dir(vm).join("no-ignored-disk-errors").exists(), "quorate-watchdog reads this");
    host.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    assert_eq!(host.until_ended(vm, epoch).await.0, ExitReason::GuestPoweredOff);
    let mut guests = agent.watch();
    let none_left = tokio::time::timeout(TIMEOUT, guests.wait_for(|guests| guests.is_empty())).await;
    none_left.expect("the guest is cleaned up").unwrap();
    assert!(!host.run_dir(vm).join("config.json").exists());
    let again = host.site.start(vm, host.id());
    host.until_up(vm, again).await;
    let epochs: Vec<u64> = host.starts(vm).iter().map(|(epoch, _)| *epoch).collect();
    assert_eq!(epochs, [epoch.0, again.0]);
}

#[tokio::test]
async fn a_new_hostd_adopts_the_guest_and_reports_its_end() {
    let mut host = Host::new().await;
    let (vm, epoch) = host.start("web", ReleaseClass::Operator);
    host.until_up(vm, epoch).await;
    let seq = host.site.current_fold().head.seq;
    host.stop_hostd().await;
    host.start_hostd().await;
    let mut guests = host.hostd.as_ref().unwrap().agent.watch();
    let alive = |guests: &Arc<Vec<GuestView>>| guests.iter().any(|it| matches!(it.phase, Phase::Alive { .. }));
    tokio::time::timeout(TIMEOUT, guests.wait_for(alive)).await.expect("it is adopted").unwrap();
    let [(started, pid)] = host.starts(vm)[..] else { panic!("{:?}", host.journal(vm)) };
    assert_eq!((started, guests.borrow()[0].pid), (epoch.0, Some(pid)));
    assert_eq!(host.site.current_fold().head.seq, seq, "an adoption writes nothing to the log");
    kill(pid);
    let (reason, detail) = host.until_ended(vm, epoch).await;
    assert_eq!(reason, ExitReason::Lost, "{detail}");
}

#[tokio::test]
async fn a_guest_in_an_unsupported_vmm_keeps_its_permit_and_lease_until_it_is_stopped() {
    let mut host = Host::new().await;
    let (vm, epoch) = host.start(fake_vmm::UNSUPPORTED_VM, ReleaseClass::Lease);
    host.until_up(vm, epoch).await;
    host.stop_hostd().await;
    let confirmations = |host: &Host| host.journal(vm).iter().filter(|line| line.starts_with("Confirm")).count();
    let before = confirmations(&host);
    host.start_hostd().await;
    let deadline = Instant::now() + TIMEOUT;
    while confirmations(&host) < before + 3 {
        assert!(Instant::now() < deadline, "the new hostd renews the lease");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let permit = of(&host.site.current_fold(), vm).and_then(|vm| vm.permit);
    assert_eq!((permit.map(|permit| permit.epoch), host.starts(vm).len()), (Some(epoch), 1));

    let socket = host.run_dir(vm).join("vmm/control.sock");
    let unplug = vmm_control::Call::Unplug { id: "data".to_owned(), force: false };
    let error =
        hotplug::ControlConnection::connect_to_socket(socket, vm, epoch).unwrap().execute(unplug, &[]).unwrap_err();
    assert!(error.to_string().contains("older than release 0.4"), "{error}");

    host.site.run_as_root(Command::VmStop { vm, mode: StopMode::Shutdown });
    assert_eq!(host.until_ended(vm, epoch).await.0, ExitReason::GuestPoweredOff);
}

#[tokio::test]
async fn a_guest_that_ended_while_hostd_was_away_is_reported_and_never_started_again() {
    let mut host = Host::new().await;
    let (vm, epoch) = host.start("web", ReleaseClass::Operator);
    host.until_up(vm, epoch).await;
    host.stop_hostd().await;
    kill(host.starts(vm)[0].1);
    host.start_hostd().await;
    assert_eq!(host.until_ended(vm, epoch).await.0, ExitReason::Lost);
    assert_eq!(host.starts(vm).len(), 1);
}

#[tokio::test]
async fn a_lease_guest_is_confirmed_by_each_grant_and_by_nothing_without_a_majority() {
    let host = Host::new().await;
    let (vm, epoch) = host.start("web", ReleaseClass::Lease);
    host.until_up(vm, epoch).await;
    let confirmed = || host.journal(vm).iter().filter(|line| line.starts_with("Confirm")).count();
    let reach = async |count: usize| {
        let until = Instant::now() + TIMEOUT;
        while confirmed() < count {
            assert!(Instant::now() < until, "{count} confirmations");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    reach(3).await;
    host.cluster.has_majority.store(false, std::sync::atomic::Ordering::SeqCst);
    let rejected = || host.hostd.as_ref().unwrap().lease.counters().rejected.load(std::sync::atomic::Ordering::Relaxed);
    while rejected() < 2 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The last confirmation may not be in the journal yet.
    let granted = host.hostd.as_ref().unwrap().lease.counters().granted.load(std::sync::atomic::Ordering::Relaxed);
    while rejected() < 6 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(confirmed() as u64 <= granted, "at most one confirmation per grant");
    let last = confirmed();
    host.cluster.has_majority.store(true, std::sync::atomic::Ordering::SeqCst);
    reach(last + 1).await;
}

#[tokio::test]
async fn a_failed_start_is_reported_with_its_cause_and_consumes_the_epoch() {
    let host = Host::new().await;
    let mut wrong = host.spec(ReleaseClass::Operator);
    wrong.kernel = "/etc/hostname".to_owned();
    let vm = host.site.define("web", wrong);
    let epoch = host.site.start(vm, host.id());
    let (reason, detail) = host.until_ended(vm, epoch).await;
    assert_eq!(reason, ExitReason::StartFailed);
    assert!(detail.contains("allowed_paths"), "{detail}");
    assert!(host.dir.path().join("marks").join(vm.to_string()).join(epoch.to_string()).exists());
}

#[tokio::test]
async fn the_files_of_a_deleted_vm_are_removed_even_if_hostd_was_down() {
    let mut host = Host::new().await;
    let vms = ["kept", "online", "offline"].map(|name| host.site.define(name, host.spec(ReleaseClass::Operator)));
    for vm in vms {
        let epoch = host.site.start(vm, host.id());
        host.until_up(vm, epoch).await;
        host.site.run_as_root(Command::VmStop { vm, mode: StopMode::PowerOff });
        host.until_ended(vm, epoch).await;
    }
    let root = host.dir.path().to_owned();
    let exist = |vm: VmId| ["marks", "vm"].map(|dir| root.join(dir).join(vm.to_string()).exists());
    for (vm, is_offline) in [(vms[1], false), (vms[2], true)] {
        assert_eq!(exist(vm), [true; 2]);
        if is_offline {
            host.stop_hostd().await;
        }
        host.site.run_as_root(Command::VmDelete { vm });
        if is_offline {
            host.start_hostd().await;
        }
        let removed = async {
            while exist(vm) != [false; 2] {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, removed).await.expect("the files are removed");
    }
    assert_eq!(exist(vms[0]), [true; 2]);
}

#[tokio::test]
async fn an_empty_marks_directory_is_removed_after_a_reboot() {
    let mut host = Host::new().await;
    let [interrupted, finished, next] =
        ["interrupted", "finished", "next"].map(|name| host.site.define(name, host.spec(ReleaseClass::Operator)));
    host.stop_hostd().await;
    let dir = host.dir.path().join("marks");
    let marks = super::marks::EpochMarks::new(&dir);
    marks.prepare(interrupted).unwrap();
    marks.mark_used(finished, Epoch(1)).unwrap();
    host.start_hostd().await;
    let epoch = host.site.start(next, host.id());
    host.until_up(next, epoch).await;
    assert_eq!([interrupted, finished].map(|vm| dir.join(vm.to_string()).exists()), [false, true]);
}

/// R1 on one host: whenever hostd dies, no epoch and no VM has two processes.
#[tokio::test]
async fn hostd_may_die_at_any_moment_of_a_start() {
    let mut host = Host::new().await;
    let vm = host.site.define("web", host.spec(ReleaseClass::Operator));
    for _ in 0..12 {
        let epoch = host.site.start(vm, host.id());
        let moment = Duration::from_millis(rand::rng().random_range(0..60));
        tokio::time::sleep(moment).await;
        host.stop_hostd().await;
        host.start_hostd().await;
        host.until_up(vm, epoch).await;
        host.site.run_as_root(Command::VmStop { vm, mode: StopMode::PowerOff });
        host.until_ended(vm, epoch).await;
    }
    let mut starts: BTreeMap<u64, usize> = BTreeMap::new();
    for (epoch, _) in host.starts(vm) {
        *starts.entry(epoch).or_default() += 1;
    }
    assert_eq!(starts.len(), 12);
    assert!(starts.values().all(|count| *count == 1), "{starts:?}");
}

/// With no other host, guests shut down but their desired state remains running.
#[tokio::test]
async fn a_host_shutdown_stops_its_guests_and_keeps_their_desired_state() {
    let host = Host::new().await;
    let (web, epoch) = host.start("web", ReleaseClass::Operator);
    host.until_up(web, epoch).await;
    let agent = host.hostd.as_ref().unwrap().agent.clone();
    let drain = Drain::new(host.cluster.clone(), agent, Shutdown::default());
    let left = drain.begin().await.guests;
    assert_eq!(left.iter().map(|guest| guest.name.as_str()).collect::<Vec<_>>(), ["web"]);
    assert_eq!(host.until_ended(web, epoch).await.0, ExitReason::GuestPoweredOff);
    host.until("the permit is released", |fold| of(fold, web).is_some_and(|vm| vm.permit.is_none())).await;
    let state = host.site.current_fold().state;
    assert_eq!(state.vms.get(&web).unwrap().desired, Desired::Running);
    assert!(state.host_shutdowns.contains(&host.id()));
    let until = Instant::now() + TIMEOUT;
    while !drain.begin().await.guests.is_empty() {
        assert!(Instant::now() < until, "the drain reports no guests");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn until_drained(drain: &Arc<Drain>) {
    let until = Instant::now() + TIMEOUT;
    while drain.begin().await != DrainView::default() {
        assert!(Instant::now() < until, "the drain ends: {:?}", drain.begin().await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_drain_ends_without_a_quorum_to_release_the_permits() {
    let host = Host::new().await;
    let (web, epoch) = host.start("web", ReleaseClass::Operator);
    host.until_up(web, epoch).await;
    host.cluster.has_majority.store(false, Ordering::SeqCst);
    let agent = host.hostd.as_ref().unwrap().agent.clone();
    let policy = Shutdown { guests: GuestsAtShutdown::Stop, ..Shutdown::default() };
    until_drained(&Drain::new(host.cluster.clone(), agent.clone(), policy)).await;
    assert!(host.journal(web).contains(&"PowerButton".to_owned()));
    assert!(!agent.running().iter().any(GuestView::is_alive));
    assert!(of(&host.site.current_fold(), web).unwrap().permit.is_some());
}

#[tokio::test]
async fn a_drained_host_that_is_activated_runs_guests_and_drains_again() {
    let host = Host::new().await;
    let (web, mut epoch) = host.start("web", ReleaseClass::Operator);
    let agent = host.hostd.as_ref().unwrap().agent.clone();
    let drain = Drain::new(host.cluster.clone(), agent.clone(), Shutdown::default());
    for _ in 0..2 {
        host.until_up(web, epoch).await;
        until_drained(&drain).await;
        assert_eq!(host.until_ended(web, epoch).await.0, ExitReason::GuestPoweredOff);
        host.site.run_as_root(Command::HostActivate { host: host.id() });
        let mut going_down = agent.vms_to_shut_down.subscribe();
        let canceled = tokio::time::timeout(TIMEOUT, going_down.wait_for(|guests| guests.is_empty())).await.is_ok();
        assert!(canceled, "the activation cancels the drain");
        epoch = Epoch::from(host.site.run_as_leader(Command::VmPlace { vm: web }).seq);
    }
    host.until_up(web, epoch).await;
}
