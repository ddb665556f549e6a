//! Security groups with their deny rules, and address sets.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::network::{FilterRule, Rule};
use utoipa::ToSchema;

use super::{GroupMember, SecurityGroupDetails, SecurityGroupView};

// The released `SecurityGroupView` can get no field, so this type takes its place in the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SecurityGroupView)]
pub struct FullGroupView {
    pub name: String,
    /// The allow rules that refer to no address set.
    pub rules: Vec<Rule>,
    /// The deny rules, and the rules that refer to an address set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extended_rules: Vec<FilterRule>,
    /// The number of NICs that have the group.
    pub nic_count: usize,
}

impl FullGroupView {
    pub fn of(state: &State, SecurityGroupView { name, rules, nic_count }: SecurityGroupView) -> FullGroupView {
        let extended_rules = state.extended_rules.get(&name).into_iter().flatten().cloned().collect();
        FullGroupView { name, rules, extended_rules, nic_count }
    }

    /// With the deny rules first.
    pub fn all_rules(&self) -> Vec<FilterRule> {
        let mut all = self.extended_rules.clone();
        all.extend(self.rules.iter().cloned().map(FilterRule::from));
        all.sort();
        all
    }
}

impl From<FullGroupView> for SecurityGroupView {
    fn from(FullGroupView { name, rules, nic_count, .. }: FullGroupView) -> SecurityGroupView {
        SecurityGroupView { name, rules, nic_count }
    }
}

/// `GET /v1/security-groups/{group}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SecurityGroupDetails)]
pub struct FullGroupDetails {
    #[serde(flatten)]
    pub group: FullGroupView,
    pub nics: Vec<GroupMember>,
}

impl FullGroupDetails {
    pub fn of(state: &State, SecurityGroupDetails { group, nics }: SecurityGroupDetails) -> FullGroupDetails {
        FullGroupDetails { group: FullGroupView::of(state, group), nics }
    }
}

/// `PATCH /v1/security-groups/{group}/rules`. Both lists take effect together.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct FilterRulesPatch {
    pub add: Vec<FilterRule>,
    /// The request fails if the group lacks one.
    pub remove: Vec<FilterRule>,
}

/// `POST /v1/address-sets`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddressSetCreate {
    /// Lowercase letters, digits and hyphens. It cannot be changed.
    pub name: String,
    /// In CIDR notation.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<IpNet>,
}

/// `PATCH /v1/address-sets/{set}`. Both lists take effect together.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AddressSetPatch {
    /// In CIDR notation.
    #[schema(value_type = Vec<String>)]
    pub add: Vec<IpNet>,
    /// The request fails if the set lacks one.
    #[schema(value_type = Vec<String>)]
    pub remove: Vec<IpNet>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressSetView {
    pub name: String,
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<IpNet>,
    /// The security groups whose rules refer to the set, as far as the caller may read them.
    pub groups: Vec<String>,
}

impl AddressSetView {
    pub fn of(state: &State, name: &str) -> Option<AddressSetView> {
        let addresses = state.address_sets.get(name)?.addresses.iter().copied().collect();
        let refers = |rule: &FilterRule| rule.address_set.as_deref() == Some(name);
        let groups = state.extended_rules.iter().filter(|(_, rules)| rules.iter().any(refers));
        Some(AddressSetView { name: name.to_owned(), addresses, groups: groups.map(|(it, _)| it.clone()).collect() })
    }
}
