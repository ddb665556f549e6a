//! The virtual CPU: model, topology and limits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const NESTED_AND_VERSIONED_MODELS_LEVEL: u32 = 4;

/// The CPU that the guest sees, and its share of the host's CPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = CpuBody)]
pub struct Cpu {
    #[schema(value_type = String, example = "cluster")]
    pub model: CpuModel,
    /// `None`: one core per vCPU, in one socket or in one socket per NUMA node.
    pub topology: Option<Topology>,
    /// The guest's CPU share relative to other guests on a busy host: cgroup v2's `cpu.weight`. `None`: 100.
    pub weight: Option<u32>,
    /// The CPU limit, in percent of one host CPU thread: cgroup v2's `cpu.max`.
    pub cap_percent: Option<u32>,
}

impl Cpu {
    /// The kernel's maximum.
    pub const MAX_WEIGHT: u32 = 10_000;
    /// With less of a thread, a guest cannot keep up with its timer interrupts.
    pub const MIN_CAP_PERCENT: u32 = 5;
}

/// The CPU model: the features of the vCPUs. A guest migrates only between hosts that have all of them.
///
/// Each x86-64 psABI level has versions. A version never changes, and includes the previous ones, except that version 5
/// lacks version 4. A definition that specifies a level gets the newest version that all hosts of the cluster support
/// when the guest starts, and the guest keeps it across migration and suspension. For a started guest, the name of a
/// level means its first version.
/// Append-only: the model is stored by number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, ToSchema)]
pub enum CpuModel {
    /// The common features of the cluster's hosts, resolved when the guest starts: all features if the hosts are
    /// identical, otherwise the highest named model that all support.
    #[default]
    #[serde(rename = "cluster")]
    Cluster,
    /// All features of the host.
    #[serde(rename = "host")]
    Host,
    /// The levels of the x86-64 psABI.
    #[serde(rename = "x86-64-v2")]
    V2,
    #[serde(rename = "x86-64-v3")]
    V3,
    /// All features of the host, plus nested virtualization. Such a guest cannot migrate.
    #[serde(rename = "host-nested")]
    HostNested,
    /// Adds encryption instructions.
    #[serde(rename = "x86-64-v2.2")]
    V2R2,
    /// Adds the features that a kernel needs to mitigate speculative execution attacks.
    #[serde(rename = "x86-64-v2.3")]
    V2R3,
    /// For CPUs that need fewer of these mitigations.
    #[serde(rename = "x86-64-v2.4")]
    V2R4,
    #[serde(rename = "x86-64-v3.2")]
    V3R2,
    #[serde(rename = "x86-64-v3.3")]
    V3R3,
    #[serde(rename = "x86-64-v3.4")]
    V3R4,
    /// Version 3 plus the faster instructions of Haswell or Zen 1. It lacks version 4, which those CPUs cannot run.
    #[serde(rename = "x86-64-v3.5")]
    V3R5,
    /// Versions 4 and 5, for Cascade Lake and Zen 3.
    #[serde(rename = "x86-64-v3.6")]
    V3R6,
    /// Adds the instructions of Ice Lake or Zen 3.
    #[serde(rename = "x86-64-v3.7")]
    V3R7,
    /// AVX-512. The first version of this level is 5.
    #[serde(rename = "x86-64-v4")]
    V4,
    #[serde(rename = "x86-64-v4.6")]
    V4R6,
    #[serde(rename = "x86-64-v4.7")]
    V4R7,
}

impl CpuModel {
    /// The feature level that a site needs for versions 5 to 7, and so for `x86-64-v4`.
    pub const VERSION_5_LEVEL: u32 = 12;

    /// The models that a definition can specify.
    pub const ALL: [CpuModel; 17] = [
        CpuModel::Cluster,
        CpuModel::Host,
        CpuModel::HostNested,
        CpuModel::V2,
        CpuModel::V2R2,
        CpuModel::V2R3,
        CpuModel::V2R4,
        CpuModel::V3,
        CpuModel::V3R2,
        CpuModel::V3R3,
        CpuModel::V3R4,
        CpuModel::V3R5,
        CpuModel::V3R6,
        CpuModel::V3R7,
        CpuModel::V4,
        CpuModel::V4R6,
        CpuModel::V4R7,
    ];

    /// The models that `cluster` can resolve to, highest first. Later models are used only on request, because clients
    /// of earlier releases cannot decode their names.
    pub const CLUSTER_CANDIDATES: [CpuModel; 8] = [
        CpuModel::V3R4,
        CpuModel::V3R3,
        CpuModel::V3R2,
        CpuModel::V3,
        CpuModel::V2R4,
        CpuModel::V2R3,
        CpuModel::V2R2,
        CpuModel::V2,
    ];

