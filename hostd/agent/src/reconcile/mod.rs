//! The agent: reconciles the guests of this host with the permits that it may act on (docs/design/permits.md).
//!
//! Data flow: applied state and a confirmed grant -> [`plan`] (pure) -> [`event_loop`] (the loop) -> [`work`] and
//! [`guest`] (threads and tasks that touch files, processes and control sockets) -> [`reports`] back into the log.
//!
//! - [`plan`]: computes the due actions from a view. It holds the rules for R1 and R4.
//! - [`launcher`], [`run_dir`], [`marks`], [`cgroup`]: one VMM per VM, started at most once per epoch, that outlives
//!   hostd.
//! - [`adopt`]: discovers the guests of an earlier hostd process.
//! - [`guest_files`]: VM definition -> VMM configuration, within the allowed paths.
//! - [`resolve`]: stored disks -> files; it waits in [`lease_grace`] and [`write_ahead`] before a start.
//! - [`path_binding`]: whether a disk path leads to the file that the guest has used on another host.
//! - [`suspension`]: the state files of suspended guests.
//! - [`probes`]: liveness probes, which reset unresponsive guests.
//! - [`preflight`]: the preflight checks that this host runs before a placement.
//!
//! Start reading at [`plan::plan`]. The entry point is [`start`].

pub mod adopt;
pub mod cgroup;
mod cpu_model;
pub mod directories;
pub mod event_loop;
#[cfg(test)]
mod fake_vmm;
mod first_boot;
pub mod guest;
pub mod guest_files;
pub mod host_devices;
mod host_inventory;
pub(crate) mod hotplug;
pub mod launcher;
pub(crate) mod lease_grace;
mod lease_watch;
mod link_reset;
pub mod load;
pub mod marks;
mod passthrough;
pub mod path_binding;
pub mod plan;
pub mod preflight;
mod preflight_slots;
pub mod probe_handover;
mod probe_health;
pub mod probes;
pub mod reports;
mod resize;
pub mod resolve;
pub mod run_dir;
mod serial_log;
pub(crate) mod suspension;
mod user;
mod vmm_log;
pub mod work;
pub(crate) mod write_ahead;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use consensus::tasks;
use statemachine::command::HostFacts;
use statemachine::ids::{MigrationId, VmId};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use vmm_control::firmware::FirmwareOverrides;

use self::cgroup::Cgroups;
use self::event_loop::ReconcileContext;
use self::launcher::Launcher;
use self::marks::EpochMarks;
use self::plan::StopTimers;
use self::resolve::DiskResolver;
use self::run_dir::RunDir;
use self::serial_log::SerialLogs;
use self::suspension::SavedStateStore;
pub use self::work::AgentError;
use self::work::GuestDriver;
use crate::background::TaskDriver;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::guest_agent::agents::{GuestAgentProxy, GuestAgentRegistry};
use crate::lease::clock::Boottime;
use crate::lease::record::ConfirmedGrant;
pub use crate::lease::view::GuestView;
use crate::migration::Dialer;
use crate::network::Networks;
pub use crate::vmm_client;

#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// `<run_dir>/vm`.
    pub vms_dir: PathBuf,
    pub marks_dir: PathBuf,
    pub suspended_dir: PathBuf,
    pub vmm: PathBuf,
    pub allowed_paths: Vec<PathBuf>,
    pub firmware: FirmwareOverrides,
    pub resolver: DiskResolver,
    pub networks: Networks,
    pub stop_timers: StopTimers,
}

impl From<&Config> for AgentConfig {
    fn from(config: &Config) -> Self {
        AgentConfig {
            vms_dir: config.vms_run_dir(),
            marks_dir: config.start_markers_dir(),
            suspended_dir: config.suspended_dir(),
            vmm: config.vmm.clone(),
            allowed_paths: config.allowed_paths.clone(),
            firmware: config.firmware.clone(),
            resolver: DiskResolver::default(),
            networks: Networks::default(),
            stop_timers: StopTimers { power_off_after_ms: config.timers.shutdown_ms, ..StopTimers::default() },
        }
    }
}

