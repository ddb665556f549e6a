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

/// Options for waiting until a guest has shut down.
#[derive(Debug, Clone, Copy, Args)]
pub struct ShutdownWait {
    /// Wait for the operation to complete
    #[arg(long)]
    pub wait: bool,
    /// With --wait, how long the guest gets to shut down before the command fails
    ///
    /// By default, the guest gets `shutdown_ms` of its host, and the command waits for at most 2 minutes. The exit code
    /// is 1 if the shutdown has failed, and 5 if it is still in progress.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub timeout: Option<std::time::Duration>,
}
