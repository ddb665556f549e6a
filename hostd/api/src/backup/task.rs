//! `/v1/backup-tasks`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::backup::{BackupOutcome, BackupPhase, BackupWork, MaintenanceResult, StoredBackup};
use statemachine::reasons;
use statemachine::storage::Progress;
use statemachine::{Seq, State};
use utoipa::ToSchema;

use crate::storage::JobStatus;
use crate::time;

/// `PUT /v1/vms/{vm}/disks/{device}/backup`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskBackupSetting {
    pub included: bool,
}

/// `POST /v1/vms/{vm}/backups`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BackupCreate {
    /// May be omitted if the site has only one.
    pub repository: Option<String>,
    /// Read all data, and not only the changes since the last backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub full: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupTaskView {
    pub id: u64,
    pub repository: String,
    pub work: BackupWork,
    #[schema(value_type = String, format = DateTime)]
    pub ordered: Timestamp,
    pub status: JobStatus,
    #[schema(required = true)]
    pub host: Option<String>,
    pub progress: Progress,
    /// What the task is waiting for, or why it failed.
    #[schema(required = true)]
    pub detail: Option<String>,
    /// The result of a backup.
    #[schema(required = true)]
    pub stored: Option<StoredBackup>,
    /// The result of a maintenance. It lists only the first damaged backups.
    #[schema(required = true)]
    pub maintained: Option<MaintenanceResult>,
}

impl BackupTaskView {
    pub fn of(state: &State, id: Seq) -> Option<BackupTaskView> {
        let view = |repository: &String, work: &BackupWork, ordered_ms, status| BackupTaskView {
            id: id.0,
            repository: repository.clone(),
            work: work.clone(),
            ordered: time::of_ms(ordered_ms),
            status,
            host: None,
            progress: Progress::default(),
            detail: None,
            stored: None,
            maintained: None,
        };
        if let Some(task) = state.backup_tasks.get(&id) {
            let base = view(&task.repository, &task.work, task.requested_ms, JobStatus::Waiting);
            let waiting_view = |why: &str| BackupTaskView { detail: Some(why.to_owned()), ..base.clone() };
            return Some(match &task.phase {
                BackupPhase::Waiting if state.backup_group_of(id).is_some() => waiting_view(reasons::TASK_AWAITS_GROUP),
                BackupPhase::Waiting => waiting_view(reasons::TASK_AWAITS_VM),
                BackupPhase::Checkpoint { .. } => BackupTaskView { status: JobStatus::Running, ..base },
                BackupPhase::Queued { interruptions: 0 } => waiting_view(reasons::TASK_AWAITS_HOST),
                BackupPhase::Queued { .. } => waiting_view(reasons::TASK_INTERRUPTED),
                BackupPhase::Running(attempt) => BackupTaskView {
                    status: JobStatus::Running,
                    host: state.hosts.get(&attempt.host).map(|host| host.name.clone()),
                    progress: attempt.progress,
                    ..base
                },
            });
        }
        let task = state.ended_backup_tasks.get(&id)?;
        let base = view(&task.repository, &task.work, task.requested_ms, JobStatus::Done);
        Some(match task.outcome.clone() {
            BackupOutcome::Stored(stored) => BackupTaskView { stored: Some(stored), ..base },
            BackupOutcome::Failed(why) => BackupTaskView { status: JobStatus::Failed, detail: Some(why), ..base },
            BackupOutcome::Maintained(result) => {
                let detail = BackupTaskView::failure_of(&result);
                let status = if detail.is_some() { JobStatus::Failed } else { JobStatus::Done };
                BackupTaskView { status, detail, maintained: Some(result), ..base }
            }
        })
    }

    /// All tasks, ended ones first.
    pub fn all(state: &State) -> Vec<BackupTaskView> {
        let ids =
            state.ended_backup_tasks.iter().map(|(id, _)| *id).chain(state.backup_tasks.iter().map(|(id, _)| *id));
        ids.filter_map(|id| BackupTaskView::of(state, id)).collect()
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.status, JobStatus::Done | JobStatus::Failed)
    }

    pub(crate) fn failure_of(result: &MaintenanceResult) -> Option<String> {
        damage_message(result).or_else(|| result.error.clone())
    }
}

fn damage_message(result: &MaintenanceResult) -> Option<String> {
    let first_problem = result.problems.first();
    match result.damaged_backups.is_empty() {
        true => first_problem.map(|problem| reasons::repository_damaged(&problem)),
        false => Some(match first_problem {
            Some(problem) => reasons::backups_damaged_with_cause(&problem),
            None => reasons::BACKUPS_DAMAGED.to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn the_backup_of_a_template_or_disk_has_its_own_kind() {
        let stored = |vm: &str| json!({"backup": {"vm": vm, "vm_name": "base", "schedule": null}});
        let view = |vm| {
            let event = json!({"repository": "nas", "work": stored(vm), "ordered_ms": 1, "phase": "waiting"});
            let task: statemachine::backup::BackupTask = serde_json::from_value(event.clone()).unwrap();
            assert_eq!(json!(task), event, "events keep the stored form");
            json!(task.work)
        };
        let (nil, vm) = ("00000000-0000-0000-0000-000000000000", "00000000-0000-4000-8000-000000000012");
        assert_eq!(view(nil), json!({"object_backup": {"name": "base", "schedule": null}}));
        assert_eq!(view(vm), stored(vm));
    }
}
