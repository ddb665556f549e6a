//! Runs external programs.

use std::io;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::case::Skipped;

/// Starts a program. If it is not installed, the error is [`Skipped`].
pub(crate) fn spawn(command: &mut Command) -> Result<Child> {
    let program = command.get_program().display().to_string();
    match command.spawn() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(Skipped(format!("{program} is not installed")).into())
        }
        started => started.with_context(|| format!("cannot start {program}")),
    }
}

/// Runs a program and returns its stdout.
pub(crate) fn run(command: &mut Command) -> Result<Vec<u8>> {
    let output = spawn(command.stdout(Stdio::piped()))?.wait_with_output()?;
    ensure!(output.status.success(), "{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stdout));
    Ok(output.stdout)
}
