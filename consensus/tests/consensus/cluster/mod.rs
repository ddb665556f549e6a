//! Scenarios with several nodes in one process: over the memory transport, whose links can be cut, and over QUIC on
//! loopback.

mod faults;
mod members;
mod pulling;
mod quic;
mod quorum;
mod recovery;
mod replication;
mod restored;
mod world;
