//! Shared by the list of tasks and their metric, so that both omit the same jobs.

use std::collections::BTreeSet;

use hostd_api::task::{TaskId, TaskState, TaskView};
use statemachine::storage::JobKind;

pub(crate) fn without_internal_jobs(mut items: Vec<TaskView>) -> Vec<TaskView> {
    let ids: BTreeSet<TaskId> = items.iter().map(|task| task.id).collect();
    items.retain(|task| {
        // Hosts start a cleanup after most deletions.
        let is_routine = task.job_kind == Some(JobKind::Cleanup) && task.state != TaskState::Failed;
        !is_routine && task.parent().is_none_or(|parent| !ids.contains(&parent))
    });
    items
}
