//! The changes of a replica's role. A site enters each claim in its log before it writes that claim to the repository,
//! so it has given up a VM before any other site can read that it has.

use super::{find_replica, save_replica, unblock_without_primaries, vm_state_error};
use crate::backup::{
    BackupOutcome, Claim, FailoverKind, FailoverPoint, Handover, ObservedClaims, RecoveryPoint, Replica, ReplicaRole,
};
use crate::decide::storage::backup::task;
use crate::decide::storage::draft::Draft;
use crate::decide::storage::{RuleResult, generation, job};
use crate::decide::vm;
use crate::event::{FailoverPointRecorded, VmDesiredChanged, VmFailedOver, VmRebootRequested, VmRunStrategyChanged};
use crate::ids::{Seq, SiteId, VmId};
use crate::reasons;
use crate::state::{Desired, RunStrategy, StopMode};

const FORCED_CLAIM_INCREMENT: u64 = 2;

/// Compares the code, because the stored text may have an earlier wording.
fn is_declined(why: &str) -> bool {
    reasons::params(why).get("why.code").is_some_and(|code| code == "handover-declined")
}

pub(super) fn request(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    let (replica, local_site) = (find_replica(draft, vm)?, draft.state.site_id());
    let why = match replica.role {
        ReplicaRole::Primary => return Ok(()),
        ReplicaRole::HandingOver { .. } => Some(reasons::HANDOVER_IN_PROGRESS),
        _ if draft.state.is_paused_after_restore() => Some(reasons::SITE_ON_HOLD),
        ReplicaRole::TakingOver => None,
        _ if replica.has_unused_handover(local_site) => None,
        _ if replica.claim.site == local_site || replica.has_replication_ended => Some(reasons::NO_HANDOVER_SITE),
        _ if !draft.state.has_complete_copy_of(vm) => Some(reasons::STANDBY_COPY_INCOMPLETE),
        _ => replica.error.as_ref().filter(|why| !is_declined(why)).and(Some(reasons::FAILOVER_AFTER_FAILED_UPDATE)),
    };
    why.map_or(Ok(()), |why| Err(vm_state_error(&draft.state, vm, why)))?;
    save_replica(draft, vm, Replica { role: ReplicaRole::TakingOver, error: None, ..replica });
    Ok(())
}

/// Needs no repository, because that may have been lost with the other site.
pub(super) fn force(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    let mut replica = find_replica(draft, vm)?;
    if !replica.is_standby_side() {
        return cancel(draft, vm);
    }
    // The other site has finished its part, so the planned failover completes without loss.
    if replica.handover_to(draft.state.site_id()).is_some() && replica.error.is_none() {
        return Ok(());
    }
    if let Some(update) = replica.update.take() {
        job::end(draft, update.job, Some(reasons::CANCELED_BY_FAILOVER.to_owned()));
    }
    if !draft.state.has_complete_copy_of(vm) {
        return Err(vm_state_error(&draft.state, vm, reasons::STANDBY_COPY_INCOMPLETE));
    }
    // The time makes the latest decision win over claims that this site could not read.
    let number = replica.claim.number.saturating_add(FORCED_CLAIM_INCREMENT).max(draft.base.clock_ms());
    let claim = Claim { number, site: draft.state.site_id(), handover: None };
    let was_running = replica.applied.as_ref().is_some_and(|it| it.was_running);
    generation::renew(draft, vm);
    unblock_without_primaries(draft, &replica.settings.repository);
    record_failover(draft, vm, &replica, FailoverKind::Unplanned);
    if let Some(applied) = &replica.applied {
        let (backup, backup_claim_number) = (applied.backup.clone(), applied.claim_number);
        let point = FailoverPoint { vm, claim_number: number, site: claim.site, backup, backup_claim_number };
        draft.emit(FailoverPointRecorded { vm, repository: replica.settings.repository.clone(), point });
    }
    become_primary(draft, vm, Replica { claim, is_claim_published: false, error: None, ..replica }, was_running)
}

