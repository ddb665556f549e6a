//! The errors of `decide`. Each message gives the user the object, the cause and the next step.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use crate::entity::EntityKind;
use crate::ids::{Epoch, MigrationId, Seq};
use crate::reasons;
use crate::scheduler::Explanation;

/// Why a join or API token is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenFault {
    Unknown,
    Expired,
    Used,
    Revoked,
    WrongPurpose,
}

impl fmt::Display for TokenFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TokenFault::Unknown => "this site never issued it, or it was altered",
            TokenFault::Expired => "it has expired",
            TokenFault::Used => "it was already used by another host, and is valid for only one join",
            TokenFault::Revoked => "it was revoked",
            TokenFault::WrongPurpose => "it is not a join token",
        })
    }
}

/// Hosts exchange rejections by variant index, so new variants go last.
#[derive(Debug, Clone, PartialEq, Error, Serialize, Deserialize)]
pub enum Rejection {
    #[error(
        "this site is already initialized; add hosts with `quorate token create` here and `quorate join` on the new \
         host"
    )]
    AlreadyInitialised,
    #[error("this site is not initialized; run `quorate init` on its first host")]
    NotInitialised,
    #[error("{} {name} does not exist; see `quorate {}`", .noun.label(), .noun.list_command())]
    NotFound { noun: EntityKind, name: String },
    #[error("{} {name} already exists; choose another name", .noun.label())]
    NameTaken { noun: EntityKind, name: String },
    #[error("{field} {} invalid: {why}", is_or_are(.field))]
    Invalid { field: String, why: String },
    #[error("the token was rejected: {fault}; create a new one with `quorate token create`")]
    TokenRefused { fault: TokenFault },
    #[error("permission denied for {who}: {why}")]
    Forbidden { who: String, why: String },
    #[error("{}", reasons::on_host(.name, .why))]
    HostState { name: String, why: String },
    #[error("VM {name}: {why}")]
    VmState { name: String, why: String },
    #[error("{}", reasons::no_host_fits(.name, &.explanation.message()))]
    NoHostFits { name: String, explanation: Box<Explanation> },
    #[error(
        "disk {path} of VM {name} is in use by VM {holder}, which may write it; stop {holder}, or make the disk \
         read-only or shareable"
    )]
    DiskInUse { name: String, path: String, holder: String },
    #[error("MAC address {mac} is in use by VM {holder}; choose another, or omit it to generate one")]
    MacInUse { mac: String, holder: String },
    #[error(
        "{place} has reached its limit of {limit} concurrent migrations; wait for one to finish (`quorate vm list`)"
    )]
    MigrationLimit { place: String, limit: usize },
    #[error("migration {migration} of VM {name} has already ended")]
    StaleMigration { name: String, migration: MigrationId },
    #[error("the idempotency key was used for another request at seq {seq}; use a new key for a new request")]
    IdempotencyConflict { seq: Seq },
    #[error("the report is stale and was dropped")]
    StaleReport,
    #[error("epoch {epoch} is not the current permit of VM {name}; the report was dropped")]
    StaleEpoch { name: String, epoch: Epoch },
    #[error(
        "host {name} was removed from this site at seq {at}; to use the machine again, run `quorate leave` there and join it with a new token"
    )]
    HostRemoved { name: String, at: Seq },
    #[error(
        "host {holder} is the SPM of data center {name}; the role is released by that host, or when that host is \
         fenced"
    )]
    SpmHeld { name: String, holder: String },
    #[error(
        "this needs feature level {needed}, and the site is at {level} until every reachable host supports it; \
         install the newer quorate on all hosts (`quorate host list` shows versions)"
    )]
    FeatureLevel { needed: u32, level: u32 },
    #[error("{} {name}: {why}", .noun.label())]
    StorageState { noun: EntityKind, name: String, why: String },
    #[error("network {name}: {why}")]
    NetworkState { name: String, why: String },
    #[error("security group {name}: {why}")]
    SecurityGroupState { name: String, why: String },
    #[error("cluster {name}: {why}")]
    ClusterState { name: String, why: String },
    #[error(
        "the request would exceed the {resource} quota of cluster {name}: {used} in use, {requested} more requested, \
         and the limit is {limit}; reduce the usage, or have a site admin raise the quota"
    )]
    QuotaExceeded { name: String, resource: String, used: String, requested: String, limit: String },
    #[error(
        "the request would exceed the {resource} quota of project {name}: {used} in use, {requested} more requested, \
         and the limit is {limit}; reduce the usage, or have a site admin raise the quota"
    )]
    // A second variant with five `String`s would enlarge every `Result` of a rule.
    ProjectQuotaExceeded { name: Box<str>, resource: String, used: String, requested: String, limit: String },
}

