//! A command together with its actor.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::{HostId, TokenId};
use crate::state::Account;

/// The submitter of a command. Every batch records it, and authorization depends on it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Actor {
    /// root on a host's Unix socket.
    Root(HostId),
    /// The bearer of an API token.
    Token(TokenId),
    /// A host that reports on itself and its guests, authenticated by its certificate.
    Host(HostId),
    /// A leader task (planner, lease manager) that runs on this host.
    #[serde(rename = "Duty")]
    LeaderTask(HostId),
    /// A machine that is joining the site. Its token is in the command.
    #[serde(rename = "Joiner")]
    JoiningHost,
    /// The bearer of an API token, and the address it came from. Level 8.
    TokenFrom(TokenId, IpAddr),
    /// A user, recorded by name so that the log identifies them after their token is deleted. There is no token during
    /// sign-in. Level 10.
    User { name: Account, token: Option<TokenId>, address: Option<IpAddr> },
}

impl Actor {
    /// The actor without its address, which is not part of its identity.
    pub fn without_address(&self) -> Actor {
        match self {
            Actor::TokenFrom(token, _) => Actor::Token(*token),
            Actor::User { name, token, .. } => Actor::User { name: name.clone(), token: *token, address: None },
            other => other.clone(),
        }
    }

    /// The token that the actor presented.
    pub fn token(&self) -> Option<TokenId> {
        match *self {
            Actor::Token(token) | Actor::TokenFrom(token, _) => Some(token),
            Actor::User { token, .. } => token,
            _ => None,
        }
    }

    /// Where the request came from, when not from a host of the site.
    pub fn address(&self) -> Option<IpAddr> {
        match self {
            Actor::TokenFrom(_, address) => Some(*address),
            Actor::User { address, .. } => *address,
            _ => None,
        }
    }
}

/// A retry with the same key and body gets the original response; the same key with another body is a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// Chosen by the client, at most [`IdempotencyKey::MAX_LEN`] bytes.
    pub key: String,
    /// blake3 of the request body as the client sent it.
    pub body_hash: [u8; 32],
}

impl IdempotencyKey {
    pub const MAX_LEN: usize = 128;
}

/// A command as it is submitted to the decider.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    pub actor: Actor,
    /// The host whose API or agent received it.
    pub origin: HostId,
    pub idempotency: Option<IdempotencyKey>,
    pub command: Command,
}
