//! Plans live migrations on the source and target hosts (`docs/protocol/migration.md`).
//!
//! - **Receive** needs an applied `MigrationStarted` that names this host in this boot. The VMM that it starts does not
//!   run the guest.
//! - **Run** needs the applied commit of that same migration, and a grant that names the new epoch (R4).
//! - **Send** needs the guest of the epoch that the migration names.
//! - With local disks, memory is sent once their copies are synchronized, and the commit is requested once those are
//!   complete.
//! - **Resuming on the source** needs an applied state that has reached the migration and shows neither it nor another
//!   permit, which means that it was aborted. A state from before the migration, such as a restarted hostd has, looks
//!   the same, so the migration id is compared with the head.

use statemachine::ids::{Epoch, MigrationId, Seq, VmId};
use statemachine::mutant::{self, Mutant};
use statemachine::state::{Migration, MigrationPhase, Vm};
use statemachine::storage::MirrorPhase;

use super::guest::{Guest, OutgoingTransfer, Phase, VmmCommand};
use super::{Action, GuestReport, PlanInput, files, suspension};

const MUTANT_LEASE_MS: u64 = 12_000;

/// Plans a receiving VMM for each incoming migration that has none.
pub(super) fn plan_receive(input: &PlanInput<'_>, actions: &mut Vec<Action>) {
    let has_caught_up = input.grant.is_some_and(|grant| input.fold.head.seq >= grant.applied);
    for (vm, active_migration) in
        input.fold.state.active_migrations().filter(|(_, active_migration)| targets_this_host(input, active_migration))
    {
        if has_caught_up && !input.guests.contains_key(&vm) && !awaits_disks(input, vm) {
            actions.push(Action::ReceiveMigration { vm, migration: active_migration.id });
        }
    }
}

fn awaits_disks(input: &PlanInput<'_>, vm: VmId) -> bool {
    input.fold.state.mirror_phase(vm) == Some(MirrorPhase::Copying)
}

fn targets_this_host(input: &PlanInput<'_>, migration: &Migration) -> bool {
    migration.to == input.host && migration.to_boot == input.boot
}

/// Plans for a VMM that is receiving a guest. Returns true if no further planning is needed for it.
pub(super) fn try_plan_incoming(
    input: &PlanInput<'_>,
    vm: VmId,
    guest: &Guest,
    id: MigrationId,
    actions: &mut Vec<Action>,
) -> bool {
    let stored_migration = input.fold.state.migrations.get(&vm);
    let Some(migration) = stored_migration
        .filter(|stored_migration| stored_migration.id == id && targets_this_host(input, stored_migration))
    else {
        return suspension::try_plan_resume(input, vm, guest, id, actions);
    };
    let report = |guest_report| Action::Report { vm, epoch: guest.epoch, report: guest_report };
    match (&guest.phase, migration.phase) {
        (Phase::Exited(guest_exit), MigrationPhase::Moving) => {
            actions.push(report(GuestReport::MigrationFailed(id, guest_exit.detail.clone())));
            true
        }
        // The permit remains: the leftovers are cleaned up, and the guest boots from its disks.
        (Phase::Exited(_), MigrationPhase::Committed { .. }) => false,
        (Phase::Incoming { loaded: true }, MigrationPhase::Moving) => {
            if mutant::is_on(Mutant::RunBeforeCommit) {
                let command = VmmCommand::Run { epoch: guest.epoch, deadline: input.now.plus_ms(MUTANT_LEASE_MS) };
                actions.push(Action::SendCommand { vm, epoch: guest.epoch, command, desired_at: Seq::from(id) });
            }
            if input.fold.state.mirror_phase(vm).is_none_or(|phase| phase == MirrorPhase::Complete) {
                actions.push(report(GuestReport::MigrationLoaded(id)));
            }
            true
        }
        (Phase::Incoming { loaded: true }, MigrationPhase::Committed { epoch }) => {
            if let Some(grant) = input.grant_for(epoch).filter(|_| guest.may_repeat_command(input.now)) {
                let command = VmmCommand::Run { epoch, deadline: grant.deadline };
                actions.push(Action::SendCommand { vm, epoch: guest.epoch, command, desired_at: Seq::from(epoch) });
            }
            files::plan_disk_files(input, vm, epoch, guest, actions);
            true
        }
        // The commit follows this host's report that the state is loaded, so a VMM without that state is a different
        // process.
        (Phase::Incoming { loaded: false }, MigrationPhase::Committed { .. }) => false,
        (Phase::Incoming { loaded: false } | Phase::Launching | Phase::Alive { .. }, _) => true,
    }
}

/// Plans for a guest with a current permit: sends it if it is migrating, or resumes it after an aborted migration.
pub(super) fn plan_outgoing(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest, actions: &mut Vec<Action>) {
    if suspension::try_plan_suspend(input, vm, guest, actions) {
        return;
    }
    let (epoch, desired_at) = (guest.epoch, stored_vm.desired_at);
    let report = |guest_report| Action::Report { vm, epoch, report: guest_report };
    let active_migration = input
        .fold
        .state
        .active_migration(vm)
        .filter(|active_migration| active_migration.from == input.host && active_migration.epoch == epoch);
    if mutant::is_on(Mutant::ResumeWithoutAbort) {
        actions.extend(resume_after_abort(input, epoch, guest).map(|command| Action::SendCommand {
            vm,
            epoch,
            command,
            desired_at,
        }));
    }
    let Some(active_migration) = active_migration else {
        actions.extend(resume_after_abort(input, epoch, guest).map(|command| Action::SendCommand {
            vm,
            epoch,
            command,
            desired_at,
        }));
        return;
    };
    match guest.outgoing.as_ref().filter(|outgoing| outgoing.migration == active_migration.id) {
        None if awaits_disks(input, vm) => {}
        None => {
            actions.push(Action::SendMigration { vm, epoch, migration: active_migration.id, to: active_migration.to })
        }
        Some(OutgoingTransfer { failure: Some(error), .. }) => {
            actions.push(report(GuestReport::MigrationFailed(active_migration.id, error.clone())));
        }
        Some(OutgoingTransfer { progress: Some(progress), .. }) if active_migration.progress != Some(*progress) => {
            actions.push(report(GuestReport::MigrationProgress(active_migration.id, *progress)));
        }
        Some(_) => {}
    }
}

fn resume_after_abort(input: &PlanInput<'_>, epoch: Epoch, guest: &Guest) -> Option<VmmCommand> {
    let paused_for = guest.paused_for_migration.filter(|migration| input.fold.head.seq >= Seq::from(*migration))?;
    input
        .grant_for(epoch)
        .filter(|_| guest.may_repeat_command(input.now))
        .map(|_| VmmCommand::ResumeAfterAbort { migration: paused_for })
}
