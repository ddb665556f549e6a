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

use futures::FutureExt;
use rustix::thread::CpuSet;
use statemachine::command::Command;
use statemachine::{BootId, HostId, State, VmId};
use tokio::sync::watch;

use crate::affinity;
use crate::background::{self, Pass, PassResult, Task, TaskDriver};
use crate::cluster::Cluster;
use crate::network::blocking;
use crate::reconcile::{AgentHandle, GuestView};

/// CPUs can go offline and huge pages can be reserved while the host runs.
const TOPOLOGY_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Affinities are applied repeatedly, because a guest reset creates new vCPU threads and a cpuset change resets them.
const AFFINITY_INTERVAL: Duration = Duration::from_secs(1);

/// The vCPUs, by VM and index, that are not on the CPUs that the log assigns to them.
pub type MisplacedVcpus = BTreeSet<(VmId, usize)>;

/// Starts the tasks that report the topology and apply the bookings.
pub fn start(
    driver: &TaskDriver,
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    boot: BootId,
    run_dir: &Path,
) -> watch::Receiver<MisplacedVcpus> {
    let (host, state) = (cluster.host(), (cluster.clone(), boot));
    driver.spawn(
        Task::new("topology-report", TOPOLOGY_INTERVAL, state, |(cluster, boot)| report(&**cluster, *boot).boxed())
            .on_change_of(cluster.watch_fold(), move |fold| accepts_topology(&fold.state, host, boot))
            .backoff(RETRY_DELAY, TOPOLOGY_INTERVAL),
    );
    let (misplaced, receiver) = watch::channel(MisplacedVcpus::new());
    let marker = run_dir.join("cpus-managed");
    let pinner = ThreadPinner { cluster, agent, is_managed: marker.exists(), marker, misplaced };
    driver.spawn(
        Task::new("cpu-pinning", AFFINITY_INTERVAL, pinner, |pinner| pinner.reconcile().boxed()).delay_first_pass(),
    );
    receiver
}

fn accepts_topology(state: &State, host: HostId, boot: BootId) -> bool {
    state.hosts.get(&host).is_some_and(|stored_host| stored_host.facts.boot == boot && !stored_host.is_witness())
}

async fn report(cluster: &dyn Cluster, boot: BootId) -> PassResult {
    let (host, fold) = (cluster.host(), cluster.fold());
    if !accepts_topology(&fold.state, host, boot) {
        return Ok(Pass::Skipped);
    }
    let topology = blocking(topology::of_this_host).await;
    if fold.state.topologies.get(&host) == Some(&topology) {
        return Ok(Pass::Done);
    }
    background::report(cluster, "the NUMA topology", Command::ReportTopology { host, boot, topology }).await
}

/// Leaves affinities alone until this boot's first booking, so that manual `taskset` settings last on hosts without
/// pinned guests. `marker` records that booking for a later hostd, which may have to return released cores to guests.
struct ThreadPinner {
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    is_managed: bool,
    marker: PathBuf,
    misplaced: watch::Sender<MisplacedVcpus>,
}

impl ThreadPinner {
    async fn reconcile(&mut self) -> PassResult {
        let (host, fold) = (self.cluster.host(), self.cluster.fold());
        self.is_managed |= fold.state.pinnings_on(host).next().is_some();
        if !self.is_managed {
            return Ok(Pass::Done);
        }
        let marker_result = if self.marker.exists() { Ok(()) } else { std::fs::write(&self.marker, "") };
        let (guests, previously_misplaced) = (self.agent.running(), self.misplaced.borrow().clone());
        let misplaced = blocking(move || pin_guests(&fold.state, host, &guests, &previously_misplaced)).await;
        let count = misplaced.len();
        self.misplaced.send_replace(misplaced);
        marker_result.map_err(|error| format!("cannot create {}: {error}", self.marker.display()))?;
        if count == 0 { Ok(Pass::Done) } else { Err(format!("cannot set the CPU affinity of {count} vCPUs")) }
    }
}

/// Logs each failure once, when it is not in `before`. Blocking.
fn pin_guests(
    state: &State,
    host: HostId,
    guests: &[GuestView],
    previously_misplaced: &MisplacedVcpus,
) -> MisplacedVcpus {
    let mut misplaced = MisplacedVcpus::new();
    let Some(topology) = state.topologies.get(&host) else { return misplaced };
    let dedicated = state.dedicated_cpus_on(host);
    let shared_set = affinity::cpu_set(&affinity::shared_cpus(topology, &dedicated));
    for guest in guests.iter().filter(|guest| guest.is_alive()) {
        let (vm, Some(pid)) = (guest.vm, guest.pid) else { continue };
        let spec = state.vms.get(&vm).and_then(|stored_vm| stored_vm.granted_spec.as_ref());
        let vcpus = state.pinnings.get(&(host, vm)).zip(spec);
        let vcpus =
            vcpus.map(|(pinning, spec)| affinity::vcpu_cpus(topology, &dedicated, pinning, spec.vcpus as usize));
        let vcpus: Vec<CpuSet> = vcpus.iter().flatten().map(affinity::cpu_set).collect();
        for (vcpu, error) in affinity::apply_affinity(pid, &vcpus, &shared_set) {
            if !previously_misplaced.contains(&(vm, vcpu)) {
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
