//! What keeps the promise that a host gives with its leases: a guest that does not stop when its lease ends is stopped with its host.
//!
//! The program `quorate-watchdog` feeds a watchdog, which resets the host ten seconds after its last meal. It is no part of hostd, which may be
//! stopped, updated or killed under its guests (ADR 22), and asks each guest's process itself.
//!
//! ```text
//! hostd ---- is somebody watching? ----> quorate-watchdog ---- has your lease ended, and are you quiet? ----> each vmm
//!                                              |  all obey
//!                                              v
//!                                         /dev/watchdog
//! ```
//!
//! - [`device`]: finds, arms and feeds the watchdog.
//! - `driver`: sets the timeout and pretimeout, with the quirks of individual drivers.
//! - [`guests`]: those who live on a lease here, and whether they obey.
//! - `nfs`: aborts hung NFS requests, which avoids most resets.
//! - [`suspension`]: no reset while fencing is disarmed.
//! - [`watch`]: the loop.
//! - [`Word`]: what hostd is told, a line of JSON on a socket, and again when it changes.

pub mod device;
mod driver;
pub mod guests;
mod nfs;
pub mod suspension;
pub mod watch;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// What hostd is told: the host resets itself, or why it does not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Word {
    Armed { device: PathBuf, timeout_ms: u32 },
    Unarmed { why: String },
}

/// Where hostd asks; `run_dir` is that of `hostd.toml`.
pub fn socket(run_dir: &Path) -> PathBuf {
    run_dir.join("watchdog.sock")
}
