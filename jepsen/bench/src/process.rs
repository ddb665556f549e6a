//! A child process that is killed on drop.

use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context;

pub struct Process(Child);

impl Process {
    /// Starts the process with its output in a file.
    pub fn start(mut command: Command, log: &Path) -> anyhow::Result<Process> {
        let log = OpenOptions::new().create(true).append(true).open(log).context("open a log")?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let program = command.get_program().to_string_lossy().into_owned();
        let child = command.spawn().with_context(|| format!("start {program}: is it installed and built?"))?;
        Ok(Process(child))
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }
}

/// Resident memory of a process.
pub fn resident_mib(process: u32) -> Option<f64> {
    memory_mib(process, "VmRSS:")
}

/// CPU time of the calling thread.
pub fn thread_cpu_time() -> anyhow::Result<std::time::Duration> {
    Ok(nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now()?.into())
}

/// CPU time of a process. Unlike the ticks in `stat`, this clock resolves the microseconds of an idle one.
pub(crate) fn cpu_time(process: u32) -> Option<std::time::Duration> {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(process.try_into().ok()?)).ok()?;
    Some(clock.now().ok()?.into())
}

/// Voluntary and involuntary context switches of the threads that a process has now.
pub(crate) fn context_switches(process: u32) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let count = |status: String| -> u64 {
        status.lines().filter_map(|line| line.split_once("ctxt_switches:")?.1.trim().parse::<u64>().ok()).sum()
    };
    threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok()).map(count).sum()
}

/// Peak resident memory of a process.
pub fn peak_mib(process: u32) -> Option<f64> {
    memory_mib(process, "VmHWM:")
}

/// Resident memory of a process without mapped files, which the hosts of one machine share.
pub(crate) fn anonymous_mib(process: u32) -> Option<f64> {
    memory_mib(process, "RssAnon:")
}

fn memory_mib(process: u32, field: &str) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib / 1024.0)
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
