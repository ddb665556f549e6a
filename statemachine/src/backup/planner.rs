//! The backup commands that the leader submits, as a function of the state and the time.

use std::collections::{BTreeMap, BTreeSet};

use super::coverage::is_plausible_timestamp;
use super::{
    BackupGroup, BackupObject, BackupObjectIndex, BackupPhase, BackupSchedule, BackupTask, BackupTiming, BackupWork,
    MINUTE_MS, Maintenance, RETRY_DELAY_MINUTES, Repository, VerifyScope, checkpoint_name,
};
use crate::collect::CollectMap;
use crate::command::{BackupCommand, Command, StandbyCommand, StorageCommand};
use crate::ids::{Seq, VmId};
use crate::state::{AdministrativeState, State};
use crate::storage::{DiskContent, DiskId, JobKind, Snapshot};
use crate::view::is_up;

const MAINTENANCE_INTERVAL_MS: u64 = 24 * 60 * MINUTE_MS;
/// Scheduled backups of one repository at once. Leaves most task slots to other repositories and to users.
const MAX_SCHEDULED_BACKUPS: usize = 32;
/// Merges of checkpoints at once. Leaves most job slots to users.
const MAX_CONCURRENT_MERGES: usize = 32;
/// The daily prune is left out after a backup has run this long, because it would delete that backup's first packs.
const LONG_BACKUP_MS: u64 = 12 * 60 * MINUTE_MS;
/// How long a checkpoint waits for a manual backup. The eighth day keeps a weekly script's backups incremental.
const UNSCHEDULED_CHECKPOINT_TTL_MS: u64 = 8 * 24 * 60 * MINUTE_MS;

/// `last_daily_ms` returns the latest occurrence of a daily schedule's time, which needs a time zone database.
pub fn due_commands(
    state: &State,
    now_ms: u64,
    last_daily_ms: &dyn Fn(&BackupSchedule) -> Option<u64>,
) -> Vec<Command> {
    let advancing = state.backup_tasks.iter().filter(|(id, task)| can_advance(state, **id, task, now_ms));
    let mut due: Vec<Command> = advancing.map(|(task, _)| BackupCommand::TaskAdvance { task: *task }.into()).collect();
    due.extend(super::group::due_commands(state).into_iter().map(Command::from));
    due.extend(cancel_blocking_merges(state).chain(remove_unused_checkpoints(state, now_ms)).map(Command::from));
    due.extend(super::drill::due_commands(state, now_ms).map(Command::from));
    let replicas = state.replicas.iter().filter(|(vm, replica)| state.can_advance_replica(**vm, replica));
    due.extend(replicas.map(|(vm, _)| Command::from(StandbyCommand::Advance { vm: *vm })));
    let mut grouped_vms: BTreeSet<VmId> =
        state.pending_backup_groups().flat_map(|(_, group)| &group.members).map(|member| member.vm).collect();
    for (name, repository) in state.repositories.iter().filter(|_| !state.is_paused_after_restore()) {
        let backups = scheduled_backups(state, name, &mut grouped_vms, now_ms, last_daily_ms);
        let is_quiet = backups.is_empty()
            && state.tasks_in(name).all(|(_, task)| task.attempt().is_none() || task.work.is_object_backup());
        due.extend(
            backups.into_iter().chain(due_maintenance(state, name, repository, is_quiet, now_ms)).map(Command::from),
        );
        due.extend(scheduled_object_backup(state, name, now_ms, last_daily_ms).map(Command::from));
    }
    due
}

fn can_advance(state: &State, id: Seq, task: &BackupTask, now_ms: u64) -> bool {
    match &task.phase {
        BackupPhase::Waiting => {
            let is_busy = |vm: VmId| state.vms.contains(&vm) && !state.is_ready_for_job(vm);
            let must_wait = task.work.vm().is_some_and(is_busy) || state.busy_group_member(id).is_some();
            !must_wait || task.has_waited_too_long(state, now_ms)
        }
        BackupPhase::Queued { .. } => true,
        BackupPhase::Checkpoint { job } => !state.jobs.contains(job),
        BackupPhase::Running(it) => !is_up(state, it.host) || state.valid_backup_attempt(id, it.attempt_id).is_none(),
    }
}

/// Whether the leader wants to start the VM, or to migrate it off a host in maintenance.
pub(crate) fn needs_placement(state: &State, id: VmId) -> bool {
    let is_draining =
        |host| state.hosts.get(&host).is_some_and(|it| it.administrative == AdministrativeState::Maintenance);
    let Some(vm) = state.vms.get(&id) else { return false };
    vm.awaits_placement() || vm.permit.is_some_and(|permit| is_draining(permit.host))
}

