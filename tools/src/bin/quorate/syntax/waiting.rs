//! Defines the wait options of all long commands. Such a command waits unless it gets `--no-wait`.

use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};

use super::line::find_option;
use crate::args::parse_duration;

#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitKind {
    /// Starts an operation, and waits for it.
    Operation,
    /// Its purpose is to wait, so it takes only `--timeout`.
    WaitOnly,
    /// Defines its own `--timeout`, which is that of the guest's shutdown, and so also applies with `--no-wait`.
    Shutdown,
    /// Looks long because it removes data, but is one commit. It accepts the options, and has nothing to wait for.
    Deletion,
}

/// The long commands, with their default timeouts.
const WAITING_COMMANDS: &[(&str, WaitKind, Option<&str>)] = &[
    ("backup create", WaitKind::Operation, None),
    ("backup delete", WaitKind::Deletion, None),
    ("backup drill", WaitKind::Operation, None),
    ("backup repository copy", WaitKind::Operation, None),
    ("backup repository prune", WaitKind::Operation, None),
    ("backup repository rebuild-ledger", WaitKind::Operation, None),
    ("backup repository verify", WaitKind::Operation, None),
    ("backup restore", WaitKind::Operation, None),
    ("backup restore-lost", WaitKind::Operation, None),
    ("backup resume", WaitKind::Operation, None),
    ("backup verify", WaitKind::Operation, None),
    ("backup wait", WaitKind::WaitOnly, None),
    ("disk adopt", WaitKind::Operation, None),
    ("disk attach", WaitKind::Operation, Some("2m")),
    ("disk copy", WaitKind::Operation, None),
    ("disk create", WaitKind::Operation, None),
    ("disk delete", WaitKind::Deletion, None),
    ("disk detach", WaitKind::Operation, Some("2m")),
    ("disk move", WaitKind::Operation, None),
    ("disk resize", WaitKind::Operation, None),
    ("disk sparsify", WaitKind::Operation, None),
    ("host activate", WaitKind::Operation, Some("2m")),
    // Longer than any migration and shutdown timeouts that `hostd.toml` allows.
    ("host drain", WaitKind::WaitOnly, Some("30m")),
    ("host maintenance", WaitKind::Operation, Some("30m")),
    ("host power", WaitKind::Operation, Some("2m")),
    ("image-source create", WaitKind::Operation, None),
    ("image-source refresh", WaitKind::Operation, None),
    ("init", WaitKind::Operation, Some("2m")),
    ("job wait", WaitKind::WaitOnly, None),
    ("join", WaitKind::Operation, Some("2m")),
    ("site address set", WaitKind::Operation, Some("2m")),
    ("site backup", WaitKind::Operation, None),
    ("site upgrade", WaitKind::Operation, None),
    ("snapshot commit", WaitKind::Operation, None),
    ("snapshot create", WaitKind::Operation, None),
    ("snapshot delete", WaitKind::Operation, None),
    ("snapshot preview", WaitKind::Operation, None),
    ("snapshot restore", WaitKind::Operation, None),
    ("snapshot undo", WaitKind::Operation, None),
    ("standby create", WaitKind::Operation, None),
    ("standby failover", WaitKind::Operation, None),
    ("storage detach", WaitKind::Operation, Some("2m")),
    ("storage set", WaitKind::Operation, Some("2m")),
    ("task wait", WaitKind::WaitOnly, Some("24h")),
    ("template create", WaitKind::Operation, None),
    ("template delete", WaitKind::Deletion, None),
    ("vm clone", WaitKind::Operation, None),
    ("vm create", WaitKind::Operation, None),
    ("vm delete", WaitKind::Deletion, None),
    ("vm hotplug", WaitKind::Operation, Some("2m")),
    ("vm hotunplug", WaitKind::Operation, Some("2m")),
    ("vm migrate", WaitKind::Operation, Some("30m")),
    ("vm reboot", WaitKind::Shutdown, None),
    ("vm start", WaitKind::Operation, Some("2m")),
    ("vm stop", WaitKind::Shutdown, None),
    ("vm suspend", WaitKind::Operation, Some("30m")),
];

const NO_WAIT_ARG_ID: &str = "no_wait";
/// Differs from the ID of a command's own `--timeout`, which must not limit its storage jobs.
const TIMEOUT_ARG_ID: &str = "wait_timeout";

