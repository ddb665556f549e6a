//! `/v1/networks`: guest networks, their addresses and their problems.

mod drop_log;
mod filter_rules;
mod hosts;
mod inbound;
mod nics;
mod paths;
mod physical;
mod requests;
mod traffic;

pub use drop_log::DroppedPackets;
pub use filter_rules::{AddressSetCreate, AddressSetPatch, AddressSetView, FilterRulesPatch};
pub use hosts::{HostNetworkBody, HostNetworkView, HostNicView, NetworkRoleBody, NetworkRoleView};
pub use inbound::{
    ApiAddressBody, ApiAddressStatus, ApiAddressView, FloatingAttachment, FloatingIpCreate, FloatingIpView,
    FloatingRangeView, PortForwardCreate, PortForwardView,
};
pub use nics::{FurtherAddressesView, NicAddressesBody, NicNetworkBody};
pub use paths::{PathCheck, path_problems};
pub use physical::{
    BridgeAdopt, HostCheck, MacPoolBody, MacPoolView, NO_LINK, NetworkCheck, NicLink, NicView, PhysicalView,
    ProfileBody,
};
pub use requests::{NetworkCreate, NetworkPatch};
pub use traffic::{
    CaptureBody, ExplainQuery, GroupMember, NicPatch, SecurityGroupCreate, SecurityGroupDetails, SecurityGroupPatch,
    SecurityGroupView,
};

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use statemachine::network::{Network, NicAddress, OverlayOptions, ProfileOptions, dns_names};
use statemachine::rejection::EntityKind;
use statemachine::{HostId, Rejection, State, VmId};
use utoipa::ToSchema;

/// The most host names in one message.
const MAX_HOSTS_SHOWN: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkView {
    pub name: String,
    pub mtu: u16,
    #[serde(flatten)]
    pub kind: NetworkKind,
    pub problems: Vec<NetworkProblem>,
    /// Only for the kind `layer2`, whose `uplink` names a tunnel instead of an interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub layer2: Option<Layer2View>,
    /// Only for the kind `overlay`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub options: Option<OverlayOptions>,
    /// The profiles that have an address filter or isolated ports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub profile_options: BTreeMap<String, ProfileOptions>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Layer2View {
    pub encrypted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum NetworkKind {
    Overlay(OverlayView),
    Physical(PhysicalView),
    Layer2(PhysicalView),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OverlayView {
    /// The VXLAN network identifier.
    pub vni: u32,
    #[schema(value_type = String, example = "10.200.0.0/20")]
    pub subnet: Ipv4Net,
    /// The router, the DHCP server and the name server.
    #[schema(value_type = String, example = "10.200.0.1")]
    pub gateway: Ipv4Addr,
    #[schema(value_type = Option<String>, example = "fd12:3456:789a:1::/64", required = true)]
    pub ipv6_subnet: Option<Ipv6Net>,
    pub domain: String,
    pub nat: bool,
    pub encrypted: bool,
    #[schema(value_type = Vec<String>)]
    pub allow: Vec<Ipv4Net>,
    pub used_addresses: u32,
    pub total_addresses: u32,
}

/// Why a network does not work on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkProblem {
    pub host_name: String,
    pub message: String,
}

/// `GET /v1/networks/{network}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkDetails {
    #[serde(flatten)]
    pub network: NetworkView,
    /// Empty for a physical network.
    pub addresses: Vec<AddressView>,
    /// The NICs of a physical network.
    pub nics: Vec<NicView>,
    /// The other networks of its router that the caller may see.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routed_networks: Vec<String>,
    /// The outbound address of each host, by name. Null: the range has none for that host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Option<String>>)]
    pub host_outbound_addresses: BTreeMap<String, Option<Ipv4Addr>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub further_addresses: Vec<FurtherAddressesView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressView {
    #[schema(value_type = String, example = "10.200.0.2")]
    pub ip: Ipv4Addr,
    #[schema(value_type = Option<String>, required = true)]
    pub ipv6: Option<Ipv6Addr>,
    pub mac: String,
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub vm_name: String,
    pub nic: String,
    /// Absent if the VM's name is not a unique host name, or if the address is reserved for the VM's next start.
    #[schema(required = true)]
    pub dns_name: Option<String>,
    /// The host on which the guest uses the address.
    #[schema(required = true)]
    pub host_name: Option<String>,
}

/// The hosts that one host does not reach over the overlay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedOverlay {
    pub peers: String,
    /// The UDP ports of both ends, which are usually the same.
    pub ports: String,
}

impl BlockedOverlay {
    pub fn of(state: &State, host: HostId, encrypted: bool) -> Option<BlockedOverlay> {
        let peers = state.unreachable_peers(host, encrypted);
        let mut names: Vec<String> = peers.iter().take(MAX_HOSTS_SHOWN).map(|peer| host_name(state, *peer)).collect();
        names.extend((peers.len() > MAX_HOSTS_SHOWN).then(|| format!("and {} more", peers.len() - MAX_HOSTS_SHOWN)));
        let tunnel_hosts = peers.iter().take(MAX_HOSTS_SHOWN).chain([&host]);
        let ports = tunnel_hosts
            .filter_map(|tunnel_host| Some(state.overlay_address(*tunnel_host, encrypted)?.port().to_string()));
        let ports: Vec<String> = ports.collect::<std::collections::BTreeSet<_>>().into_iter().collect();
        (!peers.is_empty()).then(|| BlockedOverlay { peers: names.join(", "), ports: ports.join(", ") })
    }

