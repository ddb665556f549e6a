//! The conventions that all commands share (ADR 67), applied to the definitions in `args`.
//!
//! [`parse`] replaces the [`shortcuts`] in a line, and parses it with the [`tree`] of commands.

mod aliases;
pub(crate) mod completion;
pub(crate) mod help;
mod line;
mod phrases;
mod shortcuts;
mod tips;
mod tree;
mod waiting;

#[cfg(test)]
mod convention_tests;
#[cfg(test)]
mod spelling_tests;

use std::ffi::OsString;

use clap::{ArgMatches, FromArgMatches};

use crate::args::Cli;
pub(crate) use tree::{command, visible_subcommands};
pub(crate) use waiting::WaitOptions;

/// Also returns the matches, which distinguish options from default values and environment variables.
pub(crate) fn parse(root: &mut clap::Command, raw_args: &[OsString]) -> Result<(Cli, ArgMatches), clap::Error> {
    let words = shortcuts::expand(root, raw_args);
    let listing = shortcuts::list_without_name(&line::CommandLine::new(root, &words));
    let words = listing.unwrap_or(words);
    let matches = root.try_get_matches_from_mut(&words).map_err(|error| tips::add(error, root, &words))?;
    Ok((Cli::from_arg_matches(&matches)?, matches))
}

/// Like [`parse`], without the time to build the whole tree. `None` for a line that needs it: one with an error, a
/// request for help or a shortcut.
pub(crate) fn parse_without_shortcuts(raw_args: &[OsString]) -> Option<(Cli, ArgMatches)> {
    let root = tree::partial_command(raw_args);
    let is_plain = shortcuts::expand(&root, raw_args) == raw_args
        && shortcuts::list_without_name(&line::CommandLine::new(&root, raw_args)).is_none();
    let matches = is_plain.then(|| root.try_get_matches_from(raw_args))?.ok()?;
    Some((Cli::from_arg_matches(&matches).ok()?, matches))
}
