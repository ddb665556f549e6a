//! RPC between hosts: requests with responses, and long-lived ordered streams of appends and heartbeats.
//!
//! [`Transport`] is the interface. [`quic`] is the production implementation, with mutual TLS and one connection per
//! direction between two hosts. [`memory`] connects hosts in one process and can cut and delay their links, for tests
//! and simulation. A [`Handler`] serves the requests. Every message is a bounded, checksummed record of
//! [`statemachine::codec`] ([`frame`]).
//!
//! A host that is *known to be removed* is rejected. An unknown newer host with a certificate of this site is served,
//! so that a host that was down while all voters changed does not lock itself out.

pub mod frame;
pub mod memory;
pub mod quic;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use statemachine::HostId;
use statemachine::codec::CodecError;
use thiserror::Error;

/// The type number of one of hostd's own requests: heartbeats, joins, consoles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerKind(pub u16);

/// What a message is for. Numbers on the wire are append-only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    Vote,
    PreVote,
    TransferLeader,
    /// A stream of log entries and their responses, in order.
    Appends,
    /// A separate stream, so that appends do not delay heartbeats.
    Heartbeats,
    /// Offers a snapshot's manifest. The receiver pulls what it lacks with `SnapshotChunk`.
    SnapshotOffer,
    /// Bulk data, on a separate socket.
    SnapshotChunk,
    Propose,
    ReadIndex,
    /// A reachability check with an immediate response.
    Ping,
    /// Committed batches after a seq, for followers that pull.
    Pull,
    Peer(PeerKind),
}

impl Channel {
    const PEER: u16 = 256;

    pub fn to_wire(self) -> (u16, u16) {
        let number = match self {
            Channel::Vote => 1,
            Channel::PreVote => 2,
            Channel::TransferLeader => 3,
            Channel::Appends => 4,
            Channel::Heartbeats => 5,
            Channel::SnapshotOffer => 6,
            Channel::SnapshotChunk => 7,
            Channel::Propose => 8,
            Channel::ReadIndex => 9,
            Channel::Ping => 10,
            Channel::Pull => 11,
            Channel::Peer(PeerKind(kind)) => return (Channel::PEER, kind),
        };
        (number, 0)
    }

    pub fn from_wire(number: u16, kind: u16) -> Option<Channel> {
        Some(match number {
            1 => Channel::Vote,
            2 => Channel::PreVote,
            3 => Channel::TransferLeader,
            4 => Channel::Appends,
            5 => Channel::Heartbeats,
            6 => Channel::SnapshotOffer,
            7 => Channel::SnapshotChunk,
            8 => Channel::Propose,
            9 => Channel::ReadIndex,
            10 => Channel::Ping,
            11 => Channel::Pull,
            Channel::PEER => Channel::Peer(PeerKind(kind)),
            _ => return None,
        })
    }

    /// Whether the channel is a stream of records rather than one request and response.
    pub fn is_stream(self) -> bool {
        matches!(self, Channel::Appends | Channel::Heartbeats)
    }

    /// Whether the channel has priority on the connection, because elections and leases depend on it.
    pub fn is_urgent(self) -> bool {
        matches!(self, Channel::Vote | Channel::PreVote | Channel::TransferLeader | Channel::Heartbeats | Channel::Ping)
    }

    /// Bulk must never queue in the socket that receives heartbeats (docs/design/hazards.md, *crowded socket*).
    pub fn is_bulk(self) -> bool {
        matches!(self, Channel::SnapshotChunk)
    }
}

/// A host and where it listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub host: HostId,
    /// `address:port`; the address may be a name.
    pub address: String,
}

#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum TransportError {
    #[error("host {host} cannot be reached: {why}")]
    Unreachable { host: HostId, why: String },
    #[error("host {host} did not respond within {after_ms} ms")]
    Timeout { host: HostId, after_ms: u64 },
    #[error("host {host} rejected the request: {why}")]
    Rejected { host: HostId, why: String },
    #[error("the stream with host {host} ended: {why}")]
    Closed { host: HostId, why: String },
    #[error("host {host} sent a corrupt record: {source}")]
    BadRecord { host: HostId, source: CodecError },
    #[error("a message of {len} bytes exceeds the limit of {limit} bytes")]
    TooLong { len: usize, limit: usize },
}

impl TransportError {
    pub(crate) fn timeout(host: HostId, after: Duration) -> TransportError {
        TransportError::Timeout { host, after_ms: after.as_millis() as u64 }
    }
}

/// Why a handler rejects a request. The caller sees it as [`TransportError::Rejected`].
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[error("{why}")]
pub struct RequestRejection {
    pub why: String,
}

impl RequestRejection {
    pub fn new(reason: impl ToString) -> RequestRejection {
        RequestRejection { why: reason.to_string() }
    }
}

/// Sends messages to other hosts. Never retries, because only the caller knows what is idempotent.
pub trait Transport: Send + Sync + 'static {
    fn local_host(&self) -> HostId;

    /// Sends one request and waits for its response. `timeout` includes connecting.
    fn call(
        &self,
        to: Peer,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Opens a long ordered stream of appends or heartbeats.
    fn open(
        &self,
        to: Peer,
        channel: Channel,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerStream, TransportError>>;

    /// Sets the handler for incoming requests. Until then, all are rejected.
    fn serve(&self, handler: Arc<dyn Handler>);

    /// Smoothed round trip of the connection to `host`, if there is one.
    fn round_trip(&self, host: HostId) -> Option<Duration>;

    /// The peers that have rejected this host because it was removed from the site.
    fn removal_reporters(&self) -> Vec<HostId> {
        Vec::new()
    }

    /// Ends all connections and stops listening.
    fn shutdown(&self) -> BoxFuture<'static, ()>;
}

/// Serves the requests of other hosts.
pub trait Handler: Send + Sync + 'static {
    /// Whether the authenticated `host` is still served. Checked for each request and each record.
    fn admits(&self, host: HostId) -> bool;

    fn call(&self, from: HostId, channel: Channel, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>>;

    /// Serves a stream until either side ends it.
    fn stream(&self, from: HostId, channel: Channel, stream: PeerStream) -> BoxFuture<'static, ()>;
}

/// Both halves of an ordered stream of records.
pub struct PeerStream {
    pub sink: Box<dyn RecordSink>,
    pub source: Box<dyn RecordSource>,
}

pub trait RecordSink: Send + Sync + 'static {
    /// Waits while the receiver is behind. The connection's window bounds the data in flight.
    fn send(&mut self, payload: Bytes) -> BoxFuture<'_, Result<(), TransportError>>;
}

pub trait RecordSource: Send + Sync + 'static {
    /// The next record, or `None` at a clean end. Not cancel-safe: after dropping the future, drop the stream.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_keep_their_numbers() {
        let all = [
            Channel::Vote,
            Channel::PreVote,
            Channel::TransferLeader,
            Channel::Appends,
            Channel::Heartbeats,
            Channel::SnapshotOffer,
            Channel::SnapshotChunk,
            Channel::Propose,
            Channel::ReadIndex,
            Channel::Ping,
            Channel::Pull,
            Channel::Peer(PeerKind(77)),
        ];
        for (index, channel) in all.into_iter().enumerate() {
            let (number, kind) = channel.to_wire();
            assert_eq!(Channel::from_wire(number, kind), Some(channel));
            if !matches!(channel, Channel::Peer(_)) {
                assert_eq!(number as usize, index + 1);
            }
        }
        assert_eq!(Channel::from_wire(200, 0), None);
    }
}
