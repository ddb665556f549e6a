//! Frees memory on an overcommitted host with the guests' balloons and with KSM (ADR 43).
//!
//! ```text
//! /proc/meminfo, VMM counters -> usage -> balloons::targets (pure) -> balloon_set
//! /proc/meminfo -> ksm -> /sys/kernel/mm/ksm
//! ```
//!
//! Balloon targets are not in the log. Each VMM holds its own, so it survives a migration and a restart of hostd. Start
//! reading at `balloons::targets`.

mod balloons;
mod ksm;
mod usage;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use serde::Deserialize;
use statemachine::state::{GuestStatus, MemoryPages, VmSpec};
use statemachine::{State, VmId};
use tokio::sync::watch;
use vmm_control::Call;
use vmm_control::balloon::BalloonCounters;

pub use self::balloons::HostMemory;
use self::balloons::{GuestMemory, PLENTIFUL_PERCENT};
use self::ksm::Ksm;
use self::usage::{BalloonReading, BalloonStatistics, UsageEstimator};
use crate::background::{Pass, PassResult, Task, TaskDriver};
use crate::cluster::Cluster;
use crate::kernel;
use crate::lease::clock::Boottime;
use crate::network::blocking;
use crate::reconcile::plan::Phase;
use crate::reconcile::{AgentHandle, GuestView};
use crate::vmm_client::VmmClient;

const BALLOON_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between polls of the VMMs while memory is plentiful and no balloon has to deflate.
const IDLE_POLL_INTERVAL_MS: u64 = 10_000;
const KSM_INTERVAL: Duration = Duration::from_secs(5);
/// A VMM that hangs delays the other guests' targets by this much.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const PARALLEL_REQUESTS_MAX: usize = 32;

/// The input of metrics and alarms. It stays empty on the hosts of a cluster that has never had a memory policy.
#[derive(Debug, Clone, Default)]
pub struct MemoryStatus {
    pub balloons: BTreeMap<VmId, BalloonCounters>,
    /// Set while the host is overcommitted and its guests need more memory than it has.
    pub shortage: Option<HostMemory>,
    pub ksm_saved_bytes: u64,
    pub ksm_error: Option<String>,
}

/// Starts the tasks that apply the memory policy of this host's cluster.
pub fn start(
    driver: &TaskDriver,
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    run_dir: &Path,
) -> watch::Receiver<MemoryStatus> {
    // Tests must not depend on the memory of their machine, or change its KSM settings.
    let test_dir = std::env::var_os("QUORATE_TEST_MEMORY_DIR").filter(|_| cfg!(debug_assertions)).map(PathBuf::from);
    let (meminfo, sysfs) = match test_dir {
        Some(dir) => (dir.join("meminfo"), dir.join("ksm")),
        None => ("/proc/meminfo".into(), "/sys/kernel/mm/ksm".into()),
    };
    let (status, receiver) = watch::channel(MemoryStatus::default());
    let manager = Arc::new(MemoryManager { cluster, agent, meminfo, status });
    let state = (manager.clone(), BalloonHistory::default());
    let task =
        Task::new("ballooning", BALLOON_INTERVAL, state, |(manager, history)| manager.run_ballooning(history).boxed());
    driver.spawn(task.delay_first_pass());
    let state = (manager, Ksm { sysfs, marker: run_dir.join("ksm-managed") });
    let task = Task::new("ksm", KSM_INTERVAL, state, |(manager, ksm)| manager.adjust_ksm(ksm.clone()).boxed());
    driver.spawn(task.delay_first_pass());
    receiver
}

#[derive(Default)]
struct BalloonHistory {
    usages: BTreeMap<VmId, UsageEstimator>,
    next_poll_ms: u64,
}

struct MemoryManager {
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    meminfo: PathBuf,
    status: watch::Sender<MemoryStatus>,
}

/// A guest whose balloon can be adjusted now.
struct PolledGuest {
    vm: VmId,
    client: VmmClient,
    counters: BalloonCounters,
    reading: BalloonReading,
    read_at_ms: u64,
    /// Without `used_mib`.
    sizes: GuestMemory,
}

#[derive(Deserialize)]
struct Counters {
    balloon: Option<BalloonCounters>,
}

impl MemoryManager {
    async fn run_ballooning(&self, history: &mut BalloonHistory) -> PassResult {
        let is_plentiful = self.host_memory().is_ok_and(|host| !host.is_below(PLENTIFUL_PERCENT));
        if !is_plentiful || now_ms() >= history.next_poll_ms {
            let is_settled = self.adjust_balloons(&mut history.usages).await?;
            history.next_poll_ms = if is_settled && is_plentiful { now_ms() + IDLE_POLL_INTERVAL_MS } else { 0 };
        }
        Ok(Pass::Done)
    }

