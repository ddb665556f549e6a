//! What users record about VMs and clusters beside their definitions, and which cluster a disk belongs to.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{CpuModel, State};
use crate::ids::{ClusterId, DataCenterId, HostId};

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
    /// The cluster's admins use only the networks, storage domains and templates that they have a role on, and no files
    /// or bridges of the hosts.
    #[serde(default)]
    pub isolated: bool,
}

/// A named size. A VM copies it, so a later change of the type affects no VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceType {
    pub description: String,
    pub vcpus: u32,
    pub memory_mib: u64,
}

impl InstanceType {
    /// The types of oVirt, with their vCPUs and MiB.
    const BUILT_IN: [(&str, u32, u64); 5] =
        [("tiny", 1, 512), ("small", 1, 2048), ("medium", 2, 4096), ("large", 2, 8192), ("xlarge", 4, 16384)];

    pub fn built_in() -> impl Iterator<Item = (&'static str, InstanceType)> {
        let to_entry =
            |(name, vcpus, memory_mib)| (name, InstanceType { description: String::new(), vcpus, memory_mib });
        InstanceType::BUILT_IN.into_iter().map(to_entry)
    }
}

impl State {
    pub(crate) fn is_isolated(&self, cluster: ClusterId) -> bool {
        self.cluster_settings.get(&cluster).is_some_and(|settings| settings.isolated)
    }

    pub(crate) fn data_center_of(&self, cluster: ClusterId) -> Option<DataCenterId> {
        Some(self.clusters.get(&cluster)?.data_center)
    }

    /// Whether the host belongs to another data center. False for an unknown host.
    pub fn is_outside_data_center(&self, host: HostId, data_center: DataCenterId) -> bool {
        let host_data_center = self.hosts.get(&host).and_then(|host| self.data_center_of(host.cluster));
        host_data_center.is_some_and(|host_data_center| host_data_center != data_center)
    }

    pub fn settings_of_cluster(&self, cluster: ClusterId) -> ClusterSettings {
        self.cluster_settings.get(&cluster).cloned().unwrap_or_default()
    }
}