pub(super) fn cancel(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    let replica = find_replica(draft, vm)?;
    match replica.role {
        ReplicaRole::HandingOver { was_running, .. } => return abort_handover(draft, vm, replica, was_running, None),
        ReplicaRole::TakingOver => save_replica(draft, vm, Replica { role: ReplicaRole::Standby, ..replica }),
        ReplicaRole::Primary | ReplicaRole::Standby => {}
    }
    Ok(())
}

/// Keeps the VM under a new claim, which ends all requests for the old one.
pub(super) fn abort_handover(
    draft: &mut Draft<'_>,
    vm: VmId,
    replica: Replica,
    should_start: bool,
    why: Option<String>,
) -> RuleResult {
    let claim = Claim { number: replica.claim.number.saturating_add(1), site: draft.state.site_id(), handover: None };
    let error = why.map(|why| reasons::handover_failed(&why));
    become_primary(draft, vm, Replica { claim, is_claim_published: false, error, ..replica }, should_start)
}

/// The leader then places the VMs in the order of their priority.
fn become_primary(draft: &mut Draft<'_>, vm: VmId, replica: Replica, should_start: bool) -> RuleResult {
    save_replica(
        draft,
        vm,
        Replica {
            role: ReplicaRole::Primary,
            applied: None,
            has_replication_ended: false,
            was_log_recovered: false,
            ..replica
        },
    );
    if should_start {
        if draft.vm(vm)?.run_strategy == RunStrategy::Halted {
            draft.emit(VmRunStrategyChanged { vm, run_strategy: RunStrategy::Always });
        }
        match draft.vm(vm)?.permit {
            // A guest cannot be kept from completing its shutdown.
            Some(_) => draft.emit(VmRebootRequested { vm }),
            None => draft.emit(VmDesiredChanged { vm, desired: Desired::Running }),
        }
    }
    Ok(())
}

fn record_failover(draft: &mut Draft<'_>, vm: VmId, replica: &Replica, kind: FailoverKind) {
    let (repository, point) = (replica.settings.repository.clone(), replica.applied.clone());
    draft.emit(VmFailedOver { vm, repository, kind, point });
}

pub(super) fn apply_observed_claims(draft: &mut Draft<'_>, id: VmId, claims: &ObservedClaims) -> RuleResult {
    let Some(mut replica) = draft.state.replicas.get(&id).cloned() else { return Ok(()) };
    if let Some(higher_claim) = claims.highest.as_ref().filter(|it| **it > replica.claim) {
        replica.claim = higher_claim.clone();
        if higher_claim.site != draft.state.site_id() {
            lose_claim(draft, id, &mut replica)?;
        }
    }
    replica.is_claim_published = claims.highest.as_ref() == Some(&replica.claim);
    replica.has_replication_ended = replica.is_claim_published && claims.has_ended;
    match (replica.role, claims.requests.first()) {
        _ if !replica.is_claim_published || draft.state.is_paused_after_restore() => {}
        // A restored log has brought the replica back.
        (ReplicaRole::Primary, _) if replica.has_replication_ended => {
            return abort_handover(draft, id, replica, false, None);
        }
        (ReplicaRole::TakingOver, _) if replica.has_replication_ended => lose_claim(draft, id, &mut replica)?,
        (_, Some(&site)) if replica.has_unused_handover(draft.state.site_id()) => {
            replica.claim = Claim { number: replica.claim.number.saturating_add(1), site, ..replica.claim };
            replica.is_claim_published = false;
        }
        (ReplicaRole::Primary, Some(&target_site)) if draft.state.vms.contains(&id) => {
            let was_running = draft.vm(id)?.desired == Desired::Running || draft.state.reboots.contains(&id);
            let blocker = draft.state.replication_blocker(id);
            let mut stop = || draft.apply_rule(|context| vm::stop(context, id, StopMode::Shutdown));
            if let Some(why) = blocker.or_else(|| stop().err().map(|why| why.job_error())) {
                return abort_handover(draft, id, replica, false, Some(why));
            }
            (replica.role, replica.error) =
                (ReplicaRole::HandingOver { to: target_site, was_running, task: None }, None);
        }
        (ReplicaRole::HandingOver { to: target_site, was_running, .. }, _)
            if !claims.requests.contains(&target_site) =>
        {
            return abort_handover(draft, id, replica, was_running, None);
        }
        _ => {}
    }
    save_replica(draft, id, replica);
    Ok(())
}

