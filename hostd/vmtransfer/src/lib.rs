//! The import and export of VMs, without their disks' data. The CLI calls this crate directly, and the portal through
//! the API, so both produce the same definitions and notices.

pub mod export;
pub mod import;
