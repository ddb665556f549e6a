//! Live migration: a permit goes from one host to another while the guest runs (`docs/protocol/migration.md`).
//!
//! ```text
//!            VmMigrate                    ReportMigrationLoaded (the target holds all state)
//! (none) ───────────────► moving ──────────────────────────────► committed ──► (none, when it is up there)
//!                           │ cancel, failure, a host lost, the guest's end
//!                           └──────────► (none): the source goes on
//! ```
//!
//! The log says which of the two it was, once for each id. The source stands still before the target can hold all state, and goes on
//! only when it has applied the abort; the target runs only when it has applied the commit. So whatever is lost on the way, there
//! is one runner, or none until evidence releases the permit (R1).

use super::context::wrong_state;
use super::storage::mirror;
use super::{Context, Decided, form, suspension};
use crate::command::{Actor, ReportId};
use crate::event::{
    ClusterMigrationPolicyChanged, Event, MigrationAborted, MigrationCommitted, MigrationProgressed, MigrationStarted,
};
use crate::ids::{ClusterId, HostId, MigrationId, VmId};
use crate::rejection::Rejection;
use crate::scheduler;
use crate::state::{
    AbortReason, Administrative, CpuModel, Desired, GuestStatus, Liveness, Migration, MigrationPolicy,
    MigrationProgress, State, Vm,
};

pub(super) fn start(context: &Context<'_>, vm: VmId, pinned: Option<HostId>) -> Result<Decided, Rejection> {
    let known = context.vm(vm)?;
    if let Some(host) = pinned {
        context.host(host)?;
    }
    let Some(permit) = known.permit.filter(|_| known.desired == Desired::Running) else {
        let why = format!("only a running VM can be moved; `quorate vm start {}` chooses a host", known.name);
        return Err(wrong_state(known, why));
    };
    if known.granted_spec.as_ref().is_some_and(|spec| spec.cpu.model == CpuModel::HostNested) {
        return Err(wrong_state(
            known,
            "it has nested virtualization (CPU model host-nested), which cannot be moved; shut it down and start it elsewhere",
        ));
    }
    match context.state.migrations.get(&vm) {
        // Asked again for the same, it is under way already.
        Some(moving) if moving.is_moving() && pinned.is_none_or(|host| host == moving.to) => {
            return Ok(Decided::nothing());
        }
        Some(_) => {
            let why = format!("it is on its way already; wait, or `quorate vm cancel-migration {}`", known.name);
            return Err(wrong_state(known, why));
        }
        None => suspension::check_awake(context, vm, known)?,
    }
    super::storage::attach::check_idle(context.state, vm, known)?;
    let observed = known.observed.map(|observed| observed.status);
    if !matches!(observed, Some(GuestStatus::Up | GuestStatus::PausedUser)) {
        return Err(wrong_state(
            known,
            "it is neither up nor paused by its user; a guest that an error holds stays where it is",
        ));
    }
    let source = context.host(permit.host)?;
    if source.liveness != Liveness::Alive {
        return Err(wrong_state(known, format!("its host {} does not answer", source.name)));
    }
    if let Actor::Duty(_) = context.request.actor {
        check_duty(context.state, known)?;
    }
    check_limits(context.state, permit.host, &source.name)?;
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
    Ok(Decided::many(events))
}

/// By itself the cluster moves guests off hosts that are being emptied and back when they are called, those against whose place an affinity group
/// is, and to even out a cluster that wants it. Who asks may not have heard yet that the reason is gone.
fn check_reason(state: &State, id: VmId, vm: &Vm, from: HostId, to: HostId) -> Result<(), Rejection> {
    let Some(host) = state.hosts.get(&from) else { return Ok(()) };
    let is_emptied = host.administrative == Administrative::Maintenance || state.shutdowns.contains(&from);
    let comes_back = state.evacuees.get(&id).is_some_and(|evacuee| evacuee.is_called && evacuee.from == to);
    match is_emptied
        || comes_back
        || scheduler::is_better(state, id, vm, from, to)
        || scheduler::is_misplaced(state, id, vm)
    {
        true => Ok(()),
        false => Err(wrong_state(vm, format!("it is on {}, which keeps its guests", host.name))),
    }
}

fn check_duty(state: &State, vm: &Vm) -> Result<(), Rejection> {
    match state.migration_policy(vm).automatic {
        Some(true) => Ok(()),
        _ => Err(wrong_state(vm, format!("it is not moved by itself; `quorate vm migrate {}` moves it", vm.name))),
    }
}

