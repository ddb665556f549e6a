//! Runs external commands. A child process never outlives the thread that waits for it, and that thread can kill it at
//! any time.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use common::program::{self, RunError, SYSTEM_PATH};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

use crate::{Error, Result};

/// For commands that should finish quickly.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Program {
    pub name: &'static str,
    pub package: distro::Package,
}

impl Program {
    pub(crate) fn command(self) -> Command {
        let mut command = Command::new(self.name);
        command.env_clear().env("PATH", SYSTEM_PATH).env("LC_ALL", "C");
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let parent = getpid();
        let die_with_parent = move || {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have died before the signal was set.
            if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
        };
        // SAFETY: two system calls, which touch no memory.
        unsafe { command.pre_exec(die_with_parent) };
        command
    }

    /// Runs the command and returns its stdout.
    pub(crate) fn run(self, arguments: &[&str]) -> Result<String> {
        self.execute(self.command().args(arguments))
    }

    pub(crate) fn execute(self, command: &mut Command) -> Result<String> {
        self.execute_with_timeout(command, DEFAULT_TIMEOUT)
    }

    pub(crate) fn execute_with_timeout(self, command: &mut Command, timeout: Duration) -> Result<String> {
        let started = Instant::now();
        self.execute_streaming(command, &|_| match started.elapsed() < timeout {
            true => Ok(()),
            false => Err(self.error(format!("timed out after {} s", timeout.as_secs()))),
        })
    }

    /// Runs `command` and passes its output so far to `on_output` at least ten times a second. An error from
    /// `on_output` kills the process. The process has exited when this returns.
    pub(crate) fn execute_streaming(
        self,
        command: &mut Command,
        on_output: &dyn Fn(&[u8]) -> Result,
    ) -> Result<String> {
        let Output { status, stdout, stderr } = program::run(command, on_output).map_err(|error| match error {
            RunError::Spawn(error) if error.kind() == io::ErrorKind::NotFound => {
                Error::NotInstalled { program: self.name, package: self.package.name(distro::Family::current()) }
            }
            RunError::Spawn(error) | RunError::Capture(error) => self.error(error),
            RunError::Canceled(error) => error,
        })?;
        let [stdout_text, stderr_text] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let mut lines: Vec<_> = stdout_text.trim().lines().take_while(|_| !status.success()).collect();
        lines.dedup();
        match stderr_text.split_whitespace().collect::<Vec<_>>().join(" ") {
            _ if status.success() => Ok(stdout_text),
            // multipathd prints its errors to stdout. So does qemu-io, once for each write.
            message if message.is_empty() && status.code().is_some() && lines.len() == 1 => {
                Err(self.error(format!("{} ({status})", lines[0])))
            }
            message if message.is_empty() => Err(self.error(status)),
            message => Err(self.error(message.replace(&format!("{}: ", self.name), ""))),
        }
    }

    pub(crate) fn error(self, message: impl ToString) -> Error {
        Error::ProgramFailed { program: self.name, message: message.to_string() }
    }
}
