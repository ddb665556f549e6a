//! `quorate support ...`.

use std::path::PathBuf;

use clap::Subcommand;

use super::parse_duration;

#[derive(Debug, Subcommand)]
pub(crate) enum SupportCommand {
    /// Collect logs, events, metrics and configuration of all hosts into one archive, without secrets
    ///
    /// The archive contains names and addresses, and lists anything that could not be collected.
    #[command(
        after_help = "Examples:\n  quorate support collect\n  quorate support collect --events-since 3d --file site.tar.gz"
    )]
    Collect {
        /// Output file [default: `quorate-SITE-TIME.tar.gz`]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Include events up to this age
        #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = parse_duration)]
        events_since: std::time::Duration,
    },
}
