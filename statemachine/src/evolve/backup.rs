//! Repositories, backup schedules and backup tasks, where an event changes more than one entry.

use super::BatchPosition;
use crate::backup::{
    BackupObject, BackupOutcome, BackupTask, BackupTaskOption, BackupWork, CopyStatus, EndedBackupTask, LastBackup,
    LastObjectBackup, ObjectProtection, Repository, RepositoryHealth, RepositorySettings, VerifyScope,
    VmBackupProtection,
};
use crate::event;
use crate::ids::{Seq, VmId};
use crate::state::{EntryOwner, State};

pub(super) fn repository_defined(state: &mut State, e: &event::RepositoryDefined, at: BatchPosition) {
    state.repositories.insert(e.name.clone(), e.definition.clone());
    if !e.definition.stores_site_backup {
        state.site_backups.remove(&e.name);
    }
    if !state.repository_health.contains(&e.name) {
        let health = RepositoryHealth { maintained_ms: at.at_ms, ..RepositoryHealth::default() };
        state.repository_health.insert(e.name.clone(), health);
    }
}

pub(super) fn repository_removed(state: &mut State, e: &event::RepositoryRemoved) {
    state.repositories.remove(&e.name);
    state.remove_owned_by(EntryOwner::Repository(&e.name));
}

pub(super) fn repository_configured(state: &mut State, e: &event::RepositoryConfigured) {
    let before = state.copy_job(&e.name).cloned();
    match &e.settings.copy {
        None => _ = state.copy_statuses.remove(&e.name),
        // The new settings may have fixed the cause of a failure.
        Some(job) => {
            let has_same_source = before.is_some_and(|before| before.source == job.source);
            let copied_ms = state.copy_statuses.get(&e.name).and_then(|it| it.copied_ms).filter(|_| has_same_source);
            state.copy_statuses.insert(e.name.clone(), CopyStatus { is_due: true, copied_ms, failure: None });
        }
    }
    if e.settings == RepositorySettings::default() {
        state.repository_settings.remove(&e.name);
    } else {
        state.repository_settings.insert(e.name.clone(), e.settings.clone());
    }
}

pub(super) fn backups_copied(state: &mut State, e: &event::BackupsCopied, at: BatchPosition) {
    state.copy_statuses.update(&e.repository, |status| {
        status.copied_ms = if e.error.is_none() { Some(at.at_ms) } else { status.copied_ms };
        status.failure = e.error.clone().map(|why| (at.at_ms, why));
    });
    if e.backups > 0 {
        mark_copies_due(state, &e.repository);
    }
}

fn mark_copies_due(state: &mut State, source: &str) {
    let copy_targets =
        state.repository_settings.iter().filter(|(_, it)| it.copy.as_ref().is_some_and(|it| it.source == source));
    for target in copy_targets.map(|(target, _)| target.clone()).collect::<Vec<_>>() {
        state.copy_statuses.update(&target, |status| status.is_due = true);
    }
}

pub(super) fn schedule_removed(state: &mut State, e: &event::BackupScheduleRemoved) {
    state.backup_schedules.remove(&e.name);
    state.group_schedules.remove(&e.name);
    let has_run = |it: &VmBackupProtection| it.scheduled_ms.contains_key(&e.name);
    for key in protection_keys_where(state, |_, it| has_run(it)) {
        state.protections.update(&key, |it| it.scheduled_ms.retain(|name, _| *name != e.name));
    }
    let objects = state.object_protections.iter().filter(|(_, it)| it.scheduled.contains_key(&e.name));
    for key in objects.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
        state.object_protections.update(&key, |it| it.scheduled.retain(|name, _| *name != e.name));
    }
}

pub(super) fn grouping_changed(state: &mut State, e: &event::BackupScheduleGroupingChanged) {
    if e.is_group {
        state.group_schedules.insert(e.name.clone(), ());
    } else {
        state.group_schedules.remove(&e.name);
    }
}

