//! The parts of the commands that wrap other commands. Level 13; new variants go last.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    BackupCommand, CloneSource, ClusterSchedulingChange, Command, HostChange, InventoryCommand, NewObject,
    RestoreParams, StorageCommand, VmChange, VmMetadataChange, VmSchedulingChange, VmSpecChange, VmSubject,
};
use crate::ids::{ClusterId, DomainId, HostId, VmId};
use crate::state::{CpuModel, MigrationPolicy};
use crate::storage::VmPool;

/// One change of a [`Command::Atomic`]. Commands that create an object cannot be parts, because its id is the batch's
/// seq.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AtomicPart {
    VmDefinition {
        vm: VmId,
        change: Box<VmChange>,
        scheduling: Option<Box<VmSchedulingChange>>,
    },
    VmMetadata {
        vm: VmId,
        change: VmMetadataChange,
    },
    VmCluster {
        vm: VmId,
        cluster: ClusterId,
    },
    HostAddress {
        host: HostId,
        address: String,
    },
    HostName {
        host: HostId,
        name: String,
    },
    HostLabels {
        host: HostId,
        labels: BTreeSet<String>,
    },
    HostSettings {
        host: HostId,
        change: HostChange,
    },
    HostCluster {
        host: HostId,
        cluster: ClusterId,
    },
    ClusterScheduling {
        cluster: ClusterId,
        change: ClusterSchedulingChange,
    },
    ClusterMigration {
        cluster: ClusterId,
        policy: MigrationPolicy,
    },
    ClusterMemory {
        cluster: ClusterId,
        ballooning: Option<bool>,
        ksm: Option<bool>,
    },
    ClusterSettings {
        cluster: ClusterId,
        name: Option<String>,
        description: Option<String>,
        cpu_model: Option<CpuModel>,
        isolated: Option<bool>,
    },
    ClusterPowerSaving {
        cluster: ClusterId,
        power_off_idle_hosts: Option<bool>,
        hosts_in_reserve: Option<u16>,
    },
}

impl From<AtomicPart> for Command {
    fn from(part: AtomicPart) -> Command {
        match part {
            AtomicPart::VmDefinition { vm, change, scheduling: None } => Command::VmChange { vm, change: *change },
            AtomicPart::VmDefinition { vm, change, scheduling: Some(scheduling) } => {
                Command::VmSchedule { subject: VmSubject::Change { vm, change }, scheduling: *scheduling }
            }
            AtomicPart::VmMetadata { vm, change } => InventoryCommand::VmMetadataSet { vm, change }.into(),
            AtomicPart::VmCluster { vm, cluster } => InventoryCommand::VmClusterSet { vm, cluster }.into(),
            AtomicPart::HostAddress { host, address } => Command::HostSetAddress { host, address },
            AtomicPart::HostName { host, name } => Command::HostRename { host, name },
            AtomicPart::HostLabels { host, labels } => Command::HostLabels { host, labels },
            AtomicPart::HostSettings { host, change } => Command::HostChange { host, change },
            AtomicPart::HostCluster { host, cluster } => InventoryCommand::HostClusterSet { host, cluster }.into(),
            AtomicPart::ClusterScheduling { cluster, change } => Command::ClusterSchedule { cluster, change },
            AtomicPart::ClusterMigration { cluster, policy } => Command::ClusterMigrationPolicy { cluster, policy },
            AtomicPart::ClusterMemory { cluster, ballooning, ksm } => {
                InventoryCommand::MemoryPolicySet { cluster, ballooning, ksm }.into()
            }
            AtomicPart::ClusterPowerSaving { cluster, power_off_idle_hosts, hosts_in_reserve } => {
                super::PowerSavingCommand::Set { cluster, power_off_idle_hosts, hosts_in_reserve }.into()
            }
            AtomicPart::ClusterSettings { cluster, name, description, cpu_model, isolated } => {
                InventoryCommand::ClusterChange { cluster, name, description, cpu_model, isolated }.into()
            }
        }
    }
}

/// The commands that copy a VM.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VmCopy {
    Clone {
        id: Option<Uuid>,
        cluster: Option<ClusterId>,
        name: String,
        from: CloneSource,
        full: bool,
        domain: Option<DomainId>,
        change: Box<VmSpecChange>,
    },
    Template {
        name: String,
        note: String,
        from: CloneSource,
        domain: Option<DomainId>,
        seal: bool,
    },
    Restore {
        order: Box<RestoreParams>,
        is_live: bool,
    },
    /// A pool stores the choice for its future copies, so `keep_tpm` can also revoke it.
    Pool {
        name: String,
        pool: VmPool,
        keep_tpm: bool,
    },
}

impl VmCopy {
    pub fn into_command(self, keep_tpm: bool) -> Command {
        if keep_tpm { Command::KeepTpm { copy: self } } else { self.into() }
    }
}

impl From<VmCopy> for Command {
    fn from(copy: VmCopy) -> Command {
        match copy {
            VmCopy::Clone { id, cluster, name, from, full, domain, change } => match (id, cluster) {
                (Some(id), _) => {
                    let object = NewObject::Clone { name, cluster, from, full, domain, change };
                    InventoryCommand::CreateWithId { id, object }.into()
                }
                (None, Some(cluster)) => InventoryCommand::VmClone { cluster, name, from, full, domain, change }.into(),
                (None, None) => StorageCommand::VmClone { name, from, full, domain, change }.into(),
            },
            VmCopy::Template { name, note, from, domain, seal } => {
                StorageCommand::TemplateCreate { name, note, from, domain, seal }.into()
            }
            VmCopy::Restore { order, is_live: false } => BackupCommand::Restore(order).into(),
            VmCopy::Restore { order, is_live: true } => BackupCommand::RestoreLive(order).into(),
            VmCopy::Pool { name, pool, .. } => StorageCommand::PoolSet { name, pool }.into(),
        }
    }
}

impl Command {
    /// The host whose address this command changes, with the new address.
    pub fn address_change(&self) -> Option<(HostId, &str)> {
        match self {
            Command::HostSetAddress { host, address } => Some((*host, address.as_str())),
            Command::Atomic { parts } => parts.iter().find_map(|part| match part {
                AtomicPart::HostAddress { host, address } => Some((*host, address.as_str())),
                _ => None,
            }),
            _ => None,
        }
    }
}
