//! Commands for clusters, quotas, and the metadata and cluster of VMs. Level 12; new variants go last.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Command, Original, VmSpecChange};
use crate::ids::{ClusterId, DomainId, HostId, VmId};
use crate::quota::Quota;
use crate::state::{ClusterSettings, CpuModel, INVENTORY_LEVEL};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum InventoryCommand {
    ClusterCreate {
        name: String,
        settings: ClusterSettings,
    },
    /// `None` leaves a field unchanged.
    ClusterChange {
        cluster: ClusterId,
        name: Option<String>,
        description: Option<String>,
        cpu_model: Option<CpuModel>,
    },
    /// Deletes an empty cluster with its roles and policies.
    ClusterRemove {
        cluster: ClusterId,
    },
    /// Replaces all limits. A limit may be below the usage.
    QuotaSet {
        cluster: ClusterId,
        quota: Quota,
    },
    /// Moves a host without guests to another cluster.
    HostClusterSet {
        host: HostId,
        cluster: ClusterId,
    },
    /// Moves a stopped VM with its disks to another cluster.
    VmClusterSet {
        vm: VmId,
        cluster: ClusterId,
    },
    VmMetadataSet {
        vm: VmId,
        change: VmMetadataChange,
    },
    /// Shuts a guest down and starts it again, which applies its pending changes.
    VmReboot {
        vm: VmId,
    },
    /// As [`super::StorageCommand::VmClone`], in the given cluster.
    VmClone {
        cluster: ClusterId,
        name: String,
        from: Original,
        full: bool,
        domain: Option<DomainId>,
        change: Box<VmSpecChange>,
    },
    /// Changes a [`crate::state::MemoryPolicy`]. `None` leaves a field unchanged.
    MemoryPolicySet {
        cluster: ClusterId,
        ballooning: Option<bool>,
        ksm: Option<bool>,
    },
}

impl InventoryCommand {
    pub(super) fn feature_level(&self) -> u32 {
        match self {
            InventoryCommand::VmClone { change, .. } => change.feature_level().max(INVENTORY_LEVEL),
            _ => INVENTORY_LEVEL,
        }
    }
}

/// A change to a [`crate::state::VmMetadata`]. `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VmMetadataChange {
    pub description: Option<String>,
    pub comment: Option<String>,
    /// Replaces all tags, before the two fields below apply.
    pub tags: Option<BTreeSet<String>>,
    pub add_tags: BTreeSet<String>,
    pub remove_tags: BTreeSet<String>,
    pub delete_protected: Option<bool>,
}

impl From<InventoryCommand> for Command {
    fn from(command: InventoryCommand) -> Command {
        Command::Inventory(Box::new(command))
    }
}
