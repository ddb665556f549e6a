//! The DHCP and DNS server of one guest network on one host (`quorate-netd`).
//!
//! hostd creates the sockets in the guest network's namespace and starts this process in the host's namespace, from
//! which it forwards DNS queries. All protocols are stateless functions of the [`Table`] in `table.json`, so the
//! server keeps working while hostd is down. It exits when that file is removed.
//!
//! Start reading at `server`. `dhcp::respond`, `ipv6::respond` and `dns::decide` are the pure parts.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod dhcp;
mod dns;
#[cfg(test)]
mod fuzz_tests;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod index;
mod ipv6;
mod sandbox;
mod server;
mod table;
mod watched_file;

pub use server::{Config, run};
pub use table::{DhcpSettings, Record, Table, TableFile};

/// Writes a line to stderr. Unlike `eprintln!`, this does not panic if the reader of a pipe has exited.
fn log(message: std::fmt::Arguments<'_>) {
    use std::io::Write;
    let _ = writeln!(std::io::stderr(), "quorate-netd: {message}");
}
