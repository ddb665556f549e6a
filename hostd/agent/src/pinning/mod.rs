//! Reports this host's NUMA topology, and keeps the threads of its guests on the CPUs that the log has booked (ADR 46).
//!
//! ```text
//! sysfs -> topology -> ReportTopology -> the scheduler's bookings -> affinity -> sched_setaffinity
//! ```
//!
//! hostd sets affinities from outside, so the seccomp filter of a VMM need not allow it, and guests of an earlier
//! release leave dedicated cores too.

mod topology;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consensus::tasks;
use rustix::thread::CpuSet;
use statemachine::command::{Actor, Command, Request};
use statemachine::state::HostTopology;
use statemachine::{BootId, HostId, State, VmId};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::affinity;
use crate::agent::{AgentHandle, GuestView};
use crate::cluster::Cluster;

/// CPUs can go offline and huge pages can be reserved while the host runs.
const TOPOLOGY_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Affinities are applied repeatedly, because a guest reset creates new vCPU threads and a cpuset change resets them.
const AFFINITY_INTERVAL: Duration = Duration::from_secs(1);

/// The vCPUs, by VM and index, that are not on the CPUs that the log assigns to them.
pub type MisplacedVcpus = BTreeSet<(VmId, usize)>;

/// Starts the tasks that report the topology and apply the bookings.
pub fn spawn(
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    boot: BootId,
    run_dir: &Path,
    shutdown: &CancellationToken,
) -> watch::Receiver<MisplacedVcpus> {
    let (misplaced, receiver) = watch::channel(MisplacedVcpus::new());
    tasks::spawn("topology-report", shutdown, report_topology(cluster.clone(), boot));
    tasks::spawn("cpu-pinning", shutdown, pin_threads(cluster, agent, run_dir.join("cpus-managed"), misplaced));
    receiver
}

async fn report_topology(cluster: Arc<dyn Cluster>, boot: BootId) {
    let (host, mut fold) = (cluster.host(), cluster.watch_fold());
    loop {
        // A panic in that task has already been logged.
        let Ok(topology) = spawn_blocking(topology::of_this_host).await else { return };
        let is_due = |state: &State| {
            state.feature_level() >= HostTopology::FEATURE_LEVEL
                && state.hosts.get(&host).is_some_and(|own| own.facts.boot == boot && !own.is_witness())
                && state.topologies.get(&host) != Some(&topology)
        };
        let due = async { fold.wait_for(|fold| is_due(&fold.state)).await.is_ok() };
        match timeout(TOPOLOGY_INTERVAL, due).await {
            Err(_) => continue,
            Ok(false) => {}
            Ok(true) => {
                let command = Command::ReportTopology { host, boot, topology };
                let request = Request { actor: Actor::Host(host), origin: host, idempotency: None, command };
                if let Err(error) = cluster.propose(request).await {
                    tracing::debug!("the NUMA topology report was not accepted yet: {error}");
                }
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Leaves affinities alone until this boot's first booking, so that manual `taskset` settings last on hosts without
/// pinned guests. `marker` records that booking for a later hostd, which may have to return released cores to guests.
async fn pin_threads(
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    marker: PathBuf,
    misplaced: watch::Sender<MisplacedVcpus>,
) {
    let host = cluster.host();
    let mut is_managed = marker.exists();
    loop {
        sleep(AFFINITY_INTERVAL).await;
        let fold = cluster.fold();
        if !is_managed && fold.state.pinnings_on(host).next().is_some() {
            is_managed = true;
            if let Err(error) = std::fs::write(&marker, "") {
                tracing::warn!("cannot create {}: {error}", marker.display());
            }
        }
        if is_managed {
            let (guests, before) = (agent.running(), misplaced.borrow().clone());
            let Ok(now) = spawn_blocking(move || pin_guests(&fold.state, host, &guests, &before)).await else { return };
            misplaced.send_replace(now);
        }
    }
}

/// Logs each failure once, when it is not in `before`. Blocking.
fn pin_guests(state: &State, host: HostId, guests: &[GuestView], before: &MisplacedVcpus) -> MisplacedVcpus {
    let mut misplaced = MisplacedVcpus::new();
    let Some(topology) = state.topologies.get(&host) else { return misplaced };
    let dedicated = state.dedicated_cpus_on(host);
    let shared = affinity::cpu_set(&affinity::shared_cpus(topology, &dedicated));
    for guest in guests.iter().filter(|guest| guest.is_alive()) {
        let (vm, Some(pid)) = (guest.vm, guest.pid) else { continue };
        let spec = state.vms.get(&vm).and_then(|known| known.granted_spec.as_ref());
        let vcpus = state.pinnings.get(&(host, vm)).zip(spec);
        let vcpus =
            vcpus.map(|(pinning, spec)| affinity::vcpu_cpus(topology, &dedicated, pinning, spec.vcpus as usize));
        let vcpus: Vec<CpuSet> = vcpus.iter().flatten().map(affinity::cpu_set).collect();
        for (vcpu, error) in affinity::apply(pid, &vcpus, &shared) {
            if !before.contains(&(vm, vcpu)) {
                tracing::warn!(
                    %vm, vcpu,
                    "cannot set the CPU affinity of a vCPU: {error}; if its host CPUs are offline, migrate or restart the VM"
                );
            }
            misplaced.insert((vm, vcpu));
        }
    }
    misplaced
}
