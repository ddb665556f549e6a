//! `/v1/clusters`: the common CPU model of a cluster, and its scheduling and migration policies.

use serde::{Deserialize, Serialize};
use statemachine::command::ClusterSchedulingChange;
use statemachine::state::{
    Cluster, ClusterSettings, CpuModel, MemoryPolicy, MigrationPolicy, PolicyName, PowerSavingSettings,
};
use statemachine::{ClusterId, State};
use utoipa::ToSchema;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterView {
    #[schema(value_type = u64)]
    pub id: ClusterId,
    pub name: String,
    pub hosts: usize,
    pub vms: usize,
    /// The model that a guest with CPU model `cluster` gets if it starts now. `host` if all hosts have the same CPU;
    /// `cluster` if no host has reported its CPU yet.
    #[schema(value_type = String, example = "x86-64-v3")]
    pub cpu: CpuModel,
    /// The migration policy for guests that do not override it.
    #[schema(inline)]
    pub migration: MigrationPolicy,
    #[serde(default)]
    #[schema(required = true)]
    pub scheduling: ClusterSchedulingView,
    /// The description, and the CPU model that an admin has chosen.
    #[serde(default)]
    #[schema(required = true)]
    pub settings: ClusterSettings,
    #[serde(default)]
    pub memory: MemoryPolicy,
    #[serde(default)]
    pub power_saving: PowerSavingSettings,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ClusterSchedulingView {
    pub policy: PolicyName,
    pub memory_overcommit_percent: u32,
    pub cpu_overcommit_percent: u32,
    pub balance: bool,
    pub ha_reservation: bool,
}

impl ClusterView {
    pub fn of(state: &State, id: ClusterId, cluster: &Cluster) -> ClusterView {
        let options = state.cluster_options.get(&id).copied().unwrap_or_default();
        ClusterView {
            id,
            name: cluster.name.clone(),
            hosts: state.hosts.iter().filter(|(_, host)| host.cluster == id).count(),
            vms: state.vms.iter().filter(|(_, vm)| vm.cluster == id).count(),
            cpu: state.resolved_cpu_model(id, CpuModel::Cluster),
            migration: state.migration_policies.get(&id).copied().unwrap_or_default().or(MigrationPolicy::DEFAULT),
            scheduling: ClusterSchedulingView {
                policy: cluster.scheduling.policy,
                memory_overcommit_percent: cluster.scheduling.memory_overcommit_percent,
                cpu_overcommit_percent: cluster.scheduling.cpu_overcommit_percent,
                balance: options.balance,
                ha_reservation: options.ha_reservation,
            },
            settings: state.settings_of_cluster(id),
            memory: state.memory_policies.get(&id).copied().unwrap_or_default(),
            power_saving: state.power_saving_of(id),
        }
    }
}

/// `PATCH /v1/clusters/{id}`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterPatch {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduling: Option<ClusterSchedulingBody>,
}

/// Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSchedulingBody {
    /// The policy that ranks hosts for a VM, as in oVirt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<PolicyName>,
    /// Limit of guest memory, in percent of host memory: 100 to 200.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_overcommit_percent: Option<u32>,
    /// Limit of guest vCPUs, in percent of a host's CPU threads: 100 to 10000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_overcommit_percent: Option<u32>,
    /// Migrate running guests to the hosts that the policy prefers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balance: Option<bool>,
    /// Start VMs only while enough capacity remains to restart the highly available guests of any one failed host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ha_reservation: Option<bool>,
}

impl From<ClusterSchedulingBody> for ClusterSchedulingChange {
    fn from(body: ClusterSchedulingBody) -> ClusterSchedulingChange {
        let ClusterSchedulingBody {
            policy,
            memory_overcommit_percent,
            cpu_overcommit_percent,
            balance,
            ha_reservation,
        } = body;
        ClusterSchedulingChange { policy, memory_overcommit_percent, cpu_overcommit_percent, balance, ha_reservation }
    }
}

/// `PATCH /v1/clusters/{cluster}/memory`. Omitted fields are unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct MemoryPolicyPatch {
    /// Hosts that run low on memory reclaim it from guests, down to the guaranteed memory of each.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ballooning: Option<bool>,
    /// Hosts that run low on memory merge identical pages of the guests that start or migrate from now on. Guests can
    /// then detect what other guests have in memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ksm: Option<bool>,
}
