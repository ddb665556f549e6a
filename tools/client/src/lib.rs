//! The Rust client of Quorate's REST API. `README.md` has an example.
//!
//! Start at [`Client`], which has a method for each operation of the OpenAPI document. A method takes the required
//! parameters and returns a [`Request`], which takes the optional ones. Its `send` returns one of the [`types`], an
//! [`EventStream`] or a [`Download`].
//!
//! The files in `src/generated` declare the types and operations, and `macros.rs` expands them (ADR 57).

mod client;
mod error;
mod events;
mod generated;
mod json;
mod macros;
mod request;
mod sse;
pub mod types;

pub use client::Client;
pub use error::Error;
pub use events::{EventStream, StreamItem};
/// A marker type for each operation, which selects the setters of its [`Request`].
pub use generated::operations;
pub use json::{DecodeError, Json};
pub use request::{Download, Request};
pub use serde_json::Value;
