//! Physical networks with their profiles and checks, MAC pools, and the links of NICs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::network::{MacRange, NicFilter, NicProfile, PhysicalNetwork, VlanRange};
use statemachine::reasons;
use statemachine::{ClusterId, State, VmId};
use utoipa::ToSchema;

use super::{BlockedOverlay, Layer2View, NetworkKind, NetworkProblem, NetworkView, PathCheck, host_name};

/// The problem of a host whose uplink has no carrier.
pub const NO_LINK: &str = reasons::UPLINK_DOWN;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PhysicalView {
    /// Null: the interface with each host's cluster address.
    #[schema(required = true)]
    pub uplink: Option<String>,
    /// The uplinks of single hosts, by host name.
    pub host_uplinks: BTreeMap<String, String>,
    /// Null: untagged.
    #[schema(required = true)]
    pub vlan: Option<u16>,
    pub required: bool,
    pub profiles: BTreeMap<String, NicProfile>,
}

/// A NIC on a physical network: that of the running or suspended guest, or else that of the VM's definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NicView {
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub vm_name: String,
    pub nic: String,
    pub mac: String,
    pub profile: String,
    pub link_up: bool,
    /// The host on which the guest uses the NIC.
    #[schema(required = true)]
    pub host_name: Option<String>,
}

/// `PUT /v1/networks/{network}/profiles/{profile}`. Omitted fields are unchanged, or at their defaults in a new profile.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ProfileBody {
    /// Default: `mac`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<NicFilter>,
    /// The VLANs whose tagged frames pass. Replaces the whole list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trunk: Option<Vec<VlanRange>>,
    /// Whether a NIC can send only IPv4 and ARP from its further addresses, and DHCP requests. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_filter: Option<bool>,
    /// Whether the NICs with an isolated profile are kept from reaching each other. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolated: Option<bool>,
}

/// `POST /v1/networks/{network}/adopt`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BridgeAdopt {
    pub bridge: String,
}

/// The response of `POST /v1/networks/{network}/check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkCheck {
    pub network: String,
    pub hosts: Vec<HostCheck>,
    /// Empty while the site's feature level is below 13.
    #[serde(default)]
    pub paths: Vec<PathCheck>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostCheck {
    pub host_name: String,
    /// The number of other hosts that it exchanges frames with.
    pub peers: usize,
    #[schema(required = true)]
    pub problem: Option<String>,
}

/// `PUT /v1/vms/{vm}/nics/{nic}/link`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NicLink {
    pub up: bool,
}

/// `PUT /v1/mac-pools/{cluster}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MacPoolBody {
    /// Replaces all ranges. Without any, new NICs get addresses that are derived from their IDs.
    pub ranges: Vec<MacRange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MacPoolView {
    #[schema(value_type = u64)]
    pub cluster: ClusterId,
    pub cluster_name: String,
    /// Empty if the cluster has no pool.
    pub ranges: Vec<MacRange>,
    pub used_addresses: u64,
    pub total_addresses: u64,
}

impl MacPoolView {
    /// One for each cluster.
    pub fn all(state: &State) -> Vec<MacPoolView> {
        let views = state.clusters.iter().map(|(id, cluster)| {
            let pool = state.mac_pools.get(id);
            MacPoolView {
                cluster: *id,
                cluster_name: cluster.name.clone(),
                ranges: pool.map(|pool| pool.ranges.clone()).unwrap_or_default(),
                used_addresses: pool.map_or(0, |pool| pool.used_macs(state).len() as u64),
                total_addresses: pool.map_or(0, |pool| pool.size()),
            }
        });
        views.collect()
    }
}

pub(super) fn view(state: &State, name: &str, network: &PhysicalNetwork) -> NetworkView {
    let problems = state.host_overlays.iter().filter_map(|(host, overlay)| {
        let no_link_message = || overlay.status.networks_without_link.contains(name).then(|| NO_LINK.to_owned());
        let blocked_message = || Some(BlockedOverlay::of(state, *host, network.tunnel_encryption()?)?.message());
        let message = overlay.status.errors.get(name).cloned().or_else(no_link_message).or_else(blocked_message)?;
        Some(NetworkProblem { host_name: host_name(state, *host), message })
    });
    let physical = PhysicalView {
        uplink: network.uplink.clone(),
        host_uplinks: network.host_uplinks.iter().map(|(host, it)| (host_name(state, *host), it.clone())).collect(),
        vlan: network.vlan,
        required: network.required,
        profiles: network.profiles.clone(),
    };
    let kind =
        if network.is_layer2_overlay() { NetworkKind::Layer2(physical) } else { NetworkKind::Physical(physical) };
    let problems = problems.chain(super::paths::network_problems(state, name));
    NetworkView {
        name: name.to_owned(),
        mtu: network.mtu,
        kind,
        problems: problems.collect(),
        layer2: network.tunnel_encryption().map(|encrypted| Layer2View { encrypted }),
        options: None,
        profile_options: state.profile_options.get(name).cloned().unwrap_or_default(),
    }
}

pub(super) fn nics(state: &State, network: &str) -> Vec<NicView> {
    let mut views = Vec::new();
    for (id, vm) in state.vms.iter() {
        let active_nics = state.active_or_suspended_spec(id, vm).into_iter().flat_map(|spec| &spec.nics);
        let active_nics: Vec<_> = active_nics.filter(|nic| nic.network == network).collect();
        let pending_nics =
            vm.spec.nics.iter().filter(|nic| nic.network == network && active_nics.iter().all(|it| it.id != nic.id));
        let active_nics = active_nics.iter().map(|nic| (*nic, vm.permit.map(|permit| host_name(state, permit.host))));
        views.extend(active_nics.chain(pending_nics.map(|nic| (nic, None))).map(|(nic, host_name)| NicView {
            vm: *id,
            vm_name: vm.name.clone(),
            nic: nic.id.clone(),
            mac: nic.effective_mac(*id).to_string(),
            profile: nic.profile_name().to_owned(),
            link_up: !nic.link_down,
            host_name,
        }));
    }
    views.sort_by(|left, right| (&left.vm_name, &left.nic).cmp(&(&right.vm_name, &right.nic)));
    views
}
