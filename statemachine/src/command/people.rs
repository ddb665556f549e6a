//! What commands about users carry.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::state::{Account, DirectoryEntry, Sealed};

/// What an administrator may change of a user; `None` keeps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UserChange {
    pub full_name: Option<String>,
    /// All local ones.
    pub groups: Option<BTreeSet<Account>>,
    pub disabled: Option<bool>,
    /// Its salted hash.
    pub password: Option<Sealed>,
}

/// Why a host believes that somebody is the user who they say they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// They know the password of this hash.
    Password(Sealed),
    /// Their directory says so, and this of them.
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
