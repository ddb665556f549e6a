//! One simulated host: its hardware and its hostd process. Each process (a "life") has its own tokio runtime on the
//! host's clock; dropping the runtime simulates SIGKILL.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use common::causes::error_chain;
use consensus::node::{NodeConfig, PeerHandler, RaftNode, Timers};
use consensus::platform::{BlockingMode, Exit, Platform};
use consensus::store::StoreConfig;
use consensus::transport::{Peer, PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_agent::reconcile::plan::StopTimers;
use hostd_agent::reconcile::{self, AgentHandle};
use hostd_node::background::TaskDriver;
use hostd_node::cluster::Cluster;
use hostd_node::grants::wire::HEARTBEAT as HEARTBEATS;
use hostd_node::grants::{self, Grants};
use hostd_node::leader_tasks::retention::Retention;
use hostd_node::leader_tasks::{self, LeaderTasksHandle};
use hostd_node::lease::{self, LeaseConfig, LeaseHandle};
use hostd_node::power;
use statemachine::command::{HostFacts, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::state::Capacity;
use statemachine::{BootId, HostId, codec};
use tokio::runtime::{RngSeed, Runtime};
use tokio::sync::watch;
use uuid::Uuid;

use super::clock::SimulatedClock;
use super::hardware::Hardware;
use super::migration_links::MigrationLinks;
use super::network::{Incarnation, Network};
use super::power::{FenceDevices, SimulatedPowerControl};
use super::processes::SimulatedProcesses;
use super::random::SeededRng;
use super::runtime::SimRuntime;

pub type SimNode = RaftNode<SimRuntime>;

/// The lease of the product.
pub const LEASE: Duration = Duration::from_secs(12);
const HEARTBEAT: Duration = Duration::from_secs(1);
/// Short, so that trimming occurs within a run.
const RETENTION: Retention =
    Retention { max_age: Duration::from_secs(25), max_batches: 250, check_interval: Duration::from_secs(3) };

/// The reason for a fatal exit, if any.
#[derive(Clone, Default)]
pub struct FatalExit(Arc<Mutex<Option<String>>>);

impl Exit for FatalExit {
    fn fatal(&self, why: &dyn Display) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| why.to_string());
    }
}

impl FatalExit {
    pub fn reason(&self) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// hostd, once it has started.
#[derive(Clone)]
pub struct Hostd {
    pub node: SimNode,
    pub lease: Arc<LeaseHandle>,
    pub grants: Arc<Grants>,
    _agent: Arc<AgentHandle>,
    _leader_tasks: Arc<LeaderTasksHandle>,
    _facts: Arc<watch::Sender<HostFacts>>,
}

/// A process of hostd.
pub struct Process {
    pub incarnation: Incarnation,
    /// `None` while it starts.
    hostd: Arc<Mutex<Option<Hostd>>>,
    pub fatal_exit: FatalExit,
    runtime: Runtime,
    started_at: tokio::time::Instant,
    started_local_ns: u64,
    /// The machine was stopped since its last step, while its clock advanced.
    was_paused: bool,
}

pub struct Host {
    pub id: HostId,
    /// The peers that the host was given when it joined.
    peers: Vec<HostId>,
    pub hardware: Hardware,
    migration_links: MigrationLinks,
    fence_devices: FenceDevices,
    pub clock: SimulatedClock,
    pub process: Option<Process>,
    pub is_powered: bool,
    /// SIGSTOP of everything on the machine.
    pub is_paused: bool,
    /// Its disk is failing, or will soon.
    pub is_disk_failing: bool,
    /// Until this time, hostd may exit because of a recent disk hang.
    pub exit_allowed_until_ms: u64,
    pub process_starts: u64,
    pub boots: u64,
}

pub fn boot_id(host: HostId, boots: u64) -> BootId {
    BootId(Uuid::from_u128((u128::from(host.0) << 64) | u128::from(boots)))
}

pub fn address(host: HostId) -> String {
    format!("192.0.2.{}:7443", host.0)
}

pub fn facts(boot: BootId) -> HostFacts {
    HostFacts {
        boot,
        capacity: Capacity { cpu_threads: 4, memory_mib: 1024 },
        feature_level: FEATURE_LEVEL,
        version: "0.1.0".to_owned(),
        clock_runs_while_stopped: true,
        watchdog_timeout_ms: Some(10_000),
    }
}

/// The node and its peer handler form a reference cycle. Break it, so that a killed process is freed.
impl Drop for Process {
    fn drop(&mut self) {
        if let Some(hostd) = &*self.hostd.lock().unwrap_or_else(PoisonError::into_inner) {
            hostd.node.set_peer_handler(Arc::new(hostd_node::peer::Router::new()));
        }
    }
}

/// Small stores, so that a short life crosses many segments, snapshots and purges.
fn node_config(host: HostId, peers: &[HostId]) -> NodeConfig {
    let any_address = std::net::SocketAddr::from(([0, 0, 0, 0], 0));
    NodeConfig {
        peers: peers.iter().map(|peer| Peer { host: *peer, address: address(*peer) }).collect(),
        timers: Timers::default(),
        snapshot_interval_entries: 60,
        retained_log_entries: 20,
        snapshot_lag_threshold: 150,
        replace_voter_after_ms: 8_000,
        store: StoreConfig {
            wal_segment_bytes: 32 << 10,
            wal_group_bytes: 16 << 10,
            log_cache_bytes: 16 << 10,
            event_segment_bytes: 16 << 10,
        },
        ..NodeConfig::new("/data", any_address, address(host))
    }
}

impl Host {
    pub fn new(
        id: HostId,
        peers: Vec<HostId>,
        clock: SimulatedClock,
        migration_links: MigrationLinks,
        fence_devices: FenceDevices,
    ) -> Host {
        let hardware = Hardware::new(boot_id(id, 1));
        migration_links.connect(id, hardware.clone());
        Host {
            migration_links,
            fence_devices,
            id,
            peers,
            hardware,
            clock,
            process: None,
            is_powered: true,
            is_paused: false,
            is_disk_failing: false,
            exit_allowed_until_ms: 0,
            process_starts: 0,
            boots: 1,
        }
    }

