//! The life of a backup task: order, checkpoint, assignment to a host, and result.

use super::{group, repository};
use crate::backup::{
    BackupAttempt, BackupObject, BackupObjectIndex, BackupOutcome, BackupPhase, BackupTask, BackupTaskOption,
    BackupWork, Maintenance, RepositoryHealth, checkpoint_name,
};
use crate::command::BackupReport;
use crate::decide::context::{or_not_found, wrong_state};
use crate::decide::storage::draft::{Draft, state_error};
use crate::decide::storage::{RuleResult, snapshot};
use crate::decide::validate;
use crate::event::{
    BackupCompleted, BackupFailed, BackupTaskAdvanced, BackupTaskOptionSet, BackupTaskOrdered, BackupsCopied,
    ObjectBackupCompleted, ObjectBackupFailed, ObjectBackupOrdered, RepositoryMaintained,
};
use crate::ids::{HostId, Seq, VmId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::storage::{JobId, Progress};
use crate::view::is_up;

/// A task fails after this many attempts without a result.
const MAX_INTERRUPTIONS: u8 = 5;

pub(super) fn create(draft: &mut Draft<'_>, vm: VmId, repository: &str, schedule: Option<&String>) -> RuleResult {
    let (id, task) = submit_backup(draft, vm, repository, schedule)?;
    match snapshot::backed_up_disks(&draft.vm(vm)?).and_then(|_| take_checkpoint(draft, id, vm)) {
        // No user waits for a scheduled backup, so the log must record why it is missing.
        Err(why) if schedule.is_some() => fail(draft, id, &task, why.job_error()),
        result => return result,
    }
    Ok(())
}

/// Records why a scheduled backup cannot be made.
pub(super) fn create_failed(
    draft: &mut Draft<'_>,
    vm: VmId,
    repository: &str,
    schedule: Option<&String>,
    why: &Rejection,
) -> RuleResult {
    let (id, task) = submit_backup(draft, vm, repository, schedule)?;
    fail(draft, id, &task, why.job_error());
    Ok(())
}

fn submit_backup(
    draft: &mut Draft<'_>,
    vm: VmId,
    repository: &str,
    schedule: Option<&String>,
) -> RuleResult<(Seq, BackupTask)> {
    let stored_vm = draft.vm(vm)?;
    repository::find_repository(draft, repository)?;
    if let Some(name) = schedule {
        or_not_found(draft.state.backup_schedules.get(name), EntityKind::BackupSchedule, name)?;
    }
    if let Some(task) = draft.state.backup_task_of(vm, repository) {
        let why = reasons::backup_in_progress(&repository, &task);
        return Err(wrong_state(&stored_vm, why));
    }
    crate::decide::vm_import::check_not_held(&draft.state, vm)?;
    let work = BackupWork::Backup { vm, vm_name: stored_vm.name.clone(), schedule: schedule.cloned() };
    submit_task(draft, repository, work, BackupPhase::Waiting)
}

pub(super) fn create_for_object(
    draft: &mut Draft<'_>,
    object: BackupObject,
    repository: &str,
    schedule: Option<&String>,
) -> RuleResult {
    let (state, task) = (draft.base.state, draft.base.seq);
    let (kind, name) = match object {
        BackupObject::Disk(id) => (EntityKind::Disk, or_not_found(object.name(state), EntityKind::Disk, id)?),
        BackupObject::Template(id) => {
            (EntityKind::Template, or_not_found(object.name(state), EntityKind::Template, id)?)
        }
    };
    repository::find_repository(draft, repository)?;
    if let Some(name) = schedule {
        or_not_found(state.backup_schedules.get(name), EntityKind::BackupSchedule, name)?;
    }
    let active = state.tasks_in(repository).find(|(id, _)| state.object_of_task(*id) == Some(object));
    let in_progress = active.map(|(id, _)| reasons::backup_in_progress(&repository, &id));
    if let Some(why) = in_progress.or_else(|| BackupObjectIndex::new(state).backup_blocker(object)) {
        return Err(state_error(kind, &name, why));
    }
    let work = BackupWork::ObjectBackup { name, schedule: schedule.cloned() };
    let definition = new_task(draft, repository, work, BackupPhase::Queued { interruptions: 0 })?;
    draft.emit(ObjectBackupOrdered { task, object, definition });
    advance(draft, task)
}

pub(super) fn maintain(draft: &mut Draft<'_>, repository: &str, maintenance: Maintenance) -> RuleResult {
    let id = submit_maintenance(draft, repository, maintenance)?;
    advance(draft, id)
}

fn submit_maintenance(draft: &mut Draft<'_>, repository: &str, maintenance: Maintenance) -> RuleResult<Seq> {
    repository::find_repository(draft, repository)?;
    if let Some((task, _)) = draft.state.tasks_in(repository).find(|(_, task)| task.work.is_maintenance()) {
        let why = reasons::repository_maintenance_running(&task);
        return Err(state_error(EntityKind::Repository, repository, why));
    }
    submit_task(draft, repository, BackupWork::Maintain(maintenance), BackupPhase::Queued { interruptions: 0 })
        .map(|it| it.0)
}

pub(super) fn create_full(draft: &mut Draft<'_>, vm: VmId, repository: &str) -> RuleResult {
    create(draft, vm, repository, None)?;
    draft.emit(BackupTaskOptionSet { task: draft.base.seq, option: BackupTaskOption::FullRead });
    Ok(())
}

pub(super) fn verify_or_salvage(draft: &mut Draft<'_>, repository: &str, backup: &str, salvage: bool) -> RuleResult {
    super::check_backup_id(backup)?;
    let (task, backup) = (draft.base.seq, backup.to_owned());
    let option = match salvage {
        true => BackupTaskOption::SalvageBackup { backup },
        false => BackupTaskOption::VerifyBackup { backup },
    };
    submit_maintenance(draft, repository, Maintenance { verify: None, expire: false, prune: false })?;
    draft.emit(BackupTaskOptionSet { task, option });
    advance(draft, task)
}

fn submit_task(
    draft: &mut Draft<'_>,
    repository: &str,
    work: BackupWork,
    phase: BackupPhase,
) -> RuleResult<(Seq, BackupTask)> {
    let definition = new_task(draft, repository, work, phase)?;
    draft.emit(BackupTaskOrdered { task: draft.base.seq, definition: definition.clone() });
    Ok((draft.base.seq, definition))
}

fn new_task(draft: &Draft<'_>, repository: &str, work: BackupWork, phase: BackupPhase) -> RuleResult<BackupTask> {
    if draft.state.backup_tasks.len() >= BackupTask::MAX {
        let why = reasons::too_many_backup_tasks(&BackupTask::MAX);
        return Err(validate::invalid("backup task", why));
    }
    Ok(BackupTask { repository: repository.to_owned(), work, requested_ms: draft.base.clock_ms(), phase })
}

/// Does nothing while the VM, or another one of its group, is busy.
fn take_checkpoint(draft: &mut Draft<'_>, task: Seq, vm: VmId) -> RuleResult {
    draft.vm(vm)?;
    if draft.state.is_ready_for_job(vm) && draft.state.busy_group_member(task).is_none() {
        snapshot::create_checkpoint(draft, vm, checkpoint_name(task))?;
        draft.emit(BackupTaskAdvanced { task, phase: BackupPhase::Checkpoint { job: JobId(draft.base.seq.0) } });
    }
    Ok(())
}

pub(super) fn advance(draft: &mut Draft<'_>, id: Seq) -> RuleResult {
    let Some(task) = draft.state.backup_tasks.get(&id).cloned() else { return Ok(()) };
    match (&task.phase, task.work.vm()) {
        (BackupPhase::Waiting, vm) if task.has_waited_too_long(&draft.state, draft.base.clock_ms()) => {
            let hot_plugging_vm = vm.filter(|vm| draft.state.has_pending_disk_hot_plug(*vm));
            let why = match (hot_plugging_vm, draft.state.busy_group_member(id)) {
                (Some(vm), _) => reasons::hot_plug_in_progress(&draft.vm(vm)?.name),
                (None, Some(busy_vm)) => reasons::backup_group_member_busy(&group::vm_name(&draft.state, busy_vm)),
                (None, None) => reasons::BACKUP_VM_BUSY.to_owned(),
            };
            fail(draft, id, &task, why);
        }
        (BackupPhase::Waiting, Some(vm)) => {
            if let Err(why) = take_checkpoint(draft, id, vm) {
                fail(draft, id, &task, why.job_error());
            }
        }
        (BackupPhase::Checkpoint { job }, Some(vm)) if !draft.state.jobs.contains(job) => {
            match draft.state.ended_jobs.get(job).and_then(|job| job.failure.clone()) {
                Some(why) if draft.state.checkpoint_of(id, vm).is_none() => {
                    fail(draft, id, &task, reasons::checkpoint_failed(&why));
                }
                _ => assign_host(draft, id, &task, 0),
            }
        }
        (BackupPhase::Queued { interruptions }, _) => assign_host(draft, id, &task, *interruptions),
        (BackupPhase::Running(attempt), _) if !is_up(&draft.state, attempt.host) => {
            interrupt(draft, id, &task, attempt, reasons::TASK_HOST_LOST);
        }
        (BackupPhase::Running(attempt), _) if draft.state.valid_backup_attempt(id, attempt.attempt_id).is_none() => {
            interrupt(draft, id, &task, attempt, reasons::TASK_DISKS_CHANGED);
        }
        _ => {}
    }
    Ok(())
}

/// Chooses the least busy host, and avoids those in maintenance. The task stays queued while no host has a free slot.
fn assign_host(draft: &mut Draft<'_>, id: Seq, task: &BackupTask, interruptions: u8) {
    let state = &draft.state;
    if let Some(why) = state.object_of_task(id).and_then(|object| BackupObjectIndex::new(state).backup_blocker(object))
    {
        return fail(draft, id, task, why);
    }
    let Some(volumes) = state.volumes_of_task(id, task) else {
        return fail(draft, id, task, reasons::CHECKPOINT_UNAVAILABLE.to_owned());
    };
    let mut hosts = state.hosts_able_to_read(&volumes);
    if hosts.is_empty() {
        return fail(draft, id, task, reasons::NO_HOST_REACHES_DISKS.to_owned());
    }
    let is_object_backup = task.work.is_object_backup();
    let slots = if is_object_backup { BackupTask::MAX_OBJECTS_PER_HOST } else { BackupTask::MAX_PER_HOST };
    let load = |host: HostId| {
        let same_kind_tasks =
            state.tasks_in(&task.repository).filter(|(_, it)| it.work.is_object_backup() == is_object_backup);
        same_kind_tasks.filter(|(_, it)| it.attempt().is_some_and(|it| it.host == host)).count()
    };
    if interruptions > 0 && hosts.iter().any(|host| state.accepts_guests(*host)) {
        hosts.retain(|host| state.accepts_guests(*host));
    }
    let start_index = (id.0 as usize + usize::from(interruptions)) % hosts.len();
    hosts.rotate_left(start_index);
    // A host that lacks the repository fails at once, and so is always the least busy. Retries therefore take turns.
    hosts.truncate(if interruptions > 0 { 1 } else { hosts.len() });
    let hosts_with_slot = hosts.into_iter().filter(|host| load(*host) < slots);
    let phase = match hosts_with_slot.min_by_key(|host| (!state.accepts_guests(*host), load(*host))) {
        Some(host) => {
            let (attempt_id, progress) = (draft.base.seq, Progress::default());
            BackupPhase::Running(BackupAttempt { host, attempt_id, interruptions, volumes, progress })
        }
        None => BackupPhase::Queued { interruptions },
    };
    if phase != task.phase {
        draft.emit(BackupTaskAdvanced { task: id, phase });
    }
}

fn interrupt(draft: &mut Draft<'_>, id: Seq, task: &BackupTask, attempt: &BackupAttempt, why: &str) {
    match attempt.interruptions + 1 {
        MAX_INTERRUPTIONS.. => {
            repository::record_readability(draft, task, false);
            fail(draft, id, task, reasons::task_interrupted_repeatedly(&MAX_INTERRUPTIONS, &why));
        }
        interruptions => draft.emit(BackupTaskAdvanced { task: id, phase: BackupPhase::Queued { interruptions } }),
    }
}

/// Before its cut, a group fails as a whole. After that, the other backups are still consistent with each other.
fn fail(draft: &mut Draft<'_>, id: Seq, task: &BackupTask, why: String) {
    let unpaused_group = draft
        .state
        .backup_group_of(id)
        .filter(|(_, it)| it.consistency_point_ms.is_none())
        .map(|(unpaused_group, _)| unpaused_group);
    if let Some((unpaused_group, vm)) = unpaused_group.zip(task.work.vm()) {
        return group::abort(draft, unpaused_group, vm, &why);
    }
    let repository = task.repository.clone();
    match object_of(draft, id, task) {
        Some((object, name)) => draft.emit(ObjectBackupFailed { task: id, repository, object, name, why }),
        None => draft.emit(BackupFailed { task: id, repository, vm: task.work.vm(), why }),
    }
}

/// The template or disk that the task backs up, with its name.
fn object_of(draft: &Draft<'_>, id: Seq, task: &BackupTask) -> Option<(BackupObject, String)> {
    let BackupWork::ObjectBackup { name, .. } = &task.work else { return None };
    Some((draft.state.object_of_task(id)?, name.clone()))
}

/// A checkpoint that is still being created is removed later, like every unused one.
pub(super) fn cancel(draft: &mut Draft<'_>, id: Seq) -> RuleResult {
    if !draft.state.ended_backup_tasks.contains(&id) {
        let task = or_not_found(draft.state.backup_tasks.get(&id).cloned(), EntityKind::BackupTask, id)?;
        fail(draft, id, &task, "it was canceled".to_owned());
    }
    Ok(())
}

pub(super) fn report_copy(
    draft: &mut Draft<'_>,
    host: HostId,
    id: Seq,
    attempt_id: Seq,
    backups: u32,
    error: &Option<String>,
) -> RuleResult {
    let is_current = |task: &&BackupTask| {
        matches!(task.work, BackupWork::Maintain(it) if it.expire)
            && task.attempt().is_some_and(|it| (it.host, it.attempt_id) == (host, attempt_id))
    };
    let repository =
        draft.state.backup_tasks.get(&id).filter(is_current).ok_or(Rejection::StaleReport)?.repository.clone();
    error.iter().try_for_each(|why| validate::text("failure", why, validate::DETAIL_MAX))?;
    draft.emit(BackupsCopied { repository, backups, error: error.clone() });
    Ok(())
}

pub(super) fn report(
    draft: &mut Draft<'_>,
    host: HostId,
    id: Seq,
    attempt_id: Seq,
    report: &BackupReport,
) -> RuleResult {
    let task = draft.state.backup_tasks.get(&id).cloned().ok_or(Rejection::StaleReport)?;
    let attempt =
        task.attempt().filter(|it| (it.host, it.attempt_id) == (host, attempt_id)).ok_or(Rejection::StaleReport)?;
    let repository = task.repository.clone();
    match (report, &task.work) {
        (BackupReport::Progress(progress), _) => {
            let phase = BackupPhase::Running(BackupAttempt { progress: *progress, ..attempt.clone() });
            draft.emit(BackupTaskAdvanced { task: id, phase });
        }
        (BackupReport::ReadComplete, _) => {
            draft.state.valid_backup_attempt(id, attempt_id).ok_or(Rejection::StaleReport)?;
        }
        (BackupReport::Interrupted(why), _) => {
            validate::text("failure", why, validate::DETAIL_MAX)?;
            interrupt(draft, id, &task, attempt, why);
        }
        (BackupReport::Ended(BackupOutcome::Failed(why)), _) => {
            validate::text("failure", why, validate::DETAIL_MAX)?;
            repository::record_readability(draft, &task, false);
            fail(draft, id, &task, why.clone());
        }
        (BackupReport::Ended(BackupOutcome::Stored(backup)), work) if !work.is_maintenance() => {
            super::check_backup_id(&backup.id)?;
            backup.full_read_reason.iter().try_for_each(|why| validate::text("reason", why, validate::DETAIL_MAX))?;
            repository::record_readability(draft, &task, true);
            let backup = backup.clone();
            if let Some(vm) = work.vm() {
                draft.emit(BackupCompleted { task: id, repository, vm, backup });
            } else {
                let (object, name) = object_of(draft, id, &task).ok_or(Rejection::StaleReport)?;
                let is_current = draft.state.valid_backup_attempt(id, attempt_id).is_some();
                draft.emit(ObjectBackupCompleted { task: id, repository, object, name, backup, is_current });
            }
        }
        (BackupReport::Ended(BackupOutcome::Maintained(result)), BackupWork::Maintain(_)) => {
            let (problems, damaged) = (&result.problems, &result.damaged_backups);
            if problems.len() > RepositoryHealth::PROBLEMS_MAX || damaged.len() > RepositoryHealth::DAMAGED_MAX {
                return Err(validate::invalid("result", reasons::TASK_RESULT_TOO_LARGE));
            }
            problems
                .iter()
                .chain(&result.error)
                .try_for_each(|text| validate::text("problem", text, validate::DETAIL_MAX))?;
            damaged.iter().try_for_each(|backup| super::check_backup_id(backup))?;
            repository::record_readability(draft, &task, true);
            draft.emit(RepositoryMaintained { task: id, repository, result: result.clone() });
        }
        (BackupReport::Ended(_), _) => return Err(validate::invalid("result", reasons::TASK_RESULT_MISMATCH)),
    }
    Ok(())
}
