//! Tests of released spellings, aliases, shortcuts and completion.

use std::ffi::OsString;

use clap::Command;
use clap::error::ErrorKind;

use super::completion::{Candidates, candidates};
use super::{command, parse, parse_without_shortcuts, shortcuts};

fn words(line: &str) -> Vec<OsString> {
    ["quorate"].into_iter().chain(line.split_whitespace()).map(OsString::from).collect()
}

fn meaning(root: &mut Command, line: &str) -> String {
    let meaning = format!("{:?}", parse(root, &words(line)).unwrap_or_else(|error| panic!("{line}: {error}")).0);
    if let Some((cli, _)) = parse_without_shortcuts(&words(line)) {
        assert_eq!(format!("{cli:?}"), meaning, "{line}");
    }
    meaning
}

#[test]
fn only_a_plain_line_is_parsed_without_the_whole_tree() {
    for line in ["-o json status", "vms ls", "vm stop a --force --wait --timeout 5", "vm set a --ha on"] {
        assert!(parse_without_shortcuts(&words(line)).is_some(), "{line}");
    }
    for line in ["vm set a --initrd none", "vm get", "vm list --wrong", "vm -h", "--version"] {
        assert!(parse_without_shortcuts(&words(line)).is_none(), "{line}");
    }
}

/// The recorded lines combine options that conflict. clap reads up to `--help`, and checks conflicts only later.
#[test]
fn every_released_command_option_and_value_parses_unchanged() {
    let mut root = command();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../jepsen/compat/07bce190/answers/commands.json");
    for mut line in serde_json::from_slice::<Vec<Vec<String>>>(&std::fs::read(path).unwrap()).unwrap() {
        // The upgrade step for rates without a unit.
        if let Some(option) = line.iter().position(|word| word.starts_with("--") && word.ends_with("bandwidth"))
            && line[option + 1].parse::<u32>().is_ok()
        {
            line[option + 1].push_str("MiB/s");
        }
        let typed = [words(""), line.iter().map(OsString::from).collect(), vec!["--help".into()]].concat();
        assert_eq!(shortcuts::expand(&root, &typed), typed);
        if let Err(error) = parse(&mut root, &typed) {
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line:?}: {error}");
        }
    }
    assert_eq!(parse(&mut root, &words("vm list --wrong --help")).unwrap_err().kind(), ErrorKind::UnknownArgument);
}

#[test]
fn guessed_spellings_mean_the_documented_ones() {
    let mut root = command();
    for (other, documented) in [
        ("vm why a --at 5", "--at 5 vm why a"),
        ("network mac-pool show", "network mac-pool list"),
        ("role custom remove a -y", "role -y custom delete a"),
        ("fencing disarm", "site fencing disarm"),
        ("repository list", "backup repository list"),
        ("affinity status", "affinity violations"),
        ("standby add a", "standby create a --wait"),
        ("token create --note a", "token create --description a"),
        ("snapshot schedule a --every 6h", "snapshot schedule a --interval 6h"),
        ("host set a --name b", "host set a --rename b"),
        ("network set a --nat off --required --no-allow", "network set a --nat false --required true --allow none"),
        ("vm set a --no-nics --no-disks --no-initrd", "vm set a --nic none --disk=none --initrd none"),
        ("vm set a --migrate-timeout 120s", "vm set a --migrate-timeout 2m"),
        ("vm set a --migrate-bandwidth 119MiB/s", "vm set a --migrate-bandwidth 1Gbit"),
        ("node ls", "host list"),
        ("list", "vm list"),
        ("vm rm a", "vm delete a"),
        ("vm status a", "vm show a"),
        ("vm shutdown a --force", "vm stop a --power-off"),
        ("--dry-run vm poweroff a", "vm stop a --power-off --dry-run"),
        ("vm create --name a --cores 2 --ram 2GB", "vm create a --vcpus 2 --memory 2GiB"),
        ("vm snapshot a b", "snapshot create a b"),
        ("vm snapshot ls a", "snapshot list a"),
        ("vm snapshot revert a b", "snapshot restore a b"),
        ("snapshot create --name b --memory --vm a", "snapshot create a b --memory"),
        ("vm backup a", "backup create a"),
        ("vm rename a b", "vm set a --rename b"),
        ("vm tag add a b", "vm set a --add-tag b"),
        ("disk move a --to b", "disk move a b"),
        ("vm exec --vm a -- ls --vm b", "guest exec a -- ls --vm b"),
    ] {
        assert_eq!(meaning(&mut root, other), meaning(&mut root, documented));
    }
}

#[test]
fn a_guess_works_or_its_error_names_the_command() {
    let (mut root, mut failures) = (command(), Vec::new());
    for row in include_str!("guesses.txt").lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let (guess, expected) = row.split_once(" => ").or_else(|| row.split_once(" !! ")).unwrap();
        match parse_without_shortcuts(&words(guess)).map_or_else(|| parse(&mut root, &words(guess)), Ok) {
            Ok((cli, _)) if row.contains(" => ") && format!("{cli:?}") == meaning(&mut root, expected) => {}
            Ok((cli, _)) => failures.push(format!("{row}\n{:?}", cli.command)),
            Err(error) if row.contains(" !! ") && error.use_stderr() && error.to_string().contains(expected) => {}
            Err(error) => failures.push(format!("{row}\n{error}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_valid_line_that_resembles_a_shortcut_is_unchanged() {
    let root = command();
    for line in [
        "host maintenance off --wait",
        "snapshot create a lsit",
        "vm create a --disk id=a,path=1G --description 1G",
        "guest exec a -- ls --json",
        "report uptime --format json",
    ] {
        assert_eq!(shortcuts::expand(&root, &words(line)), words(line));
    }
}

#[test]
fn ambiguous_lines_are_rejected() {
    let mut root = command();
    for line in [
        "vm snapshot a list",
        "vm create a --name b",
        "snapshot create --name b",
        "snapshot create --vm a --vm b",
        "vm rename a",
        "vm set a --nic none --nic id=b,bridge=c",
        "vm set a --migrate-timeout 1500ms",
        "vm set a --migrate-timeout 120",
        "vm set a --migrate-downtime 123",
        "vm set a --migrate-bandwidth 2",
        "vm set a --migrate-bandwidth 0",
        "vm set a --migrate-bandwidth 1Mbit",
        "vm start a --wait --no-wait",
        "disk move a b --wait --no-wait",
    ] {
        assert!(parse(&mut root, &words(line)).is_err_and(|error| error.use_stderr()), "{line}");
    }
}

#[test]
fn completion_finds_the_kind_of_the_next_word() {
    let root = command();
    let offered = |line: &str, current: &str| match candidates(&root, &words(line), current) {
        Candidates::Words(words) => words.join(" "),
        Candidates::Names { collection, .. } => format!("/{collection:?}"),
    };
    for (line, expected) in [
        ("vm start a --wait", "/Vms"),
        ("vm migrate a --to", "/Hosts"),
        ("network show", "/Networks"),
        ("disk attach a", "/Vms"),
        ("vm snapshot list", "/Vms"),
        ("vm create a --storage", "/Domains"),
        ("--project", "/Projects"),
        ("vm set a --firmware", "uefi bios none"),
        ("site fencing", "arm disarm"),
        ("vm create", ""),
        ("vm set a --rename", ""),
        ("vm show a", ""),
    ] {
        assert_eq!(offered(line, ""), expected, "{line}");
    }
    assert!(offered("vm stop a", "--").starts_with("--power-off --timeout --no-wait"));
}