pub(super) fn group_advanced(state: &mut State, e: &event::BackupGroupAdvanced) {
    state.backup_groups.update(&e.group, |group| {
        group.members.iter_mut().filter(|member| member.vm == e.member.vm).for_each(|member| *member = e.member);
    });
}

pub(super) fn task_requested(state: &mut State, e: &event::BackupTaskOrdered) {
    if let BackupWork::Maintain(maintenance) = e.definition.work {
        state.repository_health.update(&e.definition.repository, |health| {
            health.has_new_backups &= !maintenance.expire;
            if let Some(VerifyScope::Slice(_)) = maintenance.verify {
                health.maintained_ms = e.definition.requested_ms;
            }
        });
        state.copy_statuses.update(&e.definition.repository, |status| status.is_due &= !maintenance.expire);
    }
    state.backup_tasks.insert(e.task, e.definition.clone());
}

pub(super) fn failover_point_recorded(state: &mut State, e: &event::FailoverPointRecorded) {
    let (repository, point) = (e.repository.clone(), e.point.clone());
    state
        .unplanned_failovers
        .insert(e.vm, crate::backup::UnplannedFailover { repository, point, has_new_backup: false });
}

pub(super) fn backup_completed(state: &mut State, e: &event::BackupCompleted, at: BatchPosition) {
    state.unplanned_failovers.update(&e.vm, |it| it.has_new_backup |= it.repository == e.repository);
    let last_backup = state.checkpoint_of(e.task, e.vm).map(|(checkpoint, it)| LastBackup {
        id: e.backup.id.clone(),
        at_ms: it.at_ms,
        consistency: it.consistency,
        checkpoint,
    });
    let ended_work = end_task(state, e.task, BackupOutcome::Stored(e.backup.clone()), at);
    mark_copies_due(state, &e.repository);
    let (Some(last_backup), Some(BackupWork::Backup { schedule, .. })) = (last_backup, ended_work) else { return };
    state.repository_health.update(&e.repository, |health| health.has_new_backups |= schedule.is_some());
    update_protection(state, e.vm, &e.repository, |protection| {
        protection.scheduled_ms.extend(schedule.map(|name| (name, last_backup.at_ms)));
        (protection.last, protection.failure) = (Some(last_backup), None);
    });
}

pub(super) fn backup_failed(state: &mut State, e: &event::BackupFailed, at: BatchPosition) {
    let is_single_backup_task = state.backup_task_options.contains(&e.task);
    let work = end_task(state, e.task, BackupOutcome::Failed(e.why.clone()), at);
    let (expires, verifies) = match work {
        Some(BackupWork::Maintain(it)) => (it.expire, it.verify.is_some()),
        _ => (false, false),
    };
    let is_copy = expires && state.copy_statuses.contains(&e.repository);
    if is_copy {
        state.copy_statuses.update(&e.repository, |status| status.failure = Some((at.at_ms, e.why.clone())));
    }
    match e.vm {
        Some(vm) => update_protection(state, vm, &e.repository, |it| it.failure = Some((at.at_ms, e.why.clone()))),
        // Only a verification would clear the repository's error.
        None if is_single_backup_task || (is_copy && !verifies) => {}
        None => state.repository_health.update(&e.repository, |health| health.error = Some(e.why.clone())),
    }
}

pub(super) fn object_requested(state: &mut State, e: &event::ObjectBackupOrdered) {
    state.backup_tasks.insert(e.task, e.definition.clone());
    state.backup_task_options.insert(e.task, BackupTaskOption::Object(e.object));
}

pub(super) fn object_completed(state: &mut State, e: &event::ObjectBackupCompleted, at: BatchPosition) {
    let Some(at_ms) = state.backup_tasks.get(&e.task).map(|task| task.requested_ms) else { return };
    let work = end_task(state, e.task, BackupOutcome::Stored(e.backup.clone()), at);
    mark_copies_due(state, &e.repository);
    // A first backup lets none expire, and a site can have thousands of them in a row.
    let replaces_backup =
        state.object_protections.get(&(e.object, e.repository.clone())).is_some_and(|it| it.last.is_some());
    if replaces_backup && matches!(work, Some(BackupWork::ObjectBackup { schedule: Some(_), .. })) {
        state.repository_health.update(&e.repository, |health| health.has_new_backups = true);
    }
    let last_backup = LastObjectBackup { id: e.backup.id.clone(), at_ms, is_current: e.is_current };
    update_object_protection(state, e.object, &e.repository, |it| {
        if let Some(BackupWork::ObjectBackup { schedule: Some(schedule), .. }) = work {
            it.scheduled.insert(schedule, last_backup.clone());
        }
        (it.last, it.failure) = (Some(last_backup), None);
    });
}

