//! The arguments of `quorate events`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use hostd_client::duration::parse_timestamp;
use jiff::Timestamp;

use crate::args::StreamStart;

#[derive(Debug, Subcommand)]
pub(crate) enum EventsCommand {
    /// Export the raw event log
    ///
    /// The file has all retained batches, in the form that hosts hash. An auditor can verify it without access to the
    /// site.
    #[command(after_help = "Example:\n  quorate events export site.log")]
    Export { file: PathBuf },
    /// Verify the integrity of an exported log, offline
    ///
    /// The hash chain detects modified, missing and inserted batches. Compare the last hash with that of another export
    /// or another host.
    #[command(after_help = "Example:\n  quorate events verify site.log")]
    Verify { file: PathBuf },
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct EventsArgs {
    #[command(subcommand)]
    pub command: Option<EventsCommand>,
    /// Resume after this cursor
    ///
    /// `-o json` shows the cursor of each event.
    #[arg(long, value_name = "CURSOR", conflicts_with = "from")]
    pub after: Option<String>,
    /// Where to start [default: `oldest`, or `now` with --follow]
    #[arg(long, value_enum)]
    pub from: Option<StreamStart>,
    /// Start at a time such as "2026-12-01 08:30", or a duration ago such as 1h
    #[arg(long, value_name = "WHEN", value_parser = parse_timestamp, conflicts_with_all = ["after", "from"])]
    pub since: Option<Timestamp>,
    /// Stream new events until interrupted
    ///
    /// After a lost connection, the stream resumes without a gap.
    #[arg(short, long)]
    pub follow: bool,
    /// Filter by event kind, such as VmPermitGranted
    #[arg(long, value_delimiter = ',')]
    pub kind: Vec<String>,
    /// Filter by entity, as KIND/NAME or KIND/ID: vm/web1, disk/data1, repository/nas
    #[arg(long, value_delimiter = ',')]
    pub entity: Vec<String>,
    /// Filter by actor: user/NAME, root@host/NAME, token/ID, host/NAME, duty@host/NAME, joiner
    #[arg(long, value_delimiter = ',')]
    pub actor: Vec<String>,
}
