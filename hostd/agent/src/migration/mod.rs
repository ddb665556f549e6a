//! The transfer of a live migration (`docs/protocol/migration.md`). The source's hostd connects to the target's port
//! 7443 and relays the main stream of its VMM to the VMM waiting there. The guest's memory bypasses that stream on
//! [`direct`] channels. Only hostd has the host's TLS key.
//!
//! [`source`] and [`target`] are the two ends, and [`https`] opens the connections. When either side ends, the log
//! decides the outcome.

mod channel_socket;
pub mod direct;
pub mod https;
mod main_stream;
pub mod source;
pub mod target;

use futures::future::BoxFuture;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use vmm_control::channel::{ChannelKey, Compression};

use self::direct::DirectChannel;
use self::source::Transfer;

/// A bidirectional byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Why a connection could not be opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialError {
    /// The target has not applied the migration yet, or its VMM is still starting.
    Transient(String),
    Permanent(String),
}

/// The query of the request for the main stream, which is always connection 0 of 1. A host of 0.4 requests several
/// connections for a VMM without direct channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Channel {
    #[serde(rename = "lane")]
    pub number: u16,
    #[serde(rename = "of")]
    pub total: u16,
}

/// Connects to the receiving VMM on another host.
pub trait Dialer: Send + Sync + 'static {
    /// The number of direct channels per migration, at least one.
    fn channels(&self) -> u16;

    /// The compression of direct channels.
    fn compression(&self) -> Compression;

    fn dial_main_stream(&self, transfer: Transfer) -> BoxFuture<'static, Result<Box<dyn Stream>, DialError>>;

    /// Opens one direct channel for the VMM whose key is `own_key`.
    fn dial_direct(
        &self,
        transfer: Transfer,
        number: u16,
        own_key: ChannelKey,
    ) -> BoxFuture<'static, Result<DirectChannel, DialError>>;
}
