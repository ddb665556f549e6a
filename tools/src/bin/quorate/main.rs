//! `quorate`: the command-line client.
//!
//! [`args`] parses a command, [`commands`] sends it to hostd through `tools::client` and optionally waits, [`output`]
//! prints the response as a table, JSON or YAML, and [`exit`] sets the exit code.
//!
//! On a host, root connects to the local hostd over a Unix socket. Remote use needs `--server`, `--ca` and
//! `--token-file`, which `quorate login` saves as one of the [`contexts`].

mod args;
mod commands;
mod contexts;
mod exit;
mod output;
mod password;
mod terminal;
mod tips;
mod typed;
mod wait;

#[cfg(test)]
mod reference_page;

use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches};

use args::{Cli, Format};
use exit::Failure;

fn main() -> ExitCode {
    let (cli, matches) = match parse().map_err(|error| tips::add(error, &command_line())) {
        Ok(parsed) => parsed,
        Err(error) => match requested_format() {
            // Help and version are plain text in every output format.
            format if format != Format::Table && error.use_stderr() => {
                let why = error.to_string();
                return Failure::Usage(why.trim_start_matches("error: ").trim_end().to_owned()).report(format);
            }
            _ => error.exit(),
        },
    };
    let format = cli.output;
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Failure::Local(format!("cannot start the async runtime: {error}")).report(format),
    };
    match runtime.block_on(commands::run(cli, &matches)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(format),
    }
}

/// Also returns the matches, which distinguish options from default values and environment variables.
fn parse() -> Result<(Cli, ArgMatches), clap::Error> {
    let matches = Cli::command().try_get_matches()?;
    Ok((Cli::from_arg_matches(&matches)?, matches))
}

fn command_line() -> Vec<String> {
    std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect()
}

fn requested_format() -> Format {
    output::format_from_args(&command_line(), std::env::var("QUORATE_OUTPUT").ok())
}
