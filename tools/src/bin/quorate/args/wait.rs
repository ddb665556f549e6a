//! `--wait` and `--timeout`.

use clap::Args;

use super::parse_duration;

/// Options for waiting until an operation completes.
#[derive(Debug, Clone, Copy, Args)]
pub struct Wait {
    /// Wait for the operation to complete
    #[arg(long)]
    pub wait: bool,
    /// Timeout for --wait: 30s, 2m
    #[arg(long, default_value = "2m", value_parser = parse_duration)]
    pub timeout: std::time::Duration,
}

impl Wait {
    /// For commands that always wait.
    pub const SHORT: Wait = Wait { wait: true, timeout: std::time::Duration::from_secs(120) };
}
