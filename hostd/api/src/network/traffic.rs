//! Security groups, the policies of NICs, packet captures and the explanation of a connection.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use statemachine::command::NicPolicyChange;
use statemachine::network::{DenyList, Endpoint, FilterRule, IpProtocol, Rule, TrafficExplanation};
use statemachine::rejection::EntityKind;
use statemachine::{HostId, Rejection, State, VmId};
use utoipa::{IntoParams, ToSchema};

use crate::find;

/// `POST /v1/security-groups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecurityGroupCreate {
    /// Lowercase letters, digits and hyphens. It cannot be changed.
    pub name: String,
    /// Default: one rule that allows all outbound connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<Rule>>,
}

/// `PATCH /v1/security-groups/{group}`. Both lists take effect together.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SecurityGroupPatch {
    /// The rules to add.
    pub allow: Vec<Rule>,
    /// The rules to remove. The request fails if the group lacks one.
    pub revoke: Vec<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityGroupView {
    pub name: String,
    /// The allow rules that refer to no address set.
    pub rules: Vec<Rule>,
    /// The deny rules, and the rules that refer to an address set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extended_rules: Vec<FilterRule>,
    /// The number of NICs that have the group.
    pub nic_count: usize,
}

/// `GET /v1/security-groups/{group}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityGroupDetails {
    #[serde(flatten)]
    pub group: SecurityGroupView,
    pub nics: Vec<GroupMember>,
}

/// A NIC of a VM's definition, or of its running or suspended guest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    pub vm_name: String,
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub nic: String,
    pub network: String,
}

/// By group name.
fn members(state: &State) -> BTreeMap<&str, BTreeSet<GroupMember>> {
    let mut members: BTreeMap<&str, BTreeSet<GroupMember>> = BTreeMap::new();
    for (id, vm) in state.vms.iter() {
        for nic in state.active_or_suspended_spec(id, vm).into_iter().chain([&vm.spec]).flat_map(|spec| &spec.nics) {
            let member =
                || GroupMember { vm_name: vm.name.clone(), vm: *id, nic: nic.id.clone(), network: nic.network.clone() };
            nic.security_groups.iter().for_each(|group| _ = members.entry(group).or_default().insert(member()));
        }
    }
    members
}

fn extended_rules(state: &State, group: &str) -> Vec<FilterRule> {
    state.extended_rules.get(group).into_iter().flatten().cloned().collect()
}

impl SecurityGroupView {
    /// With the deny rules first.
    pub fn all_rules(&self) -> Vec<FilterRule> {
        let mut merged_rules = self.extended_rules.clone();
        merged_rules.extend(self.rules.iter().cloned().map(FilterRule::from));
        merged_rules.sort();
        merged_rules
    }

    pub fn all(state: &State) -> Vec<SecurityGroupView> {
        let members = members(state);
        let views = state.security_groups.iter().map(|(name, group)| SecurityGroupView {
            name: name.clone(),
            rules: group.rules.iter().cloned().collect(),
            extended_rules: extended_rules(state, name),
            nic_count: members.get(name.as_str()).map_or(0, BTreeSet::len),
        });
        views.collect()
    }
}

impl SecurityGroupDetails {
    pub fn of(state: &State, name: &str) -> Result<SecurityGroupDetails, Rejection> {
        let not_found = || Rejection::NotFound { noun: EntityKind::SecurityGroup, name: find::truncate_name(name) };
        let rules = state.security_groups.get(name).ok_or_else(not_found)?.rules.iter().cloned().collect();
        let nics: Vec<_> = members(state).remove(name).into_iter().flatten().collect();
        Ok(SecurityGroupDetails {
            group: SecurityGroupView {
                name: name.to_owned(),
                rules,
                extended_rules: extended_rules(state, name),
                nic_count: nics.len(),
            },
            nics,
        })
    }
}

/// `PATCH /v1/vms/{vm}/nics/{nic}`. Omitted fields are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NicPatch {
    /// Replaces all groups. Without any, all traffic passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security_groups: Option<BTreeSet<String>>,
    /// The limit of the traffic to the guest, in kbit/s; 0 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_in_kbps: Option<u32>,
    /// The limit of the traffic from the guest, in kbit/s; 0 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_out_kbps: Option<u32>,
    /// Whether the NIC receives a copy of its network's frames on its host, in place of its own traffic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<bool>,
}

