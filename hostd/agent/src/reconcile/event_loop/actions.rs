//! One pass of the loop: computes the plan and dispatches its actions.

use std::sync::Arc;

use statemachine::fold::Fold;
use statemachine::state::ReleaseClass;

use super::ReconcileLoop;
use crate::lease::record::ConfirmedGrant;
use crate::migration::source::{Transfer, limits};
use crate::reconcile::plan::{self, Action, Guest, GuestReport, PlanInput};
use crate::reconcile::reports::PendingReport;

impl ReconcileLoop {
    pub(super) fn plan_and_execute(&mut self, fold: &Arc<Fold>, grant: Option<&ConfirmedGrant>) {
        self.abort_canceled_transfers(fold);
        for (vm, guest) in &mut self.guests {
            let spec = fold.state.vms.get(vm).and_then(|stored_vm| stored_vm.granted_spec.as_ref());
            spec.into_iter().for_each(|spec| guest.set_desired_media(spec, fold.state.hotplugs.get(vm)));
        }
        let now = self.now();
        let facts = self.context.facts.borrow().clone();
        let vms_to_shut_down = self.context.vms_to_shut_down.borrow().clone();
        let host = self.context.cluster.host();
        // Restoring a snapshot with memory also creates such files.
        let local_suspensions = fold.state.suspensions.iter().filter(|(_, it)| it.host == host && !it.is_saving());
        self.state_files.extend(local_suspensions.map(|(vm, suspension)| (*vm, suspension.id)));
        let logged_watchdog_timeout_ms = fold.state.hosts.get(&host).and_then(|host| host.facts.watchdog_timeout_ms);
        let input = PlanInput {
            host,
            boot: facts.boot,
            fold,
            grant,
            guests: &self.guests,
            used_epochs: &self.used_epochs,
            state_files: &self.state_files,
            vms_to_shut_down: &vms_to_shut_down,
            is_watchdog_ready: facts.watchdog_timeout_ms.is_some() || logged_watchdog_timeout_ms.is_none(),
            now,
            stop_timers: self.context.stop_timers,
        };
        let mut pending_reports = Vec::new();
        for action in plan::plan(&input) {
            match action {
                Action::Start { vm, permit, deadline } => self.start_guest(fold, vm, permit, deadline),
                Action::ReceiveMigration { vm, migration } | Action::Resume { vm, suspension: migration } => {
                    self.receive_guest(fold, vm, migration);
                }
                Action::SendMigration { vm, epoch, migration, to: target_host } => {
                    let limits =
                        fold.state.vms.get(&vm).map(|stored_vm| limits(&fold.state, stored_vm)).unwrap_or_default();
                    self.migrate_guest(vm, epoch, Transfer { vm, migration, target_host, limits });
                }
                Action::Suspend { vm, epoch, suspension } => self.suspend_guest(vm, epoch, suspension),
                Action::LoadStateFile { vm, suspension } => self.load_state_file(vm, suspension),
                Action::DeleteStateFile { vm, suspension } => self.delete_state_file(vm, suspension),
                Action::Plug { vm, epoch, device } => self.plug(vm, epoch, device),
                Action::Resize { vm, epoch, id } => self.resize(fold, vm, epoch, id),
                Action::Unplug { vm, epoch, device } => self.unplug(vm, epoch, device),
                Action::SetMedium { vm, epoch, drive, image } => self.set_medium(vm, epoch, drive, image),
                Action::SetLink { vm, epoch, nic, is_up } => self.set_link(vm, epoch, nic, is_up),
                Action::PassDiskFiles { vm, epoch, disk } => self.pass_disk_files(fold, vm, epoch, disk),
                Action::Inspect { vm, permit } => self.inspect(vm, permit),
                Action::ReleaseUnusedPermit { vm, permit } => self.release_unused_permit(vm, permit),
                Action::SendCommand { vm, command, desired_at, .. } => self.send_command(vm, command, desired_at, now),
                Action::CancelShutdown { vm } => self.guests.get_mut(&vm).into_iter().for_each(Guest::cancel_shutdown),
                Action::CleanUp { vm, .. } => self.clean_up_guest(fold, vm),
                // Do not report on a guest while its files are being worked on.
                Action::Report { vm, .. } if self.busy_vms.contains(&vm) => {}
                // Lease expiry proves nothing about a guest that the watchdog does not know.
                Action::Report { vm, report: GuestReport::ReleaseClass(ReleaseClass::Lease), .. }
                    if !self.monitors.get(&vm).is_some_and(|monitor| monitor.is_watchdog_enforcing) => {}
                Action::Report { vm, epoch, report } => pending_reports.push(PendingReport { vm, epoch, report }),
            }
        }
        if let Some((subject, request)) = self.reports.next(&facts, fold, &pending_reports, now) {
            self.send_report(subject, request);
        }
        self.publish_guests();
    }
}