fn cancel_blocking_merges(state: &State) -> impl Iterator<Item = StorageCommand> {
    let merging = state.jobs.values().filter(|job| job.kind == JobKind::CheckpointMerge).filter_map(|job| job.vm);
    let blocking_jobs = merging.filter(|vm| needs_placement(state, *vm)).filter_map(|vm| state.optional_merge_of(vm));
    blocking_jobs.map(|job| StorageCommand::JobCancel { job })
}

/// Whether the checkpoint of the VM's last backup in `repository` is worth its overlays. They can grow to the size of
/// their disks, and a preallocated disk has no space reserved for that.
fn should_keep_checkpoint(state: &State, vm: VmId, repository: &str, checkpoint: &Snapshot, now_ms: u64) -> bool {
    let is_preallocated = |disk: &DiskId| {
        state.disks.get(disk).is_some_and(|it| it.content == DiskContent::Data) && state.is_preallocated(*disk)
    };
    let is_recent = now_ms.abs_diff(checkpoint.at_ms) < UNSCHEDULED_CHECKPOINT_TTL_MS;
    state.backup_schedules_of(vm).any(|(_, it)| it.repository == repository)
        || state.replicas.get(&vm).is_some_and(|it| it.settings.repository == repository)
        || is_recent && !checkpoint.volumes.keys().any(is_preallocated)
}

/// The checkpoints of failed tasks, of superseded backups, of imported domains, and of VMs that expect no further
/// backup. They are deleted even if the merge is then canceled, so that they do not accumulate.
fn remove_unused_checkpoints(state: &State, now_ms: u64) -> impl Iterator<Item = StorageCommand> {
    let in_progress: BTreeSet<String> = state.backup_tasks.iter().map(|(id, _)| checkpoint_name(*id)).collect();
    let checkpoints =
        state.snapshots.iter().filter(move |(_, it)| it.is_checkpoint() && !in_progress.contains(&it.name));
    let mut vms_with_removal = BTreeSet::new();
    let unused = checkpoints.filter(move |((vm, id), checkpoint)| {
        let is_kept = state.protections_of(*vm).any(|(repository, it)| {
            it.last.as_ref().is_some_and(|last| last.checkpoint == *id)
                && should_keep_checkpoint(state, *vm, repository, checkpoint, now_ms)
        });
        !is_kept
            && state.domains_of_disks(checkpoint.volumes.keys().copied()).into_iter().all(|it| state.is_active_domain(it))
            && state.is_ready_for_job(*vm)
            // The other VMs of the group would wait for the merge.
            && state.pending_backup_group_of(*vm).is_none()
            && vms_with_removal.insert(*vm)
    });
    let merge_count = state.jobs.values().filter(|job| job.kind == JobKind::CheckpointMerge).count();
    let unused = unused.take(MAX_CONCURRENT_MERGES.saturating_sub(merge_count));
    unused.map(|((vm, snapshot), _)| StorageCommand::SnapshotRemove { vm: *vm, snapshot: *snapshot })
}

