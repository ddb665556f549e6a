//! Enforces a host's leases: if a guest does not stop when its lease expires, the host is reset.
//!
//! The `quorate-watchdog` process pings a watchdog device, which resets the host ten seconds after the last ping. It is
//! separate from hostd, which may be stopped, upgraded or killed while guests run (ADR 22), and it queries each VMM
//! directly.
//!
//! ```text
//! hostd ---- armed? ----> quorate-watchdog ---- lease expired? quiesced? ----> each VMM
//!                               |  ping, unless a guest has overrun its lease
//!                               v
//!                         /dev/watchdog
//! ```
//!
//! - [`device`]: finds, arms and pings the watchdog device.
//! - `dma`: detects the PCI devices that a killed VMM has not released.
//! - `driver`: sets the timeout and pretimeout, with the quirks of individual drivers.
//! - `files`: the state that outlives this process.
//! - [`guests`]: tracks the guests that have a lease, and detects overruns.
//! - `nfs`: aborts hung NFS requests, which avoids most resets.
//! - `program`: runs `ss` and `dmsetup`.
//! - `restart`: keeps a restart of this process from postponing a reset.
//! - `san`: aborts hung iSCSI and Fibre Channel requests.
//! - `sockets`: destroys the TCP connections that may hold aborted writes.
//! - [`suspension`]: no reset while fencing is disarmed.
//! - [`terms`]: the shorter timers of a failover profile.
//! - [`watch`]: the main loop.
//! - [`WatchdogStatus`]: the status for hostd, sent as a line of JSON on connect and on each change.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod device;
mod dma;
mod driver;
mod files;
pub mod guests;
mod nfs;
mod program;
mod restart;
mod san;
mod sockets;
pub mod suspension;
pub mod terms;
pub mod watch;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The status that is sent to hostd: the armed device, or why none is armed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchdogStatus {
    Armed { device: PathBuf, timeout_ms: u32 },
    Unarmed { why: String },
}

/// The status socket for hostd. `run_dir` comes from `hostd.toml`.
pub fn socket_path(run_dir: &Path) -> PathBuf {
    run_dir.join("watchdog.sock")
}
