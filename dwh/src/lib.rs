//! The history warehouse: what was in a site and when, as tables in a database that people query with SQL.
//!
//! ```text
//! a site's event stream -> history (what each batch changed) \
//!                                                              database (tables, and the views v1_* over them) -> aggregate (hours, days)
//! samples of its hosts  -> meter   (minutes)                  /
//! ```
//!
//! - [`history`]: pure. It folds the events with the state machine's own rules, and tells what each batch changed; [`tally`] how long things were so.
//! - `inventory`: storage domains, disks and users. `unobserved`: periods in which the samples do not confirm the log;
//!   `unknown_periods` stores them by status, for the views.
//! - [`meter`]: pure. Samples put together to minutes.
//! - [`rows`]: what these tell, as the tables have it; [`table`]: how it gets there; [`entity`]: numbers and UUIDs.
//! - [`database`]: SQLite or PostgreSQL. The events themselves are kept there too, so that what follows from them can be made again.
//!   [`aggregate`]: hours and days. [`ovirt`]: names that reports for oVirt know.
//! - [`follow`], [`pull`]: from the hosts to the database, for good. [`report`], [`chart`]: for people.
//!
//! Every row of the history follows from the log alone, and has its place in the log as its key (invariant W1). So it does not matter how often it is
//! written, nor by how many `dwhd` at once. The same holds for minutes, of the samples.

pub mod aggregate;
pub mod chart;
pub mod database;
pub mod entity;
mod entity_list;
pub mod follow;
pub mod history;
mod inventory;
pub mod meter;
pub mod ovirt;
pub mod pull;
pub mod report;
pub mod rows;
pub mod table;
pub mod tally;
mod unknown_periods;
mod unobserved;
