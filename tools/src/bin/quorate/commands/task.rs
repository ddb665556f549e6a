//! `quorate task ...`.

use std::time::Duration;

use clap::Subcommand;
use hostd_api::display::printable;
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_api::task::{TaskId, TaskKind, TaskState, TaskView};
use tokio::time::Instant;

use super::Context;
use crate::args::Format;
use crate::commands::events;
use crate::commands::job::{print_success, read_with_linearizable_retry};
use crate::exit::Failure;
use crate::output::{self, Show, Table, format_local_time, or_dash, serialized_name, yes_no};
use crate::wait::{self, PollResult};

#[derive(Debug, Subcommand)]
pub(crate) enum TaskCommand {
    /// List active tasks
    #[command(after_help = "Example:\n  quorate task list --all")]
    List {
        /// Include the last 1000 finished tasks
        #[arg(long)]
        all: bool,
    },
    /// Show the progress or the result of a task
    #[command(after_help = "Example:\n  quorate task show backup-412")]
    Show { task: TaskId },
    /// Wait for a task, and fail unless it completes
    #[command(after_help = "Example:\n  quorate task wait migration-412 --timeout 10m")]
    Wait { task: TaskId },
    /// Cancel a task
    ///
    /// A suspend, a power operation and the upgrade of one host cannot be canceled.
    #[command(after_help = "Example:\n  quorate task cancel job-412")]
    Cancel { task: TaskId },
}

pub(crate) fn parse_job_id(text: &str) -> Result<u64, String> {
    parse_seq(text, &[TaskKind::Job])
}

pub(crate) fn parse_backup_task_id(text: &str) -> Result<u64, String> {
    parse_seq(text, &[TaskKind::Backup, TaskKind::Maintenance])
}

/// The kind must match, because tasks of different kinds can have the same seq.
fn parse_seq(text: &str, kinds: &[TaskKind]) -> Result<u64, String> {
    match text.parse::<TaskId>() {
        Ok(id) if kinds.contains(&id.kind) => Ok(id.seq.0),
        Ok(id) => Err(format!("this command does not accept a {} task; use `quorate task`", id.kind.name())),
        Err(_) => text.parse().map_err(|_| "expected a number or a task ID; see `quorate task list --all`".to_owned()),
    }
}

pub(crate) async fn run(context: &Context, command: TaskCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        TaskCommand::List { all } => {
            let mut tasks = client.call(routes::tasks_list()).await?;
            tasks.items.retain(|task| all || task.state.is_active());
            output::show(context.format, &tasks)
        }
        TaskCommand::Show { task } => show(context, task).await,
        TaskCommand::Wait { task } => wait_for(context, task).await,
        TaskCommand::Cancel { task } => {
            let response = client.call(routes::tasks_cancel(&task.to_string())).await?;
            print_success(context, &response, &format!("cancellation of task {task} accepted"))
        }
    }
}

async fn show(context: &Context, id: TaskId) -> Result<(), Failure> {
    let mut task = read_with_linearizable_retry(context, &routes::tasks_show(&id.to_string()), None).await?;
    if context.format == Format::Table {
        let names = events::host_names(context).await;
        task.item.actor = task.item.actor.map(|actor| names.display_actor(&actor));
    }
    output::show(context.format, &task)
}

async fn wait_for(context: &Context, id: TaskId) -> Result<(), Failure> {
    let timeout = context.wait_options.timeout;
    // A wrong server fails here. Later outages are retried, because an upgrade restarts hostd.
    let subject = format!("task {id}");
    let request = &routes::tasks_show(&id.to_string());
    let first_read = read_with_linearizable_retry(context, request, None);
    let seq =
        wait::with_timeout(&subject, timeout.unwrap_or(Duration::MAX), Instant::now(), first_read).await??.applied_seq;
    let poll = || async move {
        read_with_linearizable_retry(context, request, Some(seq)).await.map(|task| poll_result(task.item))
    };
    let task = wait::until(context.format, timeout, &subject, poll).await?;
    output::print_result(context.format, &task, &format!("task {id} is completed"))
}

fn poll_result(task: TaskView) -> PollResult<TaskView> {
    let detail = task.detail.as_ref().map(|why| format!(": {}", printable(why))).unwrap_or_default();
    let outcome = match task.state {
        TaskState::Queued | TaskState::Running => {
            return PollResult::Pending(format!("{}{detail}", task_state(&task)));
        }
        TaskState::Completed => return PollResult::Done(task),
        TaskState::Failed => "failed",
        TaskState::Canceled => "was canceled",
        TaskState::Unknown => "ended without a result; see `quorate events`",
    };
    PollResult::Failed(format!("task {} ({}) {outcome}{detail}", task.id, task_title(&task)))
}

pub(crate) fn task_state(task: &TaskView) -> String {
    let percent = task.percent.map(|percent| format!(" {percent} %")).unwrap_or_default();
    format!("{}{percent}", task.state.name())
}

/// The operation and its object, such as `upload debian` or `power off n2`.
pub(crate) fn task_title(task: &TaskView) -> String {
    let operation = match task.job_kind {
        Some(kind) => kind.name(),
        None => task.kind.name().replace('_', " "),
    };
    let subject = task.subject.clone().or_else(|| task.vm.map(|_| "of a deleted VM".to_owned()));
    let parts = [Some(operation), task.power_action.map(|action| serialized_name(&action)), subject];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

impl Show for List<TaskView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["TASK", "STARTED", "WHAT", "STATE", "DETAIL"]);
        for task in &self.items {
            let (started, detail) =
                (or_dash(task.started.map(format_local_time)), task.detail.clone().unwrap_or_default());
            table.row(vec![task.id.to_string(), started, task_title(task), task_state(task), detail]);
        }
        table.render()
    }
}

impl Show for Item<TaskView> {
    fn table(&self) -> String {
        let (task, mut table) = (&self.item, Table::without_header());
        table.field("task", task.id);
        table.field("what", task_title(task));
        table.field("state", task_state(task));
        table.field("detail", or_dash(task.detail.as_ref()));
        table.field("started", or_dash(task.started.map(format_local_time)));
        table.field("started by", or_dash(task.actor.as_ref()));
        table.field("ended", or_dash(task.ended.map(format_local_time)));
        table.field("cancelable", yes_no(task.is_cancelable));
        table.render()
    }
}
