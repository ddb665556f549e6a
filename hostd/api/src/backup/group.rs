//! `/v1/backup-groups`: backups of several VMs whose checkpoints are one consistent cut.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// `POST /v1/backup-groups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupGroupCreate {
    /// The names or ids of 2 to 16 VMs of one project.
    pub vms: Vec<String>,
    /// May be omitted if the site has only one.
    pub repository: Option<String>,
    /// Read all data, and not only the changes since the last backup.
    #[serde(default)]
    pub full: bool,
}

/// The backups of one site that have the same group and the same time are consistent with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupGroupLabel {
    pub id: u64,
    /// The number of VMs in the group.
    pub size: u32,
}
