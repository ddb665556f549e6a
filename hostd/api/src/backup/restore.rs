//! `/v1/repositories/{repository}/backups`: the backups in a repository, and restoring one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::write::WriteResponse;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct BackupQuery {
    /// Only the backups of the VM with this id, or of all VMs that have or had this name.
    pub vm: Option<String>,
}

/// `GET /v1/newest-backup`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NewestBackupQuery {
    /// The id of the VM, or `template:ID` or `disk:ID`. It need not exist in the site.
    pub vm_id: String,
    /// Default: all repositories.
    pub repository: Option<String>,
    /// Only the backups up to this time.
    #[param(value_type = Option<String>, format = DateTime)]
    pub before: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupView {
    /// The id of the restic snapshot. Requests accept a unique prefix.
    pub id: String,
    pub repository: String,
    /// The VM's name at the time of the backup.
    pub vm: String,
    pub vm_id: String,
    /// The id of the site that made the backup.
    pub site: String,
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// `stopped`, `frozen` or `crash`, as for a snapshot.
    pub consistency: String,
    /// Absent for a manual backup, which no retention removes.
    #[schema(required = true)]
    pub schedule: Option<String>,
    /// The sum of the disks' sizes.
    pub size_bytes: u64,
    /// What the backup added to the repository, after compression.
    pub added_bytes: u64,
    /// The last verification found that the backup cannot be restored completely.
    pub damaged: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupDetails {
    pub backup: BackupView,
    pub cluster: String,
    pub vcpus: u32,
    pub memory_mib: u64,
    pub disks: Vec<BackupDisk>,
    /// The networks and bridges of the VM's NICs.
    pub networks: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupDisk {
    /// The id of the device in the VM's definition, or `efivars`.
    pub device: String,
    pub name: String,
    pub size_bytes: u64,
    /// The directory of the disk in the restic snapshot.
    pub path: String,
}

/// `POST /v1/repositories/{repository}/backups/{backup}/restore`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BackupRestore {
    pub mode: RestoreMode,
    /// The VM to create or to overwrite. Default: the name in the backup.
    pub name: Option<String>,
    /// For a new VM. Default: the cluster that the VM was in. Required if the site cannot identify that.
    pub cluster: Option<String>,
    /// The storage domain for the disks of a new VM.
    pub storage: Option<String>,
    /// For a new VM: the network that replaces each of these networks or bridges.
    pub networks: BTreeMap<String, String>,
    /// For `overwrite`: the ids of the devices to restore. Default: all that the backup has.
    pub disks: Vec<String>,
    /// Start the VM at once, and copy its data while it runs.
    pub live: bool,
    /// A copy keeps the TPM keys of its source, which BitLocker needs. Default: it gets new ones.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_tpm: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestoreMode {
    /// Create a lost VM again, with its MAC addresses and its SMBIOS identity.
    #[default]
    Recreate,
    /// Create a VM with a new identity, which can run beside the original.
    Copy,
    /// Replace the disk contents of a stopped VM. Its definition stays as it is.
    Overwrite,
    /// Create the disks that a VM has lost with their storage domain. Its definition stays as it is.
    Lost,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RestoreAnswer)]
pub struct RestoreResponse {
    /// `seq` is the id of the storage job.
    #[serde(flatten)]
    pub write: WriteResponse,
    /// What the restored VM lacks, one sentence each.
    pub warnings: Vec<String>,
}
