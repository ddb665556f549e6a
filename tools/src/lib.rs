//! Re-exports [`hostd_client`] under its released paths. The rest of this package is the `quorate` binary.

pub use hostd_client::{client, connection, duration};
