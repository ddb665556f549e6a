//! Requests that change several parts of one object, all or nothing. Omitted parts and fields are unchanged.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use statemachine::command::QuotaChange;
use utoipa::ToSchema;

use crate::cluster::{ClusterPatch, MemoryPolicyPatch};
use crate::host::HostPatch;
use crate::inventory::{ClusterBody, VmMetadataPatch};
use crate::power_saving::PowerSavingPatch;
use crate::vm::VmPatch;
use crate::write::WriteResponse;

/// `POST /v1/vms/{vm}/update`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmUpdate {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definition: Option<VmPatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<VmMetadataPatch>,
    /// The name or id of the cluster to move to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Leaves the vCPUs and the memory of a running guest unchanged until its next start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defer_resize: Option<bool>,
}

/// The response to a change of a VM.
#[derive(Debug, Clone, Serialize)]
pub struct VmUpdateResponse {
    #[serde(flatten)]
    pub write: WriteResponse,
    /// Why `vcpus` or `memory_mib` differs in the running or suspended guest.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pending_reasons: BTreeMap<String, String>,
}

impl From<VmPatch> for VmUpdate {
    fn from(patch: VmPatch) -> VmUpdate {
        VmUpdate { definition: Some(patch), ..VmUpdate::default() }
    }
}

/// `POST /v1/hosts/{host}/update`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HostUpdate {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<HostPatch>,
    /// The name or id of the cluster to move to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

/// `POST /v1/clusters/{cluster}/update`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterUpdate {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<ClusterPatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemoryPolicyPatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub power_saving: Option<PowerSavingPatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<ClusterBody>,
}

/// Changes limits of a quota. An omitted limit is unchanged, and `null` removes one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaPatch {
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub vcpus: Option<Option<u64>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub memory_mib: Option<Option<u64>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub storage_bytes: Option<Option<u64>>,
}

/// By default, serde reads `null` like an omitted field.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::<T>::deserialize(deserializer).map(Some)
}

impl From<QuotaPatch> for QuotaChange {
    fn from(QuotaPatch { vcpus, memory_mib, storage_bytes }: QuotaPatch) -> QuotaChange {
        QuotaChange { vcpus, memory_mib, storage_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_null_limit_differs_from_an_omitted_one() {
        let json = r#"{"vcpus":2,"memory_mib":null}"#;
        let patch = QuotaPatch { vcpus: Some(Some(2)), memory_mib: Some(None), storage_bytes: None };
        assert_eq!(serde_json::from_str::<QuotaPatch>(json).unwrap(), patch);
        assert_eq!(serde_json::to_string(&patch).unwrap(), json);
    }
}
