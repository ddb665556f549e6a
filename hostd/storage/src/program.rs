//! Runs external commands. A child process never outlives the thread that waits for it, and that thread can kill it at
//! any time.

use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

use crate::{Error, Result};

/// For commands that should finish quickly.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
const OUTPUT_MAX: usize = 256 << 20;

#[derive(Debug, Clone, Copy)]
pub struct Program {
    pub name: &'static str,
    /// The Debian package name.
    pub package: &'static str,
}

impl Program {
    pub fn command(self) -> Command {
        let mut command = Command::new(self.name);
        command
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("LC_ALL", "C");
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
    pub fn run(self, arguments: &[&str]) -> Result<String> {
        self.finish(self.command().args(arguments))
    }

    pub fn finish(self, command: &mut Command) -> Result<String> {
        self.finish_with_timeout(command, DEFAULT_TIMEOUT)
    }

    pub fn finish_with_timeout(self, command: &mut Command, timeout: Duration) -> Result<String> {
        let started = Instant::now();
        self.watch(command, &|_| match started.elapsed() < timeout {
            true => Ok(()),
            false => Err(self.failed(format!("timed out after {} s", timeout.as_secs()))),
        })
    }

    /// Runs `command` and passes its output so far to `on_output` at least ten times a second. An error from
    /// `on_output` kills the process. The process has exited when this returns.
    pub fn watch(self, command: &mut Command, on_output: &dyn Fn(&[u8]) -> Result) -> Result<String> {
        on_output(&[])?;
        let mut child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::NotInstalled { program: self.name, package: self.package },
            _ => self.failed(error),
        })?;
        let output = self.read_output(&mut child, on_output).inspect_err(|_| drop(child.kill()));
        let status = child.wait().map_err(|error| self.failed(error))?;
        let [out, err] = output?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        match err.split_whitespace().collect::<Vec<_>>().join(" ") {
            _ if status.success() => Ok(out),
            // multipathd prints its errors to stdout.
            message if message.is_empty() && status.code().is_some() && out.trim().lines().count() == 1 => {
                Err(self.failed(format!("{} ({status})", out.trim())))
            }
            message if message.is_empty() => Err(self.failed(status)),
            message => Err(self.failed(message.replace(&format!("{}: ", self.name), ""))),
        }
    }

    fn read_output(self, child: &mut Child, on_output: &dyn Fn(&[u8]) -> Result) -> Result<[Vec<u8>; 2]> {
        let pipes = [child.stdout.take().map(std::os::fd::OwnedFd::from), child.stderr.take().map(Into::into)];
        let mut open: Vec<_> = pipes.into_iter().flatten().map(std::fs::File::from).enumerate().collect();
        let (mut output, mut buffer) = ([Vec::new(), Vec::new()], vec![0; 64 << 10]);
        while !open.is_empty() {
            // A daemon that the command started may keep the pipes open.
            let has_exited = child.try_wait().is_ok_and(|status| status.is_some());
            let mut fds: Vec<_> = open.iter().map(|(_, pipe)| PollFd::new(pipe, PollFlags::IN)).collect();
            if poll(&mut fds, Some(&POLL_INTERVAL)) == Ok(0) && has_exited {
                break;
            }
            if let Some(at) = fds.iter().position(|fd| !fd.revents().is_empty()) {
                match open[at].1.read(&mut buffer).map_err(|error| self.failed(error))? {
                    0 => drop(open.remove(at)),
                    _ if output[open[at].0].len() > OUTPUT_MAX => {
                        return Err(self.failed("its output exceeds the size limit"));
                    }
                    got => output[open[at].0].extend(&buffer[..got]),
                }
            }
            on_output(&output[0])?;
        }
        Ok(output)
    }

    pub fn failed(self, message: impl ToString) -> Error {
        Error::Program { program: self.name, words: message.to_string() }
    }
}
