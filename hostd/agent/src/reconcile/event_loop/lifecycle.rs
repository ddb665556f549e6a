//! Starts, adopts and forgets guests. `ReconcileLoop::busy_vms` allows one such operation per VM at a time.

use consensus::tasks;
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::state::{Permit, ReleaseClass};

use super::ReconcileLoop;
use crate::lease::clock::Boottime;
use crate::reconcile::adopt::RunDirStatus;
use crate::reconcile::guest_files::LaunchParams;
use crate::reconcile::plan::{Guest, GuestExit, Phase};
use crate::reconcile::work::WorkResult;

impl ReconcileLoop {
    pub(super) fn start_guest(&mut self, fold: &Fold, vm: VmId, permit: Permit, deadline: Boottime) {
        let Some(stored_vm) = fold.state.vms.get(&vm) else { return };
        if !self.busy_vms.insert(vm) {
            return;
        }
        tracing::info!(%vm, epoch = %permit.epoch, name = stored_vm.name, "starting the guest");
        self.used_epochs.insert((vm, permit.epoch));
        let mut guest = Guest::launching(permit.epoch, permit.release);
        guest.confirmed_deadline = Some(deadline);
        self.guests.insert(vm, guest);
        let spec = stored_vm.granted_spec.clone().unwrap_or_else(|| stored_vm.spec.clone());
        let identity = LaunchParams {
            vm,
            name: stored_vm.name.clone(),
            epoch: permit.epoch,
            release: permit.release,
            deadline,
            incoming: None,
            is_continuation: stored_vm.is_restarting(),
            has_run: fold.state.has_run(vm),
        };
        self.spawn_work(vm, self.context.guest_driver.start(identity, spec));
    }

    pub(super) fn receive_guest(&mut self, fold: &Fold, vm: VmId, migration: MigrationId) {
        let Some((stored_vm, permit)) =
            fold.state.vms.get(&vm).and_then(|stored_vm| Some((stored_vm, stored_vm.permit?)))
        else {
            return;
        };
        if !self.busy_vms.insert(vm) {
            return;
        }
        // Either a migration or a resume from a local state file.
        tracing::info!(%vm, %migration, name = stored_vm.name, from = %permit.host, "receiving a guest");
        let guest = Guest::new_incoming(migration, permit.release);
        let spec = stored_vm.granted_spec.clone().unwrap_or_else(|| stored_vm.spec.clone());
        let identity = LaunchParams {
            vm,
            name: stored_vm.name.clone(),
            epoch: guest.epoch,
            release: permit.release,
            deadline: self.now(),
            incoming: Some(migration),
            is_continuation: true,
            has_run: true,
        };
        self.guests.insert(vm, guest);
        self.spawn_work(vm, self.context.guest_driver.start_incoming(identity, spec));
    }

    pub(super) fn inspect(&mut self, vm: VmId, permit: Permit) {
        if self.busy_vms.insert(vm) {
            self.spawn_work(vm, self.context.guest_driver.inspect_permit(vm, permit));
        }
    }

    pub(super) fn release_unused_permit(&mut self, vm: VmId, permit: Permit) {
        if self.busy_vms.insert(vm) {
            self.used_epochs.insert((vm, permit.epoch));
            self.spawn_work(vm, self.context.guest_driver.release_unused_permit(vm, permit));
        }
    }

    pub(super) fn clean_up_guest(&mut self, fold: &Fold, vm: VmId) {
        if self.busy_vms.insert(vm) {
            let is_deleted = self.is_deleted(fold, vm);
            self.purging_vms.extend(is_deleted.then_some(vm));
            self.spawn_work(vm, self.context.guest_driver.clean_up(vm, !is_deleted));
        }
    }

    /// Removes the files of VMs that were deleted after their guests had left this host.
    pub(super) fn purge_deleted_vms(&mut self, fold: &Fold) {
        /// Bounds the blocking threads, because earlier releases have left the files of every deleted VM.
        const CONCURRENT_MAX: usize = 16;
        let idle = self
            .vms_with_files
            .iter()
            .copied()
            .filter(|vm| !self.guests.contains_key(vm) && !self.busy_vms.contains(vm));
        let deleted = idle.filter(|vm| self.is_deleted(fold, *vm));
        let to_purge: Vec<VmId> = deleted.take(CONCURRENT_MAX.saturating_sub(self.purging_vms.len())).collect();
        for vm in to_purge {
            self.clean_up_guest(fold, vm);
        }
    }

