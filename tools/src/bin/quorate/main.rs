//! `quorate`: the command-line client.
//!
//! [`args`] lists the nouns, and [`syntax`] parses a command line. [`commands`] has one module for each noun, with
//! its arguments, requests and tables. [`output`] prints a table, JSON or YAML, and [`exit`] sets the exit code.
//!
//! On a host, root connects to the local hostd over a Unix socket. Remote use needs `--server`, `--ca` and
//! `--token-file`, which `quorate login` saves as one of the [`contexts`].

mod args;
mod commands;
mod common;
mod contexts;
mod exit;
mod image;
mod output;
mod password;
mod syntax;
mod terminal;
mod typed;
mod wait;

#[cfg(test)]
mod reference_page;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::process::ExitCode;

use args::Format;
use exit::Failure;

const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    let (cli, matches) = match parse(&Vec::from_iter(std::env::args_os())) {
        Ok(parsed) => parsed,
        Err(code) => return code,
    };
    // Scripts find columns by position, so a pipe gets all of them.
    let is_wide = matches.get_raw("output").into_iter().flatten().any(|format| format == "wide");
    if std::io::stdout().is_terminal() && !is_wide {
        output::hide_internals();
    }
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

fn parse(raw_args: &[OsString]) -> Result<(args::Cli, clap::ArgMatches), ExitCode> {
    if let Some(parsed) = syntax::parse_without_shortcuts(raw_args) {
        return Ok(parsed);
    }
    let mut root = syntax::command();
    syntax::parse(&mut root, raw_args).map_err(|error| report_usage(&root, &error, raw_args))
}

/// Prints a usage error, or the help or version, which are plain text in every output format.
fn report_usage(root: &clap::Command, error: &clap::Error, raw_args: &[OsString]) -> ExitCode {
    let format = requested_format();
    if format != Format::Table && error.use_stderr() {
        return Failure::Usage(error.to_string().trim_start_matches("error: ").trim_end().to_owned()).report(format);
    }
    let Some(help) = syntax::help::custom_help(root, error, raw_args) else { error.exit() };
    if error.use_stderr() {
        eprint!("{help}");
        return ExitCode::from(EXIT_USAGE);
    }
    output::print(&help).map_or_else(|failure| failure.report(format), |()| ExitCode::SUCCESS)
}

fn command_line() -> Vec<String> {
    std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect()
}

fn requested_format() -> Format {
    output::format_from_args(&command_line(), std::env::var("QUORATE_OUTPUT").ok())
}
