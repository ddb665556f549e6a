//! `/v1/instance-types`: named sizes for VMs.

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::state::InstanceType;
use utoipa::ToSchema;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceTypeView {
    pub name: String,
    pub description: String,
    pub vcpus: u32,
    pub memory_mib: u64,
    /// The type cannot be changed or deleted.
    pub built_in: bool,
}

impl InstanceTypeView {
    /// The built-in types by size, then the site's own by name.
    pub fn all(state: &State) -> Vec<InstanceTypeView> {
        let built_in = InstanceType::built_in().map(|(name, it)| (name.to_owned(), it, true));
        let defined = state.instance_types.iter().map(|(name, it)| (name.clone(), it.clone(), false));
        let view = |(name, InstanceType { description, vcpus, memory_mib }, built_in)| InstanceTypeView {
            name,
            description,
            vcpus,
            memory_mib,
            built_in,
        };
        built_in.chain(defined).map(view).collect()
    }
}

/// `POST` and `PATCH /v1/instance-types/{name}`. A new type needs both sizes; otherwise omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct InstanceTypeBody {
    pub description: Option<String>,
    pub vcpus: Option<u32>,
    pub memory_mib: Option<u64>,
}