/// The running agent.
#[derive(Debug)]
pub struct AgentHandle {
    is_guest_list_complete: Arc<AtomicBool>,
    vms_dir: PathBuf,
    guests: watch::Receiver<Arc<Vec<GuestView>>>,
    agents: GuestAgentRegistry,
    serial_logs: Option<SerialLogs>,
    /// For the sizes of stored disks in usage samples.
    pub(crate) resolver: DiskResolver,
    vms_to_shut_down: watch::Sender<Arc<BTreeSet<VmId>>>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    shutdown: CancellationToken,
    task: tokio::sync::Mutex<Option<JoinHandle<()>>>,
}

/// Reads the marks, discovers the guests of an earlier hostd, and starts the loop. The caller creates the `publish`
/// channel ([`guest_channel`]) because of a cycle: heartbeats list the running epochs, and the agent acts on their
/// grants.
pub async fn start(
    driver: &TaskDriver,
    config: AgentConfig,
    dialer: Arc<dyn Dialer>,
    cluster: Arc<dyn Cluster>,
    facts: watch::Receiver<HostFacts>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    publish: watch::Sender<Arc<Vec<GuestView>>>,
) -> Result<AgentHandle, AgentError> {
    let serial_logs = SerialLogs::new(config.vms_dir.clone(), config.marks_dir.with_file_name("serial"));
    let save_serial_logs = serial_logs.clone().task(cluster.watch_fold(), publish.subscribe());
    let (vms_dir, attachments_file) = (config.vms_dir.clone(), config.marks_dir.with_file_name("nic-attachments"));
    let reset_links =
        link_reset::task(cluster.clone(), config.networks.clone(), publish.subscribe(), vms_dir, attachments_file);
    let launcher = Launcher {
        serial_logs: serial_logs.clone(),
        vms_dir: config.vms_dir.clone(),
        marks: EpochMarks::new(config.marks_dir),
        suspended: SavedStateStore::new(config.suspended_dir),
        vmm: config.vmm,
        allowed_paths: config.allowed_paths,
        firmware: config.firmware,
        resolver: config.resolver,
        networks: config.networks.clone(),
        cgroups: Cgroups::detect(),
        agents: GuestAgentRegistry::default(),
        dialer,
        cluster: cluster.clone(),
    };
    let (agents, resolver) = (launcher.agents.clone(), launcher.resolver.clone());
    let identify_files = path_binding::task(cluster.clone(), launcher.allowed_paths.clone());
    let handle =
        spawn_on(Arc::new(launcher), config.vms_dir, config.stop_timers, cluster.clone(), facts, grant, publish)
            .await?;
    let going_down = handle.vms_to_shut_down.subscribe();
    let probes = probes::task(cluster, agents.clone(), config.networks, handle.vms_dir.clone(), going_down);
    driver.with_shutdown(&handle.shutdown).spawn(probes);
    driver.with_shutdown(&handle.shutdown).spawn(vmm_log::task(handle.vms_dir.clone()));
    driver.with_shutdown(&handle.shutdown).spawn(save_serial_logs);
    driver.with_shutdown(&handle.shutdown).spawn(reset_links);
    driver.with_shutdown(&handle.shutdown).spawn(identify_files);
    Ok(AgentHandle { agents, resolver, serial_logs: Some(serial_logs), ..handle })
}

/// Like [`start`], with a custom [`GuestDriver`] implementation.
pub async fn spawn_on(
    guest_driver: Arc<dyn GuestDriver>,
    vms_dir: PathBuf,
    stop_timers: StopTimers,
    cluster: Arc<dyn Cluster>,
    facts: watch::Receiver<HostFacts>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    guest_views: watch::Sender<Arc<Vec<GuestView>>>,
) -> Result<AgentHandle, AgentError> {
    let discovered = guest_driver.discover().await?;
    let shutdown = CancellationToken::new();
    let guests = guest_views.subscribe();
    let (vms_to_shut_down, vms_to_shut_down_rx) = watch::channel(Arc::default());
    let is_guest_list_complete = Arc::new(AtomicBool::new(false));
    let reconciler = ReconcileContext {
        is_guest_list_complete: is_guest_list_complete.clone(),
        cluster,
        facts,
        guest_driver,
        stop_timers,
        grant: grant.clone(),
        guest_views,
        vms_to_shut_down: vms_to_shut_down_rx,
        shutdown: shutdown.clone(),
    };
    let task = tokio::sync::Mutex::new(Some(spawn_loop(reconciler, discovered)));
    Ok(AgentHandle {
        vms_dir,
        guests,
        is_guest_list_complete,
        agents: GuestAgentRegistry::default(),
        serial_logs: None,
        resolver: Default::default(),
        vms_to_shut_down,
        grant,
        shutdown,
        task,
    })
}

