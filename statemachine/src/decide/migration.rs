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

pub(super) fn start(context: &Context<'_>, vm: VmId, requested_host: Option<HostId>) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    if let Some(host) = requested_host {
        context.host(host)?;
    }
    super::context::check_not_shutting_down(stored_vm)?;
    let Some(permit) = stored_vm.permit.filter(|_| stored_vm.desired == Desired::Running) else {
        let why = reasons::migration_vm_not_running(&stored_vm.name);
        return Err(wrong_state(stored_vm, why));
    };
    if stored_vm.granted_spec.as_ref().is_some_and(|spec| spec.cpu.model == CpuModel::HostNested) {
        return Err(wrong_state(stored_vm, reasons::MIGRATION_NESTED));
    }
    if let Some(disk) = held_passthrough_disk(stored_vm) {
        return Err(wrong_state(stored_vm, reasons::passthrough_blocks_migration(&disk)));
    }
    if let Some(device) = context.state.held_host_device(stored_vm) {
        return Err(wrong_state(stored_vm, reasons::host_device_blocks_migration(&device)));
    }
    match context.state.migrations.get(&vm) {
        // A repeated request for a migration that is already in progress.
        Some(migration) if migration.is_in_progress() && requested_host.is_none_or(|host| host == migration.to) => {
            return Ok(Decided::nothing());
        }
        Some(_) => {
            let why = reasons::vm_already_migrating(&stored_vm.name);
            return Err(wrong_state(stored_vm, why));
        }
        None => suspension::check_not_suspending(context, vm, stored_vm)?,
    }
    super::storage::attach::check_idle(context.state, vm, stored_vm)?;
    super::storage::backup::live::check_restored(context.state, stored_vm)?;
    // A copy of a volume that is being merged into would have inconsistent metadata.
    if context.state.is_merging(vm) {
        return Err(wrong_state(stored_vm, reasons::MERGE_STILL_STOPPING));
    }
    super::context::check_no_disk_error(stored_vm)?;
    let observed = stored_vm.observed.map(|observed| observed.status);
    if !matches!(observed, Some(GuestStatus::Up | GuestStatus::PausedUser)) {
        return Err(wrong_state(stored_vm, reasons::MIGRATION_VM_NOT_UP));
    }
    let source = context.host(permit.host)?;
    if source.liveness != Liveness::Alive {
        return Err(wrong_state(stored_vm, reasons::vm_host_not_responding(&source.name)));
    }
    if let Actor::LeaderTask(_) = context.request.actor {
        check_automatic_allowed(context.state, stored_vm)?;
    }
    MigrationSlots::from_state(context.state).try_acquire(permit.host)?;
    // Copying disks takes long and needs space, so only users start that.
    let is_automatic = matches!(context.request.actor, Actor::LeaderTask(_));
    let mut events = Vec::new();
    let (to, to_boot, explanation) = match context.state.placement_with_mirror(vm, stored_vm).filter(|_| !is_automatic)
    {
        Some((vm_without_disks, storage_failures)) => {
            mirror::check_only_own_disks(context.state, vm, stored_vm)?;
            let all_failures = [context.preflight_failures, &storage_failures].concat();
            let placement = Context { preflight_failures: &all_failures, ..*context }
                .choose_host(&vm_without_disks, requested_host)?;
            events = mirror::submit_job(context, vm, placement.0)?;
            placement
        }
        None => context.choose_host(stored_vm, requested_host)?,
    };
    if is_automatic {
        check_automatic_needed(context.state, vm, stored_vm, permit.host, to)?;
    }
    events.push(MigrationStarted { vm, epoch: permit.epoch, from: permit.host, to, to_boot, explanation }.into());
    events.extend(pinning::reserve_pinning(context, vm, stored_vm, to)?);
    Ok(Decided::many(events))
}

/// Automatic migrations evacuate a host, fail guests back, fix affinity violations, or balance a cluster that has
/// balancing enabled. The requesting task may have seen an older state, in which the reason still applied.
fn check_automatic_needed(state: &State, id: VmId, vm: &Vm, from: HostId, to: HostId) -> Result<(), Rejection> {
    let Some(host) = state.hosts.get(&from) else { return Ok(()) };
    let is_evacuating = host.administrative == AdministrativeState::Maintenance || state.host_shutdowns.contains(&from);
    let fails_back = state.evacuees.get(&id).is_some_and(|evacuee| evacuee.is_failback_requested && evacuee.from == to);
    match is_evacuating
        || fails_back
        || scheduler::improves_balance(state, id, vm, from, to)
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
    let stored_vm = context.vm(vm)?;
    match abort(context.state, vm, AbortReason::Cancelled) {
        Some(aborted) => Ok(Decided::one(aborted)),
        None => Err(wrong_state(stored_vm, reasons::VM_NOT_MIGRATING)),
    }
}

