//! Runs the programs of the system, each with a timeout.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::error::{During, Error, Result};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// `ifup` waits a minute for DHCP.
const TIMEOUT: &str = "75s";
/// The exit code of `timeout` for a program that it has stopped.
const TIMED_OUT: i32 = 124;

pub(crate) fn is_installed(program: &str) -> bool {
    PATH.split(':').any(|directory| Path::new(directory).join(program).exists())
}

/// Returns the standard output.
pub(crate) fn run(words: &[&str]) -> Result<String> {
    let command = words.join(" ");
    // A DHCP client that outlives the program would keep a pipe open.
    let capture = || memfd_create("output", MemfdFlags::CLOEXEC).map(File::from);
    let read = |mut file: File| -> io::Result<String> {
        let mut bytes = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut bytes))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let run = || -> io::Result<_> {
        let (output, errors) = (capture()?, capture()?);
        let mut child = Command::new("timeout");
        child.args(["--kill-after=5s", TIMEOUT]).args(words).env_clear().env("PATH", PATH).stdin(Stdio::null());
        let status = child.stdout(output.try_clone()?).stderr(errors.try_clone()?).status()?;
        Ok((status, read(output)?, read(errors)?))
    };
    let (status, output, errors) = run().during(format!("run `{command}`"))?;
    let why = match errors.lines().rfind(|line| !line.trim().is_empty()) {
        _ if status.success() => return Ok(output),
        _ if status.code() == Some(TIMED_OUT) => format!("it did not finish within {TIMEOUT}"),
        Some(line) => line.trim().to_owned(),
        None => status.to_string(),
    };
    Err(Error::Program { command, why })
}

/// Whether a unit runs, or is starting or stopping.
pub(crate) fn is_running(unit: &str) -> Result<bool> {
    let state = run(&["systemctl", "show", "--property=ActiveState", "--value", unit])?;
    Ok(!matches!(state.trim(), "inactive" | "failed"))
}
