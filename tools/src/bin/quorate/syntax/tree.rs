//! Builds the tree of commands that parsing, help, man pages and completion share.

use std::any::TypeId;
use std::ffi::OsString;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Command, CommandFactory};

use super::{aliases, waiting};
use crate::args::Cli;

pub(crate) fn command() -> Command {
    with_conventions(Cli::command(), "", &|_| true)
}

/// A tree that is complete only for the commands whose names or aliases are among `words`.
pub(crate) fn partial_command(words: &[OsString]) -> Command {
    with_conventions(Cli::command(), "", &|name| words.iter().any(|word| word == name))
}

pub(crate) fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help")
}

fn with_conventions(command: Command, path: &str, is_needed: &dyn Fn(&str) -> bool) -> Command {
    let command =
        waiting::add_options(command.mut_args(with_boolean_syntax), path).mut_args(waiting::accept_bare_seconds);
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
