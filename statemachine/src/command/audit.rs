//! Audit records: the requests that a host rejected, privileged operations on guests, and external events.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::event::{RequestFailed, SignInFailed};
use crate::ids::{ClusterId, DataCenterId, DomainId, HostId, TemplateId, VmId};

/// One failure, as the event that records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AuditRecord {
    Request(RequestFailed),
    SignIn(SignInFailed),
}

impl AuditRecord {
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

/// A message of another program for the event log, with the objects that it is about.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExternalEvent {
    pub origin: String,
    /// Unique for the origin, so that a repeated report is rejected.
    pub custom_id: Option<i32>,
    pub severity: EventSeverity,
    pub message: String,
    pub vm: Option<VmId>,
    pub host: Option<HostId>,
    pub cluster: Option<ClusterId>,
    pub data_center: Option<DataCenterId>,
    pub domain: Option<DomainId>,
    pub template: Option<TemplateId>,
}

impl ExternalEvent {
    pub const MAX_ORIGIN_BYTES: usize = 64;
    pub const MAX_MESSAGE_BYTES: usize = 4096;
    /// How many of the newest custom ids the state keeps.
    pub const MAX_DEDUP_IDS: usize = 4096;
}

/// The severity of an external event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EventSeverity {
    #[default]
    Normal,
    Warning,
    Error,
    Alert,
}
