//! The result of one run, and the clocks that measure it.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::time::ClockId;
use nix::unistd::Pid;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    pub per_second: f64,
    /// NaN if the side has no latency to measure.
    pub p99_us: f64,
    /// The device's CPU time per request.
    pub cpu_us: f64,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}/s, p99 {:.0} us, CPU {:.2} us", self.per_second, self.p99_us, self.cpu_us)
    }
}

/// The threads whose CPU time counts as the device's. A process includes its io_uring and vhost workers.
#[derive(Clone, Copy)]
pub(crate) enum DeviceThreads {
    /// All threads of this process except the calling one, which is the driver.
    OtherThreads,
    Process(Pid),
}

impl DeviceThreads {
    fn cpu_time(self) -> Result<Duration> {
        let read = |clock: ClockId| clock.now().map(Duration::from).context("cannot read a CPU clock");
        match self {
            Self::OtherThreads => {
                let driver = read(ClockId::CLOCK_THREAD_CPUTIME_ID)?;
                Ok(read(ClockId::CLOCK_PROCESS_CPUTIME_ID)?.saturating_sub(driver))
            }
            Self::Process(pid) => read(ClockId::pid_cpu_clock_id(pid)?),
        }
    }
}

/// Collects the requests of one run.
pub(crate) struct Recorder {
    device: DeviceThreads,
    started: Instant,
    cpu_at_start: Duration,
    requests: u64,
    latencies_ns: Vec<u32>,
}

impl Recorder {
    pub(crate) fn start(device: DeviceThreads) -> Result<Self> {
        let cpu_at_start = device.cpu_time()?;
        Ok(Self { device, started: Instant::now(), cpu_at_start, requests: 0, latencies_ns: Vec::new() })
    }

    /// Counts a completed request. Without a latency it does not affect the p99.
    pub(crate) fn record(&mut self, latency: Option<Duration>) {
        self.requests += 1;
        self.latencies_ns.extend(latency.map(|latency| u32::try_from(latency.as_nanos()).unwrap_or(u32::MAX)));
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests
    }

    /// Runs `work` without counting its duration. The device must be idle.
    pub(crate) fn untimed<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let paused = Instant::now();
        let result = work();
        self.started += paused.elapsed();
        result
    }

    pub(crate) fn finish(mut self) -> Result<Sample> {
        let elapsed = self.started.elapsed();
        let cpu = self.device.cpu_time()?.saturating_sub(self.cpu_at_start);
        ensure!(self.requests > 0, "no request completed");
        Ok(Sample {
            per_second: self.requests as f64 / elapsed.as_secs_f64(),
            p99_us: p99(&mut self.latencies_ns).map_or(f64::NAN, f64::from) / 1e3,
            cpu_us: cpu.as_secs_f64() * 1e6 / self.requests as f64,
        })
    }
}

/// The smallest value that at least 99% of the values do not exceed.
fn p99(values: &mut [u32]) -> Option<u32> {
    let rank = (values.len() * 99).div_ceil(100);
    Some(*values.select_nth_unstable(rank.checked_sub(1)?).1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p99_is_the_nearest_rank() {
        assert_eq!(p99(&mut []), None);
        assert_eq!(p99(&mut [7]), Some(7));
        assert_eq!(p99(&mut (1..=1000).rev().collect::<Vec<_>>()), Some(990));
        assert_eq!(p99(&mut (1..=150).collect::<Vec<_>>()), Some(149));
    }
}
