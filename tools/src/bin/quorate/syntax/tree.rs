//! Builds the tree of commands that parsing, help, man pages and completion share.

use std::any::TypeId;
use std::ffi::OsString;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Command, CommandFactory};

use super::line::CommandLine;
use super::{aliases, waiting};
use crate::args::Cli;

/// Top-level commands of `args`, with the noun and the name under which they are shown. The original is hidden.
const MOVED: [(&str, &str, &str); 10] = [
    ("why", "vm", "why"),
    ("spm", "storage", "spm"),
    ("store", "host", "store"),
    ("fencing", "site", "fencing"),
    ("diff", "site", "diff"),
    ("state", "site", "state"),
    ("recover", "site", "recover"),
    ("mac-pool", "network", "mac-pool"),
    ("custom-role", "role", "custom"),
    ("repository", "backup", "repository"),
];

pub fn command() -> Command {
    build(&|_| true)
}

/// A tree that is complete only for the commands whose names or aliases are among `words`.
pub fn partial(words: &[OsString]) -> Command {
    build(&|name| words.iter().any(|word| word == name))
}

fn build(is_needed: &dyn Fn(&str) -> bool) -> Command {
    let mut root = Cli::command();
    for (defined, noun, name) in MOVED {
        let copy = root.find_subcommand_mut(defined).map(|original| {
            let shown = std::mem::take(original);
            *original = shown.clone().hide(true);
            shown.name(name)
        });
        if let Some(parent) = root.find_subcommand_mut(noun) {
            let order = parent.get_subcommands().count();
            *parent = std::mem::take(parent).subcommands(copy.map(|copy| copy.display_order(order)));
        }
    }
    with_conventions(root, "", is_needed)
}

/// The line of a moved command, with the name that `args` defines.
pub fn as_defined(root: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let line = CommandLine::new(root, words);
    let (defined, ..) = MOVED.into_iter().find(|&(_, noun, name)| line.path.starts_with(&[noun, name]))?;
    Some(line.with(&[&[defined][..], &line.path[2..]].concat(), line.rest))
}

pub fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help")
}

fn with_conventions(command: Command, path: &str, is_needed: &dyn Fn(&str) -> bool) -> Command {
    let command = waiting::add_options(command.mut_args(with_boolean_syntax), path).mut_args(waiting::with_seconds);
    aliases::add(command, path).mut_subcommands(|child| {
        if !is_needed(child.get_name()) && !child.get_all_aliases().any(is_needed) {
            return child;
        }
        let path = format!("{path} {}", child.get_name());
        with_conventions(child, path.trim_start(), is_needed)
    })
}

/// `--ha`, `--ha true` and `--ha on` are the same.
fn with_boolean_syntax(option: Arg) -> Arg {
    if !matches!(option.get_action(), ArgAction::Set) || option.get_value_parser().type_id() != TypeId::of::<bool>() {
        return option;
    }
    option.value_name("BOOL").value_parser(BoolishValueParser::new()).num_args(0..=1).default_missing_value("true")
}
