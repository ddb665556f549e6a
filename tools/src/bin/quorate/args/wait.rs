//! The `--timeout` of `vm stop` and `vm reboot`. `syntax::waiting` defines all other wait options.

use clap::Args;

use super::parse_duration;

// Not a doc comment, which clap would use as the help of the commands that include this option.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ShutdownArgs {
    /// How long the guest gets to shut down before the operation fails, also with --no-wait
    ///
    /// By default, the guest gets `shutdown_ms` of its host, and the command waits for at most 2 minutes. The exit code
    /// is 1 if the shutdown has failed, and 5 if it is still in progress.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub timeout: Option<std::time::Duration>,
}
