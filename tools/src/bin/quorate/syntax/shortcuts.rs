//! Rewrites the spellings that an alias cannot express. Each of them would otherwise be an error.

use std::ffi::OsString;

use clap::Command;

use super::line::{Argument, CommandLine, find_option, is_value};
use super::phrases;

/// Verbs that may precede their noun. `start` is not one, because `start backup` means the VM with that name.
const LEADING_VERBS: [&str; 7] = ["get", "describe", "show", "list", "ls", "create", "delete"];

/// The command or `*` for any, flags that it lacks, and what they stand for. That is nothing for its default behavior.
const FLAG_REWRITES: [(&str, &str, &str); 8] = [
    ("*", "--json", "--output=json"),
    ("vm list", "--all -a", ""),
    ("vm list", "--running", "--status=up"),
    ("vm list", "--stopped", "--status=down"),
    ("vm stop", "-f", "--power-off"),
    ("vm set", "--no-ha", "--ha=false"),
    ("vm migrate", "--live --online", ""),
    ("vm clone", "--full", ""),
];

/// Options whose value `none` stands for a hidden flag.
const CLEARING_FLAGS: [(&str, &str); 6] = [
    ("--nic", "--no-nics"),
    ("--disk", "--no-disks"),
    ("--initrd", "--no-initrd"),
    ("--allow", "--no-allow"),
    ("--pci-device", "--no-pci-devices"),
    ("--usb-device", "--no-usb-devices"),
];

/// Options that name a positional argument with another ID.
const POSITIONAL_SYNONYMS: [(&str, &str); 6] = [
    ("to", "domain"),
    ("storage", "domain"),
    ("from", "vm"),
    ("from-vm", "vm"),
    ("name", "snapshot"),
    ("node", "host"),
];

/// Returns the new line, if the rule applies.
type RewriteRule = fn(&CommandLine) -> Option<Vec<OsString>>;

pub(crate) fn expand(root: &Command, raw_args: &[OsString]) -> Vec<OsString> {
    // One phrase can lead to another: `security group rule list`.
    let rules: [RewriteRule; 8] = [
        rewrite_noun_and_verb,
        phrases::rewrite,
        phrases::rewrite,
        rewrite_rename,
        rewrite_flags,
        rewrite_devices,
        rewrite_none_values,
        rewrite_named_positionals,
    ];
    rules.iter().fold(raw_args.to_vec(), |words, rule| {
        let rewritten = rule(&CommandLine::new(root, &words));
        rewritten.unwrap_or(words)
    })
}

/// `vm get` and `storage status`. Not a rule of [`expand`], because a line that is being completed lacks its name too.
pub(crate) fn list_without_name(line: &CommandLine) -> Option<Vec<OsString>> {
    let [noun, "show"] = line.path[..] else { return None };
    line.root.find_subcommand(noun)?.find_subcommand("list")?;
    let is_bare = line.arguments().iter().all(|it| it.definition.is_some_and(clap::Arg::is_global_set));
    (is_bare && ["get", "status", "info"].contains(&line.typed_name)).then(|| line.rebuild(&[noun, "list"], line.rest))
}

/// `describe vm` of kubectl, `vm.info` of govc and `net-list` of virsh.
fn rewrite_noun_and_verb(line: &CommandLine) -> Option<Vec<OsString>> {
    let first = line.rest.first().filter(|_| line.path.is_empty())?.to_str()?;
    let (noun, verb, rest) = match first.rsplit_once(['.', '-']) {
        // A pool of virsh is a storage domain, and one of govc is a resource pool.
        Some(("pool", _)) => return None,
        Some((noun, verb)) => (noun, verb, &line.rest[1..]),
        None if LEADING_VERBS.contains(&first) => (line.rest.get(1)?.to_str()?, first, &line.rest[2..]),
        None => return None,
    };
    let command = line.root.find_subcommand(noun)?;
    (command.find_subcommand(verb).is_some() || noun == "events").then(|| line.rebuild(&[noun, verb], rest))
}

/// `NOUN rename OLD NEW`.
fn rewrite_rename(line: &CommandLine) -> Option<Vec<OsString>> {
    find_option(line.command.find_subcommand("set")?, "--rename")?;
    let noun = line.path.join(" ");
    ["OLD NEW", "OLD --to|--name|--new-name NEW"].into_iter().find_map(|arguments| {
        phrases::substitute(line, &format!("{noun} rename {arguments}"), &format!("{noun} set OLD --rename NEW"))
    })
}

