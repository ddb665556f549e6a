//! Identifies the lab's processes by pid and start time, so that a reused pid is never signaled.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

const FIELDS_BETWEEN_STATE_AND_START_TIME: usize = 18;
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    pub pid: i32,
    /// Clock ticks since boot, field 22 of /proc/PID/stat.
    #[serde(rename = "started")]
    pub start_ticks: u64,
}

impl ProcessId {
    pub(crate) fn from_pid(pid: u32) -> Result<Self> {
        let pid = i32::try_from(pid).context("pid out of range")?;
        let stat = Stat::read(pid).with_context(|| format!("process {pid} does not exist"))?;
        Ok(Self { pid, start_ticks: stat.start_ticks })
    }

    /// Whether the process is running or stopped. A zombie counts as alive while it has other threads, because its
    /// taps, locks and sockets are still held. A killed emulator with a hung disk exits one thread at a time.
    pub(crate) fn is_alive(&self) -> bool {
        let same_process = Stat::read(self.pid).filter(|stat| stat.start_ticks == self.start_ticks);
        same_process.is_some_and(|stat| stat.state != 'Z' || thread_count(self.pid) > 1)
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        if !self.is_alive() {
            bail!("process {} has exited", self.pid);
        }
        kill(Pid::from_raw(self.pid), signal).with_context(|| format!("send {signal} to process {}", self.pid))
    }

    /// Kills the process and waits for it to exit. Returns at once if it already has.
    pub(crate) fn kill_and_wait(&self) -> Result<()> {
        if !self.is_alive() {
            return Ok(());
        }
        self.signal(Signal::SIGKILL)?;
        let deadline = Instant::now() + KILL_TIMEOUT;
        while self.is_alive() {
            if Instant::now() > deadline {
                bail!("process {} did not exit after SIGKILL", self.pid);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

struct Stat {
    state: char,
    start_ticks: u64,
}

impl Stat {
    fn read(pid: i32) -> Option<Self> {
        parse_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }
}

fn thread_count(pid: i32) -> usize {
    std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count)
}

/// The name in parentheses may contain spaces and parentheses, so fields are counted from the last `)`.
fn parse_stat(text: &str) -> Option<Stat> {
    let (_, fields) = text.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    let state = fields.next()?.chars().next()?;
    Some(Stat { state, start_ticks: fields.nth(FIELDS_BETWEEN_STATE_AND_START_TIME)?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_parentheses_does_not_shift_the_fields() {
        let text = "7 (a) b) S 1 7 7 0 -1 4 1 2 3 4 5 6 7 8 20 0 1 0 4242 99 1";
        let stat = parse_stat(text).expect("a stat line");
        assert_eq!((stat.state, stat.start_ticks), ('S', 4242));
    }

    #[test]
    fn a_process_whose_first_thread_has_ended_lives_on() {
        // The second thread outlives the main thread by blocking on a pipe that this process holds open.
        let script = "import ctypes,sys,threading\nthreading.Thread(target=sys.stdin.read).start()\nctypes.CDLL(None).pthread_exit(None)";
        let mut python = std::process::Command::new("python3");
        let spawned = python.args(["-c", script]).stdin(std::process::Stdio::piped()).spawn();
        let mut child = spawned.expect("python3, which Debian has");
        let process = ProcessId::from_pid(child.id()).expect("it runs");
        let deadline = Instant::now() + Duration::from_secs(20);
        while Stat::read(process.pid).is_some_and(|stat| stat.state != 'Z') {
            assert!(Instant::now() < deadline, "the main thread did not exit");
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(process.is_alive(), "a thread is still running");
        drop(child.stdin.take());
        while process.is_alive() {
            assert!(Instant::now() < deadline, "the process did not exit");
            std::thread::sleep(Duration::from_millis(5));
        }
        child.wait().expect("it has ended");
    }

    #[test]
    fn a_pid_that_was_given_to_another_is_not_ours() {
        let me = ProcessId::from_pid(std::process::id()).expect("this process runs");
        assert!(me.is_alive());
        assert!(!ProcessId { start_ticks: me.start_ticks + 1, ..me }.is_alive());
    }
}
