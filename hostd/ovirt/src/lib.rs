//! oVirt's REST API, version 4, as a translation into requests to Quorate's own API (ADR 53).
//!
//! The crate has no I/O, no state and no permission checks. hostd gives it a [`Backend`] that sends `/v1` requests with
//! the caller's credentials.
//!
//! - `wire`: XML and JSON, both as one tree. `input`: a request body, of which nothing may be left over.
//! - `request`, `search`: the URL. `dispatch`, `listing`, `follow`: what all collections have in common.
//! - [`model`]: the table of elements. `stored`, `aliases`: the values and ids that are kept only for clients.
//! - `resources`: one file for each kind of object, with its routes. [`imageio`]: the data path of image transfers.
//!
//! Start reading at [`handle`], and then at `resources/data_centers.rs`, the smallest complete resource.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

// For the larger `json!` literals.
#![recursion_limit = "256"]

mod aliases;
mod call;
mod collection;
mod dispatch;
mod fault;
mod follow;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod imageio;
mod input;
mod listing;
pub mod model;
mod request;
mod resources;
mod search;
mod site;
mod stored;
mod wire;

#[cfg(test)]
mod tests;

pub use aliases::set_alias;
pub use dispatch::{Reply, handle};
pub use fault::Fault;
pub use request::{Request, parse_form};
pub use resources::plan;
pub use resources::set_origin_template;
pub use resources::users::split_user_name;
pub use site::{Backend, Environment, OvaTask, Site};
pub use wire::parse_response;
pub use wire::{Format, Tree};

/// The path of the API.
pub const ROOT: &str = "/ovirt-engine/api";
/// The largest request body.
pub const BODY_BYTES_MAX: usize = hostd_api::MAX_BODY_BYTES;

type Result<T = ()> = std::result::Result<T, Fault>;
