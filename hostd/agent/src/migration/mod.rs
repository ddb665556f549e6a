//! The transfer of a live migration (`docs/protocol/migration.md`). The source's hostd connects to the target's port
//! 7443 and relays the stream of its VMM to the VMM waiting there. If both VMMs support it, the guest's memory bypasses
//! that stream on [`direct`] channels. Only hostd has the host's TLS key.
//!
//! [`source`] and [`target`] are the two ends. [`channels`] relays one stream over several connections, which [`https`]
//! opens. When either side ends, the log decides the outcome.

mod channel_socket;
pub mod channels;
pub mod direct;
pub mod https;
pub mod source;
pub mod target;

use futures::future::BoxFuture;
use serde::Deserialize;
use statemachine::ids::{HostId, MigrationId, VmId};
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
    NotYet(String),
    Never(String),
}

/// Identifies one connection of a migration. The serialized field names are those of the URL, which older hosts also
/// send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Channel {
    /// Zero-based. Channel 0 is opened before the others.
    #[serde(rename = "lane")]
    pub number: u16,
    pub of: u16,
}

/// Connects to the receiving VMM on another host.
pub trait Dialer: Send + Sync + 'static {
    /// The number of connections per migration, at least one.
    fn channels(&self) -> u16;

    fn dial(
        &self,
        to: HostId,
        vm: VmId,
        migration: MigrationId,
        channel: Channel,
    ) -> BoxFuture<'static, Result<Box<dyn Stream>, DialError>>;

    /// The compression of direct channels.
    fn compression(&self) -> Compression {
        Compression::None
    }

    /// Opens one direct channel for the VMM whose key is `own_key`.
    fn dial_direct(
        &self,
        _transfer: Transfer,
        _number: u16,
        _own_key: ChannelKey,
    ) -> BoxFuture<'static, Result<DirectChannel, DialError>> {
        Box::pin(async { Err(DialError::Never("this transport has no direct channels".to_owned())) })
    }
}
