//! Moves a running site of another product to Quorate (ADR 81).
//!
//! - [`Source`] is the other product, and [`Target`] this site. The steps use nothing else.
//! - [`plan`] and [`apply`] carry the inventory over. [`sync`], [`cutover`], [`rollback`] and [`finish`] move VMs.
//! - `record`: what the site's log holds about each VM. An importer keeps no other state, so any other can continue.
//! - `pass` brings the disks of one VM up to date, with `copy` for each disk and `ranges` for the arithmetic.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

// All futures run on one thread, so none has to be `Send`.
#![allow(async_fn_in_trait)]

mod apply;
mod claim;
mod copy;
mod cutover;
mod error;
mod inventory;
mod pass;
mod plan;
mod ranges;
mod record;
mod reporter;
mod rollback;
mod selection;
mod source;
mod steps;
mod target;
mod throttle;

pub use apply::apply;
pub use error::Error;
pub use plan::{plan, read_plan, write_plan};
pub use reporter::Reporter;
pub use selection::Selection;
pub use source::Source;
pub use source::ovirt::{Engine, EngineLogin};
pub use steps::{Options, cutover, finish, rollback, sync};
pub use target::Target;

pub type Result<T = ()> = std::result::Result<T, Error>;
