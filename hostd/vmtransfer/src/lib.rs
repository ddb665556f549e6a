//! The import and export of VMs, without their disks' data. The CLI calls this crate directly, and the portal through
//! the API, so both produce the same definitions and notices.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod export;
pub mod import;
