//! The conventions that all commands share (ADR 67), applied to the definitions in `args`.
//!
//! [`parse`] replaces the [`shortcuts`] in a line, and parses it with the [`tree`] of commands.

mod aliases;
pub mod completion;
pub mod help;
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
pub use tree::{command, visible_subcommands};
pub use waiting::{WaitOptions, ignores_timeout};

/// Also returns the matches, which distinguish options from default values and environment variables.
pub fn parse(root: &mut clap::Command, typed: &[OsString]) -> Result<(Cli, ArgMatches), clap::Error> {
    let words = shortcuts::expand(root, typed);
    let listing = shortcuts::list_without_name(&line::CommandLine::new(root, &words));
    let words = listing.unwrap_or(words);
    // Errors and help come from this pass, so that they name the command as the user knows it.
    let mut matches = root.try_get_matches_from_mut(&words).map_err(|error| tips::add(error, root, &words))?;
    if let Some(defined) = tree::as_defined(root, &words) {
        matches = root.try_get_matches_from_mut(defined)?;
    }
    Ok((Cli::from_arg_matches(&matches)?, matches))
}
