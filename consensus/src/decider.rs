//! Decides queued commands on the leader. Holds each response until the batches that it depends on are applied and the
//! leadership has been confirmed since the decision (ADR 10).
//!
//! [`session`] is the pure part, without clock or runtime: a speculative fold, the entries in flight and the held
//! responses. [`shell`] is the task around it. It starts a session with a barrier, feeds it from a bounded queue,
//! proposes its batches `with_leader`, and ends it at the first error, timeout or `Superseded`. Waiting callers must
//! then retry with the same idempotency key, because the outcome of a command in flight is unknown.
//!
//! Sessions exist because openraft can reject single proposals while it remains leader, and a restarted leader may have
//! an unapplied tail. Responses are held because they may depend on batches that are lost with the leader
//! (docs/design/hazards.md, *refused proposal*, *unapplied tail*, *answer without ground*).

pub mod session;
pub mod shell;

use serde::{Deserialize, Serialize};
use statemachine::{HostId, Rejection};
use thiserror::Error;

pub use shell::{Decider, DeciderLimits};

/// Why a command was not accepted, or why its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Error, Serialize, Deserialize)]
pub enum ProposeError {
    #[error(transparent)]
    Rejected(Box<Rejection>),
    /// The outcome is unknown: it may have been accepted. A retry with the same idempotency key is safe.
    #[error("the outcome is not known: {why}; retry with the same idempotency key")]
    Retry { why: String },
    /// The queue is full. The command had no effect.
    #[error("the leader is busy with {queued} queued commands; retry in a moment")]
    Busy { queued: usize },
    /// There is no leader, or this host does not know it. The command had no effect.
    #[error("the cluster has no leader now; retry in a second, and check `quorate host list` if this persists")]
    NoLeader,
    /// The receiving host is not the leader, but `leader` may be. The command had no effect.
    #[error("this host is not the leader{}; retry", .leader.map(|host| format!(" (the leader is host {host})")).unwrap_or_default())]
    NotLeader { leader: Option<HostId> },
}

impl ProposeError {
    pub(crate) fn retry(why: impl Into<String>) -> ProposeError {
        ProposeError::Retry { why: why.into() }
    }
}

impl From<Rejection> for ProposeError {
    fn from(rejection: Rejection) -> ProposeError {
        ProposeError::Rejected(Box::new(rejection))
    }
}

/// Whether this host is the leader. Derived from the full vote, so that two separate leaderships are never mistaken for
/// one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    Following {
        leader: Option<HostId>,
    },
    Leading {
        /// Increases with every session of this process. A leader task that spans two sessions was interrupted.
        session: u64,
        /// The session's barrier is applied, so decisions see everything that earlier leaders committed.
        ready: bool,
    },
}

impl Leadership {
    /// The session number, if this host is the leader and ready to decide.
    pub fn ready_session(self) -> Option<u64> {
        match self {
            Leadership::Leading { session, ready: true } => Some(session),
            _ => None,
        }
    }
}
