//! The client of hostd's API, with the connection options and duration syntax that its command-line users share.
//!
//! Start reading at [`client::Client`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod client;
pub mod connection;
pub mod duration;
pub mod report;
