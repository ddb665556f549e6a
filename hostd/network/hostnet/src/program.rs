//! Runs the programs of the system, each with a timeout.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use common::program::{SYSTEM_PATH, run_daemonizing};

use crate::error::{Error, OperationContext, Result};

/// `ifup` waits a minute for DHCP.
const TIMEOUT: &str = "75s";
/// The exit code of `timeout` for a program that it has stopped.
const TIMEOUT_EXIT_CODE: i32 = 124;

pub(crate) fn is_installed(program: &str) -> bool {
    SYSTEM_PATH.split(':').any(|directory| Path::new(directory).join(program).exists())
}

/// Returns the standard output.
pub(crate) fn run(argv: &[&str]) -> Result<String> {
    let command = argv.join(" ");
    let mut child = Command::new("timeout");
    child.args(["--kill-after=5s", TIMEOUT]).args(argv).env_clear().env("PATH", SYSTEM_PATH).stdin(Stdio::null());
    // A DHCP client may outlive the program.
    let Output { status, stdout, stderr } = run_daemonizing(&mut child).with_operation(format!("run `{command}`"))?;
    let [output, errors] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let reason = match errors.lines().rfind(|line| !line.trim().is_empty()) {
        _ if status.success() => return Ok(output),
        _ if status.code() == Some(TIMEOUT_EXIT_CODE) => format!("it did not finish within {TIMEOUT}"),
        Some(line) => line.trim().to_owned(),
        None => status.to_string(),
    };
    Err(Error::Program { command, reason })
}

/// Whether a unit runs, or is starting or stopping.
pub(crate) fn is_running(unit: &str) -> Result<bool> {
    let state = run(&["systemctl", "show", "--property=ActiveState", "--value", unit])?;
    Ok(!matches!(state.trim(), "inactive" | "failed"))
}
