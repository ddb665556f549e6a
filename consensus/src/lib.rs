//! Quorate's replicated log: Raft, its stores, its transport, and the decider.
//!
//! Data flow: a [`statemachine::command::Request`] reaches the leader, which decides it into a sealed batch and
//! proposes that in a log entry. The entry becomes durable in the write-ahead log of a majority. Every host then
//! appends the batch to its fold by compare-and-append, and serves it from event segments.
//!
//! - [`causes`]: formats error chains.
//! - [`types`]: the openraft type configuration. No other crate uses openraft directly.
//! - [`platform`]: clock, disk, entropy and process exit: everything that a simulation replaces.
//! - [`tasks`]: supervision of background tasks, here and in hostd.
//! - [`store`]: the durable state (README.md has the table of what is durable when).
//! - [`pki`], [`transport`]: peer authentication and RPC. [`network`]: Raft messages over that transport.
//! - [`decider`]: turns commands into batches on the leader, and holds each response until the state behind it is
//!   committed.
//! - [`machine`]: binds a state directory to one machine.
//! - [`recover`]: continues with one host after the quorum is permanently lost.
//! - [`node`]: one host's Raft node, and the API for hostd. [`membership`]: which hosts should vote. [`feed`]: the pull
//!   protocol for non-members. [`forwarded`]: commands forwarded to the leader.
//!
//! docs/design/log.md describes the purpose of each store, and docs/protocol/consensus.md how a command is committed.
//!
//! Start reading at [`node::RaftNode::propose`], and at [`store::Store::open`] for the on-disk state.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod backup;
pub mod decider;
pub mod feed;
pub mod forwarded;
pub mod machine;
pub mod membership;
pub mod network;
pub mod node;
pub mod pki;
pub mod platform;
pub mod recover;
pub mod store;
pub mod tasks;
pub mod transport;
pub mod types;