    pub fn hostd(&self) -> Option<Hostd> {
        let started = &self.process.as_ref()?.hostd;
        started.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set_clock(&self, now_ms: u64) {
        let local_ns = self.clock.local_ns(now_ms);
        self.hardware.clock.set(local_ns, self.clock.wall_ms(now_ms));
    }

    /// Starts hostd. `genesis` founds the site; the first host's first life alone has it.
    pub fn start(&mut self, network: &Network, now_ms: u64, genesis: Option<Request>) {
        self.process_starts += 1;
        self.set_clock(now_ms);
        let incarnation = Incarnation { host: self.id, number: self.process_starts };
        let Ok(runtime) = process_runtime(self.id, self.process_starts) else { return };
        let started_at = runtime.block_on(async { tokio::time::Instant::now() });
        let fatal_exit = FatalExit::default();
        let started = Arc::new(Mutex::new(None));
        let transport = network.attach(incarnation, runtime.handle().clone(), self.hardware.clock.clone());
        let platform = Platform {
            clock: self.hardware.clock.clone(),
            disk: Arc::new(self.hardware.disk.clone()),
            entropy: Arc::new(SeededRng),
            exit: Arc::new(fatal_exit.clone()),
            blocking: BlockingMode::Inline,
        };
        let processes = SimulatedProcesses {
            hardware: self.hardware.clone(),
            host: self.id,
            migration_links: self.migration_links.clone(),
        };
        let (hostd_slot, exit) = (started.clone(), fatal_exit.clone());
        let config = node_config(self.id, &self.peers);
        let devices = self.fence_devices.clone();
        runtime.spawn(async move {
            let starting = async {
                let node = SimNode::start_on(config, platform, transport).await.map_err(|e| error_chain(&e))?;
                if let Some(genesis) = genesis {
                    node.initialise(genesis).await.map_err(|error| error_chain(&error))?;
                }
                start_hostd(node, processes, devices).await
            };
            match starting.await {
                Ok(hostd) => *hostd_slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(hostd),
                Err(why) => exit.fatal(&why),
            }
        });
        let started_local_ns = self.clock.local_ns(now_ms);
        self.process = Some(Process {
            incarnation,
            hostd: started,
            fatal_exit,
            runtime,
            started_at,
            started_local_ns,
            was_paused: false,
        });
    }

    /// hostd dies; its runtime goes with every task and handle. Guests live on.
    pub fn kill(&mut self, network: &Network) {
        network.detach(self.id);
        self.hardware.disk.invalidate_handles();
        self.process = None;
    }

    /// Returns how many unsynced changes were lost.
    pub fn cut_power(&mut self, network: &Network, seed: u64) -> u64 {
        network.detach(self.id);
        self.boots += 1;
        let lost_writes = self.hardware.power_cut(seed, boot_id(self.id, self.boots));
        self.process = None;
        self.is_powered = false;
        self.is_paused = false;
        self.is_disk_failing = false;
        lost_writes
    }

    pub fn power_on(&mut self, network: &Network, now_ms: u64) {
        self.is_powered = true;
        self.clock.booted_ms = now_ms;
        self.start(network, now_ms, None);
    }

    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    pub fn resume(&mut self) {
        self.is_paused = false;
        if let Some(process) = &mut self.process {
            process.was_paused = true;
        }
    }

    pub fn is_running(&self) -> bool {
        self.is_powered && !self.is_paused
    }

    /// Runs the host until true time `now_ms`.
    pub fn run(&mut self, now_ms: u64) {
        self.set_clock(now_ms);
        if !self.is_running() {
            return;
        }
        self.hardware.tick(now_ms);
        let local_ns = self.clock.local_ns(now_ms);
        let Some(process) = &mut self.process else { return };
        let until = process.started_at + Duration::from_nanos(local_ns.saturating_sub(process.started_local_ns));
        let was_paused = std::mem::take(&mut process.was_paused);
        process.runtime.block_on(async move {
            if was_paused {
                // Jump over the whole gap, so that all timers fire late together.
                let gap = until.saturating_duration_since(tokio::time::Instant::now());
                tokio::time::advance(gap).await;
            }
            tokio::time::sleep_until(until).await;
        });
    }

    /// A task on this host's process, for clients that are connected to it.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.runtime.spawn(task);
        }
    }
}

