//! The tasks that the state holds: the active ones, and the results that it retains.

use statemachine::backup::{BackupWork, DrillResult};
use statemachine::state::{Migration, PowerOutcome, UpgradeStep};
use statemachine::storage::{Job, JobId, JobProduct, Progress};
use statemachine::{Seq, State, VmId, upgrade};

use super::{TaskKind, TaskState, TaskView, percent, percent_of};
use crate::backup::BackupTaskView;
use crate::storage::{JobStatus, JobView};
use crate::time;

/// `site_upgrade` is the seq that ordered the current rolling upgrade, which the state does not record.
pub(super) fn tasks(state: &State, site_upgrade: Option<Seq>) -> Vec<TaskView> {
    let mut tasks = Vec::new();
    for job in JobView::all(state) {
        let active_job = state.jobs.get(&job.id);
        let is_cancelable = active_job.is_some_and(|job| !job.is_uncancelable());
        // An upload or an overwrite accepts data even while no host runs an attempt.
        let status = if active_job.is_some_and(Job::waits_for_client) { JobStatus::Running } else { job.status };
        let task = TaskView::job(job.id.0, job.kind, &job.subject, active_job.map_or(job.vm, job_vm));
        let task = TaskView { started: Some(job.ordered), is_cancelable, ..task };
        tasks.push(with_status(task, status, job.progress, job.detail));
    }
    for view in BackupTaskView::all(state) {
        let task = backup_task(view.id, &view.repository, &view.work);
        let task = TaskView { started: Some(view.ordered), is_cancelable: !view.has_ended(), ..task };
        tasks.push(with_status(task, view.status, view.progress, view.detail));
    }
    for (vm, drill) in state.drills.iter().filter(|(_, drill)| !drill.has_ended) {
        let task = TaskView::on_vm(TaskKind::Drill, drill.id.0, *vm);
        tasks.push(TaskView { started: Some(time::of_ms(drill.ordered_ms)), is_cancelable: true, ..task });
    }
    tasks.extend(state.last_drills.iter().map(|(vm, result)| ended_drill(*vm, result)));
    for (vm, migration) in state.migrations.iter() {
        let task = TaskView::migration(migration.id.0, *vm, migration.from, migration.to);
        let percent = migration_percent(state, *vm, migration);
        tasks.push(TaskView { percent, is_cancelable: migration.is_in_progress(), ..task });
    }
    for (vm, suspension) in state.suspensions.iter().filter(|(_, suspension)| suspension.is_saving()) {
        tasks.push(TaskView::on_vm(TaskKind::Suspend, suspension.id.0, *vm));
    }
    if let Some(seq) = site_upgrade.filter(|_| upgrade::is_in_progress(state)) {
        let upgraded_count = state.upgrades.values().filter(|host| host.step == UpgradeStep::Done).count();
        let percent = percent(upgraded_count as u64, state.upgrades.len() as u64);
        tasks.push(TaskView { percent, is_cancelable: true, ..TaskView::running(TaskKind::SiteUpgrade, seq.0) });
    }
    for (host, upgrade) in state.upgrades.iter() {
        if let UpgradeStep::InProgress { started_seq, .. } = upgrade.step {
            tasks.push(TaskView::on_host(TaskKind::HostUpgrade, started_seq, *host));
        }
    }
    for (host, network) in state.host_networks.iter() {
        let task = |started_seq: Seq| TaskView::on_host(TaskKind::HostNetwork, started_seq, *host);
        tasks.extend(network.pending.iter().map(|change| TaskView { is_cancelable: true, ..task(change.request_seq) }));
        tasks.extend(network.last.iter().map(|change| task(change.request_seq).with_result(change.failure.as_deref())));
    }
    for (host, started_seq) in state.power_orders.iter() {
        let task = TaskView {
            power_action: Some(started_seq.action),
            ..TaskView::on_host(TaskKind::Power, started_seq.at, *host)
        };
        tasks.push(match &started_seq.outcome {
            Some(outcome) => task.with_result(power_failure(outcome)),
            None => task,
        });
    }
    tasks
}

/// The VM that the job locks, or else the one that it creates.
pub(super) fn job_vm(job: &Job) -> Option<VmId> {
    match (job.vm, &job.product) {
        (None, Some(JobProduct::Vm(vm))) => Some(*vm),
        (vm, _) => vm,
    }
}

fn with_status(task: TaskView, status: JobStatus, progress: Progress, detail: Option<String>) -> TaskView {
    let state = match status {
        JobStatus::Waiting => TaskState::Queued,
        JobStatus::Running => TaskState::Running,
        JobStatus::Done => return task.with_result(None),
        JobStatus::Failed => return task.with_result(Some(detail.as_deref().unwrap_or_default())),
    };
    TaskView { state, percent: percent_of(progress), detail, ..task }
}

fn migration_percent(state: &State, vm: VmId, migration: &Migration) -> Option<u8> {
    if !migration.is_in_progress() {
        return Some(100);
    }
    let memory_bytes = state.vms.get(&vm)?.granted_spec.as_ref()?.memory_mib << 20;
    let remaining_bytes = migration.progress.map_or(memory_bytes, |progress| progress.remaining_bytes);
    match state.jobs.get(&JobId(migration.id.0)) {
        // Local disks are copied before the memory.
        Some(job) if remaining_bytes >= memory_bytes => percent_of(job.progress),
        _ => percent(memory_bytes.saturating_sub(remaining_bytes), memory_bytes),
    }
}

pub(super) fn backup_task(seq: u64, repository: &str, work: &BackupWork) -> TaskView {
    match work {
        BackupWork::ObjectBackup { name, .. } => object_backup_task(seq, name),
        BackupWork::Backup { vm, vm_name, .. } => {
            TaskView { subject: Some(vm_name.clone()), ..TaskView::on_vm(TaskKind::Backup, seq, *vm) }
        }
        BackupWork::Maintain(_) => maintenance_task(seq, repository),
    }
}

pub(super) fn object_backup_task(seq: u64, name: &str) -> TaskView {
    TaskView { subject: Some(name.to_owned()), ..TaskView::running(TaskKind::Backup, seq) }
}

pub(super) fn maintenance_task(seq: u64, repository: &str) -> TaskView {
    TaskView { subject: Some(repository.to_owned()), ..TaskView::running(TaskKind::Maintenance, seq) }
}

pub(super) fn ended_drill(vm: VmId, result: &DrillResult) -> TaskView {
    TaskView {
        started: Some(time::of_ms(result.ordered_ms)),
        ended: Some(time::of_ms(result.ordered_ms.saturating_add(result.duration_ms))),
        ..TaskView::on_vm(TaskKind::Drill, result.id.0, vm).with_result(result.failure.as_deref())
    }
}

pub(super) fn power_failure(outcome: &PowerOutcome) -> Option<&str> {
    match outcome {
        PowerOutcome::Done => None,
        PowerOutcome::Failed(why) => Some(why),
    }
}
