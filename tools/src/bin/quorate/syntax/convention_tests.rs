//! Holds every visible command to the conventions of ADR 67. An exception needs a reason, and fails once it is stale.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Arg, Command};

use super::help::{self, COMMON_OPTIONS, SCREEN_COLUMNS, SCREEN_LINES, TOPICS};
use super::line::find_option;
use super::visible_subcommands;

/// A command, what it lacks or has against a convention, and why.
type Exception = (&'static str, &'static str, &'static str);

const VERBS: &str = "list show create set delete";
const MISSING_VERBS: &[Exception] = &[
    ("context", "show create set", "`login` saves one, and its row has all settings"),
    ("directory", "create set", "each protocol has its own options: `set-ldap`, `set-oidc`"),
    ("fence-device", "set", "the API only replaces a whole device, which `create` does"),
    ("guest", "list create set delete", "the agent is part of its VM"),
    ("host", "create", "the machine exists already: `add`, `join`"),
    ("host network", "list create delete", "each host has exactly one configuration"),
    ("job", "create set delete", "other commands start jobs, and `cancel` ends one"),
    ("network dhcp", "list create delete", "a setting of a network"),
    ("network floating", "show set", "an address has only its row and its target: `attach`, `detach`"),
    ("network floating range", "show create", "a setting of a network"),
    ("network forward", "show set", "a rule has no name, and its row has all settings"),
    ("network mac-pool", "show create", "a setting of a cluster"),
    ("network profile", "list show create", "a setting of a network, which `network show` prints"),
    ("network role", "show create", "a setting of a cluster"),
    ("quota", "create", "a setting of a cluster"),
    ("role", "show create set delete", "assignments are granted and revoked; `role custom` defines roles"),
    ("security-group", "set", "it has only rules: `allow`, `deny`, `revoke`"),
    ("site", "list show create delete", "there is one: `init`, `status`"),
    ("site address", "list create", "a setting of the site"),
    ("site certificate", "list create", "a setting of the site"),
    ("snapshot", "set", "a snapshot is immutable"),
    ("standby", "show set delete", "a standby is a VM, with the verbs of `vm`"),
    ("task", "create set delete", "other commands start tasks, and `cancel` ends one"),
    ("template", "set", "a version is immutable, and `create` adds one"),
    ("token", "set", "a token is immutable"),
    ("user totp", "list create set delete", "a setting of the user: `enable`, `disable`"),
];

const WAIT_OPTIONS: &str = "--wait --no-wait --timeout";
const MISSING_WAIT_OPTIONS: &[Exception] = &[
    ("backup wait", "--wait --no-wait", "it only waits"),
    ("job wait", "--wait --no-wait", "it only waits"),
    ("task wait", "--wait --no-wait", "it only waits"),
    ("host drain", "--wait --no-wait", "it delays the shutdown of the host"),
    ("guest exec", "--wait --no-wait", "the output exists only in its response"),
    ("host network set", "--wait --no-wait", "its timeout is that of the rollback"),
    ("host network release", "--wait --no-wait", "its timeout is that of the rollback"),
];

const FLAGS_OF_SET: &[Exception] = &[
    ("vm set", "--no-cdroms --no-boot-order --no-unattend", "`none` is an empty drive, a device ID or a file name"),
    ("lun set", "--no-iscsi", "it clears several options"),
    ("vm set", "--no-cloud-init --no-sysprep", "each clears several options"),
    ("vm set", "--no-password", "`--password` has no value, and `none` is a file name"),
];

/// Compares what `check` finds in all commands with `exceptions`.
fn assert_convention(exceptions: &[Exception], check: impl Fn(&Command, &str) -> Vec<String>) {
    let mut root = super::command().disable_help_subcommand(true);
    root.build();
    let (mut pending, mut found) = (vec![(String::new(), &root)], BTreeSet::new());
    while let Some((path, command)) = pending.pop() {
        found.extend(check(command, &path).into_iter().map(|what| format!("{path}: {what}")));
        let path_of = |child: &Command| format!("{path} {}", child.get_name()).trim_start().to_owned();
        pending.extend(visible_subcommands(command).map(|child| (path_of(child), child)));
    }
    let allowed = exceptions.iter().flat_map(|(path, all, _)| all.split(' ').map(move |it| format!("{path}: {it}")));
    let allowed: BTreeSet<String> = allowed.collect();
    let (violations, stale) = (Vec::from_iter(found.difference(&allowed)), Vec::from_iter(allowed.difference(&found)));
    assert!(found == allowed, "violations: {violations:#?}\nstale exceptions: {stale:#?}");
}

/// The missing ones of `names`, unless all are missing.
fn partly_missing(names: &str, has: impl Fn(&str) -> bool) -> Vec<String> {
    let has_any = names.split(' ').any(&has);
    names.split(' ').filter(|name| has_any && !has(name)).map(str::to_owned).collect()
}

fn options_where(command: &Command, is_wrong: impl Fn(&Arg, &str) -> bool) -> Vec<String> {
    let options = command.get_arguments().filter(|it| !it.is_hide_set() && !it.is_global_set());
    options.filter_map(|it| it.get_long().filter(|long| is_wrong(it, long))).map(|long| format!("--{long}")).collect()
}

#[test]
fn every_noun_has_the_five_verbs() {
    assert_convention(MISSING_VERBS, |command, _| {
        partly_missing(VERBS, |verb| visible_subcommands(command).any(|child| child.get_name() == verb))
    });
}

#[test]
fn no_synonym_of_the_five_verbs_is_visible() {
    assert_convention(&[("host add", "add", "it sets up an existing machine, and creates none")], |command, _| {
        let synonyms = ["ls", "get", "info", "add", "new", "change", "edit", "update", "rename", "remove", "rm"];
        synonyms.into_iter().filter(|name| *name == command.get_name()).map(str::to_owned).collect()
    });
}

#[test]
fn a_command_that_waits_has_all_three_options() {
    assert_convention(MISSING_WAIT_OPTIONS, |command, _| {
        partly_missing(WAIT_OPTIONS, |name| find_option(command, name).is_some())
    });
}

#[test]
fn set_renames_with_rename_and_clears_with_none() {
    assert_convention(FLAGS_OF_SET, |command, path| {
        options_where(command, |_, long| {
            let is_negation = long.starts_with("no-") && long != "no-wait";
            path.ends_with(" set") && (is_negation || ["name", "new-name", "enable", "disable"].contains(&long))
        })
    });
}

#[test]
fn booleans_durations_sizes_and_rates_have_one_syntax() {
    let exceptions = [("vm capture", "--snap-length", "a number of bytes, as in tcpdump")];
    assert_convention(&exceptions, |command, _| {
        options_where(command, |option, _| {
            let Some([name]) = option.get_value_names().filter(|_| option.get_action().takes_values()) else {
                return false;
            };
            let parser = option.get_value_parser();
            let samples: &[&str] = match name.as_str() {
                "BOOL" => &["true", "false", "on", "off", "yes", "no"],
                "DURATION" => &["30s", "90m", "1d"],
                "SIZE" => &["512MiB", "2G", "2GB", "1.5GiB"],
                "RATE" => &["100Mbit", "200MiB/s", "none"],
                "MS" | "SECONDS" | "MINUTES" | "BYTES" | "MIB" | "GIB" | "on|off" => return true,
                _ => return parser.type_id() == TypeId::of::<Duration>() || parser.type_id() == TypeId::of::<bool>(),
            };
            let mut probe = Command::new("probe").arg(Arg::new("value").value_parser(parser.clone()));
            samples.iter().any(|&sample| probe.try_get_matches_from_mut(["probe", sample]).is_err())
        })
    });
}

#[test]
fn short_help_fits_one_screen() {
    assert_convention(&[], |command, path| {
        let text = help::short_help(command, path);
        let fits = text.lines().count() <= SCREEN_LINES && text.lines().all(|line| line.len() <= SCREEN_COLUMNS);
        let common = COMMON_OPTIONS.iter().filter(|row| row.0 == path).flat_map(|row| row.1.split(' '));
        let mut problems: Vec<String> = common.map(|long| format!("  --{long} ")).collect();
        problems.extend(options_where(command, |option, _| option.is_required_set()));
        problems.retain(|option| !text.contains(option));
        problems.extend((!fits).then_some(text));
        problems
    });
}

#[test]
fn many_commands_are_grouped_with_each_in_one_topic() {
    assert_convention(&[], |command, path| {
        let mut grouped = Vec::from_iter(TOPICS.iter().filter(|row| row.0 == path).flat_map(|row| row.2.split(' ')));
        let mut names = Vec::from_iter(visible_subcommands(command).map(Command::get_name));
        grouped.sort_unstable();
        names.sort_unstable();
        let is_valid = grouped == names || grouped.is_empty() && names.len() <= 20;
        Vec::from_iter((!is_valid).then(|| format!("has {names:?}, but its topics have {grouped:?}")))
    });
}
