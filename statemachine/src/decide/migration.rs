//! Live migration: transfers a permit from one host to another while the guest runs (`docs/protocol/migration.md`).
//!
//! ```text
//!            VmMigrate                    ReportMigrationLoaded (the target holds all state)
//! (none) ───────────────► moving ──────────────────────────────► committed ──► (none, once the guest is up)
//!                           │ cancel, failure, unreachable host, guest exit
//!                           └──────────► (none): the source resumes
//! ```
//!
//! The log records exactly one outcome, commit or abort, for each migration id. The source pauses the guest before the
//! target can hold all state, and resumes it only after applying the abort. The target runs it only after applying the
//! commit. So whichever messages are lost, the guest runs on one host, or on none until evidence releases the permit
//! (R1).

use super::context::wrong_state;
use super::storage::mirror;
use super::{Context, Decided, pinning, suspension, validate};
use crate::command::{Actor, ReportId};
use crate::event::{
    ClusterMigrationPolicyChanged, Event, MigrationAborted, MigrationCommitted, MigrationProgressed, MigrationStarted,
};
use crate::ids::{ClusterId, HostId, MigrationId, VmId};
use crate::migration_slots::MigrationSlots;
use crate::reasons;
use crate::rejection::Rejection;
use crate::scheduler;
use crate::state::{
    AbortReason, AdministrativeState, CpuModel, Desired, GuestStatus, Liveness, Migration, MigrationPolicy,
    MigrationProgress, State, Vm,
};
use crate::storage::passthrough::held_passthrough_disk;

pub(super) fn start(context: &Context<'_>, vm: VmId, pinned: Option<HostId>) -> Result<Decided, Rejection> {
    let known = context.vm(vm)?;
    if let Some(host) = pinned {
        context.host(host)?;
    }
    super::context::check_not_shutting_down(known)?;
    let Some(permit) = known.permit.filter(|_| known.desired == Desired::Running) else {
        let why = reasons::migration_vm_not_running(&known.name);
        return Err(wrong_state(known, why));
    };
    if known.granted_spec.as_ref().is_some_and(|spec| spec.cpu.model == CpuModel::HostNested) {
        return Err(wrong_state(known, reasons::MIGRATION_NESTED));
    }
    if let Some(disk) = held_passthrough_disk(known) {
        return Err(wrong_state(known, reasons::passthrough_blocks_migration(&disk)));
    }
    if let Some(device) = context.state.held_host_device(known) {
        return Err(wrong_state(known, reasons::host_device_blocks_migration(&device)));
    }
    match context.state.migrations.get(&vm) {
        // A repeated request for a migration that is already in progress.
        Some(moving) if moving.is_moving() && pinned.is_none_or(|host| host == moving.to) => {
            return Ok(Decided::nothing());
        }
        Some(_) => {
            let why = reasons::vm_already_migrating(&known.name);
            return Err(wrong_state(known, why));
        }
        None => suspension::check_not_suspending(context, vm, known)?,
    }
    super::storage::attach::check_idle(context.state, vm, known)?;
    super::storage::backup::live::check_restored(context.state, known)?;
    // A copy of a volume that is being merged into would have inconsistent metadata.
    if context.state.is_merging(vm) {
        return Err(wrong_state(known, reasons::MERGE_STILL_STOPPING));
    }
    super::context::check_no_disk_error(known)?;
    let observed = known.observed.map(|observed| observed.status);
    if !matches!(observed, Some(GuestStatus::Up | GuestStatus::PausedUser)) {
        return Err(wrong_state(known, reasons::MIGRATION_VM_NOT_UP));
    }
    let source = context.host(permit.host)?;
    if source.liveness != Liveness::Alive {
        return Err(wrong_state(known, reasons::vm_host_not_responding(&source.name)));
    }
    if let Actor::Duty(_) = context.request.actor {
        check_automatic_allowed(context.state, known)?;
    }
    MigrationSlots::of(context.state).take(permit.host)?;
    // Copying disks takes long and needs space, so only users start that.
    let is_automatic = matches!(context.request.actor, Actor::Duty(_));
    let mut events = Vec::new();
    let (to, to_boot, explanation) = match context.state.placement_with_mirror(vm, known).filter(|_| !is_automatic) {
        Some((without_disks, lacking)) => {
            mirror::check_only_own_disks(context.state, vm, known)?;
            let objections = [context.objections, &lacking].concat();
            let chosen = Context { objections: &objections, ..*context }.choose_host(&without_disks, pinned)?;
            events = mirror::order(context, vm, chosen.0)?;
            chosen
        }
        None => context.choose_host(known, pinned)?,
    };
    if is_automatic {
        check_reason(context.state, vm, known, permit.host, to)?;
    }
    events.push(MigrationStarted { vm, epoch: permit.epoch, from: permit.host, to, to_boot, explanation }.into());
    events.extend(pinning::book(context, vm, known, to)?);
    Ok(Decided::many(events))
}

