//! `quorate`: the operator's command line.
//!
//! Path of a command: [`args`] parses it -> [`commands`] asks hostd through `tools::client`, and waits if told to ->
//! [`output`] shows the answer as a table for people or as JSON or YAML for programs -> [`exit`] says how it went.
//!
//! On a host, root talks to its own hostd over a Unix socket. From anywhere else: `--server`, `--ca`, `--token-file`.

mod args;
mod commands;
mod exit;
mod import;
mod output;
mod password;
mod terminal;
mod typed;
mod wait;

#[cfg(test)]
mod manual_tests;

use std::process::ExitCode;

use clap::Parser;

use args::{Cli, Format};
use exit::Failure;

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => match asked_format() {
            // Help and version are for people, whoever asks.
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
        Err(error) => return Failure::Local(format!("no runtime could be started: {error}")).report(format),
    };
    match runtime.block_on(commands::run(cli)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(format),
    }
}

fn asked_format() -> Format {
    let line: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    output::asked_for(&line, std::env::var("QUORATE_OUTPUT").ok())
}