impl From<NicPatch> for NicPolicyChange {
    fn from(NicPatch { security_groups, rate_in_kbps, rate_out_kbps, mirror }: NicPatch) -> NicPolicyChange {
        NicPolicyChange { security_groups, rate_in_kbps, rate_out_kbps, mirror }
    }
}

/// `POST /v1/vms/{vm}/nics/{nic}/capture`. The capture ends at the first limit that it reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CaptureBody {
    /// From 1 to 3600. Default: 60.
    pub seconds: u32,
    /// Null: any number.
    pub packets: Option<u32>,
    /// The bytes that are kept of each frame, from 64 to 262144, the default.
    pub snap_length: u32,
}

impl Default for CaptureBody {
    fn default() -> CaptureBody {
        CaptureBody { seconds: 60, packets: None, snap_length: *CaptureBody::SNAP_LENGTH_RANGE.end() }
    }
}

impl CaptureBody {
    pub const MEDIA_TYPE: &str = "application/x-pcapng";
    pub const DURATION_RANGE_S: RangeInclusive<u32> = 1..=3600;
    const SNAP_LENGTH_RANGE: RangeInclusive<u32> = 64..=262_144;

    pub fn check(&self) -> Result<(), Rejection> {
        let limits = [
            ("duration", self.seconds, CaptureBody::DURATION_RANGE_S, " seconds"),
            ("packet count", self.packets.unwrap_or(1), 1..=u32::MAX, ""),
            ("snapshot length", self.snap_length, CaptureBody::SNAP_LENGTH_RANGE, " bytes"),
        ];
        match limits.into_iter().find(|(_, value, range, _)| !range.contains(value)) {
            Some((field, value, range, unit)) => {
                let why = format!("{value} is out of range; use {} to {}{unit}", range.start(), range.end());
                Err(Rejection::Invalid { field: field.to_owned(), why })
            }
            None => Ok(()),
        }
    }
}

/// `GET /v1/network-explanation`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ExplainQuery {
    /// The end that opens the connection: `VM`, `VM/NIC`, either with `@ADDRESS`, or an address.
    pub from: String,
    /// The other end, in the same form.
    pub to: String,
    /// `tcp`, `udp` or `icmp`. Default: `tcp` with a port, and `icmp` without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<String>)]
    pub protocol: Option<IpProtocol>,
    /// The destination port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl ExplainQuery {
    /// The existing VM that each end names.
    pub fn vms(&self, state: &State) -> [Option<VmId>; 2] {
        [&self.from, &self.to].map(|text| parse_endpoint(state, text).ok()?.vm)
    }

    /// The host whose deny list applies to the connection.
    pub fn filtering_host(&self, state: &State) -> Option<HostId> {
        state.filtering_host((&parse_endpoint(state, &self.from).ok()?, &parse_endpoint(state, &self.to).ok()?))
    }

    pub fn explain(&self, state: &State, deny_list: Option<&DenyList>) -> Result<TrafficExplanation, Rejection> {
        let protocol = self.protocol.unwrap_or(if self.port.is_some() { IpProtocol::Tcp } else { IpProtocol::Icmp });
        let endpoints = (&parse_endpoint(state, &self.from)?, &parse_endpoint(state, &self.to)?);
        state.explain_with_deny_list(endpoints, protocol, self.port, deny_list)
    }
}

fn parse_endpoint(state: &State, text: &str) -> Result<Endpoint, Rejection> {
    let text = text.trim();
    let parse_address = |text: &str| {
        let why = || format!("{:?} is not a single IP address", find::truncate_name(text));
        text.parse().map(Some).map_err(|_| Rejection::Invalid { field: "address".to_owned(), why: why() })
    };
    let (name, ip) =
        text.split_once('@').map_or(Ok((text, None)), |(name, ip)| parse_address(ip).map(|ip| (name, ip)))?;
    let (name, nic) = name.split_once('/').map_or((name, None), |(name, nic)| (name, Some(find::truncate_name(nic))));
    match find::vm(state, name) {
        Ok(vm) => Ok(Endpoint { vm: Some(vm), nic, ip }),
        Err(_) if name.parse::<std::net::IpAddr>().is_ok() => {
            Ok(Endpoint { ip: parse_address(text)?, ..Endpoint::default() })
        }
        Err(not_found) => Err(not_found),
    }
}