/// Automatic migrations evacuate a host, fail guests back, fix affinity violations, or balance a cluster that has
/// balancing enabled. The requesting task may have seen an older state, in which the reason still applied.
fn check_reason(state: &State, id: VmId, vm: &Vm, from: HostId, to: HostId) -> Result<(), Rejection> {
    let Some(host) = state.hosts.get(&from) else { return Ok(()) };
    let is_evacuating = host.administrative == AdministrativeState::Maintenance || state.shutdowns.contains(&from);
    let fails_back = state.evacuees.get(&id).is_some_and(|evacuee| evacuee.is_called && evacuee.from == to);
    match is_evacuating
        || fails_back
        || scheduler::is_better(state, id, vm, from, to)
        || scheduler::is_misplaced(state, id, vm)
    {
        true => Ok(()),
        false => Err(wrong_state(vm, reasons::automatic_migration_unneeded(&host.name))),
    }
}

fn check_automatic_allowed(state: &State, vm: &Vm) -> Result<(), Rejection> {
    match state.migration_policy(vm).automatic {
        Some(true) => Ok(()),
        _ => Err(wrong_state(vm, reasons::automatic_migration_disabled(&vm.name))),
    }
}

pub(super) fn cancel(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let known = context.vm(vm)?;
    match abort(context.state, vm, AbortReason::Cancelled) {
        Some(aborted) => Ok(Decided::one(aborted)),
        None => Err(wrong_state(known, reasons::VM_NOT_MIGRATING)),
    }
}

/// The event that aborts an uncommitted migration, for a batch that makes the migration obsolete.
pub(super) fn abort(state: &State, vm: VmId, reason: AbortReason) -> Option<Event> {
    let moving = state.moving(vm)?;
    let Migration { id: migration, from, to, .. } = *moving;
    Some(MigrationAborted { vm, migration, from, to, reason, detail: String::new() }.into())
}

/// Aborts all migrations to a host that is unreachable, has rebooted or no longer accepts guests.
pub(super) fn abort_into(state: &State, host: HostId, reason: AbortReason) -> impl Iterator<Item = Event> {
    let into = state.all_moving().filter(move |(_, moving)| moving.to == host);
    into.filter_map(move |(vm, _)| abort(state, vm, reason))
}

pub(super) fn policy(context: &Context<'_>, cluster: ClusterId, policy: MigrationPolicy) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    validate::migration_policy(&policy)?;
    if context.state.migration_policies.get(&cluster).copied().unwrap_or_default() == policy {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(ClusterMigrationPolicyChanged { cluster, policy }))
}

fn find_migration<'a>(context: &Context<'a>, vm: VmId, migration: MigrationId) -> Result<&'a Migration, Rejection> {
    let known = context.vm(vm)?;
    let over = || Rejection::StaleMigration { name: known.name.clone(), migration };
    context.state.moving(vm).filter(|moving| moving.id == migration).ok_or_else(over)
}

/// The target has loaded the complete guest state, and holds the permit from this batch on.
pub(super) fn loaded(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
) -> Result<Decided, Rejection> {
    let target = context.reporter(report)?;
    let known = context.vm(vm)?;
    let moving = find_migration(context, vm, migration)?;
    let reject = |why: &str| Err(Rejection::HostState { name: target.name.clone(), why: why.to_owned() });
    if report.host != moving.to || report.boot != moving.to_boot {
        return reject(reasons::NOT_MIGRATION_TARGET);
    }
    if target.liveness != Liveness::Alive {
        return reject(reasons::MIGRATION_TARGET_SUSPECTED);
    }
    let Some(permit) = known.permit.filter(|permit| permit.epoch == moving.epoch) else {
        return Err(Rejection::StaleMigration { name: known.name.clone(), migration });
    };
    let (from, to, boot, release) = (moving.from, moving.to, moving.to_boot, permit.release);
    let mut events = mirror::switch(context, vm)?;
    events.push(MigrationCommitted { vm, migration, from, to, boot, release, counter: report.counter }.into());
    Ok(Decided::many(events))
}

/// The source or the target reports that the migration failed.
pub(super) fn failed(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
    detail: &str,
) -> Result<Decided, Rejection> {
    context.reporter(report)?;
    let moving = find_migration(context, vm, migration)?;
    if ![moving.from, moving.to].contains(&report.host) {
        return Err(Rejection::StaleReport);
    }
    validate::text("detail", detail, validate::DETAIL_MAX)?;
    let (from, to, reason, detail) = (moving.from, moving.to, AbortReason::Failed, detail.to_owned());
    Ok(Decided::one(MigrationAborted { vm, migration, from, to, reason, detail }))
}

pub(super) fn progressed(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
    progress: MigrationProgress,
) -> Result<Decided, Rejection> {
    context.reporter(report)?;
    let moving = find_migration(context, vm, migration)?;
    if report.host != moving.from {
        return Err(Rejection::StaleReport);
    }
    if progress.throttle_percent > 100 {
        return Err(validate::invalid("throttle", reasons::PERCENT_INVALID));
    }
    if moving.progress == Some(progress) {
        return Ok(Decided::nothing());
    }
    let (host, counter) = (report.host, report.counter);
    Ok(Decided::one(MigrationProgressed { vm, migration, host, counter, progress }))
}
