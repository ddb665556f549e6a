//! Other people's programs. None outlives the thread that waits for it, and that thread can end it at any time.

use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

use crate::{Error, Result};

/// For those that do no long work.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
const OUTPUT_MAX: usize = 256 << 20;

#[derive(Debug, Clone, Copy)]
pub struct Program {
    pub name: &'static str,
    /// Debian's.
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
            // It may have died before that.
            if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
        };
        // SAFETY: two system calls, which touch no memory.
        unsafe { command.pre_exec(die_with_parent) };
        command
    }

    /// What it prints.
    pub fn run(self, words: &[&str]) -> Result<String> {
        self.finish(self.command().args(words))
    }

    pub fn finish(self, command: &mut Command) -> Result<String> {
        self.finish_within(command, PATIENCE)
    }

    pub fn finish_within(self, command: &mut Command, timeout: Duration) -> Result<String> {
        let began = Instant::now();
        self.watch(command, &|_| match began.elapsed() < timeout {
            true => Ok(()),
            false => Err(self.failed(format!("no answer in {} s", timeout.as_secs()))),
        })
    }

    /// `look` is shown what it has printed, ten times a second at least, and ends it with an error. It is gone when this returns.
    pub fn watch(self, command: &mut Command, look: &dyn Fn(&[u8]) -> Result) -> Result<String> {
        look(&[])?;
        let mut child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::NotInstalled { program: self.name, package: self.package },
            _ => self.failed(error),
        })?;
        let heard = self.listen(&mut child, look).inspect_err(|_| drop(child.kill()));
        let status = child.wait().map_err(|error| self.failed(error))?;
        let [out, err] = heard?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        match err.split_whitespace().collect::<Vec<_>>().join(" ") {
            _ if status.success() => Ok(out),
            // multipathd prints its errors to stdout.
            words if words.is_empty() && status.code().is_some() && out.trim().lines().count() == 1 => {
                Err(self.failed(format!("{} ({status})", out.trim())))
            }
            words if words.is_empty() => Err(self.failed(status)),
            words => Err(self.failed(words.replace(&format!("{}: ", self.name), ""))),
        }
    }

    fn listen(self, child: &mut Child, look: &dyn Fn(&[u8]) -> Result) -> Result<[Vec<u8>; 2]> {
        let pipes = [child.stdout.take().map(std::os::fd::OwnedFd::from), child.stderr.take().map(Into::into)];
        let mut open: Vec<_> = pipes.into_iter().flatten().map(std::fs::File::from).enumerate().collect();
        let (mut heard, mut buffer) = ([Vec::new(), Vec::new()], vec![0; 64 << 10]);
        while !open.is_empty() {
            // A daemon that it has started may keep the pipes.
            let has_ended = child.try_wait().is_ok_and(|status| status.is_some());
            let mut fds: Vec<_> = open.iter().map(|(_, pipe)| PollFd::new(pipe, PollFlags::IN)).collect();
            if poll(&mut fds, Some(&LOOK_EVERY)) == Ok(0) && has_ended {
                break;
            }
            if let Some(at) = fds.iter().position(|fd| !fd.revents().is_empty()) {
                match open[at].1.read(&mut buffer).map_err(|error| self.failed(error))? {
                    0 => drop(open.remove(at)),
                    _ if heard[open[at].0].len() > OUTPUT_MAX => return Err(self.failed("it prints without end")),
                    got => heard[open[at].0].extend(&buffer[..got]),
                }
            }
            look(&heard[0])?;
        }
        Ok(heard)
    }

    pub fn failed(self, words: impl ToString) -> Error {
        Error::Program { program: self.name, words: words.to_string() }
    }
}
