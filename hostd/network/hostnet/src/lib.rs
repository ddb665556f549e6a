//! A host's own network (docs/design/host-networking.md).
//!
//! ```text
//! hostd:  prepare -> Checks::new -> Trial::start ............ Checks::run -> Trial::decide
//! unit:                             journal -> switch -> wait for the verdict -> commit, or switch back
//! ```
//!
//! The unit is a separate process under systemd, so that it rolls back whatever happens to hostd. All calls block.
//!
//! | module | job |
//! |---|---|
//! | `plan`, `link_options` | what a change takes over, writes and drops; no I/O |
//! | `networkd`, `ifupdown`, `network_manager` | the files and the state of each network manager |
//! | `keyfiles`, `profile` | Quorate's profiles for NetworkManager, and what they inherit; no I/O |
//! | `switch` | moves the host from one generation to another, in either direction |
//! | `store` | the record of the generations, which is also the journal of a trial |
//! | [`units`] | the programs of the systemd units |
//! | `trial` | hostd's side of a trial |
//! | `checks` | whether the host still reaches what it needs |
//! | `lldp`, `lldp_listener` | the switch ports that the NICs are connected to |
//! | `kernel`, `ping`, `files`, `program` | system interfaces |
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod checks;
mod error;
mod files;
mod ifupdown;
mod kernel;
mod keyfiles;
mod link_options;
mod lldp;
mod lldp_listener;
mod network_manager;
mod networkd;
mod ping;
mod plan;
mod profile;
mod program;
mod store;
mod switch;
mod trial;
pub mod units;

pub use checks::{CheckTargets, Checks, Peer};
pub use error::Error;
pub use kernel::addresses;
pub use lldp_listener::LldpListener;
pub use trial::{NetworkTrial, PreparedChange, TrialProgress, Verdict, prepare, status};
