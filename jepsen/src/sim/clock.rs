//! A simulated host clock, with drift, a wall clock offset and reboots.

use std::sync::atomic::{AtomicU64, Ordering};

use consensus::platform::Clock;

const INITIAL_UPTIME_MS: u64 = 1_000;

/// 2026-01-01, the start of simulated wall clock time.
const START_WALL_MS: u64 = 1_767_225_600_000;
const MILLION: u64 = 1_000_000;

/// The clock that a host's code reads. The simulator advances it between steps.
#[derive(Default)]
pub struct HostClock {
    boottime_ns: AtomicU64,
    wall_ms: AtomicU64,
}

impl Clock for HostClock {
    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::Relaxed)
    }

    fn boottime_ns(&self) -> u64 {
        self.boottime_ns.load(Ordering::Relaxed)
    }
}

impl HostClock {
    pub fn set(&self, local_ns: u64, wall_ms: u64) {
        self.boottime_ns.store(local_ns, Ordering::Relaxed);
        self.wall_ms.store(wall_ms, Ordering::Relaxed);
    }
}

/// How a host's clock relates to true time.
#[derive(Debug, Clone, Copy)]
pub struct SimulatedClock {
    /// Parts per million; a million is exact.
    pub rate_ppm: u64,
    /// Wall clock error; changed by clock jumps.
    pub wall_offset_ms: i64,
    /// True time at which this boot began.
    pub booted_ms: u64,
}

impl SimulatedClock {
    /// Nanoseconds since boot on this host's clock, including one second of boot time.
    pub fn local_ns(&self, true_ms: u64) -> u64 {
        (true_ms.saturating_sub(self.booted_ms) + INITIAL_UPTIME_MS) * self.rate_ppm
    }

    /// The true time, rounded down, at which this host's clock reads `local_ns`.
    pub fn true_ms(&self, local_ns: u64) -> u64 {
        (local_ns / self.rate_ppm).saturating_sub(INITIAL_UPTIME_MS) + self.booted_ms
    }

    pub fn wall_ms(&self, true_ms: u64) -> u64 {
        let drift = true_ms as i64 * (self.rate_ppm as i64 - MILLION as i64) / MILLION as i64;
        (START_WALL_MS as i64 + true_ms as i64 + drift + self.wall_offset_ms).max(0) as u64
    }
}
