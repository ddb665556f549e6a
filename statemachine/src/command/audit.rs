//! Audit records: the requests that a host rejected, and privileged operations on guests.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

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

/// An audited operation on a running guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GuestOperation {
    SetPassword,
    AddSshKeys,
    RemoveSshKeys,
    Trim,
    MemoryDump,
}

impl GuestOperation {
    /// Bytes of a user name in the guest.
    pub const MAX_USER_BYTES: usize = 256;
}
