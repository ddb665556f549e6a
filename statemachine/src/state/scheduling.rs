//! The scheduling settings of VMs and clusters.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Probe;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmScheduling {
    /// 1 to 100. If capacity is short, VMs with a higher priority start first.
    pub priority: u8,
    /// The VM runs only on hosts that have all of these labels.
    pub labels: BTreeSet<String>,
    /// How the VM leaves a host that enters maintenance.
    pub eviction: Eviction,
    /// The liveness probes of the running guest.
    pub probes: Vec<Probe>,
}

/// KubeVirt's `LiveMigrate`, `LiveMigrateIfPossible` and `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Eviction {
    /// Live-migrate the guest. If that is impossible, the evacuation waits for an operator.
    #[default]
    Migrate,
    /// Live-migrate the guest if possible, or else shut it down and restart it elsewhere.
    MigrateOrRestart,
    /// Shut the guest down and restart it elsewhere.
    Restart,
}

impl Default for VmScheduling {
    fn default() -> VmScheduling {
        let (labels, eviction) = (BTreeSet::new(), Eviction::Migrate);
        VmScheduling { priority: VmScheduling::MEDIUM_PRIORITY, labels, eviction, probes: Vec::new() }
    }
}

impl VmScheduling {
    pub const LOW_PRIORITY: u8 = 1;
    pub const MEDIUM_PRIORITY: u8 = 50;
    pub const HIGH_PRIORITY: u8 = 100;
    /// The most labels of one VM or one host.
    pub const MAX_LABELS: usize = 32;
}

/// The balancing and HA reservation options of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterOptions {
    /// Migrate running guests automatically to follow the scheduling policy.
    pub balance: bool,
    /// Reserve capacity for the highly available guests of any one failed host.
    pub ha_reservation: bool,
}