/// The VMs with the oldest backups come first. Only as many are ordered as the hosts can run, so that a checkpoint is
/// taken shortly before it is read. A group takes precedence, and needs only one free slot. `grouped` has the VMs of
/// the groups that are pending or due.
fn scheduled_backups(
    state: &State,
    repository: &str,
    grouped_vms: &mut BTreeSet<VmId>,
    now_ms: u64,
    last_daily_ms: &dyn Fn(&BackupSchedule) -> Option<u64>,
) -> Vec<BackupCommand> {
    let task_work = state.tasks_in(repository).map(|(_, task)| &task.work);
    let mut active_vms: Vec<VmId> = task_work.filter_map(BackupWork::vm).collect();
    let slots = (BackupTask::MAX_PER_HOST * state.hosts_able_to_read(&[]).len()).min(MAX_SCHEDULED_BACKUPS);
    let (mut commands, mut due) = (Vec::new(), Vec::new());
    for (name, schedule) in state.backup_schedules.iter().filter(|(_, it)| it.repository == repository) {
        let daily_ms = last_daily_ms(schedule);
        if state.group_schedules.contains(name) {
            let vms = due_group_members(state, name, schedule, now_ms, daily_ms);
            let is_idle = vms.iter().all(|vm| !active_vms.contains(vm) && !grouped_vms.contains(vm));
            if !vms.is_empty() && is_idle && active_vms.len() < slots {
                grouped_vms.extend(&vms);
                active_vms.extend(&vms);
                let (repository, schedule) = (repository.to_owned(), Some(name.clone()));
                commands.push(BackupCommand::GroupCreate { vms, repository, schedule, full: false });
            }
            continue;
        }
        for (vm, _) in
            state.vms.iter().filter(|(vm, _)| state.schedule_selects(name, schedule, **vm) && !active_vms.contains(vm))
        {
            let failed_ms = last_failure_ms(state, *vm, repository);
            let last_ms = last_backup_ms_if_due(state, name, schedule, *vm, failed_ms, now_ms, daily_ms);
            due.extend(last_ms.map(|last_ms| (last_ms, *vm, name)));
        }
    }
    due.sort_unstable();
    let mut selected_vms = BTreeSet::new();
    let is_ready =
        |vm: VmId| state.backup_blocker(vm).is_none() && state.is_ready_for_job(vm) && !grouped_vms.contains(&vm);
    let ready = due.into_iter().filter(|(_, vm, _)| is_ready(*vm) && selected_vms.insert(*vm));
    let command = |(_, vm, schedule): (_, VmId, &String)| BackupCommand::Create {
        vm,
        repository: repository.to_owned(),
        schedule: Some(schedule.clone()),
    };
    commands.extend(ready.take(slots.saturating_sub(active_vms.len())).map(command));
    commands
}

/// The VMs of the schedule if one of them is due, and else none. The failure of any member delays the whole group.
fn due_group_members(
    state: &State,
    name: &str,
    schedule: &BackupSchedule,
    now_ms: u64,
    daily_ms: Option<u64>,
) -> BTreeSet<VmId> {
    let selected = state.vms.iter().map(|(vm, _)| *vm).filter(|vm| state.schedule_selects(name, schedule, *vm));
    // With one VM too many, the rule records a failure.
    let vms: BTreeSet<VmId> =
        selected.filter(|vm| state.backup_blocker(*vm).is_none()).take(BackupGroup::MEMBERS_MAX + 1).collect();
    let failures = vms.iter().filter_map(|vm| last_failure_ms(state, *vm, &schedule.repository));
    let failed_ms = failures.filter(|at_ms| is_plausible_timestamp(*at_ms, now_ms)).max();
    let is_any_due =
        vms.iter().any(|vm| last_backup_ms_if_due(state, name, schedule, *vm, failed_ms, now_ms, daily_ms).is_some());
    if is_any_due { vms } else { BTreeSet::new() }
}

fn last_failure_ms(state: &State, vm: VmId, repository: &str) -> Option<u64> {
    state.protection(vm, repository)?.failure.as_ref().map(|(at_ms, _)| *at_ms)
}

/// Returns the time of the schedule's last backup of the VM, or 0, if another one is due.
fn last_backup_ms_if_due(
    state: &State,
    name: &str,
    schedule: &BackupSchedule,
    vm: VmId,
    failed_ms: Option<u64>,
    now_ms: u64,
    daily_ms: Option<u64>,
) -> Option<u64> {
    let protection = state.protection(vm, &schedule.repository);
    let last_ms =
        protection.and_then(|it| it.scheduled_ms.get(name)).copied().filter(|at| is_plausible_timestamp(*at, now_ms));
    is_schedule_due(schedule, schedule.start_ms(state, vm), last_ms, failed_ms, now_ms, daily_ms)
        .then_some(last_ms.unwrap_or(0))
}

/// Without a last backup, a daily schedule waits for its first time after `start_ms`.
fn is_schedule_due(
    schedule: &BackupSchedule,
    start_ms: u64,
    last_ms: Option<u64>,
    failed_ms: Option<u64>,
    now_ms: u64,
    daily_ms: Option<u64>,
) -> bool {
    let retry_ms = u64::from(schedule.timing.interval_minutes().min(RETRY_DELAY_MINUTES)) * MINUTE_MS;
    let is_delayed = failed_ms.is_some_and(|at_ms| is_plausible_timestamp(at_ms, now_ms) && now_ms < at_ms + retry_ms);
    let has_passed = match schedule.timing {
        BackupTiming::Every { minutes } => last_ms.is_none_or(|at_ms| now_ms >= at_ms + u64::from(minutes) * MINUTE_MS),
        BackupTiming::Daily { .. } => daily_ms > Some(last_ms.unwrap_or(start_ms)),
    };
    has_passed && !is_delayed
}

