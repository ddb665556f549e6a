//! Gives every long command `--wait`, `--no-wait` and `--timeout`. The option that it defines sets its default.

use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};

use super::line::find_option;
use crate::args::{Follow, Wait, parse_duration};

/// Commands that wait by default, and read all three options from [`WaitOptions`], with their default timeout.
const WAITING: [(&str, &str); 8] = [
    ("backup restore-lost", "none"),
    ("disk attach", "2m"),
    ("disk detach", "2m"),
    ("site address set", "2m"),
    ("site backup", "none"),
    ("snapshot commit", "none"),
    ("snapshot undo", "none"),
    ("storage detach", "2m"),
];

/// Commands whose purpose is to wait, so that they take only a timeout.
const ALWAYS_WAITING: [(&str, &str); 3] = [("backup wait", "none"), ("host drain", "30m"), ("job wait", "none")];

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
    let Some(default) = timeout_in(&WAITING).or((has_wait || has_no_wait).then_some("none")) else { return command };
    let flag = |id: &'static str, long: &'static str| Arg::new(id).long(long).action(ArgAction::SetTrue);
    let wait = flag("wait", "wait").conflicts_with(NO_WAIT).help("Wait for the operation to complete [default]");
    let no_wait = flag(NO_WAIT, "no-wait")
        .conflicts_with("wait")
        .help(format!("Return once the operation has begun{}", if has_wait { " [default]" } else { "" }));
    command
        .next_help_heading(None::<&str>)
        .args((!has_wait).then_some(wait))
        .args((!has_no_wait).then_some(no_wait))
        .args((!has_timeout).then(|| timeout(default)))
}

fn timeout(default: &str) -> Arg {
    let help = format!("Stop waiting after this time, with exit code 5 [default: {default}]");
    Arg::new(TIMEOUT).long("timeout").value_name("DURATION").value_parser(parse_duration).help(help)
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
