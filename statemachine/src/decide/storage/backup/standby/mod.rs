//! Which VMs are replicated, and what users may not do to a standby VM. [`failover`] changes roles, and [`update`]
//! applies backups.

mod failover;
pub(in crate::decide::storage) mod update;

use std::collections::BTreeSet;

use super::repository;
use crate::backup::{Claim, ClaimCheck, ObservedClaims, Replica, ReplicaRole, StandbyChange};
use crate::command::{Actor, BackupCommand, Command, StandbyCommand};
use crate::decide::context::wrong_state;
use crate::decide::storage::draft::Draft;
use crate::decide::storage::{RuleResult, attach, domain};
use crate::decide::table::command_table;
use crate::decide::{Context, Decided, validate, vm};
use crate::event::{ClaimsChecked, Event, ReplicaChanged, ReplicaRemoved};
use crate::ids::{BootId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Desired, State, StopMode};
use crate::storage::{Job, JobKind};

const MIN_RPO_MINUTES: u32 = 5;

const NETWORKS_MAX: usize = 64;

command_table! {
    pub(super) fn dispatch(draft: &mut Draft<'_>, &StandbyCommand) -> RuleResult;

    Enable { vms, change }: level 12, role Admin
        => vms.iter().try_for_each(|(vm, claim)| enable(draft, *vm, claim, change));
    Add { vms, change }: level 12, role Admin
        => vms.iter().try_for_each(|(vm, (name, claim))| add(draft, *vm, name, claim, change));
    Disable { vms }: level 12, role Admin => vms.iter().try_for_each(|vm| disable(draft, *vm));
    Failover { vms, source_is_off: false }: level 12, role Admin
        => vms.iter().try_for_each(|vm| failover::request(draft, *vm));
    Failover { vms, source_is_off: true }: level 12, role Admin
        => vms.iter().try_for_each(|vm| failover::force(draft, *vm));
    Cancel { vms }: level 12, role Admin => vms.iter().try_for_each(|vm| failover::cancel(draft, *vm));
    Unblock: level 12, role Admin => unblock_all(draft);
    Observe { vm, claims }: level 12, role Leader => failover::apply_observed_claims(draft, *vm, claims);
    Checked { repository, boots, error }: level 12, role Leader => record_check(draft, repository, boots, error);
    Update { vm, name, point, saved }: level 12 max(saved.feature_level()), role Leader
        => update::start_replica_update(draft, *vm, name, point, saved);
    UpdateFailed { vm, why }: level 12, role Leader => record_update_failure(draft, *vm, why);
    Advance { vm }: level 12, role Leader => failover::advance(draft, *vm);
}

fn unblock_all(draft: &mut Draft<'_>) -> RuleResult {
    draft.base.state.replicas.values().for_each(|it| mark_claims_checked(draft, &it.settings.repository));
    Ok(())
}

fn record_check(
    draft: &mut Draft<'_>,
    repository: &str,
    boots: &Option<BTreeSet<BootId>>,
    error: &Option<String>,
) -> RuleResult {
    repository::find_repository(draft, repository)?;
    error.iter().try_for_each(|why| validate::text("failure", why, validate::DETAIL_MAX))?;
    let current_boots = draft.state.host_boot_ids();
    update_claim_check(draft, repository, |check| {
        check.boots.extend(boots.iter().flatten());
        check.boots.retain(|boot| current_boots.contains(boot));
        check.error.clone_from(error);
    });
    Ok(())
}

fn record_update_failure(draft: &mut Draft<'_>, vm: VmId, why: &str) -> RuleResult {
    validate::text("failure", why, validate::DETAIL_MAX)?;
    let replica = find_replica(draft, vm)?;
    if replica.is_standby_side() {
        save_replica(draft, vm, Replica { error: Some(why.to_owned()), ..replica });
    }
    Ok(())
}

fn vm_state_error(state: &State, vm: VmId, why: impl Into<String>) -> Rejection {
    let name = state.vms.get(&vm).map(|it| &it.name).or(state.replicas.get(&vm).map(|it| &it.name));
    Rejection::VmState { name: name.map_or_else(|| vm.to_string(), String::clone), why: why.into() }
}

fn find_replica(draft: &Draft<'_>, vm: VmId) -> RuleResult<Replica> {
    let missing = || vm_state_error(&draft.state, vm, reasons::VM_NOT_REPLICATED);
    draft.state.replicas.get(&vm).cloned().ok_or_else(missing)
}

fn save_replica(draft: &mut Draft<'_>, vm: VmId, replica: Replica) {
    if draft.state.replicas.get(&vm) != Some(&replica) {
        draft.emit(ReplicaChanged { vm, replica: Box::new(replica) });
    }
}

fn update_claim_check(draft: &mut Draft<'_>, repository: &str, change: impl FnOnce(&mut ClaimCheck)) {
    let mut check = draft.state.claim_checks.get(repository).cloned().unwrap_or_default();
    change(&mut check);
    if draft.state.claim_checks.get(repository) != Some(&check) {
        draft.emit(ClaimsChecked { repository: repository.to_owned(), check });
    }
}

fn mark_claims_checked(draft: &mut Draft<'_>, repository: &str) {
    let boots = draft.state.host_boot_ids();
    update_claim_check(draft, repository, |check| check.boots = boots);
}

/// Lets hosts start a VM whose claim has just been decided, unless that would release other VMs too.
fn unblock_without_primaries(draft: &mut Draft<'_>, repository: &str) {
    if draft.state.replicas_in(repository).all(|(_, it)| it.is_standby_side()) {
        mark_claims_checked(draft, repository);
    }
}

/// Returns true if the VM was replicated already, and has only got new settings.
fn update_if_replicated(draft: &mut Draft<'_>, vm: VmId, change: &StandbyChange) -> RuleResult<bool> {
    let settings = change.applied_to(draft.state.replicas.get(&vm).map(|it| &it.settings));
    repository::find_repository(draft, &settings.repository)?;
    change.cluster.iter().try_for_each(|id| draft.context().cluster(*id).map(drop))?;
    change.domain.iter().try_for_each(|id| draft.domain(*id).map(drop))?;
    if settings.rpo_minutes < MIN_RPO_MINUTES {
        return Err(validate::invalid("RPO", reasons::RPO_BELOW_MINIMUM));
    }
    if settings.networks.len() > NETWORKS_MAX {
        return Err(validate::invalid("networks", reasons::too_many_network_mappings(&NETWORKS_MAX)));
    }
    for (old, new) in change.networks.iter().filter(|(old, new)| old != new) {
        [old, new].into_iter().try_for_each(|name| validate::text("network", name, validate::NOTE_MAX))?;
        if !draft.state.networks.contains(new) && !draft.state.physical_networks.contains(new) {
            return Err(validate::invalid("network", reasons::mapped_network_missing(&new)));
        }
    }
    match draft.state.replicas.get(&vm).cloned() {
        Some(stored_replica) if stored_replica.settings.repository != settings.repository => {
            let why = reasons::standby_other_repository(&stored_replica.settings.repository);
            Err(vm_state_error(&draft.state, vm, why))
        }
        Some(stored_replica) => {
            save_replica(draft, vm, Replica { settings, error: None, ..stored_replica });
            Ok(true)
        }
        None if draft.state.replicas.len() >= Replica::MAX => {
            Err(validate::invalid("VMs", reasons::too_many_replicas(&Replica::MAX)))
        }
        None => Ok(false),
    }
}

fn new_replica(name: String, change: &StandbyChange, role: ReplicaRole, claim: Claim) -> Replica {
    let is_claim_published = role == ReplicaRole::Standby;
    Replica {
        name,
        settings: change.applied_to(None),
        role,
        claim,
        is_claim_published,
        has_replication_ended: false,
        was_log_recovered: false,
        applied: None,
        update: None,
        error: None,
    }
}

fn enable(draft: &mut Draft<'_>, vm: VmId, claims: &ObservedClaims, change: &StandbyChange) -> RuleResult {
    let (stored_vm, site, highest_claim) = (draft.vm(vm)?, draft.state.site_id(), claims.highest.as_ref());
    check_primary(&draft.state, vm)?;
    if update_if_replicated(draft, vm, change)? {
        return Ok(());
    }
    let why = match (draft.state.replication_blocker(vm), highest_claim) {
        (Some(why), _) => why,
        (_, Some(claim)) if claim.site != site && !claims.has_ended => {
            reasons::claimed_by_other_site(&claim.site, &stored_vm.name)
        }
        _ => {
            // A new number, so that no request from before a `standby disable` applies.
            let claim =
                Claim { number: highest_claim.map_or(0, |it| it.number).saturating_add(1), site, handover: None };
            unblock_without_primaries(draft, &change.repository);
            save_replica(draft, vm, new_replica(stored_vm.name, change, ReplicaRole::Primary, claim));
            return Ok(());
        }
    };
    Err(wrong_state(&stored_vm, why))
}

fn add(draft: &mut Draft<'_>, id: VmId, name: &str, claim: &Claim, change: &StandbyChange) -> RuleResult {
    let name = validate::vm_name(draft.base, name)?;
    if update_if_replicated(draft, id, change)? {
        return Ok(());
    }
    let vm_error = |why: &str| Err(Rejection::VmState { name: name.clone(), why: why.to_owned() });
    if claim.site == draft.state.site_id() {
        return vm_error(reasons::STANDBY_ON_OWN_SITE);
    }
    match draft.vm(id) {
        Ok(stored_vm) => {
            attach::check_vm_down(&draft.state, id, &stored_vm)?;
            draft.apply_rule(|context| vm::stop(context, id, StopMode::PowerOff))?;
        }
        Err(_) if draft.state.vm_by_name(&name).is_some() => {
            return vm_error(reasons::STANDBY_NAME_TAKEN);
        }
        Err(_) => {}
    }
    // The leader, which orders the copy, could not choose a local domain of the host that has got this request.
    let change = StandbyChange {
        domain: Some(domain::choose_for_cluster(draft, change.domain, change.cluster)?),
        ..change.clone()
    };
    save_replica(draft, id, new_replica(name, &change, ReplicaRole::Standby, claim.clone()));
    Ok(())
}

fn disable(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    let replica = find_replica(draft, vm)?;
    if replica.role == ReplicaRole::Standby && draft.state.vms.contains(&vm) {
        let why = reasons::STANDBY_NEEDS_DELETE;
        return Err(vm_state_error(&draft.state, vm, why));
    }
    check_no_failover(&draft.state, vm)?;
    draft.emit(ReplicaRemoved { vm });
    Ok(())
}

fn check_no_failover(state: &State, vm: VmId) -> RuleResult {
    match state.replicas.get(&vm).map(|it| it.role) {
        Some(ReplicaRole::HandingOver { .. } | ReplicaRole::TakingOver) => {
            Err(vm_state_error(state, vm, reasons::FAILOVER_IN_PROGRESS))
        }
        _ => Ok(()),
    }
}

pub(in crate::decide) fn check_primary(state: &State, vm: VmId) -> RuleResult {
    check_no_failover(state, vm)?;
    let why = reasons::VM_IS_STANDBY;
    if state.may_run_here(vm) { Ok(()) } else { Err(vm_state_error(state, vm, why)) }
}

/// Ends the planned failover, if any, that waits for this VM's guest to shut down.
pub(in crate::decide) fn decline_handover(context: &Context<'_>, vm: VmId, why: &str) -> RuleResult<Decided> {
    match context.state.replicas.get(&vm).filter(|it| matches!(it.role, ReplicaRole::HandingOver { .. })) {
        Some(replica) => Draft::decide(context, |draft| {
            failover::abort_handover(draft, vm, replica.clone(), false, Some(why.to_owned()))
        }),
        None => Ok(Decided::nothing()),
    }
}

fn changes_content(job: &Job) -> bool {
    matches!(job.kind, JobKind::Restore | JobKind::LiveRestore | JobKind::Resize | JobKind::Overwrite)
        && !job.is_fetching()
}

/// Runs after every rule, because an update is correct only if the disks still equal the previous one.
pub(in crate::decide) fn check_events(context: &Context<'_>, events: &[Event]) -> RuleResult {
    let (state, request) = (context.state, context.request);
    let is_standby_command =
        matches!(&request.command, Command::Backup(it) if matches!(**it, BackupCommand::Standby(_)));
    if state.replicas.is_empty() || is_standby_command || matches!(request.actor, Actor::Host(_) | Actor::LeaderTask(_))
    {
        return Ok(());
    }
    // No other site updates a standby whose claim this one holds, so a user may restore the disks that it has lost.
    let check_change = |vm: VmId| match state.replicas.get(&vm) {
        Some(it) if it.role == ReplicaRole::Standby && it.claim.site == state.site_id() && it.applied.is_none() => {
            Ok(())
        }
        _ => check_primary(state, vm),
    };
    events.iter().try_for_each(|event| match event {
        Event::VmSpecChanged(e) => check_change(e.vm),
        Event::VmDesiredChanged(e) if e.desired == Desired::Running => check_primary(state, e.vm),
        Event::JobOrdered(e) if changes_content(&e.definition) => {
            e.definition.vm.into_iter().try_for_each(check_change)
        }
        Event::VmDeleted(e) => check_no_failover(state, e.vm),
        _ => Ok(()),
    })
}
