//! Reports to the log about this host and its guests, and the guest list that other tasks watch.

use std::sync::Arc;

use consensus::tasks;
use statemachine::command::Request;
use statemachine::ids::VmId;

use super::ReconcileLoop;
use crate::lease::clock::Boottime;
use crate::reconcile::GuestView;
use crate::reconcile::plan::Guest;
use crate::reconcile::reports::{self, ReportResult, ReportSubject};

/// The inventory is refreshed because NICs and their addresses can change.
const INVENTORY_INTERVAL_MS: u64 = 3_600_000;
/// For a site with roles of subnets or an API address, which depend on the addresses in the inventory.
const INVENTORY_SHORT_INTERVAL_MS: u64 = 15_000;

impl ReconcileLoop {
    pub(super) fn sample_load(&mut self) {
        let now = self.now();
        if let Some(times) = self.load.is_due(now).then(|| self.context.guest_driver.cpu_times()).flatten() {
            self.reports.is_busy = self.load.record_sample(now, times);
        }
    }

    pub(super) fn refresh_inventory(&mut self) {
        let now = self.now();
        let fold = self.context.cluster.fold();
        let network = fold.state.host_networks.get(&self.context.cluster.host());
        let interval_ms = if fold.state.network_roles.is_empty() && fold.state.api_address().is_none() {
            INVENTORY_INTERVAL_MS
        } else {
            INVENTORY_SHORT_INTERVAL_MS
        };
        let is_due = self.inventory_at.is_none_or(|last| now.ms_since(last) >= interval_ms);
        // The interfaces of a trial may be rolled back.
        if (is_due || network != self.inventory_network.as_ref()) && network.is_none_or(|it| it.pending.is_none()) {
            (self.inventory_at, self.inventory_network) = (Some(now), network.cloned());
            self.reports.machine = self.context.guest_driver.scan_machine();
        }
    }

    pub(super) fn send_report(&self, subject: ReportSubject, request: Request) {
        let (cluster, report_results) = (self.context.cluster.clone(), self.report_results.clone());
        let mark_epoch_used = self.context.guest_driver.mark_epoch_before_report(&request);
        tasks::spawn_job("vm-report", async move {
            let result = match mark_epoch_used.await {
                Ok(()) => reports::propose(cluster, request).await,
                Err(error) => {
                    tracing::error!("cannot mark the epoch as used, so its exit is not reported yet: {error}");
                    ReportResult::Failed(error.to_string())
                }
            };
            let _ = report_results.send((subject, result)).await;
        });
    }

    pub(super) fn handle_report_result(&mut self, subject: ReportSubject, result: &ReportResult) {
        if let ReportResult::Failed(why) = result {
            tracing::debug!(?subject, "report not accepted yet: {why}");
        }
        let now = self.now();
        self.reports.record_result(subject, result, now);
    }

    pub(super) fn publish_guests(&self) {
        let to_view = |(vm, guest): (&VmId, &Guest)| {
            let monitor = self.monitors.get(vm);
            let observed = monitor.and_then(|monitor| monitor.last_status.as_ref());
            GuestView {
                vm: *vm,
                epoch: guest.epoch,
                release: guest.release,
                phase: guest.phase.clone(),
                deadline: observed
                    .and_then(|observed| observed.deadline_ns)
                    .map(Boottime::from_ns)
                    .max(guest.confirmed_deadline),
                pid: observed.and_then(|observed| observed.pid),
                overhead_bytes: observed.and_then(|observed| observed.overhead_bytes),
                incoming: guest.incoming,
            }
        };
        let views: Vec<GuestView> = self.guests.iter().map(to_view).collect();
        self.context.guest_views.send_if_modified(|published| {
            let changed = **published != views;
            if changed {
                *published = Arc::new(views);
            }
            changed
        });
        let knows_all = self.indeterminate_vms.iter().all(|vm| self.guests.contains_key(vm));
        self.context.is_guest_list_complete.store(knows_all, std::sync::atomic::Ordering::Release);
    }
}
