//! `/v1/tasks`: one view of all long operations.
//!
//! No task is stored. The state has the active operations and some results; [`TaskLog`] has the other results, the
//! times and the actors. Start reading at [`TaskView::all`], which merges both.

mod from_state;
mod log;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::state::PowerAction;
use statemachine::storage::{JobKind, Progress};
use statemachine::{HostId, Seq, State, VmId};
use utoipa::ToSchema;

pub use self::log::TaskLog;

/// The stored failures of operations that a user canceled.
const CANCEL_REASONS: [&str; 2] = [statemachine::reasons::JOB_CANCELED, "it was canceled"];

/// The type of a task. A restore is a `job`, and `maintenance` verifies or prunes a backup repository. A `shutdown`
/// is listed only if it has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskKind {
    Job,
    Backup,
    Maintenance,
    Drill,
    Migration,
    Suspend,
    SiteUpgrade,
    HostUpgrade,
    HostNetwork,
    Power,
    Shutdown,
}

impl TaskKind {
    pub const ALL: [TaskKind; 11] = {
        use TaskKind::*;
        [Job, Backup, Maintenance, Drill, Migration, Suspend, SiteUpgrade, HostUpgrade, HostNetwork, Power, Shutdown]
    };

    pub fn name(self) -> &'static str {
        match self {
            TaskKind::Job => "job",
            TaskKind::Backup => "backup",
            TaskKind::Maintenance => "maintenance",
            TaskKind::Drill => "drill",
            TaskKind::Migration => "migration",
            TaskKind::Suspend => "suspend",
            TaskKind::SiteUpgrade => "site_upgrade",
            TaskKind::HostUpgrade => "host_upgrade",
            TaskKind::HostNetwork => "host_network",
            TaskKind::Power => "power",
            TaskKind::Shutdown => "shutdown",
        }
    }
}

/// The state of a task. `unknown` means that it ended without a result, for example because it was superseded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    Queued,
    Running,
    Completed,
    Failed,
    Canceled,
    Unknown,
}

impl TaskState {
    pub fn is_active(self) -> bool {
        matches!(self, TaskState::Queued | TaskState::Running)
    }

    pub fn name(self) -> &'static str {
        match self {
            TaskState::Queued => "queued",
            TaskState::Running => "running",
            TaskState::Completed => "completed",
            TaskState::Failed => "failed",
            TaskState::Canceled => "canceled",
            TaskState::Unknown => "unknown",
        }
    }
}

/// `KIND-SEQ`. The seq alone is ambiguous, because one batch can start a migration and the job that copies its disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TaskId {
    pub seq: Seq,
    pub kind: TaskKind,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.kind.name(), self.seq)
    }
}

impl FromStr for TaskId {
    type Err = String;

    fn from_str(text: &str) -> Result<TaskId, String> {
        let id = text.split_once('-').and_then(|(name, seq)| {
            let kind = TaskKind::ALL.into_iter().find(|kind| kind.name() == name)?;
            Some(TaskId { seq: seq.parse().ok()?, kind })
        });
        id.ok_or_else(|| "a task ID is a kind and a seq, such as job-412; see `quorate task list --all`".to_owned())
    }
}

impl From<TaskId> for String {
    fn from(id: TaskId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for TaskId {
    type Error = String;

    fn try_from(text: String) -> Result<TaskId, String> {
        text.parse()
    }
}

/// A long operation, with its progress or its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskView {
    /// The kind and the seq of the write that started the task, such as `migration-412`.
    #[schema(value_type = String)]
    pub id: TaskId,
    pub kind: TaskKind,
    #[schema(required = true)]
    pub job_kind: Option<JobKind>,
    #[schema(required = true)]
    pub power_action: Option<PowerAction>,
    pub state: TaskState,
    /// The name of the task's object. Null for the site, and for a deleted VM or host whose name was not recorded.
    #[schema(required = true)]
    pub subject: Option<String>,
    #[schema(required = true)]
    pub vm: Option<VmId>,
    /// The host that the task changes, or the source of a migration.
    #[schema(required = true)]
    pub host: Option<HostId>,
    /// The target of a migration.
    #[schema(required = true)]
    pub target_host: Option<HostId>,
    #[schema(required = true, value_type = Option<String>, format = DateTime)]
    pub started: Option<Timestamp>,
    #[schema(required = true, value_type = Option<String>, format = DateTime)]
    pub ended: Option<Timestamp>,
    /// Who started the task, as in events. Null if the start is too old, or if the caller may not read events.
    #[schema(required = true)]
    pub actor: Option<String>,
    /// The progress of the current step. It can decrease.
    #[schema(required = true)]
    pub percent: Option<u8>,
    /// Why the task is waiting or has failed.
    #[schema(required = true)]
    pub detail: Option<String>,
    /// Whether a caller with the permission can cancel the task now.
    pub is_cancelable: bool,
}

impl TaskView {
    /// The active tasks and then the finished ones, each newest first. `log` must end at the seq of `state`.
    pub fn all(state: &State, log: &TaskLog) -> Vec<TaskView> {
        let mut tasks: Vec<TaskView> = merge_log_and_state(state, log, None).into_values().collect();
        tasks.sort_by_key(|task| Reverse((task.state.is_active(), task.id)));
        tasks
    }

