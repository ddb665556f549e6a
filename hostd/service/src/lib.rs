//! A running host and the operations on it, independent of any HTTP API.
//!
//! - [`stream`]: the event log for subscribers. [`webhooks`]: event delivery. [`rows`]: the live view of the site.
//! - [`users`]: sign-in by password, LDAP or OpenID Connect. [`sign_in`]: pending sign-ins. [`trust`]: outgoing TLS.
//! - [`site_certificate`]: the certificate for the site's own DNS names.
//! - [`host`]: starts and owns the tasks of all lower layers.
//! - [`alarms`], [`scrape`]: the alarms and metrics of that host. [`operations`]: what an API may do with it.
//!
//! Start reading at [`host::Host::start`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

// A `Problem` is built at most once per request, so boxing it would gain nothing.
#![allow(clippy::result_large_err)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod alarm_times;
pub mod alarms;
mod audit;
mod backup;
mod backup_report;
mod capability_report;
mod fence_results;
mod history_alarm;
pub mod host;
mod image_refresh;
mod memory_report;
mod network_alarms;
pub mod operations;
mod protection;
mod restore_report;
mod row_feed;
pub mod rows;
pub mod scrape;
pub mod sign_in;
pub mod site_certificate;
mod site_import;
mod stalls;
pub mod stream;
mod task_filter;
pub mod trust;
pub mod users;
pub mod webhooks;

// Compiled into each crate's tests from one source: a feature would make cargo build hostd-node twice.
#[cfg(test)]
#[path = "../../node/src/test_site.rs"]
pub mod test_site;

// Modules of the lower crates, so that `crate::NAME` means the same in every hostd crate.
use hostd_agent::{bootable, drain, guest_agent, migration, reconcile, samples, storage};
use hostd_node::{
    admit, auth, background, ca, cluster, config, facts, grants, journal, leader_tasks, lease, member, metrics, past,
    peer, power, preflight, renewal, text, upgrade, watchdog, work_limit,
};
