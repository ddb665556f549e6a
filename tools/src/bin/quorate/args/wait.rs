//! `--wait` and `--timeout`.

use clap::Args;

use super::parse_duration;

/// Options for waiting until an operation completes.
#[derive(Debug, Clone, Copy, Args)]
pub struct Wait {
    /// Wait for the operation to complete
    #[arg(long)]
    pub wait: bool,
    /// Stop waiting after this time, with exit code 5
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    pub timeout: std::time::Duration,
}

impl Wait {
    /// The default timeout of operations that take seconds.
    pub const SHORT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
}