pub(super) fn object_failed(state: &mut State, e: &event::ObjectBackupFailed, at: BatchPosition) {
    end_task(state, e.task, BackupOutcome::Failed(e.why.clone()), at);
    update_object_protection(state, e.object, &e.repository, |it| it.failure = Some((at.at_ms, e.why.clone())));
}

fn update_object_protection(
    state: &mut State,
    object: BackupObject,
    repository: &str,
    change: impl FnOnce(&mut ObjectProtection),
) {
    let Some(name) = object.name(state) else { return };
    let key = (object, repository.to_owned());
    let mut protection = ObjectProtection { name, ..state.object_protections.get(&key).cloned().unwrap_or_default() };
    change(&mut protection);
    state.object_protections.insert(key, protection);
}

pub(super) fn repository_maintained(state: &mut State, e: &event::RepositoryMaintained, at: BatchPosition) {
    // The repository's entry has the ids, which would take much space in each ended task.
    let mut summary = e.result.clone();
    summary.damaged_backups = summary.damaged_backups.into_iter().take(RepositoryHealth::PROBLEMS_MAX).collect();
    let is_single_backup_task = state.backup_task_options.contains(&e.task);
    let is_clean = e.result.damaged_backups.is_empty() && e.result.error.is_none();
    let intact_backup = match state.backup_task_options.get(&e.task) {
        Some(BackupTaskOption::VerifyBackup { backup }) if is_clean => Some(backup.clone()),
        _ => None,
    };
    let Some(BackupWork::Maintain(work)) = end_task(state, e.task, BackupOutcome::Maintained(summary), at) else {
        return;
    };
    let verified_ms = (!state.verifies_structure_only(&e.repository)).then_some(at.at_ms);
    // The copy job has its own status, which its next success clears.
    let copy_error = state.copy_statuses.get(&e.repository).and_then(|it| it.failure.as_ref()).map(|(_, why)| why);
    let error = e.result.error.clone().filter(|why| Some(why) != copy_error);
    state.repository_health.update(&e.repository, |health| {
        if is_single_backup_task && health.damaged_backups.len() < RepositoryHealth::DAMAGED_MAX {
            health.damaged_backups.extend(e.result.damaged_backups.iter().cloned());
        }
        // The files of a missing backup may have been brought back.
        if let Some(id) = &intact_backup {
            health.damaged_backups.retain(|damaged| damaged != id);
            health.problems.retain(|problem| !problem.contains(id.as_str()));
        }
        health.stored_bytes = e.result.stored_bytes.or(health.stored_bytes);
        // Applying retention alone does not show that verification and pruning work again.
        if work.verify.is_some() || work.prune || error.is_some() {
            health.error = error;
        }
        if let Some(scope) = work.verify {
            health.verified_ms = verified_ms.or(health.verified_ms);
            health.problems.clone_from(&e.result.problems);
            health.damaged_backups.clone_from(&e.result.damaged_backups);
            if let VerifyScope::Slice(slice) = scope {
                health.next_slice = (slice % Repository::VERIFY_SLICES + 1) % Repository::VERIFY_SLICES;
            }
        }
    });
    // The entry of a lost disk stays, because nothing else shows that it has to be restored from a copy.
    remove_backup_records(state, &e.repository, |id| e.result.damaged_backups.contains(id), true);
}

pub(super) fn backup_deleted(state: &mut State, e: &event::BackupDeleted) {
    state.repository_health.update(&e.repository, |health| health.damaged_backups.retain(|id| *id != e.backup));
    remove_backup_records(state, &e.repository, |id| *id == e.backup, false);
}