/// Not inlined in an `async fn`, because each crate that awaits it would compile the loop again (ADR 97).
#[inline(never)]
fn spawn_loop(reconciler: ReconcileContext, discovered: work::Discovered) -> JoinHandle<()> {
    tasks::spawn_graceful("agent", &reconciler.shutdown.clone(), reconciler.run(discovered))
}

/// A snapshot of this host's guests.
pub type Guests = Arc<Vec<GuestView>>;

/// The channel on which the agent publishes its guests.
pub fn guest_channel() -> (watch::Sender<Guests>, watch::Receiver<Guests>) {
    watch::channel(Arc::new(Vec::new()))
}

impl AgentHandle {
    /// The control socket of a guest that has a VMM on this host.
    pub fn control_socket(&self, vm: VmId) -> Option<PathBuf> {
        let is_alive = self.guests.borrow().iter().any(|guest| guest.vm == vm && guest.is_alive());
        is_alive.then(|| RunDir::for_vm(&self.vms_dir, vm).control_socket())
    }

    /// The control socket of the VMM that receives this migration.
    pub fn incoming_socket(&self, vm: VmId, migration: MigrationId) -> Option<PathBuf> {
        let is_waiting = |guest: &GuestView| guest.vm == vm && guest.incoming == Some(migration) && guest.is_alive();
        self.guests.borrow().iter().any(is_waiting).then(|| RunDir::for_vm(&self.vms_dir, vm).control_socket())
    }

    /// The guest agent of a guest on this host.
    pub fn guest_agent(&self, vm: VmId) -> Option<GuestAgentProxy> {
        self.agents.get(vm)
    }

    /// The raw serial console output that this host has of a VM, by the seq of each segment.
    pub async fn serial_log(&self, vm: VmId) -> io::Result<BTreeMap<u64, Vec<u8>>> {
        let Some(logs) = self.serial_logs.clone() else { return Ok(BTreeMap::new()) };
        tokio::task::spawn_blocking(move || logs.read(vm)).await?
    }

    pub fn running(&self) -> Arc<Vec<GuestView>> {
        self.guests.borrow().clone()
    }

    /// [`Self::running`], unless it may lack a guest that an earlier hostd started.
    pub(crate) fn all_guests(&self) -> Option<Guests> {
        self.is_guest_list_complete.load(Ordering::Acquire).then(|| self.running())
    }

    pub fn watch(&self) -> watch::Receiver<Arc<Vec<GuestView>>> {
        self.guests.clone()
    }

    /// Shuts down exactly these guests with their power button, because the host is shutting down.
    pub fn shut_down_guests(&self, guests: BTreeSet<VmId>) {
        self.vms_to_shut_down.send_replace(Arc::new(guests));
    }

    /// The guests last passed to [`AgentHandle::shut_down_guests`].
    pub fn vms_to_shut_down(&self) -> Arc<BTreeSet<VmId>> {
        self.vms_to_shut_down.borrow().clone()
    }

    /// The deadline of this host's last grant, which may have passed.
    pub(crate) fn lease_deadline(&self) -> Option<Boottime> {
        self.grant.borrow().as_ref().map(|grant| grant.deadline)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.shutdown.is_cancelled()
    }

    /// Stops the agent. Guests keep running.
    pub async fn shutdown(&self) {
        self.shutdown.cancel();
        if let Some(task) = self.task.lock().await.take() {
            let _ = task.await;
        }
    }
}

#[cfg(test)]
#[path = "agent_tests.rs"]
mod tests;
