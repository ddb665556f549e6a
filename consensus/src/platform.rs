//! The operating system services that a simulation replaces: time, disk, randomness, threads and process exit.
//!
//! The Raft node and its store use these only through [`Platform`], so that a simulation can give each host a faulty
//! clock, a disk that loses unsynced data, and a seed. The identity and key files are outside it: `recover`, `machine`,
//! `pki::identity`, `transport::quic::keys` and `Node::start_with` call `std::fs` directly.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::ClockId;

pub use crate::store::disk::{Disk, DiskError, DiskFile, RealDisk};

/// The exit status after a fatal error (sysexits' `EX_IOERR`).
pub const EXIT_FATAL: i32 = 74;

pub trait Clock: Send + Sync + 'static {
    /// Wall-clock time in milliseconds since the Unix epoch. It may jump.
    fn wall_ms(&self) -> u64;

    /// `CLOCK_BOOTTIME` in nanoseconds. It never jumps, and includes the time in suspend.
    fn boottime_ns(&self) -> u64;
}

pub trait Entropy: Send + Sync + 'static {
    fn fill(&self, bytes: &mut [u8]);
}

/// Handles fatal errors. A disk error is never retried, because the kernel may have dropped the dirty pages and a
/// second `fsync` would succeed. A batch that follows the head but does not decode is also fatal.
pub trait Exit: Send + Sync + 'static {
    /// Exits the process. In a simulation this returns, and the caller must then report an error and do no more I/O.
    fn fatal(&self, why: &dyn Display);
}

/// Where blocking I/O runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockingMode {
    /// On threads of the runtime's blocking pool.
    Threads,
    /// Inline, so that a simulation stays single-threaded and deterministic.
    Inline,
}

impl BlockingMode {
    /// Runs work that may block.
    async fn run<T, F>(self, work: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        match self {
            BlockingMode::Inline => Some(work()),
            BlockingMode::Threads => tokio::task::spawn_blocking(work).await.ok(),
        }
    }
}

#[derive(Clone)]
pub struct Platform {
    pub clock: Arc<dyn Clock>,
    pub disk: Arc<dyn Disk>,
    pub entropy: Arc<dyn Entropy>,
    pub exit: Arc<dyn Exit>,
    pub blocking: BlockingMode,
}

impl fmt::Debug for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Platform").field("blocking", &self.blocking).finish_non_exhaustive()
    }
}

impl Platform {
    /// Runs work that reads or writes the disk. `None` when the runtime is shutting down.
    pub async fn run_disk_io<T, F>(&self, work: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        if let Some(resumed) = self.disk.pending_stall() {
            resumed.await;
        }
        self.blocking.run(work).await
    }

    /// The real operating system.
    pub fn real() -> Platform {
        Platform {
            clock: Arc::new(RealClock),
            disk: Arc::new(RealDisk),
            entropy: Arc::new(RealEntropy),
            exit: Arc::new(ProcessExit),
            blocking: BlockingMode::Threads,
        }
    }
}

#[derive(Debug)]
pub struct RealClock;

impl Clock for RealClock {
    fn wall_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
    }

    fn boottime_ns(&self) -> u64 {
        let now = rustix::time::clock_gettime(ClockId::Boottime);
        now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
    }
}

#[derive(Debug)]
pub struct RealEntropy;

impl Entropy for RealEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        rand::RngExt::fill(&mut rand::rng(), bytes);
    }
}

#[derive(Debug)]
pub struct ProcessExit;

impl Exit for ProcessExit {
    fn fatal(&self, reason: &dyn Display) {
        tracing::error!("hostd exits after a fatal error: {reason}");
        std::process::exit(EXIT_FATAL);
    }
}
