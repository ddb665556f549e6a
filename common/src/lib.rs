//! Atomic file writes, the program runner, error helpers and the warehouse's settings. This crate depends on no other
//! crate of the workspace.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod atomic_file;
pub mod causes;
pub mod certificate_time;
pub mod program;
pub mod warehouse;
