//! Commands for data centers, clusters, quotas, instance types, custom roles, and the metadata, cluster and id of VMs.
//! Level 12; new variants go last.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{CloneSource, Command, DiskOrigin, NewDisk, VmSchedulingChange, VmSpecChange};
use crate::ids::{ClusterId, DataCenterId, DomainId, HostId, VmId};
use crate::quota::Quota;
use crate::state::{
    AnnotatedObject, Annotations, ClusterSettings, CpuModel, Permission, Principal, RunStrategy, Scope, VmSpec,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum InventoryCommand {
    ClusterCreate {
        name: String,
        settings: ClusterSettings,
        /// Default: that of the default cluster.
        data_center: Option<DataCenterId>,
    },
    /// `None` leaves a field unchanged.
    ClusterChange {
        cluster: ClusterId,
        name: Option<String>,
        description: Option<String>,
        cpu_model: Option<CpuModel>,
        isolated: Option<bool>,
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
        from: CloneSource,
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
    DataCenterCreate {
        name: String,
    },
    DataCenterRename {
        data_center: DataCenterId,
        name: String,
    },
    /// Deletes a data center without clusters and storage domains, with its roles.
    DataCenterRemove {
        data_center: DataCenterId,
    },
    /// Moves a detached storage domain.
    DomainDataCenterSet {
        domain: DomainId,
        data_center: DataCenterId,
    },
    /// With `is_new` the type must not exist, and otherwise it must. `None` leaves a field unchanged.
    InstanceTypeSet {
        name: String,
        is_new: bool,
        description: Option<String>,
        vcpus: Option<u32>,
        memory_mib: Option<u64>,
    },
    InstanceTypeRemove {
        name: String,
    },
    /// With `is_new` the role must not exist, and otherwise it must. `None` leaves a field unchanged.
    CustomRoleSet {
        name: String,
        is_new: bool,
        description: Option<String>,
        permissions: Option<BTreeSet<Permission>>,
    },
    CustomRoleRemove {
        name: String,
    },
    CustomRoleGrant {
        role: String,
        principal: Principal,
        scope: Scope,
        is_granted: bool,
    },
    /// Creates a VM or a disk with an id that the caller has chosen.
    CreateWithId {
        id: Uuid,
        object: NewObject,
    },
    /// An empty value removes its key.
    Annotate {
        object: AnnotatedObject,
        values: Annotations,
    },
    /// Changes some limits of a quota. Level 13.
    QuotaChange {
        cluster: ClusterId,
        change: QuotaChange,
    },
    /// Authorizes and records an operation on a guest, before hostd attempts it.
    GuestAccess {
        vm: VmId,
        operation: super::GuestOperation,
        guest_user: Option<String>,
    },
    /// Writes a message of another program to the log. Level 13.
    ExternalEventRecord {
        event: Box<super::ExternalEvent>,
    },
    /// Makes an existing VM a member of a pool. A stateless pool needs `allows_reset`. Level 13.
    PoolVmAdd {
        pool: String,
        vm: VmId,
        is_taken: bool,
        allows_reset: bool,
    },
}

/// The arguments of the commands that create a VM or a disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NewObject {
    Vm {
        name: String,
        cluster: Option<ClusterId>,
        spec: Box<VmSpec>,
        run_strategy: RunStrategy,
        scheduling: Box<VmSchedulingChange>,
    },
    Clone {
        name: String,
        cluster: Option<ClusterId>,
        from: CloneSource,
        full: bool,
        domain: Option<DomainId>,
        change: Box<VmSpecChange>,
    },
    Disk {
        disk: NewDisk,
        from: DiskOrigin,
    },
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

/// A change to a [`Quota`]. `None` leaves a limit unchanged, and `Some(None)` removes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QuotaChange {
    pub vcpus: Option<Option<u64>>,
    pub memory_mib: Option<Option<u64>>,
    pub storage_bytes: Option<Option<u64>>,
}

impl QuotaChange {
    pub fn applied_to(self, quota: Quota) -> Quota {
        Quota {
            vcpus: self.vcpus.unwrap_or(quota.vcpus),
            memory_mib: self.memory_mib.unwrap_or(quota.memory_mib),
            storage_bytes: self.storage_bytes.unwrap_or(quota.storage_bytes),
        }
    }
}

impl From<InventoryCommand> for Command {
    fn from(command: InventoryCommand) -> Command {
        Command::Inventory(Box::new(command))
    }
}