/// The event that aborts an uncommitted migration, for a batch that makes the migration obsolete.
pub(super) fn abort(state: &State, vm: VmId, reason: AbortReason) -> Option<Event> {
    let active_migration = state.active_migration(vm)?;
    let Migration { id: migration, from, to, .. } = *active_migration;
    Some(MigrationAborted { vm, migration, from, to, reason, detail: String::new() }.into())
}

/// Aborts all migrations to a host that is unreachable, has rebooted or no longer accepts guests.
pub(super) fn abort_incoming(state: &State, host: HostId, reason: AbortReason) -> impl Iterator<Item = Event> {
    let incoming = state.active_migrations().filter(move |(_, migration)| migration.to == host);
    incoming.filter_map(move |(vm, _)| abort(state, vm, reason))
}

pub(super) fn set_policy(
    context: &Context<'_>,
    cluster: ClusterId,
    policy: MigrationPolicy,
) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    validate::migration_policy(&policy)?;
    if context.state.migration_policies.get(&cluster).copied().unwrap_or_default() == policy {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(ClusterMigrationPolicyChanged { cluster, policy }))
}

fn find_migration<'a>(context: &Context<'a>, vm: VmId, migration: MigrationId) -> Result<&'a Migration, Rejection> {
    let stored_vm = context.vm(vm)?;
    let stale_error = || Rejection::StaleMigration { name: stored_vm.name.clone(), migration };
    context
        .state
        .active_migration(vm)
        .filter(|active_migration| active_migration.id == migration)
        .ok_or_else(stale_error)
}

/// The target has loaded the complete guest state, and holds the permit from this batch on.
pub(super) fn report_loaded(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
) -> Result<Decided, Rejection> {
    let target = context.reporting_host(report)?;
    let stored_vm = context.vm(vm)?;
    let active_migration = find_migration(context, vm, migration)?;
    let reject = |why: &str| Err(Rejection::HostState { name: target.name.clone(), why: why.to_owned() });
    if report.host != active_migration.to || report.boot != active_migration.to_boot {
        return reject(reasons::NOT_MIGRATION_TARGET);
    }
    if target.liveness != Liveness::Alive {
        return reject(reasons::MIGRATION_TARGET_SUSPECTED);
    }
    let Some(permit) = stored_vm.permit.filter(|permit| permit.epoch == active_migration.epoch) else {
        return Err(Rejection::StaleMigration { name: stored_vm.name.clone(), migration });
    };
    let (from, to, boot, release) =
        (active_migration.from, active_migration.to, active_migration.to_boot, permit.release);
    let mut events = mirror::switch_to_copies(context, vm)?;
    events.push(MigrationCommitted { vm, migration, from, to, boot, release, counter: report.counter }.into());
    Ok(Decided::many(events))
}

/// The source or the target reports that the migration failed.
pub(super) fn report_failed(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
    detail: &str,
) -> Result<Decided, Rejection> {
    context.reporting_host(report)?;
    let active_migration = find_migration(context, vm, migration)?;
    if ![active_migration.from, active_migration.to].contains(&report.host) {
        return Err(Rejection::StaleReport);
    }
    validate::text("detail", detail, validate::DETAIL_MAX)?;
    let (from, to, reason, detail) =
        (active_migration.from, active_migration.to, AbortReason::Failed, detail.to_owned());
    Ok(Decided::one(MigrationAborted { vm, migration, from, to, reason, detail }))
}

pub(super) fn report_progress(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
    progress: MigrationProgress,
) -> Result<Decided, Rejection> {
    context.reporting_host(report)?;
    let active_migration = find_migration(context, vm, migration)?;
    if report.host != active_migration.from {
        return Err(Rejection::StaleReport);
    }
    if progress.throttle_percent > 100 {
        return Err(validate::invalid("throttle", reasons::PERCENT_INVALID));
    }
    if active_migration.progress == Some(progress) {
        return Ok(Decided::nothing());
    }
    let (host, counter) = (report.host, report.counter);
    Ok(Decided::one(MigrationProgressed { vm, migration, host, counter, progress }))
}
