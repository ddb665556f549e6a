//! Empty on purpose: only the manifest matters.
//!
//! Cargo unifies features over the selected crates, so `-p CRATE` would compile shared dependencies again with fewer
//! features. Every crate lists this one as a development dependency, which leaves the packaged programs unaffected.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.
