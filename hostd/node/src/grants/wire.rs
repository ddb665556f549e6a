//! The lease protocol between a host and the leader: one heartbeat and one response per [`HEARTBEAT`] peer call.
//!
//! Bodies are `statemachine::codec` values. The transport frames them and authenticates the sender.

use bytes::Bytes;
use consensus::transport::PeerKind;
use serde::{Deserialize, Serialize};
use statemachine::codec::{self, CodecError};
use statemachine::fencing::profile;
use statemachine::ids::{BootId, Epoch, HostId, Seq};
use statemachine::state::{FailoverTimers, State};
use thiserror::Error;

/// The kind of peer call that carries heartbeats.
pub const HEARTBEAT: PeerKind = PeerKind(0x0101);
/// Maximum body size. It fits a host with 20,000 guests at up to 10 bytes each.
pub const MAX_BODY_BYTES: usize = 256 << 10;

/// A random value per heartbeat, by which the sender matches a response to its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Nonce(pub u64);

/// A host's request to renew the leases of its current boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub host: HostId,
    pub boot: BootId,
    pub nonce: Nonce,
    /// How far this host has applied the log.
    pub applied: Seq,
    /// The wall clock at send time, used to detect clock skew. No deadline depends on it.
    pub wall_ms: u64,
    /// A watchdog is armed and being pinged.
    pub watchdog_armed: bool,
    /// Epochs that have a VMM process on this host, running or paused.
    pub running: Vec<Epoch>,
}

/// The leader's confirmation that the listed permits were current after the heartbeat arrived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub host: HostId,
    pub boot: BootId,
    pub nonce: Nonce,
    pub epochs: Vec<Epoch>,
    /// The leader's applied seq when it read `epochs`. The host starts nothing before it has applied this seq.
    pub applied: Seq,
    /// The leader's session, for logs.
    pub session: u64,
}

/// The terms of a grant under a failover profile other than the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantTerms {
    /// The seq at which the profile was set.
    #[serde(rename = "setting")]
    pub profile_seq: Seq,
    pub terms: FailoverTimers,
}

impl GrantTerms {
    pub(crate) fn from_state(state: &State) -> Option<GrantTerms> {
        profile::setting(state)
            .map(|setting| GrantTerms { profile_seq: setting.since, terms: setting.profile.timers() })
    }
}

/// Why a heartbeat got no grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum GrantRejection {
    #[error("this host is not the leader")]
    NotLeader,
    #[error("the leader has not applied the log of its predecessors yet")]
    NotReady,
    #[error(
        "the leader has declared this host unreachable, or is doing so; grants resume once its recovery is in the log"
    )]
    NoGrant,
    #[error("this host was removed from the site; run `quorate leave` and join again with a new token")]
    Removed,
    #[error("this host does not belong to the site")]
    Unknown,
    #[error("the host in the heartbeat does not match the sender's certificate")]
    WrongSender,
    #[error("superseded by a later heartbeat from the same host")]
    Superseded,
    #[error("a majority of voters did not confirm this host's leadership in time")]
    NoMajority,
    #[error("the leader is overloaded")]
    Busy,
    #[error("cannot decode the heartbeat; check that both hosts run the same release")]
    Malformed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantResponse {
    /// With the terms of the default profile.
    Granted(Grant),
    Refused(GrantRejection),
    /// Feature level 13. A host of an older release cannot decode it, and so has no lease.
    GrantedWithTerms(Grant, GrantTerms),
}

impl Heartbeat {
    pub fn encode(&self) -> Bytes {
        codec::encode(self).into()
    }

    pub fn decode(body: &[u8]) -> Result<Heartbeat, CodecError> {
        decode(body)
    }
}

impl GrantResponse {
    pub fn encode(&self) -> Bytes {
        codec::encode(self).into()
    }

    pub fn decode(body: &[u8]) -> Result<GrantResponse, CodecError> {
        decode(body)
    }
}

fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    if body.len() > MAX_BODY_BYTES {
        return Err(CodecError::TooLong { len: body.len(), limit: MAX_BODY_BYTES });
    }
    codec::decode(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn heartbeat() -> Heartbeat {
        Heartbeat {
            host: HostId(3),
            boot: BootId::default(),
            nonce: Nonce(u64::MAX),
            applied: Seq(9),
            wall_ms: 1,
            watchdog_armed: false,
            running: vec![Epoch(4), Epoch(7)],
        }
    }

    #[test]
    fn a_heartbeat_survives_the_wire_and_trailing_bytes_do_not() {
        let body = heartbeat().encode();
        assert_eq!(Heartbeat::decode(&body).unwrap(), heartbeat());
        let longer = [&body[..], b"x"].concat();
        assert!(Heartbeat::decode(&longer).is_err());
        assert!(Heartbeat::decode(&vec![0; MAX_BODY_BYTES + 1]).is_err());
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(body in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Heartbeat::decode(&body);
            let _ = GrantResponse::decode(&body);
        }
    }
}