/// A runtime with a paused clock, whose scheduling order depends only on the host and life.
fn process_runtime(host: HostId, incarnation: u64) -> std::io::Result<Runtime> {
    let seed = RngSeed::from_bytes(&[host.0.to_le_bytes(), incarnation.to_le_bytes()].concat());
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).rng_seed(seed).build()
}

/// A preflight handler that accepts every VM.
struct AcceptAll;

impl PeerHandler for AcceptAll {
    fn call(&self, _: HostId, _: PeerKind, _: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        async { Ok(Bytes::from(codec::encode(&None::<String>))) }.boxed()
    }
}

/// What `hostd_service::host` starts, over simulated processes.
async fn start_hostd(node: SimNode, processes: SimulatedProcesses, devices: FenceDevices) -> Result<Hostd, String> {
    let cluster: Arc<dyn Cluster> = Arc::new(node.clone());
    let grants = Grants::spawn(grants::lease_manager::Timers::default(), cluster.clone());
    let router = hostd_node::peer::Router::new().route(HEARTBEATS, Arc::new(grants::HeartbeatHandler(grants.clone())));
    node.set_peer_handler(Arc::new(router.route(hostd_node::peer::kind::PREFLIGHT, Arc::new(AcceptAll))));
    let checked_devices = devices.clone();
    let driver = TaskDriver::default();
    driver.spawn(power::task(cluster.clone(), Arc::new(SimulatedPowerControl { node: node.clone(), devices })));
    tokio::spawn(super::power::verify_devices(cluster.clone(), checked_devices));
    let facts = facts(processes.hardware.boot);
    let facts = processes.hardware.profile.apply_to_facts(facts);
    let (publish, guests) = reconcile::guest_channel();
    let (facts_sender, facts) = watch::channel(facts);
    let config = LeaseConfig { facts: facts.clone(), heartbeat_interval: HEARTBEAT, lease_duration: LEASE };
    let lease = lease::spawn(config, cluster.clone(), guests);
    let processes = Arc::new(processes);
    let stop = StopTimers::default();
    let agent = reconcile::spawn_on(processes, "/run".into(), stop, cluster.clone(), facts, lease.grant(), publish)
        .await
        .map_err(|error| error_chain(&error))?;
    hostd_agent::storage::start_planners(&driver, &cluster);
    Ok(Hostd {
        node,
        lease: Arc::new(lease),
        _leader_tasks: Arc::new(leader_tasks::start(&driver, cluster, grants.clone(), RETENTION)),
        grants,
        _agent: Arc::new(agent),
        _facts: Arc::new(facts_sender),
    })
}