    /// A state that is older than one of the VM's epochs may lack the VM because it was not defined yet.
    fn is_deleted(&self, fold: &Fold, vm: VmId) -> bool {
        let later_epochs = (vm, Epoch::from(fold.head.seq.next()))..=(vm, Epoch(u64::MAX));
        !fold.state.vms.contains(&vm) && self.used_epochs.range(later_epochs).next().is_none()
    }

    fn spawn_work(&self, vm: VmId, work: impl Future<Output = WorkResult> + Send + 'static) {
        let work_results = self.work_results.clone();
        tasks::spawn_job("vm-lifecycle", async move {
            // The send fails only if the loop has stopped.
            let _ = work_results.send((vm, work.await)).await;
        });
    }

    pub(super) fn handle_work_result(&mut self, vm: VmId, result: WorkResult) {
        self.busy_vms.remove(&vm);
        if self.purging_vms.remove(&vm) && matches!(result, WorkResult::CleanedUp) {
            self.vms_with_files.remove(&vm);
            self.used_epochs.retain(|(marked_vm, _)| *marked_vm != vm);
        } else {
            self.vms_with_files.insert(vm);
        }
        match result {
            WorkResult::Started { epoch } => self.start_monitor(vm, epoch),
            WorkResult::NotStarted { epoch } => {
                self.guests.remove(&vm);
                self.used_epochs.remove(&(vm, epoch));
            }
            WorkResult::Exited { epoch, release, exit: guest_exit } => self.mark_exited(vm, epoch, release, guest_exit),
            WorkResult::Inspected { replaced_epoch, status: run_dir_status } => {
                if let Some(epoch) = replaced_epoch {
                    self.guests.remove(&vm);
                    self.used_epochs.remove(&(vm, epoch));
                }
                self.adopt(vm, run_dir_status);
            }
            WorkResult::CleanedUp => {
                self.indeterminate_vms.remove(&vm);
                self.guests.remove(&vm);
                self.monitors.remove(&vm);
            }
            WorkResult::Retry => {}
        }
    }

    /// Adopts a VM that was found on the host.
    pub(super) fn adopt(&mut self, vm: VmId, run_dir_status: RunDirStatus) {
        self.indeterminate_vms.remove(&vm);
        match run_dir_status {
            RunDirStatus::Alive { release, incoming: Some(migration), .. } => {
                tracing::info!(%vm, %migration, "adopted an incoming guest");
                let mut guest = Guest::new_incoming(migration, release);
                // Unknown until its VMM reports. A VMM that counts as not loaded is terminated if the migration is
                // committed.
                guest.phase = Phase::Launching;
                let epoch = guest.epoch;
                self.guests.insert(vm, guest);
                self.start_monitor(vm, epoch);
            }
            RunDirStatus::Alive { epoch, release, incoming: None } => {
                tracing::info!(%vm, %epoch, "adopted a guest of an earlier hostd process");
                self.used_epochs.insert((vm, epoch));
                self.guests.insert(vm, Guest::launching(epoch, release));
                self.start_monitor(vm, epoch);
            }
            RunDirStatus::Exited { epoch, release, exit: guest_exit } => {
                self.used_epochs.insert((vm, epoch));
                self.mark_exited(vm, epoch, release, guest_exit);
            }
            // Nothing ran: the epoch may still be started.
            RunDirStatus::NeverRan { .. } | RunDirStatus::Empty => {}
            RunDirStatus::Indeterminate(why) => {
                self.indeterminate_vms.insert(vm);
                tracing::warn!(%vm, "cannot determine the state of this VM yet: {why}");
                if self.busy_vms.insert(vm) {
                    self.spawn_work(vm, self.context.guest_driver.reinspect(vm));
                }
            }
        }
    }

    pub(super) fn mark_exited(&mut self, vm: VmId, epoch: Epoch, release: ReleaseClass, guest_exit: GuestExit) {
        let separator = if guest_exit.detail.is_empty() { "" } else { ": " };
        tracing::info!(%vm, %epoch, reason = ?guest_exit.reason, "the guest has exited{separator}{}", guest_exit.detail);
        self.monitors.remove(&vm);
        let mut guest = self.guests.remove(&vm).unwrap_or_else(|| Guest::launching(epoch, release));
        guest.epoch = epoch;
        guest.phase = Phase::Exited(guest_exit);
        self.guests.insert(vm, guest);
    }
}
