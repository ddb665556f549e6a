//! The log as frames of Server-Sent Events (docs/reference/events.md). `api::events` serves them; this module is
//! independent of HTTP and Raft.
//!
//! [`start`] resolves and validates a reader's start position. [`rendered`] turns batches into frames, once for all
//! readers. [`reader`] filters them and owns the cursor. [`pump`] sends frames to one reader through its bounded
//! [`outlet`]. [`source`] supplies the batches: [`log`], or a list in tests.

pub(crate) mod frame;
pub mod log;
pub(crate) mod names;
pub mod outlet;
pub(crate) mod project_filter;
pub mod pump;
pub mod reader;
pub mod rendered;
pub mod source;
pub mod start;

#[cfg(test)]
mod tests;