/// One at a time, for the template or disk without a current backup whose last attempt is the oldest.
fn scheduled_object_backup(
    state: &State,
    repository: &str,
    now_ms: u64,
    last_daily_ms: &dyn Fn(&BackupSchedule) -> Option<u64>,
) -> Option<BackupCommand> {
    let schedules = state.backup_schedules.iter().filter(|(_, it)| it.all && it.repository == repository);
    let daily_ms: BTreeMap<&String, Option<u64>> = schedules.map(|(name, it)| (name, last_daily_ms(it))).collect_map();
    let is_scheduled = |work: &BackupWork| matches!(work, BackupWork::ObjectBackup { schedule: Some(_), .. });
    if daily_ms.is_empty() || state.tasks_in(repository).any(|(_, task)| is_scheduled(&task.work)) {
        return None;
    }
    let (index, mut due) = (BackupObjectIndex::new(state), Vec::new());
    for object in index.all_objects() {
        let protection = state.object_protections.get(&(object, repository.to_owned()));
        let failed_ms = protection.and_then(|it| it.failure.as_ref()).map(|(at_ms, _)| *at_ms);
        for (name, schedule) in state.object_schedules_of(object) {
            let last = protection.and_then(|it| it.scheduled.get(name));
            let last_ms = last.map(|last| last.at_ms).filter(|at_ms| is_plausible_timestamp(*at_ms, now_ms));
            let is_due = |daily_ms| is_schedule_due(schedule, schedule.since_ms, last_ms, failed_ms, now_ms, daily_ms);
            if last.is_none_or(|it| !it.is_current) && daily_ms.get(name).copied().is_some_and(is_due) {
                due.push((last_ms.max(failed_ms), object, name));
            }
        }
    }
    due.sort_unstable();
    let active: Vec<BackupObject> = state.tasks_in(repository).filter_map(|(id, _)| state.object_of_task(id)).collect();
    let (_, object, schedule) =
        due.into_iter().find(|(_, object, _)| !active.contains(object) && index.backup_blocker(*object).is_none())?;
    Some(BackupCommand::ObjectCreate { object, repository: repository.to_owned(), schedule: Some(schedule.clone()) })
}

/// Retention is applied when the backups of a run have ended, because that reads the list of all backups.
/// After a failed verification it waits for the next one. Without the repository's maintenance, that is a cheap check
/// of this site's last backups, so it is repeated sooner.
fn due_maintenance(
    state: &State,
    name: &str,
    repository: &Repository,
    is_idle: bool,
    now_ms: u64,
) -> Option<BackupCommand> {
    let health = state.repository_health.get(name)?;
    let elapsed_ms = now_ms.abs_diff(health.maintained_ms);
    let is_daily_due = elapsed_ms >= MAINTENANCE_INTERVAL_MS;
    // Damage ends only when a user deletes the backups.
    let is_retry_due = health.error.is_some()
        && health.damaged_backups.is_empty()
        && elapsed_ms >= u64::from(RETRY_DELAY_MINUTES) * MINUTE_MS;
    let has_findings = health.error.is_some() || !health.problems.is_empty() || !health.damaged_backups.is_empty();
    let has_backups = || state.copy_job(name).is_some() || state.has_backups_in(name);
    let may_expire = health.has_new_backups && is_idle && health.error.is_none() && !state.is_append_only(name);
    let maintenance = match () {
        () if state.tasks_in(name).any(|(_, task)| task.work.is_maintenance()) => return None,
        () if is_daily_due && repository.runs_maintenance => daily_maintenance(state, name, now_ms),
        () if state.verifies_structure_only(name)
            && (is_daily_due || is_retry_due)
            && (has_findings || has_backups()) =>
        {
            Maintenance { prune: false, ..daily_maintenance(state, name, now_ms) }
        }
        () if may_expire || state.is_copy_due(name, now_ms) => Maintenance { verify: None, expire: true, prune: false },
        () => return None,
    };
    Some(BackupCommand::Maintain { repository: name.to_owned(), maintenance })
}

pub fn daily_maintenance(state: &State, repository: &str, now_ms: u64) -> Maintenance {
    let slice = state.repository_health.get(repository).map_or(0, |health| health.next_slice);
    Maintenance {
        verify: Some(VerifyScope::Slice(slice)),
        expire: true,
        prune: !has_long_task(state, repository, now_ms),
    }
}

pub fn has_long_task(state: &State, repository: &str, now_ms: u64) -> bool {
    state.tasks_in(repository).any(|(_, task)| now_ms.saturating_sub(task.requested_ms) >= LONG_BACKUP_MS)
}