fn lose_claim(draft: &mut Draft<'_>, id: VmId, replica: &mut Replica) -> RuleResult {
    match std::mem::replace(&mut replica.role, ReplicaRole::Standby) {
        ReplicaRole::Primary | ReplicaRole::HandingOver { .. } => {
            // On a restored site, the VM may return only with the import of its domain.
            if draft.state.vms.contains(&id) {
                draft.apply_rule(|context| vm::stop(context, id, StopMode::PowerOff))?;
            }
            replica.error = None;
            record_failover(draft, id, replica, FailoverKind::Superseded);
        }
        ReplicaRole::TakingOver => replica.error = Some(reasons::HANDOVER_DECLINED.to_owned()),
        ReplicaRole::Standby => {}
    }
    Ok(())
}

pub(super) fn advance(draft: &mut Draft<'_>, vm: VmId) -> RuleResult {
    let ready_replica = draft.state.replicas.get(&vm).filter(|it| draft.state.can_advance_replica(vm, it));
    let Some(mut replica) = ready_replica.cloned() else { return Ok(()) };
    match (replica.role, replica.update.take()) {
        (_, Some(failed_update)) => {
            let why = draft.state.ended_jobs.get(&failed_update.job).and_then(|job| job.failure.clone());
            replica.error = Some(reasons::standby_update_failed(&why.as_deref().unwrap_or(reasons::JOB_ENDED)));
        }
        (ReplicaRole::HandingOver { to, was_running, task: None }, _) => {
            let create = |nested: &mut Draft<'_>| task::create(nested, vm, &replica.settings.repository, None);
            if let Err(why) = draft.apply_rule(|context| Draft::decide(context, create)) {
                return abort_handover(draft, vm, replica, was_running, Some(why.job_error()));
            }
            replica.role = ReplicaRole::HandingOver { to, was_running, task: Some(draft.base.seq) };
        }
        (ReplicaRole::HandingOver { to, was_running, task: Some(task) }, _) => {
            return hand_over(draft, vm, replica, to, was_running, task);
        }
        _ => {
            let was_running = replica.claim.handover.as_ref().is_some_and(|it| it.was_running);
            record_failover(draft, vm, &replica, FailoverKind::Planned);
            return become_primary(draft, vm, Replica { error: None, ..replica }, was_running);
        }
    }
    save_replica(draft, vm, replica);
    Ok(())
}

fn hand_over(
    draft: &mut Draft<'_>,
    vm: VmId,
    replica: Replica,
    target_site: SiteId,
    was_running: bool,
    task: Seq,
) -> RuleResult {
    let backup = match draft.state.ended_backup_tasks.get(&task).map(|it| it.outcome.clone()) {
        Some(BackupOutcome::Stored(stored)) => stored.id,
        Some(BackupOutcome::Failed(why)) => return abort_handover(draft, vm, replica, was_running, Some(why)),
        _ => {
            return abort_handover(
                draft,
                vm,
                replica,
                was_running,
                Some(reasons::LAST_BACKUP_WITHOUT_RESULT.to_owned()),
            );
        }
    };
    let (number, at_ms) = (replica.claim.number, draft.base.clock_ms());
    let replica = Replica {
        role: ReplicaRole::Standby,
        applied: Some(RecoveryPoint { backup: backup.clone(), claim_number: number, at_ms, was_running }),
        claim: Claim {
            number: number.saturating_add(1),
            site: target_site,
            handover: Some(Handover { backup, was_running }),
        },
        is_claim_published: false,
        ..replica
    };
    record_failover(draft, vm, &replica, FailoverKind::HandedOver);
    save_replica(draft, vm, replica);
    Ok(())
}
