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
pub(super) fn receive(view: &PlanInput<'_>, actions: &mut Vec<Action>) {
    let has_caught_up = view.grant.is_some_and(|grant| view.fold.head.seq >= grant.applied);
    for (vm, active_migration) in
        view.fold.state.all_moving().filter(|(_, active_migration)| targets_this_host(view, active_migration))
    {
        if has_caught_up && !view.guests.contains_key(&vm) && !awaits_disks(view, vm) {
            actions.push(Action::Receive { vm, migration: active_migration.id });
        }
    }
}

fn awaits_disks(view: &PlanInput<'_>, vm: VmId) -> bool {
    view.fold.state.mirror_phase(vm) == Some(MirrorPhase::Copying)
}

fn targets_this_host(view: &PlanInput<'_>, migration: &Migration) -> bool {
    migration.to == view.host && migration.to_boot == view.boot
}

/// Plans for a VMM that is receiving a guest. Returns true if no further planning is needed for it.
pub(super) fn plan_incoming(
    view: &PlanInput<'_>,
    vm: VmId,
    guest: &Guest,
    id: MigrationId,
    actions: &mut Vec<Action>,
) -> bool {
    let stored_migration = view.fold.state.migrations.get(&vm);
    let Some(migration) = stored_migration
        .filter(|stored_migration| stored_migration.id == id && targets_this_host(view, stored_migration))
    else {
        return suspension::plan_resume(view, vm, guest, id, actions);
    };
    let report = |guest_report| Action::Report { vm, epoch: guest.epoch, news: guest_report };
    match (&guest.phase, migration.phase) {
        (Phase::Gone(guest_exit), MigrationPhase::Moving) => {
            actions.push(report(GuestReport::MigrationFailed(id, guest_exit.detail.clone())));
            true
        }
        // The permit remains: the leftovers are cleaned up, and the guest boots from its disks.
        (Phase::Gone(_), MigrationPhase::Committed { .. }) => false,
        (Phase::Incoming { loaded: true }, MigrationPhase::Moving) => {
            if mutant::is_on(Mutant::RunBeforeCommit) {
                let order = VmmCommand::Run { epoch: guest.epoch, deadline: view.now.plus_ms(MUTANT_LEASE_MS) };
                actions.push(Action::Order { vm, epoch: guest.epoch, order, desired_at: Seq::from(id) });
            }
            if view.fold.state.mirror_phase(vm).is_none_or(|phase| phase == MirrorPhase::Complete) {
                actions.push(report(GuestReport::MigrationLoaded(id)));
            }
            true
        }
        (Phase::Incoming { loaded: true }, MigrationPhase::Committed { epoch }) => {
            if let Some(grant) = view.allows(epoch).filter(|_| guest.may_repeat_order(view.now)) {
                let order = VmmCommand::Run { epoch, deadline: grant.deadline };
                actions.push(Action::Order { vm, epoch: guest.epoch, order, desired_at: Seq::from(epoch) });
            }
            files::hand_over(view, vm, epoch, guest, actions);
            true
        }
        // The commit follows this host's report that the state is loaded, so a VMM without that state is a different
        // process.
        (Phase::Incoming { loaded: false }, MigrationPhase::Committed { .. }) => false,
        (Phase::Incoming { loaded: false } | Phase::Launching | Phase::Alive { .. }, _) => true,
    }
}

/// Plans for a guest with a current permit: sends it if it is migrating, or resumes it after an aborted migration.
pub(super) fn plan_outgoing(view: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest, actions: &mut Vec<Action>) {
    if suspension::suspend(view, vm, guest, actions) {
        return;
    }
    let (epoch, desired_at) = (guest.epoch, stored_vm.desired_at);
    let report = |guest_report| Action::Report { vm, epoch, news: guest_report };
    let active_migration = view
        .fold
        .state
        .moving(vm)
        .filter(|active_migration| active_migration.from == view.host && active_migration.epoch == epoch);
    if mutant::is_on(Mutant::GoOnWithoutAbort) {
        actions.extend(resume_after_abort(view, epoch, guest).map(|order| Action::Order {
            vm,
            epoch,
            order,
            desired_at,
        }));
    }
    let Some(active_migration) = active_migration else {
        actions.extend(resume_after_abort(view, epoch, guest).map(|order| Action::Order {
            vm,
            epoch,
            order,
            desired_at,
        }));
        return;
    };
    match guest.outgoing.as_ref().filter(|outgoing| outgoing.migration == active_migration.id) {
        None if awaits_disks(view, vm) => {}
        None => actions.push(Action::Send { vm, epoch, migration: active_migration.id, to: active_migration.to }),
        Some(OutgoingTransfer { failure: Some(error), .. }) => {
            actions.push(report(GuestReport::MigrationFailed(active_migration.id, error.clone())));
        }
        Some(OutgoingTransfer { progress: Some(progress), .. }) if active_migration.progress != Some(*progress) => {
            actions.push(report(GuestReport::MigrationProgress(active_migration.id, *progress)));
        }
        Some(_) => {}
    }
}

fn resume_after_abort(view: &PlanInput<'_>, epoch: Epoch, guest: &Guest) -> Option<VmmCommand> {
    let paused_for = guest.stands_for.filter(|migration| view.fold.head.seq >= Seq::from(*migration))?;
    view.allows(epoch).filter(|_| guest.may_repeat_order(view.now)).map(|_| VmmCommand::GoOn { migration: paused_for })
}
