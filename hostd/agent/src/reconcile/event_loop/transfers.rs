//! Transfers of guest state: outgoing migrations, suspends and resumes.

use consensus::tasks;
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, MigrationId, VmId};

use super::ReconcileLoop;
use crate::migration::source::Transfer;
use crate::reconcile::guest::GuestEvent;
use crate::reconcile::plan::{OutgoingTransfer, RestoreTransfer};

impl ReconcileLoop {
    pub(super) fn migrate_guest(&mut self, vm: VmId, epoch: Epoch, transfer: Transfer) {
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        let migration = transfer.migration;
        tracing::info!(%vm, %epoch, %migration, to = %transfer.target_host, "migrating the guest to another host");
        guest.outgoing = Some(OutgoingTransfer { migration, progress: None, saved_bytes: None, failure: None });
        let (sending, events) = (self.context.guest_driver.send_migration(transfer), self.events.clone());
        let task = tasks::spawn_job("vm-migrate", async move {
            if let Err(error) = sending.await {
                tracing::warn!(%vm, %epoch, %migration, "migration failed: {error}");
                let _ = events.send((vm, epoch, GuestEvent::MigrationFailed(migration, error))).await;
            }
        });
        self.transfers.insert(vm, (migration, task.abort_handle()));
    }

    pub(super) fn suspend_guest(&mut self, vm: VmId, epoch: Epoch, suspension: MigrationId) {
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        tracing::info!(%vm, %epoch, %suspension, "suspending the guest");
        guest.outgoing =
            Some(OutgoingTransfer { migration: suspension, progress: None, saved_bytes: None, failure: None });
        // From here on a file may exist, even if the task never reports back.
        self.state_files.insert((vm, suspension));
        let (save_call, events) = (self.context.guest_driver.save_state_file(vm, suspension), self.events.clone());
        let task = tasks::spawn_job("vm-suspend", async move {
            let _ = events.send((vm, epoch, GuestEvent::SaveFinished(suspension, save_call.await))).await;
        });
        self.transfers.insert(vm, (suspension, task.abort_handle()));
    }

    pub(super) fn load_state_file(&mut self, vm: VmId, suspension: MigrationId) {
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.restore = Some(RestoreTransfer::InProgress);
        let guest_epoch = guest.epoch;
        let (loading, events) = (self.context.guest_driver.feed(vm, suspension), self.events.clone());
        tasks::spawn_job("vm-resume", async move {
            if let Err(error) = loading.await {
                let _ = events.send((vm, guest_epoch, GuestEvent::RestoreFailed(error))).await;
            }
        });
    }

    /// Tried only once. A leftover file is found again when hostd starts.
    pub(super) fn delete_state_file(&mut self, vm: VmId, suspension: MigrationId) {
        tracing::info!(%vm, %suspension, "deleting the state file of a suspended guest");
        self.state_files.remove(&(vm, suspension));
        let discard_call = self.context.guest_driver.discard(vm, suspension);
        tasks::spawn_job("vm-discard-state", async move {
            if let Err(error) = discard_call.await {
                tracing::warn!(%vm, %suspension, "cannot delete the state file of a suspended guest: {error}");
            }
        });
    }

    /// Aborts the transfers that the log has canceled, because the target may not close the connection. The VMM then
    /// sees its stream close and stops throttling the guest.
    pub(super) fn abort_canceled_transfers(&mut self, fold: &Fold) {
        self.transfers.retain(|vm, (migration, task)| {
            let is_migrating =
                fold.state.active_migration(*vm).is_some_and(|active_migration| active_migration.id == *migration);
            let suspension = fold.state.suspensions.get(vm);
            let is_active = is_migrating || suspension.is_some_and(|it| it.id == *migration && it.is_saving());
            if !is_active {
                task.abort();
            }
            is_active
        });
    }
}
