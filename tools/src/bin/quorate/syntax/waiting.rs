//! Gives every long command `--wait`, `--no-wait` and `--timeout`. The option that it defines sets its default.

use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::line::find_option;
use crate::args::{Follow, Wait, parse_duration};

/// Commands that wait by default, and read all three options from [`WaitOptions`], with their default timeout.
const WAITING: [(&str, &str); 9] = [
    ("backup restore-lost", "none"),
    ("disk attach", "2m"),
    ("disk detach", "2m"),
    ("site address set", "2m"),
    ("site backup", "none"),
    ("snapshot commit", "none"),
    ("snapshot undo", "none"),
    ("storage detach", "2m"),
    ("storage set", "2m"),
];

/// Commands whose purpose is to wait, so that they take only a timeout.
const ALWAYS_WAITING: [(&str, &str); 3] = [("backup wait", "none"), ("host drain", "30m"), ("job wait", "none")];

/// Commands that remove data, and so look like long ones. The deletion is one commit, and the space is freed later.
const DELETING: [&str; 4] = ["backup delete", "disk delete", "template delete", "vm delete"];

const NO_WAIT: &str = "no_wait";
/// Differs from the ID of a command's own `--timeout`, which must not limit its storage jobs.
const TIMEOUT: &str = "wait_timeout";

pub fn add_options(command: Command, path: &str) -> Command {
    let timeout_in = |table: &[(&str, &'static str)]| table.iter().find(|row| row.0 == path).map(|row| row.1);
    if let Some(default) = timeout_in(&ALWAYS_WAITING) {
        return command.arg(timeout(default));
    }
    let has = |name: &str| find_option(&command, name).is_some();
    let (has_wait, has_no_wait, has_timeout) = (has("--wait"), has("--no-wait"), has("--timeout"));
    let is_deleting = DELETING.contains(&path);
    let Some(default) = timeout_in(&WAITING).or((has_wait || has_no_wait || is_deleting).then_some("none")) else {
        return command;
    };
    let flag = |id: &'static str, long: &'static str| Arg::new(id).long(long).action(ArgAction::SetTrue);
    let wait = flag("wait", "wait").conflicts_with(NO_WAIT).help("Wait for the operation to complete [default]");
    let no_wait = flag(NO_WAIT, "no-wait")
        .conflicts_with("wait")
        .conflicts_with_all(has_timeout.then_some("timeout"))
        .help(format!("Return once the operation has begun{}", if has_wait { " [default]" } else { "" }));
    let limit = timeout(default).conflicts_with(NO_WAIT);
    let limit = if has_wait { limit.requires("wait") } else { limit };
    if is_deleting {
        let wait = wait.help("Return once the object is deleted, as always; its space is freed later");
        return command.args([wait, no_wait.hide(true), limit.hide(true)]);
    }
    command
        .next_help_heading(None::<&str>)
        .args((!has_wait).then_some(wait))
        .args((!has_no_wait).then_some(no_wait))
        .args((!has_timeout).then_some(limit))
}

fn timeout(default: &str) -> Arg {
    let help = format!("Stop waiting after this time, with exit code 5 [default: {default}]");
    Arg::new(TIMEOUT).long("timeout").value_name("DURATION").value_parser(parse_duration).help(help)
}

/// A timeout without a unit is in seconds, as in `qm`, `virsh` and `timeout`. Other durations have no customary unit.
pub fn with_seconds(option: Arg) -> Arg {
    if !matches!(option.get_long(), Some("timeout" | "boot-timeout")) {
        return option;
    }
    option.value_parser(|text: &str| match text.parse::<u32>() {
        Ok(seconds) => parse_duration(&format!("{seconds}s")),
        Err(_) => parse_duration(text),
    })
}

/// Whether the command has a `--timeout`, but does not wait. Releases accept that, so it cannot be an error.
pub fn ignores_timeout(matches: &ArgMatches) -> bool {
    if let Some((_, child)) = matches.subcommand() {
        return ignores_timeout(child);
    }
    matches!(matches.try_get_one::<bool>("wait"), Ok(Some(false)))
        && matches!(matches.try_contains_id("timeout"), Ok(true))
        && matches.value_source("timeout") == Some(ValueSource::CommandLine)
}

/// The values of the options that [`add_options`] has added.
#[derive(Debug, Clone, Copy)]
pub struct WaitOptions {
    pub no_wait: bool,
    pub timeout: Option<Duration>,
}

impl WaitOptions {
    pub fn of(matches: &ArgMatches) -> WaitOptions {
        match matches.subcommand() {
            Some((_, child)) => WaitOptions::of(child),
            None => WaitOptions {
                no_wait: matches!(matches.try_get_one::<bool>(NO_WAIT), Ok(Some(true))),
                timeout: matches.try_get_one::<Duration>(TIMEOUT).ok().flatten().copied(),
            },
        }
    }

    pub fn or_timeout(self, default: Duration) -> Wait {
        Wait { wait: !self.no_wait, timeout: self.timeout.unwrap_or(default) }
    }

    pub fn follow(self) -> Follow {
        Follow { no_wait: self.no_wait }
    }
}