    /// Runs one round of the policy. Returns whether no balloon was inflated beyond its manual target.
    async fn adjust_balloons(&self, usages: &mut BTreeMap<VmId, UsageEstimator>) -> Result<bool, String> {
        let (fold, local_host, running) = (self.cluster.fold(), self.cluster.host(), self.agent.running());
        let state = &fold.state;
        let Some(policy) = state.memory_policy_on(local_host) else {
            self.status.send_modify(|status| (status.balloons, status.shortage) = (BTreeMap::new(), None));
            return Ok(false);
        };
        let polls: Vec<_> = running.iter().map(|guest| self.poll(state, guest)).collect();
        let polled: Vec<_> = futures::stream::iter(polls).buffer_unordered(PARALLEL_REQUESTS_MAX).collect().await;
        let polled: Vec<PolledGuest> = polled.into_iter().flatten().collect();
        let host_memory = self.host_memory()?;

        usages.retain(|vm, _| running.iter().any(|guest| guest.vm == *vm));
        let with_usage = |guest: &PolledGuest| {
            let used_mib = usages.entry(guest.vm).or_default().update(guest.read_at_ms, guest.reading);
            GuestMemory { used_mib, ..guest.sizes }
        };
        let guests: Vec<GuestMemory> = polled.iter().map(with_usage).collect();
        let targets = balloons::balloon_targets(host_memory, &guests, policy.ballooning);
        let is_overcommitted =
            state.hosts.get(&local_host).is_some_and(|it| it.usage.memory_mib > it.facts.capacity.memory_mib);
        self.status.send_modify(|status| {
            let is_short =
                balloons::has_memory_shortage(host_memory, &guests, policy.ballooning, status.shortage.is_some());
            status.shortage = (is_overcommitted && is_short).then_some(host_memory);
            status.balloons = polled.iter().map(|guest| (guest.vm, guest.counters)).collect();
        });
        let changed = polled.into_iter().zip(targets).filter(|(guest, mib)| guest.sizes.target_mib != *mib);
        let requests: Vec<_> = changed.map(|(guest, mib)| set_target(guest, mib, host_memory)).collect();
        futures::stream::iter(requests).buffer_unordered(PARALLEL_REQUESTS_MAX).count().await;
        Ok(guests.iter().all(|guest| guest.target_mib == guest.ceiling_mib))
    }

    /// `None` for a guest that is paused, migrates, grows, has huge pages, or whose VMM does not respond.
    async fn poll(&self, state: &State, guest: &GuestView) -> Option<PolledGuest> {
        let (vm, stored_vm) = (guest.vm, state.vms.get(&guest.vm)?);
        let spec = stored_vm.granted_spec.as_deref().filter(|spec| spec.pages == MemoryPages::Any)?;
        let has_permit = stored_vm.permit.is_some_and(|permit| permit.epoch == guest.epoch);
        let is_up = matches!(guest.phase, Phase::Alive { status: GuestStatus::Up, .. });
        if !has_permit || !is_up || state.active_migration(vm).is_some() || state.is_resizing(vm) {
            return None;
        }
        let socket = self.agent.control_socket(vm)?;
        let query = async {
            let mut client = VmmClient::connect(&socket).await.ok()?;
            let counters = client.call::<Counters>(Call::Metrics).await.ok()?.balloon?;
            Some((client, counters))
        };
        let (client, counters) = tokio::time::timeout(RESPONSE_TIMEOUT, query).await.ok()??;
        let available_bytes = counters.guest.and_then(|stats| stats.available_bytes.or(stats.free_bytes));
        let report = available_bytes.zip(counters.guest_age_ms);
        let report = report.map(|(bytes, age_ms)| BalloonStatistics { available_mib: bytes >> 20, age_ms });
        let reading = BalloonReading { memory_mib: spec.memory_mib, actual_mib: counters.actual_bytes >> 20, report };
        let ceiling_mib = state.memory_targets.get(&vm).copied().unwrap_or(spec.memory_mib);
        let guaranteed_mib = state.guaranteed_mib(self.cluster.host(), spec)?;
        let sizes = GuestMemory {
            floor_mib: guaranteed_mib.max(VmSpec::MIN_MEMORY_TARGET_MIB).min(ceiling_mib),
            ceiling_mib,
            target_mib: counters.target_bytes >> 20,
            resident_mib: reading.actual_mib.min(kernel::resident_and_swapped_bytes(guest.pid?)? >> 20),
            used_mib: None,
        };
        Some(PolledGuest { vm, client, counters, reading, read_at_ms: now_ms(), sizes })
    }

    async fn adjust_ksm(&self, ksm: Ksm) -> PassResult {
        let policy = self.cluster.fold().state.memory_policy_on(self.cluster.host()).unwrap_or_default();
        let result = if policy.ksm || ksm.marker.exists() {
            let host = self.host_memory()?;
            blocking(move || ksm.adjust(host, policy.ksm)).await.map_err(|error| error.to_string())
        } else {
            Ok(0)
        };
        self.status.send_modify(|status| {
            status.ksm_error = result.as_ref().err().cloned();
            status.ksm_saved_bytes = result.as_ref().copied().unwrap_or(0);
        });
        result.map(|_| Pass::Done)
    }

    fn host_memory(&self) -> Result<HostMemory, String> {
        let (total_bytes, available_bytes) = kernel::total_and_available_memory(&self.meminfo)
            .ok_or_else(|| format!("cannot read the available memory from {}", self.meminfo.display()))?;
        Ok(HostMemory { total_mib: total_bytes >> 20, available_mib: available_bytes >> 20 })
    }
}

/// A failure needs no retry, because the next round reads the target from the VMM again.
async fn set_target(mut guest: PolledGuest, target_mib: u64, host: HostMemory) {
    let (vm, GuestMemory { target_mib: previous_target_mib, ceiling_mib, .. }) = (guest.vm, guest.sizes);
    let request = guest.client.execute(Call::BalloonSet { bytes: target_mib << 20 });
    match tokio::time::timeout(RESPONSE_TIMEOUT, request).await {
        Ok(Ok(())) if previous_target_mib == ceiling_mib => {
            tracing::info!(%vm, target_mib, available_mib = host.available_mib, "host memory is low; inflating the balloon");
        }
        Ok(Ok(())) if target_mib == ceiling_mib => tracing::info!(%vm, target_mib, "automatic ballooning has ended"),
        result => tracing::debug!(%vm, target_mib, ?result, "balloon target sent"),
    }
}

fn now_ms() -> u64 {
    Boottime::now().as_ns() / 1_000_000
}
