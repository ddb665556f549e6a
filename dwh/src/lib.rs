//! The data warehouse: a site's configuration, status and usage history, as SQL tables for users to query.
//!
//! ```text
//! a site's event stream -> history (changes of each batch)   \
//!                                                              database (tables, and the views v1_* over them) -> aggregate (hours, days)
//! samples of its hosts  -> meter   (minutes)                  /
//! ```
//!
//! - [`history`]: pure. Folds the events with the state machine's own rules and returns the changes of each batch.
//!   [`tally`]: the time in each status.
//! - `inventory`: storage domains, disks and users. `unobserved`: periods in which the samples do not confirm the log;
//!   `unknown_periods` stores them by status, for the views.
//! - `projects`: projects, the objects that they own, and their usage.
//! - [`meter`]: pure. Aggregates samples into minutes.
//! - [`rows`]: the row types. [`table`]: the SQL that writes them. [`entity`]: numeric IDs and UUIDs.
//! - [`database`]: SQLite or PostgreSQL. Also stores the events, so that the derived tables can be rebuilt.
//!   [`aggregate`]: hours and days. [`ovirt`]: oVirt-compatible views.
//! - [`follow`], [`pull`]: continuously copy events and samples from the hosts. [`report`], [`chart`]: output for
//!   users. A report has `series` and a `scope`; `server` serves both to hostd. `coverage`: what a period lacks.
//!
//! Every history row is derived from the log alone and keyed by its log position (invariant W1). So writes are
//! idempotent, and several `dwhd` may write at once. The same holds for the minutes, which are derived from the
//! samples.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod aggregate;
pub mod chart;
mod coverage;
pub mod database;
pub mod entity;
mod entity_list;
pub mod follow;
pub mod history;
mod inventory;
pub mod meter;
pub mod ovirt;
mod projects;
pub mod pull;
pub mod report;
pub mod rows;
mod scope;
mod series;
pub mod server;
pub mod table;
pub mod tally;
mod unknown_periods;
mod unobserved;
