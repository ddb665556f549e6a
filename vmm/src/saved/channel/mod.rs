//! Direct channels: TCP connections between two VMMs that carry the memory of a live migration (ADR 47).
//!
//! hostd connects and authenticates the hosts, exchanges the public keys of the VMMs, and passes the sockets. Each
//! channel has a thread at both ends ([`Senders`], [`receive`]) that moves [`record`]s over [`tls`]. The header, the
//! device states and the end of the guest stay on the main stream, whose thread supervises the channels and stops them
//! when that stream closes.

mod receiver;
pub mod record;
mod sender;
pub mod tls;
mod workers;

#[cfg(test)]
mod tests;

use std::io;
use std::net::TcpStream;

use vmm_control::channel::{ChannelKey, Compression};

pub(super) use self::receiver::PendingChannels;
pub use self::receiver::receive;
pub use self::sender::{SendTotals, Senders};
use self::tls::Identity;
use super::memory::MemoryCopyError;

/// One end of a channel, before the TLS handshake.
#[derive(Debug)]
pub struct Channel {
    pub socket: TcpStream,
    pub identity: Identity,
    /// The only key that the other end may present.
    pub peer_key: ChannelKey,
}

/// The channels of an outgoing migration, in the order of their numbers.
#[derive(Debug)]
pub struct OutgoingChannels {
    pub channels: Vec<Channel>,
    pub compression: Compression,
}

#[derive(Debug, thiserror::Error)]
pub enum ChannelError {
    #[error("migration channel {number} failed")]
    Failed {
        number: usize,
        #[source]
        source: ChannelFailure,
    },
    #[error("the migration channels made no progress for {seconds} seconds; check the network between the hosts")]
    Stalled { seconds: u64 },
    #[error("migration channel {number} of {count} was not connected in time; check the network between the hosts")]
    Missing { number: u16, count: u16 },
}

impl ChannelError {
    /// Whether the peer closed the connection, and so may know the actual cause.
    pub(super) fn is_closed_by_peer(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match self {
            Self::Failed { source: ChannelFailure::Closed, .. } => true,
            Self::Failed { source: ChannelFailure::Handshake(error) | ChannelFailure::Connection(error), .. } => {
                matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
            }
            _ => false,
        }
    }
}

/// The reason why one channel failed.
#[derive(Debug, thiserror::Error)]
pub enum ChannelFailure {
    #[error("cannot start its thread")]
    Start(#[source] io::Error),
    #[error("the TLS handshake failed")]
    Handshake(#[source] io::Error),
    #[error("the other host closed the connection before all memory was transferred")]
    Closed,
    #[error("the connection broke")]
    Connection(#[source] io::Error),
    #[error("invalid record of kind {kind} for {pages} pages at {address:#x}")]
    Record { kind: u32, pages: u32, address: u64 },
    #[error("the compressed pages at {address:#x} are corrupt; set migration.compression to \"none\" on the source")]
    Compressed { address: u64 },
    #[error(transparent)]
    Memory(#[from] MemoryCopyError),
    #[error("its thread panicked; this is a bug in the VMM")]
    Panicked,
}

impl From<io::Error> for ChannelFailure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Closed,
            _ => Self::Connection(error),
        }
    }
}
