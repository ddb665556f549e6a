//! The payloads of user management commands.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::state::{Account, DirectoryEntry, Sealed};

/// An administrator's change to a user. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UserChange {
    pub full_name: Option<String>,
    /// Replaces all local groups.
    pub groups: Option<BTreeSet<Account>>,
    pub disabled: Option<bool>,
    /// The salted hash of the password.
    pub password: Option<Sealed>,
}

/// How a host authenticated a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Proof")]
pub enum AuthProof {
    /// The user presented the password with this hash.
    Password(Sealed),
    /// The user's directory authenticated them and returned these attributes.
    Directory { subject: String, full_name: String, groups: BTreeSet<Account> },
}

/// What a directory reports about one of its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryStatus {
    /// Without `groups`, the stored ones are kept.
    Active {
        entry: DirectoryEntry,
        groups: Option<BTreeSet<Account>>,
    },
    Disabled,
    Missing,
}
