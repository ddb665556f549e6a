//! Backup repositories, and the results of their maintenance.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::state::{Sealed, State};

/// A host of an earlier level would repair the index of a repository that another site maintains.
const READ_ONLY_CHECK_LEVEL: u32 = 13;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Repository {
    pub location: RepositoryLocation,
    /// The recovery key.
    #[schema(value_type = String)]
    pub key: Sealed,
    #[schema(value_type = Option<String>)]
    pub secret_access_key: Option<Sealed>,
    /// An administrator has entered the recovery key, so it exists outside the site.
    pub key_confirmed: bool,
    /// This site verifies and prunes the repository daily. Of the sites that share a repository, only one may.
    #[serde(rename = "maintenance")]
    pub runs_maintenance: bool,
    /// The repository gets this site's log, with the keys of all its secrets.
    #[serde(rename = "site_backup")]
    pub stores_site_backup: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RepositoryLocation {
    /// A directory that every host has at this path.
    Directory { path: String },
    /// `ca` holds the PEM certificates that hosts trust in place of their own CAs.
    S3 { url: String, region: String, access_key_id: String, ca: Option<String> },
    /// `export` is `SERVER:/PATH`. Without `version`, hosts use the newest that the server has.
    Nfs { export: String, version: Option<String> },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryHealth {
    /// When the last daily maintenance or check was ordered, or the repository was added.
    pub maintained_ms: u64,
    /// The slice of the packs that the next daily maintenance reads.
    pub next_slice: u32,
    pub verified_ms: Option<u64>,
    /// The size of all packs after the last prune.
    pub stored_bytes: Option<u64>,
    /// A schedule has made a backup since retention was last applied.
    pub has_new_backups: bool,
    /// The ids of the backups that cannot be restored completely.
    pub damaged_backups: BTreeSet<String>,
    /// The first damaged files that the last verification found.
    pub problems: Vec<String>,
    /// Why the last maintenance failed.
    pub error: Option<String>,
}

impl Repository {
    pub(crate) const MAX: usize = 32;
    /// Daily maintenance reads every pack once in this many days.
    pub const VERIFY_SLICES: u32 = 30;
}

impl State {
    /// Whether a verification of the repository only checks the structure of this site's last backups.
    pub(crate) fn verifies_structure_only(&self, repository: &str) -> bool {
        self.repositories.get(repository).is_some_and(|it| !it.runs_maintenance)
            && self.feature_level() >= READ_ONLY_CHECK_LEVEL
    }
}

impl RepositoryHealth {
    pub const DAMAGED_MAX: usize = 4096;
    pub const PROBLEMS_MAX: usize = 16;
}

/// As `restic --repo` takes it, except for NFS, which restic cannot mount.
impl fmt::Display for RepositoryLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RepositoryLocation::Directory { path } | RepositoryLocation::Nfs { export: path, .. } => f.write_str(path),
            RepositoryLocation::S3 { url, .. } => write!(f, "s3:{url}"),
        }
    }
}
