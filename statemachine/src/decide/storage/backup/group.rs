//! The life of a [`BackupGroup`]: its order, the tasks of its members, the barrier, and its failure.

use std::collections::BTreeSet;

use super::task;
use crate::backup::{BackupGroup, BackupGroupMember, BackupGroupStage, BackupPhase, BackupTask};
use crate::decide::context::wrong_state;
use crate::decide::storage::draft::{Draft, state_error};
use crate::decide::storage::{RuleResult, job, snapshot};
use crate::decide::validate;
use crate::event::{BackupFailed, BackupGroupAdvanced, BackupGroupHeld, BackupGroupOrdered};
use crate::ids::{HostId, Seq, VmId};
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::State;
use crate::storage::JobId;

pub(super) fn create(
    draft: &mut Draft<'_>,
    vms: &BTreeSet<VmId>,
    repository: &str,
    schedule: Option<&String>,
    full: bool,
) -> RuleResult {
    // The tags of a schedule may select a single VM.
    let first_vm =
        vms.first().copied().filter(|_| vms.len() > 1 || schedule.is_some()).ok_or_else(invalid_size_error)?;
    match check_members(&draft.state, vms) {
        Err(why) if schedule.is_some() => return task::create_failed(draft, first_vm, repository, schedule, &why),
        result => result?,
    }
    for vm in vms {
        let stored_vm = draft.vm(*vm)?;
        if draft.state.is_drill_guest(*vm) {
            return Err(wrong_state(&stored_vm, reasons::VM_IN_DRILL));
        }
        if let Some(task) = draft.state.backup_task_of(*vm, repository) {
            return Err(wrong_state(&stored_vm, reasons::backup_in_progress(&repository, &task)));
        }
        if let Some(group) = draft.state.pending_backup_group_of(*vm) {
            return Err(wrong_state(&stored_vm, reasons::backup_group_in_progress(&group)));
        }
        // The task of a scheduled backup records the error.
        if schedule.is_none() {
            snapshot::backed_up_disks(&stored_vm)?;
        }
    }
    if draft.state.backup_tasks.len() + vms.len() > BackupTask::MAX {
        return Err(validate::invalid("backup task", reasons::too_many_backup_tasks(&BackupTask::MAX)));
    }
    let id = draft.base.seq;
    let member = |vm: &VmId| BackupGroupMember {
        vm: *vm,
        task: (*vm == first_vm).then_some(id),
        attempt: None,
        stage: BackupGroupStage::Pending,
    };
    let members = vms.iter().map(member).collect();
    let group = BackupGroup {
        repository: repository.to_owned(),
        schedule: schedule.cloned(),
        full,
        members,
        consistency_point_ms: None,
    };
    draft.emit(BackupGroupOrdered { group: id, definition: group.clone() });
    create_member_task(draft, &group, first_vm)
}

fn invalid_size_error() -> Rejection {
    validate::invalid("VMs", reasons::backup_group_size_invalid(&BackupGroup::MEMBERS_MAX))
}

/// The errors of a group name its VMs, and one tenant must not be able to delay or cancel the backups of another.
pub(super) fn check_members(state: &State, vms: &BTreeSet<VmId>) -> RuleResult {
    if vms.len() > BackupGroup::MEMBERS_MAX {
        return Err(invalid_size_error());
    }
    let owners: BTreeSet<_> = vms.iter().map(|vm| state.recorded_owner(&OwnedObject::Vm(*vm))).collect();
    match owners.len() {
        0 | 1 => Ok(()),
        _ => Err(validate::invalid("VMs", reasons::BACKUP_GROUP_SPANS_PROJECTS)),
    }
}

fn create_member_task(draft: &mut Draft<'_>, group: &BackupGroup, vm: VmId) -> RuleResult {
    match (group.full, &group.schedule) {
        (true, None) => task::create_full(draft, vm, &group.repository),
        (_, schedule) => task::create(draft, vm, &group.repository, schedule.as_ref()),
    }
}

