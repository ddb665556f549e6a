//! The DNS server: authoritative for the network's domain and subnets, and a forwarder for all other names.

mod decision;
mod forward;
mod health;
mod limiter;
mod request;
mod resolv_conf;
mod reverse;
mod service;
mod tcp;
#[cfg(test)]
pub(crate) mod tests;
mod zone;

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use decision::{Decision, decide};
pub(crate) use service::Service;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// Larger than any legitimate query. The limit bounds the memory that a pending query occupies.
const MAX_QUERY_BYTES: usize = 4096;