/// The category of a rejection, for HTTP statuses and exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RejectionClass {
    NotFound,
    Invalid,
    Forbidden,
    Conflict,
    Capacity,
    /// A stale host report, which requires no action.
    Stale,
}

/// The verb that agrees with a field name. Plurals end in `s`, but so do "address", "disk bus" and others.
fn is_or_are(field: &str) -> &'static str {
    let is_plural =
        field.ends_with('s') && !["ss", "status", " os", "bus", "nfs"].iter().any(|end| field.ends_with(*end));
    if is_plural { "are" } else { "is" }
}

impl Rejection {
    /// The error that a failed job stores in the event log. Stored text keeps the short form of its noun.
    pub(crate) fn job_error(&self) -> String {
        match self {
            Rejection::NotFound { noun, .. }
            | Rejection::NameTaken { noun, .. }
            | Rejection::StorageState { noun, .. } => self.to_string().replacen(noun.label(), &noun.to_string(), 1),
            _ => self.to_string(),
        }
    }

    /// Whether the site accepts no ordinary command until its feature level has risen. Like the lack of a leader, this
    /// says nothing about the command.
    pub fn is_below_min_feature_level(&self) -> bool {
        matches!(self, Rejection::FeatureLevel { level, .. } if *level < crate::decide::MIN_FEATURE_LEVEL)
    }

    pub fn class(&self) -> RejectionClass {
        match self {
            Rejection::NotFound { .. } => RejectionClass::NotFound,
            Rejection::Invalid { .. } => RejectionClass::Invalid,
            Rejection::TokenRefused { .. } | Rejection::Forbidden { .. } | Rejection::HostRemoved { .. } => {
                RejectionClass::Forbidden
            }
            Rejection::NoHostFits { .. } | Rejection::MigrationLimit { .. } => RejectionClass::Capacity,
            Rejection::StaleReport | Rejection::StaleEpoch { .. } | Rejection::StaleMigration { .. } => {
                RejectionClass::Stale
            }
            Rejection::AlreadyInitialised
            | Rejection::NotInitialised
            | Rejection::NameTaken { .. }
            | Rejection::HostState { .. }
            | Rejection::VmState { .. }
            | Rejection::DiskInUse { .. }
            | Rejection::MacInUse { .. }
            | Rejection::IdempotencyConflict { .. }
            | Rejection::SpmHeld { .. }
            | Rejection::StorageState { .. }
            | Rejection::NetworkState { .. }
            | Rejection::SecurityGroupState { .. }
            | Rejection::ClusterState { .. }
            | Rejection::QuotaExceeded { .. }
            | Rejection::ProjectQuotaExceeded { .. }
            | Rejection::FeatureLevel { .. } => RejectionClass::Conflict,
        }
    }

    /// A stable, machine-readable code.
    pub fn code(&self) -> &'static str {
        match self {
            Rejection::AlreadyInitialised => "already-initialised",
            Rejection::NotInitialised => "not-initialised",
            Rejection::NotFound { .. } => "not-found",
            Rejection::NameTaken { .. } => "name-taken",
            Rejection::Invalid { .. } => "invalid",
            Rejection::TokenRefused { .. } => "token-refused",
            Rejection::Forbidden { .. } => "forbidden",
            Rejection::HostState { .. } => "host-state",
            Rejection::VmState { .. } => "vm-state",
            Rejection::NoHostFits { .. } => "no-host-fits",
            Rejection::DiskInUse { .. } => "disk-in-use",
            Rejection::MacInUse { .. } => "mac-in-use",
            Rejection::MigrationLimit { .. } => "migration-limit",
            Rejection::StaleMigration { .. } => "stale-migration",
            Rejection::IdempotencyConflict { .. } => "idempotency-conflict",
            Rejection::StaleReport => "stale-report",
            Rejection::StaleEpoch { .. } => "stale-epoch",
            Rejection::HostRemoved { .. } => "host-removed",
            Rejection::SpmHeld { .. } => "spm-held",
            Rejection::FeatureLevel { .. } => "feature-level",
            Rejection::StorageState { .. } => "storage-state",
            Rejection::NetworkState { .. } => "network-state",
            Rejection::SecurityGroupState { .. } => "security-group-state",
            Rejection::ClusterState { .. } => "cluster-state",
            Rejection::QuotaExceeded { .. } | Rejection::ProjectQuotaExceeded { .. } => "quota-exceeded",
        }
    }
}
