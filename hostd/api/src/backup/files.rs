//! `/v1/repositories/{repository}/backups/{backup}/files`: the guest's files in a backup.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The media type of a directory's content.
pub const TAR: &str = "application/x-tar";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupFileQuery {
    /// An absolute path in the guest.
    pub path: String,
    /// Default: the tree as the guest's operating system mounts it, or else its only file system.
    pub filesystem: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupDirectory {
    pub filesystems: Vec<String>,
    /// Absent if the request must name one of `filesystems`.
    #[schema(required = true)]
    pub entries: Option<Vec<BackupFile>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupFile {
    pub name: String,
    /// `file`, `directory`, `symlink` or `other`.
    pub kind: String,
    pub size_bytes: u64,
    #[schema(value_type = String, format = DateTime)]
    pub modified: Timestamp,
}
