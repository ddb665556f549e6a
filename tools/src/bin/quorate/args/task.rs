//! `quorate task`.

use clap::Subcommand;
use hostd_api::task::TaskId;

use super::parse_duration;

#[derive(Debug, Subcommand)]
pub enum TaskCommand {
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
    Wait {
        task: TaskId,
        /// Maximum time to wait: 30s, 2m
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_duration)]
        timeout: std::time::Duration,
    },
    /// Cancel a task
    ///
    /// A suspend, a power operation and the upgrade of one host cannot be canceled.
    #[command(after_help = "Example:\n  quorate task cancel job-412")]
    Cancel { task: TaskId },
}
