//! Runs `nft` and `tc` in the calling thread's namespace.

use std::io;
use std::process::{Command, Output};

use crate::error::{Error, OperationContext, Result};

/// `None` if the program is not installed.
pub(crate) fn run(program: &str, arguments: &[&str], input: &str) -> Result<Option<Output>> {
    let input = common::program::stdin_from_bytes(input.as_bytes())
        .with_operation(format!("write the commands for {program}"))?;
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_else(|_| "/usr/bin".to_owned()));
    match Command::new(program).args(arguments).env("PATH", path).stdin(input).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        output => output.map(Some).with_operation(format!("run {program}")),
    }
}

/// The first error of a failed run. Both programs print the error, then the line that caused it.
pub(crate) fn first_error(output: &Output) -> String {
    let errors = String::from_utf8_lossy(&output.stderr);
    let lines = errors.lines().take(2).map(|line| line.rsplit("Error: ").next().unwrap_or(line).trim());
    let message = lines.collect::<Vec<_>>().join(": ");
    if message.is_empty() { output.status.to_string() } else { message }
}

pub(crate) fn tc(commands: &str) -> Result {
    match run("tc", &["-batch", "-"], commands)? {
        Some(output) if output.status.success() => Ok(()),
        Some(output) => Err(Error::RateLimit(first_error(&output))),
        None => Err(Error::NoTc),
    }
}
