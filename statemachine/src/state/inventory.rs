//! What users record about VMs and clusters beside their definitions, and which cluster a disk belongs to.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{CpuModel, State};
use crate::ids::ClusterId;

/// The feature level of further clusters, VM metadata, quotas and reboots.
pub(crate) const INVENTORY_LEVEL: u32 = 12;

/// It is not part of the definition, so that restoring a snapshot does not revert it, and a clone does not inherit it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct VmMetadata {
    /// One line.
    pub description: String,
    /// Any number of lines.
    pub comment: String,
    /// In lower case.
    pub tags: BTreeSet<String>,
    /// The VM cannot be deleted.
    pub delete_protected: bool,
}

impl VmMetadata {
    pub fn is_empty(&self) -> bool {
        *self == VmMetadata::default()
    }
}

/// Log stamps. `None` if it has not happened since the site reached feature level 12.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VmTimes {
    pub created_ms: Option<u64>,
    /// The last start. A migration or a resume is not a start.
    pub started_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ClusterSettings {
    pub description: String,
    /// The model of guests whose own is `cluster`. Here `cluster` means the best model that all hosts support.
    pub cpu_model: CpuModel,
}

impl State {
    pub fn settings_of_cluster(&self, cluster: ClusterId) -> ClusterSettings {
        self.cluster_settings.get(&cluster).cloned().unwrap_or_default()
    }
}