fn rewrite_flags(line: &CommandLine) -> Option<Vec<OsString>> {
    // `report` has a parser of its own.
    let path = Some(line.path.join(" ")).filter(|path| path != "report")?;
    let mut rest: Vec<OsString> = Vec::new();
    for argument in line.arguments() {
        let mut rows =
            FLAG_REWRITES.into_iter().filter(|&(command_path, ..)| command_path == "*" || command_path == path);
        let row = rows.find(|&(_, flags, _)| flags.split(' ').any(|flag| argument.words[0] == flag));
        let value = argument.value.as_ref().and_then(|value| value.to_str());
        match (argument.definition, row, value) {
            (None, Some((_, _, replacement)), _) => {
                rest.extend(replacement.split_whitespace().map(OsString::from));
                rest.extend_from_slice(&argument.words[1..]);
            }
            (None, None, Some(name @ ("json" | "yaml" | "table"))) if argument.option == Some("--format") => {
                rest.push(format!("--output={name}").into());
            }
            _ => rest.extend_from_slice(argument.words),
        }
    }
    (rest != line.rest).then(|| line.rebuild(&line.path, &rest))
}

/// `--disk 20G` and `--network lan`. `vm set` rejects `--size`, and its `--nic` would replace all NICs.
fn rewrite_devices(line: &CommandLine) -> Option<Vec<OsString>> {
    let ["vm", verb @ ("create" | "set")] = line.path[..] else { return None };
    let (mut rest, mut nic_count) = (Vec::<OsString>::new(), 0);
    for argument in line.arguments() {
        let value = argument.value.as_ref().and_then(|value| value.to_str()).unwrap_or_default();
        let size = value.strip_prefix("size=").unwrap_or(value);
        let names_new_nic = verb == "create" && !value.is_empty() && !value.contains([',', '=']);
        match argument.option {
            Some("--disk") if size.starts_with(char::is_numeric) => rest.push(format!("--size={size}").into()),
            Some("--network" | "--net") if names_new_nic && value == "none" => rest.push("--nic=none".into()),
            Some(option @ ("--network" | "--net" | "--bridge")) if names_new_nic => {
                let key = if option == "--bridge" { "bridge" } else { "network" };
                rest.push(format!("--nic=id=net{nic_count},{key}={value}").into());
                nic_count += 1;
            }
            _ => rest.extend_from_slice(argument.words),
        }
    }
    (rest != line.rest).then(|| line.rebuild(&line.path, &rest))
}

fn rewrite_none_values(line: &CommandLine) -> Option<Vec<OsString>> {
    let mut rest: Vec<OsString> = Vec::new();
    for argument in line.arguments() {
        let is_none = argument.value.as_ref().is_some_and(|value| value == "none");
        match CLEARING_FLAGS.into_iter().find(|(option, _)| argument.option == Some(*option)) {
            Some((_, flag)) if is_none && find_option(line.command, flag).is_some() => rest.push(flag.into()),
            _ => rest.extend_from_slice(argument.words),
        }
    }
    (rest != line.rest).then(|| line.rebuild(&line.path, &rest))
}

/// A positional argument that is written as an option: `disk resize data1 --size 2GiB`.
fn rewrite_named_positionals(line: &CommandLine) -> Option<Vec<OsString>> {
    let positional_ids: Vec<&str> = line.command.get_positionals().map(|it| it.get_id().as_str()).collect();
    let position = |argument: &Argument| {
        let name = argument.option.filter(|_| argument.definition.is_none())?.strip_prefix("--")?;
        positional_ids.iter().position(|id| {
            *id == name || POSITIONAL_SYNONYMS.iter().any(|&(synonym, positional)| synonym == name && positional == *id)
        })
    };
    let (mut named_values, mut values, mut options) = (Vec::new(), Vec::<OsString>::new(), Vec::<OsString>::new());
    for argument in line.arguments() {
        match (position(&argument), argument.option) {
            (Some(index), _) => named_values.push((index, argument.value.filter(is_value)?)),
            (None, None) => values.extend_from_slice(argument.words),
            (None, Some(_)) => options.extend_from_slice(argument.words),
        }
    }
    named_values.sort();
    let count = named_values.len() + values.len();
    if named_values.last()?.0 >= count
        || count > positional_ids.len()
        || named_values.windows(2).any(|pair| pair[0].0 == pair[1].0)
    {
        return None;
    }
    for (index, value) in named_values {
        values.insert(index, value);
    }
    Some(line.rebuild(&line.path, &[values, options].concat()))
}