pub(crate) fn add_options(command: Command, path: &str) -> Command {
    let Some(&(_, kind, default_timeout)) = WAITING_COMMANDS.iter().find(|&&(command_path, ..)| command_path == path)
    else {
        return command;
    };
    let has_own_timeout = find_option(&command, "--timeout").is_some();
    let timeout_id = if has_own_timeout { "timeout" } else { TIMEOUT_ARG_ID };
    let timeout = Arg::new(TIMEOUT_ARG_ID)
        .long("timeout")
        .value_name("DURATION")
        .value_parser(parse_duration)
        .default_values(default_timeout)
        .hide(kind == WaitKind::Deletion)
        .help("Stop waiting after this time, with exit code 5");
    let command = command.next_help_heading(None::<&str>);
    if kind == WaitKind::WaitOnly {
        return command.arg(timeout);
    }
    let flag = |id: &'static str, long: &'static str| Arg::new(id).long(long).action(ArgAction::SetTrue);
    let no_wait = flag(NO_WAIT_ARG_ID, "no-wait")
        .conflicts_with_all((kind != WaitKind::Shutdown).then_some(timeout_id))
        .hide(kind == WaitKind::Deletion)
        .help("Return once the operation has begun");
    let wait = flag("wait", "wait").conflicts_with(NO_WAIT_ARG_ID).hide(true);
    command.args([wait, no_wait]).args((!has_own_timeout).then_some(timeout))
}

/// A timeout without a unit is in seconds, as in `qm`, `virsh` and `timeout`. Other durations have no customary unit.
pub(crate) fn accept_bare_seconds(option: Arg) -> Arg {
    if !matches!(option.get_long(), Some("timeout" | "boot-timeout")) {
        return option;
    }
    option.value_parser(|text: &str| match text.parse::<u32>() {
        Ok(seconds) => parse_duration(&format!("{seconds}s")),
        Err(_) => parse_duration(text),
    })
}

/// The values of the options that [`add_options`] has added.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WaitOptions {
    pub no_wait: bool,
    /// The limit of each wait of the command, if it has one.
    pub timeout: Option<Duration>,
}

impl WaitOptions {
    pub(crate) fn from_matches(matches: &ArgMatches) -> WaitOptions {
        match matches.subcommand() {
            Some((_, child)) => WaitOptions::from_matches(child),
            None => WaitOptions {
                no_wait: matches!(matches.try_get_one::<bool>(NO_WAIT_ARG_ID), Ok(Some(true))),
                timeout: matches.try_get_one::<Duration>(TIMEOUT_ARG_ID).ok().flatten().copied(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::syntax;

    /// `--no-wait`, and the timeout in seconds.
    fn options(line: &str) -> (bool, Option<u64>) {
        let words: Vec<OsString> = format!("quorate {line}").split(' ').map(OsString::from).collect();
        let (_, matches) = syntax::parse(&mut syntax::command(), &words).unwrap();
        let WaitOptions { no_wait, timeout } = WaitOptions::from_matches(&matches);
        (no_wait, timeout.map(|timeout| timeout.as_secs()))
    }

    #[test]
    fn every_row_names_a_command() {
        let root = syntax::command();
        for (path, ..) in WAITING_COMMANDS {
            let command = path.split(' ').try_fold(&root, |parent, name| parent.find_subcommand(name));
            assert!(command.is_some_and(|command| find_option(command, "--timeout").is_some()), "{path}");
        }
    }

    #[test]
    fn a_long_command_waits_unless_it_gets_no_wait() {
        assert_eq!(options("vm start a"), (false, Some(120)));
        assert_eq!(options("vm start a --wait"), (false, Some(120)));
        assert_eq!(options("host maintenance a --timeout 10m"), (false, Some(600)));
        assert_eq!(options("site upgrade"), (false, None));
        assert_eq!(options("site upgrade --timeout 5"), (false, Some(5)));
        assert_eq!(options("disk move a b --no-wait"), (true, None));
        assert!(options("vm migrate a --no-wait").0);
    }

    #[test]
    fn the_own_timeout_of_a_command_does_not_limit_its_storage_jobs() {
        assert_eq!(options("vm create a --start --timeout 5s"), (false, None));
        assert_eq!(options("vm stop a --no-wait --timeout 10m"), (true, None));
    }
}
