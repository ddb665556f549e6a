//! The agent's loop. It wakes when the applied state, the grant or a guest changes, computes a plan, and spawns tasks
//! to execute it. The loop itself never blocks, so a grant reaches every guest even while a disk hangs.
//!
//! - `actions`: computes the plan and dispatches each action to `lifecycle`, `transfers` or `devices`.
//! - `monitors`: sends orders to the monitor task of each guest, and applies the events of the guest's tasks.
//! - `reporting`: reports to the log and to the other tasks of this host.

mod actions;
mod devices;
mod lifecycle;
mod monitors;
mod reporting;
mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::FutureExt;
use statemachine::command::HostFacts;
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::network::HostNetworking;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use self::monitors::Monitor;
use super::GuestView;
use super::guest::GuestEvent;
use super::load::CpuLoadMonitor;
use super::plan::{Guest, StopTimers};
use super::reports::{ReportResult, ReportScheduler, ReportSubject};
use super::work::{Discovered, GuestDriver, WorkResult};
use crate::cluster::Cluster;
use crate::lease::clock::Boottime;
use crate::lease::record::ConfirmedGrant;

const REPORT_QUEUE_CAPACITY: usize = 4;

const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// Capacity of the loop's queues for guest events and work results.
const QUEUE_CAPACITY: usize = 1024;

pub struct ReconcileContext {
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) facts: watch::Receiver<HostFacts>,
    pub(super) guest_driver: Arc<dyn GuestDriver>,
    pub(super) stop_timers: StopTimers,
    pub(super) grant: watch::Receiver<Option<ConfirmedGrant>>,
    pub(super) is_guest_list_complete: Arc<AtomicBool>,
    pub(super) guest_views: watch::Sender<Arc<Vec<GuestView>>>,
    pub(super) vms_to_shut_down: watch::Receiver<Arc<BTreeSet<VmId>>>,
    pub(super) shutdown: CancellationToken,
}

struct ReconcileLoop {
    context: ReconcileContext,
    guests: BTreeMap<VmId, Guest>,
    /// Epochs that were, or may have been, started on this host.
    used_epochs: BTreeSet<(VmId, Epoch)>,
    /// The state files of suspended guests that exist, or may exist, on this host.
    state_files: BTreeSet<(VmId, MigrationId)>,
    /// VMs that may have marks or a run directory on this host.
    vms_with_files: BTreeSet<VmId>,
    /// Deleted VMs whose files are being removed.
    purging_vms: BTreeSet<VmId>,
    /// The VMs that may have a process although they are not in `guests`.
    indeterminate_vms: BTreeSet<VmId>,
    monitors: BTreeMap<VmId, Monitor>,
    /// The tasks of outgoing migrations and suspends.
    transfers: BTreeMap<VmId, (MigrationId, AbortHandle)>,
    /// VMs whose files a blocking thread is working on.
    busy_vms: BTreeSet<VmId>,
    /// VMs with orders that did not take effect, to be planned again at the next tick.
    vms_with_failed_commands: BTreeSet<VmId>,
    reports: ReportScheduler,
    load: CpuLoadMonitor,
    /// When this host's inventory was last collected.
    inventory_at: Option<Boottime>,
    /// This host's entry of `host_networks` at that time.
    inventory_network: Option<HostNetworking>,
    events: mpsc::Sender<(VmId, Epoch, GuestEvent)>,
    work_results: mpsc::Sender<(VmId, WorkResult)>,
    report_results: mpsc::Sender<(ReportSubject, ReportResult)>,
}

impl ReconcileContext {
    /// Runs until shutdown. `discovered` is what existed on the host when the agent started.
    pub async fn run(self, discovered: Discovered) {
        let (events, mut event_rx) = mpsc::channel(QUEUE_CAPACITY);
        let (work_results, mut work_rx) = mpsc::channel(QUEUE_CAPACITY);
        let (report_results, mut report_rx) = mpsc::channel(REPORT_QUEUE_CAPACITY);
        let boot = self.facts.borrow().boot;
        let mut vms_with_files: BTreeSet<VmId> = discovered.used_epochs.iter().map(|(vm, _)| *vm).collect();
        vms_with_files.extend(discovered.run_dirs.iter().map(|(vm, _)| *vm));
        let mut state = ReconcileLoop {
            reports: ReportScheduler::new(self.cluster.host(), boot),
            load: CpuLoadMonitor::default(),
            inventory_at: None,
            inventory_network: None,
            guests: BTreeMap::new(),
            used_epochs: discovered.used_epochs,
            state_files: discovered.state_files,
            vms_with_files,
            purging_vms: BTreeSet::new(),
            indeterminate_vms: BTreeSet::new(),
            monitors: BTreeMap::new(),
            transfers: BTreeMap::new(),
            busy_vms: BTreeSet::new(),
            vms_with_failed_commands: BTreeSet::new(),
            events,
            work_results,
            report_results,
            context: self,
        };
        for (vm, run_dir_status) in discovered.run_dirs {
            state.adopt(vm, run_dir_status);
        }
        let mut cpu_detection = state.context.guest_driver.detect_cpu().fuse();
        let mut fold = state.context.cluster.watch_fold();
        let mut grant = state.context.grant.clone();
        let mut facts = state.context.facts.clone();
        let mut vms_to_shut_down = state.context.vms_to_shut_down.clone();
        let shutdown = state.context.shutdown.clone();
        let mut tick = tokio::time::interval(TICK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let current_fold = fold.borrow_and_update().clone();
            let current_grant = grant.borrow_and_update().clone();
            state.plan_and_execute(&current_fold, current_grant.as_ref());
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                changed = fold.changed() => if changed.is_err() { return },
                changed = grant.changed() => if changed.is_err() { return },
                changed = facts.changed() => if changed.is_err() { return },
                Ok(()) = vms_to_shut_down.changed() => {}
                known = &mut cpu_detection => state.reports.cpu = known,
                Some((vm, epoch, event)) = event_rx.recv() => state.handle_event(vm, epoch, event),
                Some((vm, result)) = work_rx.recv() => state.handle_work_result(vm, result),
                Some((subject, result)) = report_rx.recv() => state.handle_report_result(subject, &result),
                _ = tick.tick() => {
                    state.retry_failed_commands();
                    state.purge_deleted_vms(&current_fold);
                    state.sample_load();
                    state.refresh_inventory();
                }
            }
        }
    }
}

impl ReconcileLoop {
    fn now(&self) -> Boottime {
        Boottime::from_clock(self.context.cluster.platform().clock.as_ref())
    }
}
