//! The plan of a site import: what `plan` writes, an operator edits, and `apply` reads.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What an import does with each object of the source.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteImportPlan {
    /// The URL of the source.
    pub source: String,
    /// Allows `sync` to turn on incremental backup for the source's thin disks. Otherwise such disks are copied while
    /// their VM is down.
    pub enable_incremental_backup: bool,
    /// The copy rate, in MiB/s, from which the downtimes are estimated.
    pub assumed_rate_mib: u64,
    /// The share of a disk's data that is assumed to change between the last `sync` and the shutdown.
    #[serde(default)]
    pub assumed_change_percent: u64,
    /// Where the source's clusters, networks and storage domains go.
    pub mappings: Vec<PlanMapping>,
    /// What the import cannot do, such as setting passwords.
    #[serde(default)]
    pub manual_steps: Vec<String>,
    pub objects: Vec<PlannedObject>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanMapping {
    /// `cluster`, `network` or `storage_domain`.
    pub kind: String,
    pub id: String,
    pub name: String,
    /// The name on this site. `apply` creates a cluster or network that does not exist.
    pub target: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlannedObject {
    /// Such as `vm` or `vnic_profile`.
    pub kind: String,
    pub id: String,
    pub name: String,
    pub result: PlanResult,
    /// Set it to leave the object out.
    #[serde(default)]
    pub skip: bool,
    /// What is changed or dropped, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<PlanNote>,
    /// What the import changes on the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub source_changes: Vec<String>,
    /// The data to copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_bytes: Option<u64>,
    /// A VM's expected downtime, without its own shutdown and boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downtime_s: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PlanResult {
    Kept,
    Changed,
    Dropped,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanNote {
    /// The path of the element, or empty for the whole object.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub element: String,
    /// The value on the source. Never a secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
    pub result: PlanResult,
    pub reason: String,
}
