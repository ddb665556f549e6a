//! The daemon of a Quorate host: agent, leader tasks, API, metrics.
//!
//! The path of data, from a user to a guest and back:
//!
//! ```text
//! api -> member.propose -> (log) -> fold -> agent -> vmm -> report -> (log) -> stream -> api
//! ```
//!
//! Each crate uses only those before it in this list:
//!
//! - [`hostd_node`]: configuration, membership, leases, fencing and the leader's tasks.
//! - [`hostd_agent`]: guests, with their storage, NICs and migrations.
//! - [`hostd_service`]: the running host, its operations, event streams and alarms.
//! - [`hostd_rest`]: the HTTP server.
//! - This crate: [`bootstrap`] (`init` and `join`), [`daemon`] (the process), [`notify`] and [`systemd_status`],
//!   the embedded portal, and the listener for oVirt's API.
//!
//! Start reading at [`daemon::run`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

// A `Problem` is built at most once per request, so boxing it would gain nothing.
#![allow(clippy::result_large_err)]

pub mod bootstrap;
pub mod daemon;
mod listeners;
pub mod notify;
mod ovirt_api;
mod portal;
pub mod systemd_status;
#[cfg(debug_assertions)]
mod test_commands;
#[cfg(test)]
pub mod test_host;
#[cfg(test)]
mod tests;

// Compiled into each crate's tests from one source: a feature would make cargo build hostd-node twice.
#[cfg(test)]
#[path = "../node/src/test_site.rs"]
pub mod test_site;

use hostd_agent::reconcile;
#[cfg(test)]
use hostd_agent::samples;
use hostd_node::{auth, config, facts, member, metrics, power};
#[cfg(test)]
use hostd_node::{cluster, grants, peer, preflight, renewal};
use hostd_rest::{api, serve};
use hostd_service::{alarms, host, operations};
