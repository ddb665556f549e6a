//! The HTTP server of a host: [`serve`] accepts connections, and [`api`] routes `/v1`, `/metrics` and the portal.
//!
//! Tests of routes need a complete daemon, so they are in the `hostd` crate (`hostd/src/tests`).
//!
//! Start reading at [`api::router`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

// A `Problem` is built at most once per request, so boxing it would gain nothing.
#![allow(clippy::result_large_err)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod api;
pub mod serve;

// Modules of the lower crates, so that `crate::NAME` means the same in every hostd crate.
use hostd_agent::migration;
use hostd_node::{auth, config, metrics};
use hostd_service::{host, operations};