    pub fn name(self) -> &'static str {
        match self {
            CpuModel::Cluster => "cluster",
            CpuModel::Host => "host",
            CpuModel::V2 => "x86-64-v2",
            CpuModel::V3 => "x86-64-v3",
            CpuModel::HostNested => "host-nested",
            CpuModel::V2R2 => "x86-64-v2.2",
            CpuModel::V2R3 => "x86-64-v2.3",
            CpuModel::V2R4 => "x86-64-v2.4",
            CpuModel::V3R2 => "x86-64-v3.2",
            CpuModel::V3R3 => "x86-64-v3.3",
            CpuModel::V3R4 => "x86-64-v3.4",
            CpuModel::V3R5 => "x86-64-v3.5",
            CpuModel::V3R6 => "x86-64-v3.6",
            CpuModel::V3R7 => "x86-64-v3.7",
            CpuModel::V4 => "x86-64-v4",
            CpuModel::V4R6 => "x86-64-v4.6",
            CpuModel::V4R7 => "x86-64-v4.7",
        }
    }

    /// The feature level that a site needs before this model may enter its log.
    pub fn feature_level(self) -> u32 {
        match self {
            CpuModel::Cluster | CpuModel::Host | CpuModel::V2 | CpuModel::V3 => 1,
            CpuModel::HostNested
            | CpuModel::V2R2
            | CpuModel::V2R3
            | CpuModel::V2R4
            | CpuModel::V3R2
            | CpuModel::V3R3
            | CpuModel::V3R4 => NESTED_AND_VERSIONED_MODELS_LEVEL,
            CpuModel::V3R5 | CpuModel::V3R6 | CpuModel::V3R7 | CpuModel::V4 | CpuModel::V4R6 | CpuModel::V4R7 => {
                Self::VERSION_5_LEVEL
            }
        }
    }

    /// Whether support for this model varies between hosts, so that each host reports it.
    pub fn is_host_dependent(self) -> bool {
        !matches!(self, CpuModel::Cluster | CpuModel::Host)
    }

    /// The versions of the level that this model names, newest first. Versions 5 to 7 of level 3 must be named.
    pub fn versions(self) -> &'static [CpuModel] {
        match self {
            CpuModel::V4 => &[CpuModel::V4R7, CpuModel::V4R6, CpuModel::V4],
            CpuModel::V3 => &[CpuModel::V3R4, CpuModel::V3R3, CpuModel::V3R2, CpuModel::V3],
            CpuModel::V2 => &[CpuModel::V2R4, CpuModel::V2R3, CpuModel::V2R2, CpuModel::V2],
            _ => &[],
        }
    }

    /// Whether a guest that was started with `granted` satisfies this model.
    pub fn can_resolve_to(self, granted: CpuModel) -> bool {
        self == granted || self == CpuModel::Cluster || self.versions().contains(&granted)
    }
}

/// Sockets, cores per socket and threads per core. Their product is the number of vCPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TopologyBody)]
pub struct Topology {
    pub sockets: u32,
    pub cores: u32,
    pub threads: u32,
}

impl Topology {
    /// APIC IDs have 8 bits, and 255 is the broadcast ID.
    pub const MAX_APIC_ID: u64 = 254;

    /// The APIC ID of the last vCPU. IDs have gaps, because the cores and the threads each take a power of two.
    pub fn highest_apic_id(self) -> u64 {
        let last_index = |count: u32| u64::from(count.saturating_sub(1));
        let id_span = |count: u32| u64::from(count).next_power_of_two();
        let last_core_id =
            last_index(self.sockets).saturating_mul(id_span(self.cores)).saturating_add(last_index(self.cores));
        last_core_id.saturating_mul(id_span(self.threads)).saturating_add(last_index(self.threads))
    }

    pub fn vcpus(self) -> Option<u32> {
        self.sockets.checked_mul(self.cores)?.checked_mul(self.threads)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::encode;

    #[test]
    fn the_highest_apic_id_includes_the_gaps() {
        let highest = |sockets, cores, threads| Topology { sockets, cores, threads }.highest_apic_id();
        assert_eq!([highest(1, 1, 1), highest(2, 3, 2), highest(1, 254, 1), highest(2, 127, 1)], [0, 13, 253, 254]);
        assert_eq!([highest(3, 65, 1), highest(0, 0, 0), highest(u32::MAX, u32::MAX, u32::MAX)], [320, 0, u64::MAX]);
    }

    #[test]
    fn the_stored_number_of_a_model_never_changes() {
        use CpuModel::*;
        let stored =
            [Cluster, Host, V2, V3, HostNested, V2R2, V2R3, V2R4, V3R2, V3R3, V3R4, V3R5, V3R6, V3R7, V4, V4R6, V4R7];
        assert_eq!(stored.len(), CpuModel::ALL.len());
        for (number, model) in (0u32..).zip(stored) {
            assert_eq!(encode(&model), encode(&number), "{}", model.name());
            assert_eq!(serde_json::to_value(model).unwrap(), model.name());
        }
    }
}
