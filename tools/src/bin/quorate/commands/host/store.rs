//! `quorate host store ...`: checks or repairs the local data directory while hostd is stopped.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use consensus::store::check::{Inspection, PartReport};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::args::Format;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output::{self, Show, Table};

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Check the integrity of the data directory, read-only
    ///
    /// Checks the votes, the Raft log, the events, and that the snapshot matches the state that the events produce. The
    /// exit code is 1 if anything is damaged.
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate host store check")]
    Check {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Confirm that this machine is the only owner of this host state
    #[command(
        after_help = "hostd rejects a state directory that was copied from another machine or restored from a backup. Run \
             this only if the\n\
             original machine is permanently off, or is this machine with new hardware: two machines with one state \
             run its guests twice.\n\
             \nExample:\n  \
             systemctl stop hostd && quorate host store adopt && systemctl start hostd"
    )]
    Adopt {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Rebuild the event index, and a damaged snapshot, from the event segments
    ///
    /// Votes and the Raft log cannot be rebuilt: a host that lost them must join again as a new host.
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate host store rebuild && systemctl start hostd")]
    Rebuild {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
}

/// The Raft store's subdirectory in hostd's data directory.
const RAFT_DIRECTORY: &str = "raft";

/// The check result for one part of the store.
#[derive(Debug, Serialize)]
struct PartView {
    part: &'static str,
    files: usize,
    bytes: u64,
    #[serde(rename = "holds")]
    contents: String,
    damage: Option<String>,
}

#[derive(Debug, Serialize)]
struct CheckView {
    parts: Vec<PartView>,
    #[serde(rename = "sound")]
    is_intact: bool,
}

impl Show for CheckView {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["PART", "FILES", "BYTES", "HOLDS", "VERDICT"]);
        for part in &self.parts {
            let verdict = part.damage.as_ref().map_or("sound".to_owned(), |damage| format!("DAMAGED: {damage}"));
            table.row(vec![
                part.part.to_owned(),
                part.files.to_string(),
                part.bytes.to_string(),
                part.contents.clone(),
                verdict,
            ]);
        }
        table.render()
    }
}

/// The completed actions, one sentence each.
#[derive(Debug, Serialize)]
struct CompletedActions {
    #[serde(rename = "done")]
    actions: Vec<String>,
}

impl Show for CompletedActions {
    fn table(&self) -> String {
        self.actions.iter().flat_map(|action| [action.as_str(), "\n"]).collect()
    }
}

pub(crate) fn run(context: &Context, command: &StoreCommand) -> Result<(), Failure> {
    match command {
        StoreCommand::Check { data_dir } => check(context, &open_inspection(data_dir)?),
        StoreCommand::Adopt { data_dir } => {
            // Fails without changing anything if a running hostd has locked the store.
            open_inspection(data_dir)?;
            consensus::machine::adopt(data_dir).map_err(local_failure)?;
            print_actions(context, vec!["this machine now owns the host state".to_owned()])
        }
        StoreCommand::Rebuild { data_dir } => rebuild(context, &open_inspection(data_dir)?),
    }
}

fn local_failure(error: impl std::fmt::Display) -> Failure {
    Failure::Local(error.to_string())
}

fn open_inspection(data_dir: &Path) -> Result<Inspection, Failure> {
    Inspection::begin(&data_dir.join(RAFT_DIRECTORY)).map_err(local_failure)
}

/// A progress bar for the bytes of events read.
fn progress_bar(format: Format) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {bar:30} {bytes} of {total_bytes}");
    let bar = output::progress(format, ProgressBar::new(0)).with_message("reading events");
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

fn check(context: &Context, inspection: &Inspection) -> Result<(), Failure> {
    let bar = progress_bar(context.format);
    let findings = inspection.check(&mut |read_bytes, total_bytes| {
        bar.set_length(total_bytes);
        bar.set_position(read_bytes);
    });
    bar.finish_and_clear();
    let findings = findings.map_err(local_failure)?;
    let is_intact = findings.iter().all(|finding| finding.damage.is_none());
    output::show(context.format, &CheckView { parts: findings.iter().map(part_view).collect(), is_intact })?;
    let damaged: Vec<&PartReport> = findings.iter().filter(|finding| finding.damage.is_some()).collect();
    match (damaged.is_empty(), damaged.iter().all(|finding| finding.can_be_rebuilt)) {
        (true, _) => Ok(()),
        (false, true) => {
            Err(local_failure("the store is damaged; rebuild it from the events with `quorate host store rebuild`"))
        }
        (false, false) => {
            Err(local_failure(format!("the store is damaged beyond rebuilding. {}", consensus::store::REJOIN_ADVICE)))
        }
    }
}

fn part_view(finding: &PartReport) -> PartView {
    PartView {
        part: finding.part.name(),
        files: finding.files,
        bytes: finding.bytes,
        contents: finding.summary.clone(),
        damage: finding.damage.clone(),
    }
}

fn rebuild(context: &Context, inspection: &Inspection) -> Result<(), Failure> {
    let bar = progress_bar(context.format);
    let rebuilt = inspection.rebuild(&mut |read_bytes, total_bytes| {
        bar.set_length(total_bytes);
        bar.set_position(read_bytes);
    });
    bar.finish_and_clear();
    print_actions(context, rebuilt.map_err(local_failure)?)
}

fn print_actions(context: &Context, actions: Vec<String>) -> Result<(), Failure> {
    output::show(context.format, &CompletedActions { actions })?;
    output::advise(context.format, "start hostd again: `systemctl start hostd`");
    Ok(())
}
