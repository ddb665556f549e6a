//! `quorate task ...`.

use std::time::Duration;

use hostd_api::display::printable;
use hostd_api::read::List;
use hostd_api::task::{TaskId, TaskState, TaskView};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteResponse;
use tokio::time::Instant;

use super::Context;
use super::job::{confirm, read_queued};
use crate::args::{Format, TaskCommand};
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, PollResult};

pub(crate) async fn run(context: &Context, command: TaskCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        TaskCommand::List { all } => {
            let mut tasks: List<TaskView> = client.get(&["v1", "tasks"], &()).await?;
            tasks.items.retain(|task| all || task.state.is_active());
            output::show(context.format, &tasks)
        }
        TaskCommand::Show { task } => show(context, task).await,
        TaskCommand::Wait { task } => wait_for(context, task).await,
        TaskCommand::Cancel { task } => {
            let response: WriteResponse =
                client.post(&["v1", "tasks", &task.to_string(), "cancel"], &EmptyBody {}).await?;
            confirm(context, &response, &format!("cancellation of task {task} accepted"))
        }
    }
}

async fn show(context: &Context, id: TaskId) -> Result<(), Failure> {
    let mut task = read_queued::<TaskView>(context, &["v1", "tasks", &id.to_string()], None).await?;
    if context.format == Format::Table {
        let names = super::events::host_names(context).await;
        task.item.actor = task.item.actor.map(|actor| names.actor(&actor));
    }
    output::show(context.format, &task)
}

async fn wait_for(context: &Context, id: TaskId) -> Result<(), Failure> {
    let timeout = context.waiting.timeout;
    // A wrong server fails here. Later outages are retried, because an upgrade restarts hostd.
    let what = format!("task {id}");
    let path = &["v1", "tasks", &id.to_string()];
    let first = read_queued::<TaskView>(context, path, None);
    let seq = wait::before_timeout(&what, timeout.unwrap_or(Duration::MAX), Instant::now(), first).await??.applied_seq;
    let poll = || async move { read_queued(context, path, Some(seq)).await.map(|task| poll_result(task.item)) };
    let task = wait::until(context.format, timeout, &what, poll).await?;
    output::done(context.format, &task, &format!("task {id} is completed"))
}

fn poll_result(task: TaskView) -> PollResult<TaskView> {
    let detail = task.detail.as_ref().map(|why| format!(": {}", printable(why))).unwrap_or_default();
    let outcome = match task.state {
        TaskState::Queued | TaskState::Running => {
            return PollResult::Pending(format!("{}{detail}", output::task_state(&task)));
        }
        TaskState::Completed => return PollResult::Done(task),
        TaskState::Failed => "failed",
        TaskState::Canceled => "was canceled",
        TaskState::Unknown => "ended without a result; see `quorate events`",
    };
    PollResult::Failed(format!("task {} ({}) {outcome}{detail}", task.id, output::task_title(&task)))
}
