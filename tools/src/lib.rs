//! Re-exports [`hostd_client`] under its released paths. The rest of this package is the `quorate` binary.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub use hostd_client::{client, connection, duration};