/// How many may be under way at once. Those into one host are the scheduler's to count.
fn check_limits(state: &State, from: HostId, name: &str) -> Result<(), Rejection> {
    let out = state.all_moving().filter(|(_, other)| other.from == from).count();
    if out >= Migration::MAX_OUT_OF_HOST {
        return Err(Rejection::MigrationLimit { place: format!("host {name}"), limit: Migration::MAX_OUT_OF_HOST });
    }
    let Some(host) = state.hosts.get(&from) else { return Ok(()) };
    let near = |other: &Migration| state.hosts.get(&other.from).is_some_and(|it| it.cluster == host.cluster);
    if state.all_moving().filter(|(_, other)| near(other)).count() >= Migration::MAX_IN_CLUSTER {
        let cluster = state.clusters.get(&host.cluster).map(|cluster| cluster.name.clone()).unwrap_or_default();
        return Err(Rejection::MigrationLimit {
            place: format!("cluster {cluster}"),
            limit: Migration::MAX_IN_CLUSTER,
        });
    }
    Ok(())
}

pub(super) fn cancel(context: &Context<'_>, vm: VmId) -> Result<Decided, Rejection> {
    let known = context.vm(vm)?;
    match abort(context.state, vm, AbortReason::Cancelled) {
        Some(aborted) => Ok(Decided::one(aborted)),
        None => Err(wrong_state(known, "it is not on its way, or has arrived already")),
    }
}

/// The end of a migration that is not committed, as part of a batch that makes it pointless.
pub(super) fn abort(state: &State, vm: VmId, reason: AbortReason) -> Option<Event> {
    let moving = state.moving(vm)?;
    let Migration { id: migration, from, to, .. } = *moving;
    Some(MigrationAborted { vm, migration, from, to, reason, detail: String::new() }.into())
}

/// The ends of all migrations into a host that is not there any more as it was, or takes no guest any more.
pub(super) fn abort_into(state: &State, host: HostId, reason: AbortReason) -> impl Iterator<Item = Event> {
    let into = state.all_moving().filter(move |(_, moving)| moving.to == host);
    into.filter_map(move |(vm, _)| abort(state, vm, reason))
}

pub(super) fn policy(context: &Context<'_>, cluster: ClusterId, policy: MigrationPolicy) -> Result<Decided, Rejection> {
    context.cluster(cluster)?;
    form::migration_policy(&policy)?;
    if context.state.migration_policies.get(&cluster).copied().unwrap_or_default() == policy {
        return Ok(Decided::nothing());
    }
    Ok(Decided::one(ClusterMigrationPolicyChanged { cluster, policy }))
}

fn find_moving<'a>(context: &Context<'a>, vm: VmId, migration: MigrationId) -> Result<&'a Migration, Rejection> {
    let known = context.vm(vm)?;
    let over = || Rejection::StaleMigration { name: known.name.clone(), migration };
    context.state.moving(vm).filter(|moving| moving.id == migration).ok_or_else(over)
}

/// The target holds everything: the permit is its own from this batch on.
pub(super) fn loaded(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
) -> Result<Decided, Rejection> {
    let target = context.reporter(report)?;
    let known = context.vm(vm)?;
    let moving = find_moving(context, vm, migration)?;
    let refused = |why: &str| Err(Rejection::HostState { name: target.name.clone(), why: why.to_owned() });
    if report.host != moving.to || report.boot != moving.to_boot {
        return refused("it is not the target of this migration");
    }
    if target.liveness != Liveness::Alive {
        return refused("it is suspected; a guest cannot go to a host that may be lost");
    }
    let Some(permit) = known.permit.filter(|permit| permit.epoch == moving.epoch) else {
        return Err(Rejection::StaleMigration { name: known.name.clone(), migration });
    };
    let (from, to, boot, release) = (moving.from, moving.to, moving.to_boot, permit.release);
    let mut events = mirror::switch(context, vm)?;
    events.push(MigrationCommitted { vm, migration, from, to, boot, release, counter: report.counter }.into());
    Ok(Decided::many(events))
}

/// Either host says that it cannot be done.
pub(super) fn failed(
    context: &Context<'_>,
    report: &ReportId,
    vm: VmId,
    migration: MigrationId,
    detail: &str,
) -> Result<Decided, Rejection> {
    context.reporter(report)?;
    let moving = find_moving(context, vm, migration)?;
    if ![moving.from, moving.to].contains(&report.host) {
        return Err(Rejection::StaleReport);
    }
    form::text("detail", detail, form::DETAIL_MAX)?;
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
    let moving = find_moving(context, vm, migration)?;
    if report.host != moving.from {
        return Err(Rejection::StaleReport);
    }
    if progress.throttle_percent > 100 {
        return Err(form::invalid("throttle", "it is a share of 100"));
    }
    if moving.progress == Some(progress) {
        return Ok(Decided::nothing());
    }
    let (host, counter) = (report.host, report.counter);
    Ok(Decided::one(MigrationProgressed { vm, migration, host, counter, progress }))
}
