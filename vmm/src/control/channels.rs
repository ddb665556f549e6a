//! The requests that set up direct migration channels (ADR 47).

use std::os::fd::OwnedFd;
use std::sync::Mutex;

use vmm_control::ErrorCode;
use vmm_control::channel::{ChannelKey, MAX_CHANNELS};

use crate::saved::channel::Channel;
use crate::saved::channel::tls::Identity;
use crate::saved::incoming::{Incoming, IncomingRejection};
use crate::sync::locked;

type Rejection = (ErrorCode, String);

/// The key pair of the most recent migration, with its id.
#[derive(Default)]
pub(super) struct ChannelKeys(Mutex<Option<(u64, Identity)>>);

impl ChannelKeys {
    /// Returns the public key for a migration. The first request creates the pair.
    pub(crate) fn public_key(&self, migration: u64) -> Result<ChannelKey, Rejection> {
        let identity = self.identity(migration).map_or_else(Identity::generate, Ok);
        let identity =
            identity.map_err(|error| (ErrorCode::Failed, format!("cannot create a channel key: {error}")))?;
        let public_key = identity.public_key();
        *locked(&self.0) = Some((migration, identity));
        Ok(public_key)
    }

    fn identity(&self, migration: u64) -> Option<Identity> {
        locked(&self.0).clone().filter(|(id, _)| *id == migration).map(|(_, identity)| identity)
    }

    /// Combines the sockets of a request with the keys of their migration.
    pub(crate) fn channels(
        &self,
        migration: u64,
        peer_key: ChannelKey,
        sockets: Vec<OwnedFd>,
    ) -> Result<Vec<Channel>, Rejection> {
        if !(1..=MAX_CHANNELS.into()).contains(&sockets.len()) {
            let message = format!("a migration needs 1 to {MAX_CHANNELS} sockets, but {} were passed", sockets.len());
            return Err((ErrorCode::BadRequest, message));
        }
        let Some(identity) = self.identity(migration) else {
            return Err((
                ErrorCode::InvalidState,
                format!("migration {migration} has no key; request channel_key first"),
            ));
        };
        let channel = |socket: OwnedFd| Channel { socket: socket.into(), identity: identity.clone(), peer_key };
        Ok(sockets.into_iter().map(channel).collect())
    }
}

/// Passes the one channel of an `add_channel` request to the incoming guest.
pub(super) fn add(incoming: Option<&Incoming>, number: u16, channels: Vec<Channel>) -> Result<(), Rejection> {
    let Ok([channel]) = <[Channel; 1]>::try_from(channels) else {
        return Err((ErrorCode::BadRequest, "add_channel takes exactly one socket".to_owned()));
    };
    let added =
        incoming.ok_or(IncomingRejection::NotIncoming).and_then(|incoming| incoming.add_channel(number, channel));
    added.map_err(|rejection| (ErrorCode::InvalidState, rejection.to_string()))
}
