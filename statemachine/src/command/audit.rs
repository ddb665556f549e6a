//! What a host reports about the requests that it rejected.

use serde::{Deserialize, Serialize};

use crate::event::{RequestFailed, SignInFailed};

/// One failure, as the event that records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AuditRecord {
    Request(RequestFailed),
    SignIn(SignInFailed),
}

impl AuditRecord {
    pub const FEATURE_LEVEL: u32 = 12;
    /// The most records in one command.
    pub const MAX: usize = 256;
    /// Bytes of each text field.
    pub const MAX_TEXT: usize = 512;
}
