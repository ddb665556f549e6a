//! `quorate task`.

use clap::Subcommand;
use hostd_api::task::{TaskId, TaskKind};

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

pub(super) fn parse_job_id(text: &str) -> Result<u64, String> {
    parse_seq(text, &[TaskKind::Job])
}

pub(super) fn parse_backup_task_id(text: &str) -> Result<u64, String> {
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