    pub fn of(state: &State, log: &TaskLog, id: TaskId) -> Option<TaskView> {
        merge_log_and_state(state, log, Some(id)).remove(&id)
    }

    /// The task that this job is a step of, if a task with that ID exists.
    pub fn parent(&self) -> Option<TaskId> {
        let kind = match self.job_kind? {
            JobKind::Move => TaskKind::Migration,
            JobKind::Snapshot => TaskKind::Backup,
            _ => return None,
        };
        Some(TaskId { kind, ..self.id })
    }

    fn running(kind: TaskKind, seq: u64) -> TaskView {
        TaskView {
            id: TaskId { seq: Seq(seq), kind },
            kind,
            job_kind: None,
            power_action: None,
            state: TaskState::Running,
            subject: None,
            vm: None,
            host: None,
            target_host: None,
            started: None,
            ended: None,
            actor: None,
            percent: None,
            detail: None,
            is_cancelable: false,
        }
    }

    fn on_vm(kind: TaskKind, seq: u64, vm: VmId) -> TaskView {
        TaskView { vm: Some(vm), ..TaskView::running(kind, seq) }
    }

    fn on_host(kind: TaskKind, seq: Seq, host: HostId) -> TaskView {
        TaskView { host: Some(host), ..TaskView::running(kind, seq.0) }
    }

    fn migration(seq: u64, vm: VmId, from: HostId, to: HostId) -> TaskView {
        TaskView { host: Some(from), target_host: Some(to), ..TaskView::on_vm(TaskKind::Migration, seq, vm) }
    }

    fn job(seq: u64, kind: JobKind, subject: &str, vm: Option<VmId>) -> TaskView {
        TaskView {
            job_kind: Some(kind),
            subject: Some(subject.to_owned()),
            vm,
            ..TaskView::running(TaskKind::Job, seq)
        }
    }

    fn with_result(self, failure: Option<&str>) -> TaskView {
        let (state, detail) = match failure {
            None => (TaskState::Completed, None),
            Some(why) if CANCEL_REASONS.contains(&why) => (TaskState::Canceled, None),
            Some(why) => (TaskState::Failed, Some(why.to_owned())),
        };
        TaskView { state, detail, ..self }
    }
}

/// Replaces a task with a later view of it, and keeps the facts that only the earlier view has.
fn upsert_task(tasks: &mut BTreeMap<TaskId, TaskView>, mut task: TaskView) {
    if let Some(earlier) = tasks.remove(&task.id) {
        task.power_action = task.power_action.or(earlier.power_action);
        task.subject = task.subject.or(earlier.subject);
        task.vm = task.vm.or(earlier.vm);
        task.started = task.started.or(earlier.started);
        task.ended = if task.state.is_active() { None } else { task.ended.or(earlier.ended) };
        task.actor = earlier.actor;
    }
    tasks.insert(task.id, task);
}

/// With `only`, the other tasks may be missing or incomplete.
fn merge_log_and_state(state: &State, log: &TaskLog, task_filter: Option<TaskId>) -> BTreeMap<TaskId, TaskView> {
    let (mut tasks, site_upgrade) = log.replay(task_filter);
    // Only the state proves that a task is still active.
    for task in tasks.values_mut().filter(|task| task.state.is_active()) {
        task.state = TaskState::Unknown;
    }
    for task in
        from_state::tasks(state, site_upgrade).into_iter().filter(|task| task_filter.is_none_or(|id| id == task.id))
    {
        upsert_task(&mut tasks, task);
    }
    for task in tasks.values_mut().filter(|task| task.subject.is_none()) {
        task.subject = match task.vm {
            Some(vm) => state.vms.get(&vm).map(|vm| vm.name.clone()),
            None => task.host.and_then(|host| state.hosts.get(&host)).map(|host| host.name.clone()),
        };
    }
    tasks
}

fn percent(done: u64, total: u64) -> Option<u8> {
    (u128::from(done.min(total)) * 100).checked_div(u128::from(total)).map(|percent| percent as u8)
}

fn percent_of(progress: Progress) -> Option<u8> {
    percent(progress.done_bytes, progress.total_bytes)
}
