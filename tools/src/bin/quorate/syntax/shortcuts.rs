//! Rewrites the spellings that an alias cannot express. Each of them would otherwise be an error.

use std::ffi::OsString;

use clap::Command;

use super::line::{Argument, CommandLine, find_option};

/// What is typed, and what it stands for. `_` takes the next argument. The first match wins.
const COMMANDS: &[(&str, &str)] = &[
    ("list", "vm list"),
    ("ls", "vm list"),
    ("start", "vm start"),
    ("console", "vm console"),
    ("migrate", "vm migrate"),
    ("version", "--version"),
    ("vm snapshot", "snapshot"),
    ("vm snapshots", "snapshot list"),
    ("vm listsnapshot", "snapshot list"),
    ("vm rollback", "snapshot restore"),
    ("vm revert", "snapshot restore"),
    ("vm backup", "backup"),
    ("vm template", "template"),
    ("vm import", "import"),
    ("vm exec", "guest exec"),
    ("vm poweroff", "vm stop --power-off"),
    ("vm power-off", "vm stop --power-off"),
    ("vm tag add", "vm set _ --add-tag"),
    ("vm tag remove", "vm set _ --remove-tag"),
    ("vm untag", "vm set _ --remove-tag"),
    ("user passwd", "user set --password"),
    ("site show", "status"),
    ("site status", "status"),
    ("events list", "events"),
];

/// Options whose value `none` stands for a hidden flag.
const CLEARING_FLAGS: [(&str, &str); 4] =
    [("--nic", "--no-nics"), ("--disk", "--no-disks"), ("--initrd", "--no-initrd"), ("--allow", "--no-allow")];

/// Options that name a positional argument with another ID.
const POSITIONAL_SYNONYMS: [(&str, &str); 3] = [("to", "domain"), ("storage", "domain"), ("from", "vm")];

/// Returns the new line, if the rule applies.
type RewriteRule = fn(&CommandLine) -> Option<Vec<OsString>>;

pub fn expand(root: &Command, typed: &[OsString]) -> Vec<OsString> {
    let rules: [RewriteRule; 4] = [command, rename, none_values, named_positionals];
    rules.iter().fold(typed.to_vec(), |words, rule| {
        let rewritten = rule(&CommandLine::new(root, &words));
        rewritten.unwrap_or(words)
    })
}

fn command(line: &CommandLine) -> Option<Vec<OsString>> {
    COMMANDS.iter().find_map(|&(typed, meant)| {
        let typed: Vec<&str> = typed.split(' ').collect();
        let unknown: Vec<OsString> = typed.strip_prefix(line.path.as_slice())?.iter().map(OsString::from).collect();
        let rest = line.rest.strip_prefix(unknown.as_slice())?;
        // `vm snapshot web1 monday` has no verb, but `vm snapshot web1 list` has one in the wrong place.
        let lacks_verb = line.root.find_subcommand(meant).is_some_and(|noun| {
            noun.is_subcommand_required_set()
                && rest.first().is_some_and(is_value)
                && rest.iter().all(|word| word != "help" && noun.find_subcommand(word).is_none())
        });
        Some(substitute(line, &format!("{meant}{}", if lacks_verb { " create" } else { "" }), rest))
    })
}

/// `NOUN rename OLD NEW`.
fn rename(line: &CommandLine) -> Option<Vec<OsString>> {
    let (verb, rest) = line.rest.split_first()?;
    find_option(line.command.find_subcommand("set")?, "--rename")?;
    (verb == "rename").then(|| substitute(line, &format!("{} set _ --rename", line.path.join(" ")), rest))
}

fn substitute(line: &CommandLine, pattern: &str, mut rest: &[OsString]) -> Vec<OsString> {
    let mut words = line.prefix.clone();
    for word in pattern.split(' ') {
        match (word, rest) {
            ("_", [next, later @ ..]) if is_value(next) => {
                words.push(next.clone());
                rest = later;
            }
            ("_", _) => break,
            _ => words.push(word.into()),
        }
    }
    words.extend_from_slice(rest);
    words
}

fn is_value(word: &OsString) -> bool {
    !word.as_encoded_bytes().starts_with(b"-")
}

fn none_values(line: &CommandLine) -> Option<Vec<OsString>> {
    let mut rest: Vec<OsString> = Vec::new();
    for argument in line.arguments() {
        let is_none = argument.value.as_ref().is_some_and(|value| value == "none");
        match CLEARING_FLAGS.into_iter().find(|(option, _)| argument.option == Some(*option)) {
            Some((_, flag)) if is_none && find_option(line.command, flag).is_some() => rest.push(flag.into()),
            _ => rest.extend_from_slice(argument.words),
        }
    }
    (rest != line.rest).then(|| line.with(&line.path, &rest))
}

/// A positional argument that is written as an option: `disk resize data1 --size 2GiB`.
fn named_positionals(line: &CommandLine) -> Option<Vec<OsString>> {
    let ids: Vec<&str> = line.command.get_positionals().map(|it| it.get_id().as_str()).collect();
    let position = |argument: &Argument| {
        let name = argument.option.filter(|_| argument.definition.is_none())?.strip_prefix("--")?;
        ids.iter().position(|id| *id == name || POSITIONAL_SYNONYMS.iter().any(|it| it.0 == name && it.1 == *id))
    };
    let (mut named, mut values, mut options) = (Vec::new(), Vec::<OsString>::new(), Vec::<OsString>::new());
    for argument in line.arguments() {
        match (position(&argument), argument.option) {
            (Some(index), _) => named.push((index, argument.value.filter(is_value)?)),
            (None, None) => values.extend_from_slice(argument.words),
            (None, Some(_)) => options.extend_from_slice(argument.words),
        }
    }
    named.sort();
    let count = named.len() + values.len();
    if named.last()?.0 >= count || count > ids.len() || named.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return None;
    }
    for (index, value) in named {
        values.insert(index, value);
    }
    Some(line.with(&line.path, &[values, options].concat()))
}