    pub fn message(&self) -> String {
        let BlockedOverlay { peers, ports } = self;
        format!(
            "no overlay response from {peers}; open UDP port {ports} between these hosts in both directions, or check \
             that the path carries full-size frames"
        )
    }
}

impl NetworkView {
    /// The networks of both kinds, by name.
    pub fn all(state: &State) -> Vec<NetworkView> {
        let overlays = state.networks.iter().map(|(name, network)| NetworkView::of(state, name, network));
        let physical = state.physical_networks.iter().map(|(name, network)| physical::view(state, name, network));
        let mut views: Vec<_> = overlays.chain(physical).collect();
        views.sort_by(|left, right| left.name.cmp(&right.name));
        views
    }

    /// `None` for a layer 2 overlay, also if a host of 0.4 has given it the kind `physical`.
    pub fn physical(&self) -> Option<&PhysicalView> {
        match &self.kind {
            NetworkKind::Physical(physical) if self.layer2.is_none() => Some(physical),
            _ => None,
        }
    }

    pub fn overlay(&self) -> Option<&OverlayView> {
        if let NetworkKind::Overlay(overlay) = &self.kind { Some(overlay) } else { None }
    }

    fn of(state: &State, name: &str, network: &Network) -> NetworkView {
        let problems = state.host_overlays.iter().flat_map(|(host, overlay)| {
            let blocked = BlockedOverlay::of(state, *host, network.encrypted).map(|blocked| blocked.message());
            let messages = overlay.status.errors.get(name).cloned().into_iter().chain(blocked);
            messages.map(|message| NetworkProblem { host_name: host_name(state, *host), message })
        });
        let overlay = OverlayView {
            vni: network.vni,
            subnet: network.subnet,
            gateway: network.gateway(),
            ipv6_subnet: network.ipv6_subnet,
            domain: Network::dns_domain(name),
            nat: network.nat,
            encrypted: network.encrypted,
            allow: network.allow.clone(),
            used_addresses: state.addresses_in(network).count() as u32,
            total_addresses: network.pool_size(),
        };
        let (kind, problems) = (NetworkKind::Overlay(overlay), problems.chain(paths::network_problems(state, name)));
        NetworkView {
            name: name.to_owned(),
            mtu: network.mtu,
            kind,
            problems: problems.collect(),
            layer2: None,
            options: Some(state.overlay_options_of(network)),
            profile_options: BTreeMap::new(),
        }
    }
}

impl NetworkDetails {
    pub fn of(state: &State, name: &str) -> Result<NetworkDetails, Rejection> {
        let further_addresses = FurtherAddressesView::matching(state, |_, network| network == name);
        if let Some(network) = state.physical_networks.get(name) {
            let (network, nics) = (physical::view(state, name, network), physical::nics(state, name));
            return Ok(NetworkDetails {
                network,
                addresses: Vec::new(),
                nics,
                routed_networks: Vec::new(),
                host_outbound_addresses: BTreeMap::new(),
                further_addresses,
            });
        }
        let not_found = || Rejection::NotFound { noun: EntityKind::Network, name: crate::find::truncate_name(name) };
        let network = state.networks.get(name).ok_or_else(not_found)?;
        let assignments = state.addresses_in(network).filter_map(|(ip, id)| {
            let (vm, is_this_address) =
                (state.vms.get(&id)?, |address: &NicAddress| address.network == name && address.ip == ip);
            let current_nic =
                state.current_addresses(id).find(|(_, address)| is_this_address(address)).map(|(nic, _)| nic);
            let pending_nic = || vm.spec.nics.iter().find(|nic| state.address_of(id, nic).is_some_and(is_this_address));
            Some((ip, id, vm, current_nic.or_else(pending_nic)?, current_nic.is_some()))
        });
        let assignments: Vec<_> = assignments.collect();
        let names =
            dns_names(assignments.iter().filter(|(.., is_current)| *is_current).map(|(_, _, vm, ..)| vm.name.as_str()));
        let addresses = assignments.iter().map(|&(ip, id, vm, nic, is_current)| AddressView {
            ip,
            ipv6: network.ipv6_address(ip),
            mac: nic.effective_mac(id).to_string(),
            vm: id,
            vm_name: vm.name.clone(),
            nic: nic.id.clone(),
            dns_name: names
                .get(vm.name.as_str())
                .filter(|_| is_current)
                .map(|label| format!("{label}.{}", Network::dns_domain(name))),
            host_name: vm.permit.filter(|_| is_current).map(|permit| host_name(state, permit.host)),
        });
        let has_outbound_range = state.overlay_options_of(network).outbound_addresses.is_some();
        let hosts = state.hosts.iter().filter(|(_, host)| has_outbound_range && !host.is_witness());
        let outbound_addresses = hosts.map(|(id, host)| (host.name.clone(), state.outbound_address(network, *id)));
        Ok(NetworkDetails {
            network: NetworkView::of(state, name, network),
            addresses: addresses.collect(),
            nics: Vec::new(),
            routed_networks: state.routed_peers(name).into_iter().map(|(name, _)| name.clone()).collect(),
            host_outbound_addresses: outbound_addresses.collect(),
            further_addresses,
        })
    }
}

pub fn host_name(state: &State, host: HostId) -> String {
    state.hosts.get(&host).map_or_else(|| host.to_string(), |host| host.name.clone())
}