/// The disks of a removed domain may return with other content, so no update can build on them.
pub(super) fn clear_lost_recovery_points(state: &mut State) {
    let has_lost_disks = |id: &VmId| state.vms.get(id).is_some_and(|vm| state.lost_disks(vm).next().is_some());
    for vm in state.replicas.iter().map(|(vm, _)| *vm).filter(has_lost_disks).collect::<Vec<_>>() {
        state.replicas.update(&vm, |replica| replica.applied = None);
    }
}

pub(super) fn remove_vm(state: &mut State, vm: VmId) {
    state.replicas.remove(&vm);
    for repository in state.protections_of(vm).map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        state.protections.remove(&(vm, repository));
    }
    let schedules_with_vm =
        state.backup_schedules.iter().filter(|(_, it)| it.vms.contains(&vm) || it.excluded.contains(&vm));
    for name in schedules_with_vm.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        state.backup_schedules.update(&name, |schedule| {
            schedule.vms.remove(&vm);
            schedule.excluded.remove(&vm);
        });
    }
}

/// A VM that loses its last backup is due in all of its schedules, and its next backup reads everything.
fn remove_backup_records(
    state: &mut State,
    repository: &str,
    is_lost: impl Fn(&String) -> bool,
    keeps_lost_disks: bool,
) {
    for key in protection_keys_where(state, |repository_name, it| {
        repository_name == repository && it.last.as_ref().is_some_and(|last| is_lost(&last.id))
    }) {
        state.protections.remove(&key);
    }
    let affected = state.object_protections.iter().filter(|((_, repository_name), it)| {
        repository_name == repository && it.last.iter().chain(it.scheduled.values()).any(|last| is_lost(&last.id))
    });
    let has_lost_last = |it: &ObjectProtection| it.last.as_ref().is_some_and(|last| is_lost(&last.id));
    for (key, is_last) in affected.map(|(key, it)| (key.clone(), has_lost_last(it))).collect::<Vec<_>>() {
        if is_last && !(keeps_lost_disks && state.is_object_lost(key.0)) {
            state.object_protections.remove(&key);
        } else {
            state.object_protections.update(&key, |it| it.scheduled.retain(|_, last| !is_lost(&last.id)));
        }
    }
}

fn protection_keys_where(state: &State, matches: impl Fn(&str, &VmBackupProtection) -> bool) -> Vec<(VmId, String)> {
    state
        .protections
        .iter()
        .filter(|((_, repository), it)| matches(repository, it))
        .map(|(key, _)| key.clone())
        .collect()
}

fn update_protection(state: &mut State, vm: VmId, repository: &str, change: impl FnOnce(&mut VmBackupProtection)) {
    if state.vms.contains(&vm) {
        let mut protection = state.protection(vm, repository).cloned().unwrap_or_default();
        change(&mut protection);
        state.protections.insert((vm, repository.to_owned()), protection);
    }
}

fn end_task(state: &mut State, id: Seq, outcome: BackupOutcome, at: BatchPosition) -> Option<BackupWork> {
    let BackupTask { repository, work, requested_ms, .. } = state.backup_tasks.remove(&id)?;
    state.backup_task_options.remove(&id);
    let oldest = state.ended_backup_tasks.iter().min_by_key(|(_, task)| task.ended_seq).map(|(id, _)| *id);
    if let Some(oldest) = oldest.filter(|_| state.ended_backup_tasks.len() >= BackupTask::MAX) {
        state.ended_backup_tasks.remove(&oldest);
    }
    let ended = EndedBackupTask { repository, work: work.clone(), requested_ms, ended_seq: at.seq, outcome };
    state.ended_backup_tasks.insert(id, ended);
    let (active, ended) = (&state.backup_tasks, &state.ended_backup_tasks);
    state.backup_groups.retain(|_, group| group.tasks().any(|task| active.contains(&task) || ended.contains(&task)));
    Some(work)
}
