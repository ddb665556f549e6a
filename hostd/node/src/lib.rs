//! A host as a member of its site: configuration, Raft proposals and reads, leases, fencing and the leader's tasks.
//!
//! This is the lowest hostd crate. It starts no guest and serves no HTTP.
//!
//! - [`config`]: `hostd.toml`. [`facts`]: what this host reports about itself. [`journal`]: log output. [`metrics`]: series.
//! - [`cluster`]: the interface to consensus. [`peer`]: requests between hosts. [`past`]: the state at an earlier seq.
//! - [`member`]: proposals and reads. [`auth`]: authentication of callers. [`preflight`]: preflight checks before a placement.
//! - [`ca`]: the CA key. [`sealing_keys`]: the keys of the site's secrets, for a recovery on this host.
//! - [`admit`]: the leader's side of a join. [`known_peers`]: the hosts to connect to first.
//! - [`admission`]: the quotas, deadlines and access rechecks of all listeners. [`headers`]: HTTP header parsers.
//! - [`background`]: the driver of background tasks. [`task_report`]: the alarm for those that keep failing.
//! - [`work_limit`]: limits on expensive work that requests start.
//! - [`address_report`]: hosts that run under another address than the log has.
//! - [`certificates`], [`renewal`]: this host's certificates and their renewal.
//! - [`lease`]: this host's heartbeats. [`grants`]: the leader's side of leases. [`watchdog`]: the watchdog's status.
//! - [`power`]: fence devices and encrypted secrets. [`leader_tasks`]: the leader's tasks. [`upgrade`]: rolling upgrades.
//!
//! Start reading at [`member::Member`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

// A `Problem` is built at most once per request, so boxing it would gain nothing.
#![allow(clippy::result_large_err)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod address_report;
pub mod admission;
pub mod admit;
pub mod auth;
pub mod background;
mod broadcast;
pub mod ca;
pub mod capabilities;
pub mod certificates;
pub mod cluster;
pub mod config;
pub mod facts;
pub mod grants;
pub mod headers;
pub mod journal;
pub mod known_peers;
pub mod leader_tasks;
pub mod lease;
pub mod log_meter;
mod log_targets;
pub mod member;
pub mod metrics;
pub mod past;
pub mod peer;
pub mod power;
pub mod preflight;
pub mod renewal;
pub mod repository_input;
pub mod sealing_keys;
mod sha_crypt;
pub mod task_report;
#[cfg(test)]
pub mod test_site;
pub mod text;
pub mod upgrade;
pub mod watchdog;
pub mod work_limit;

pub use power::{guest_documents, guest_secrets};