/// Orders the task of one more member.
pub(super) fn advance(draft: &mut Draft<'_>, id: Seq, vm: VmId) -> RuleResult {
    let state = draft.base.state;
    let Some((_, group)) = state.pending_backup_groups().find(|(pending, _)| *pending == id) else { return Ok(()) };
    let Some(member) = group.members.iter().find(|it| it.vm == vm && state.can_create_group_task(group, it)) else {
        return Ok(());
    };
    let member = BackupGroupMember { task: Some(draft.base.seq), ..*member };
    let submit_member_task = |nested: &mut Draft<'_>| {
        nested.emit(BackupGroupAdvanced { group: id, member });
        create_member_task(nested, group, vm)
    };
    if let Err(why) = draft.apply_rule(|context| Draft::decide(context, submit_member_task)) {
        abort(draft, id, vm, &why.job_error());
    }
    Ok(())
}

pub(super) fn vm_name(state: &State, vm: VmId) -> String {
    state.vms.get(&vm).map_or_else(|| vm.to_string(), |it| it.name.clone())
}

/// Fails all tasks of a group that has no cut. Ending their jobs makes the hosts reopen the disks.
pub(super) fn abort(draft: &mut Draft<'_>, id: Seq, failed_vm: VmId, cause: &str) {
    let Some(group) = draft.state.backup_groups.get(&id).cloned() else { return };
    let other_members_reason = reasons::backup_group_member_failed(&vm_name(&draft.state, failed_vm), &cause);
    for task in group.tasks() {
        let Some(backup_task) = draft.state.backup_tasks.get(&task).cloned() else { continue };
        if let BackupPhase::Checkpoint { job: checkpoint } = backup_task.phase {
            job::end(draft, checkpoint, Some(reasons::JOB_CANCELED.to_owned()));
        }
        let vm = backup_task.work.vm();
        let why = if vm == Some(failed_vm) { cause.to_owned() } else { other_members_reason.clone() };
        draft.emit(BackupFailed { task, repository: backup_task.repository, vm, why });
    }
}

/// Records that the attempt has reached the barrier. The last member that is held makes the cut.
pub(super) fn report(draft: &mut Draft<'_>, host: HostId, attempt_id: Seq, stage: BackupGroupStage) -> RuleResult {
    let state = draft.base.state;
    let current = state.current_attempt(attempt_id).filter(|(attempt, _)| attempt.host == host);
    let job = current.ok_or(Rejection::StaleReport)?.0.job;
    let (id, group, member) = state.group_of_checkpoint_job(job).ok_or(Rejection::StaleReport)?;
    if member.attempt == Some(attempt_id) && member.stage >= stage {
        return Ok(());
    }
    if group.consistency_point_ms.is_some() {
        return Err(missed_group_pause_error(job));
    }
    draft.emit(BackupGroupAdvanced {
        group: id,
        member: BackupGroupMember { attempt: Some(attempt_id), stage, ..member },
    });
    let is_held = |it: &BackupGroup| draft.state.member_behind_stage(it, BackupGroupStage::Held).is_none();
    if draft.state.backup_groups.get(&id).is_some_and(is_held) {
        draft.emit(BackupGroupHeld { group: id, at_ms: draft.base.clock_ms() });
    }
    Ok(())
}

/// The time of the cut, if the job takes the checkpoint of a group's member. Only the attempt that was held at the cut
/// may do that, because the guest writes again once that attempt has ended.
pub(in crate::decide::storage) fn checkpoint_time(
    state: &State,
    job: JobId,
    attempt_id: Seq,
) -> RuleResult<Option<u64>> {
    match state.group_of_checkpoint_job(job) {
        None => Ok(None),
        Some((_, group, member)) if group.consistency_point_ms.is_some() && member.attempt == Some(attempt_id) => {
            Ok(group.consistency_point_ms)
        }
        Some(_) => Err(missed_group_pause_error(job)),
    }
}

fn missed_group_pause_error(job: JobId) -> Rejection {
    state_error(EntityKind::Job, &job.to_string(), reasons::BACKUP_GROUP_CUT_MISSED)
}
