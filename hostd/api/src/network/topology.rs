//! Networks with their routers, outbound addresses and profile options. The released views can get no field, so these
//! take their place in the API.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use statemachine::network::{OverlayOptions, ProfileOptions};
use statemachine::{Rejection, State};
use utoipa::ToSchema;

use super::{AddressView, FurtherAddressesView, NetworkDetails, NetworkKind, NetworkProblem, NetworkView, NicView};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = NetworkView)]
pub struct FullNetworkView {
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

/// `GET /v1/networks/{network}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = NetworkDetails)]
pub struct FullNetworkDetails {
    #[serde(flatten)]
    pub network: FullNetworkView,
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

impl FullNetworkView {
    pub fn of(state: &State, NetworkView { name, mtu, kind, problems }: NetworkView) -> FullNetworkView {
        let encryption = state.physical_networks.get(&name).and_then(|network| network.tunnel_encryption());
        FullNetworkView {
            layer2: encryption.map(|encrypted| Layer2View { encrypted }),
            options: state.networks.get(&name).map(|network| state.overlay_options_of(network)),
            profile_options: state.profile_options.get(&name).cloned().unwrap_or_default(),
            name,
            mtu,
            kind,
            problems,
        }
    }
}

impl From<FullNetworkView> for NetworkView {
    fn from(FullNetworkView { name, mtu, kind, problems, .. }: FullNetworkView) -> NetworkView {
        NetworkView { name, mtu, kind, problems }
    }
}

impl FullNetworkDetails {
    pub fn of(state: &State, name: &str) -> Result<FullNetworkDetails, Rejection> {
        let NetworkDetails { network, addresses, nics } = NetworkDetails::of(state, name)?;
        let with_range =
            state.networks.get(name).filter(|it| state.overlay_options_of(it).outbound_addresses.is_some());
        let hosts = state.hosts.iter().filter(|(_, host)| !host.is_witness());
        let outbound =
            hosts.filter_map(|(id, host)| Some((host.name.clone(), state.outbound_address(with_range?, *id))));
        Ok(FullNetworkDetails {
            network: FullNetworkView::of(state, network),
            addresses,
            nics,
            routed_networks: state.routed_peers(name).into_iter().map(|(name, _)| name.clone()).collect(),
            host_outbound_addresses: outbound.collect(),
            further_addresses: FurtherAddressesView::matching(state, |_, network| network == name),
        })
    }
}

impl From<FullNetworkDetails> for NetworkDetails {
    fn from(FullNetworkDetails { network, addresses, nics, .. }: FullNetworkDetails) -> NetworkDetails {
        NetworkDetails { network: network.into(), addresses, nics }
    }
}
