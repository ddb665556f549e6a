//! `/v1/affinity-groups`: affinity and anti-affinity rules among VMs, and between VMs and hosts.

use serde::{Deserialize, Serialize};
use statemachine::reasons;
use statemachine::scheduler::{AffinityViolation, find_violations};
use statemachine::state::{Affinity, AffinityGroup};
use statemachine::{AffinityGroupId, State};
use utoipa::ToSchema;

/// `POST /v1/affinity-groups`. VMs and hosts are named by name or id.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AffinityGroupCreate {
    pub name: String,
    /// Name or id. Default: `Default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// 1 to 100, default 50. When soft rules conflict, the group with the higher priority wins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Whether the group's VMs run on the same host or on different hosts.
    #[serde(default)]
    pub among_vms: Affinity,
    /// Whether the group's VMs run on the group's hosts or avoid them.
    #[serde(default)]
    pub with_hosts: Affinity,
    #[serde(default)]
    pub vms: Vec<String>,
    #[serde(default)]
    pub hosts: Vec<String>,
}

/// `PATCH /v1/affinity-groups/{group}`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AffinityGroupPatch {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub among_vms: Option<Affinity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub with_hosts: Option<Affinity>,
    pub add_vms: Vec<String>,
    pub remove_vms: Vec<String>,
    pub add_hosts: Vec<String>,
    pub remove_hosts: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffinityGroupView {
    #[schema(value_type = u64)]
    pub id: AffinityGroupId,
    pub name: String,
    pub cluster_name: String,
    pub priority: u8,
    pub among_vms: Affinity,
    pub with_hosts: Affinity,
    pub vms: Vec<String>,
    pub hosts: Vec<String>,
    /// VMs that currently violate the group's rules, for example after a rule changed. VMs that violate a hard rule are
    /// migrated when possible.
    pub broken: Vec<AffinityViolationView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BreachView)]
pub struct AffinityViolationView {
    pub vm: String,
    pub host: String,
    /// The violated rule.
    pub rule: Affinity,
    /// Description of the violation.
    pub why: String,
}

impl AffinityGroupView {
    pub fn of(state: &State, id: AffinityGroupId, group: &AffinityGroup) -> AffinityGroupView {
        let host = |id| state.hosts.get(&id).map_or_else(|| id.to_string(), |host| host.name.clone());
        let vm = |id| state.vms.get(&id).map_or_else(|| id.to_string(), |vm| vm.name.clone());
        let violation = |violation: AffinityViolation| {
            let is_together = violation.affinity.is_together();
            let why = match violation.peer_vm {
                Some(other_vm) if is_together => reasons::affinity_vm_apart(&vm(other_vm)),
                Some(other_vm) => reasons::affinity_vm_together(&vm(other_vm)),
                None if is_together => reasons::AFFINITY_HOST_OUTSIDE.to_owned(),
                None => reasons::AFFINITY_HOST_INSIDE.to_owned(),
            };
            AffinityViolationView { vm: vm(violation.vm), host: host(violation.host), rule: violation.affinity, why }
        };
        AffinityGroupView {
            id,
            name: group.name.clone(),
            cluster_name: state.clusters.get(&group.cluster).map(|it| it.name.clone()).unwrap_or_default(),
            priority: group.priority,
            among_vms: group.among_vms,
            with_hosts: group.with_hosts,
            vms: group.vms.iter().copied().map(vm).collect(),
            hosts: group.hosts.iter().copied().map(host).collect(),
            broken: find_violations(state, id).into_iter().map(violation).collect(),
        }
    }
}
