//! Browsers that are signed in. Each has a token of its own, which is in [`super::State::tokens`] as every other: so it is looked up, named in
//! events and revoked as they are. What is here makes it a browser's.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{HostId, TokenId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub by: SignedInBy,
}

impl Session {
    /// A working day, and then some.
    pub const LASTS_MS: u64 = 12 * 60 * 60 * 1000;
    /// Of one token, of one user, or of root on one host.
    pub const MAX: usize = 16;
}

/// Who let the browser in; it has their rights, and ends with them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignedInBy {
    Token(TokenId),
    /// root on that host, by `quorate web`.
    Root(HostId),
    /// Its user, by a password or by their directory. Level 10.
    User,
}
