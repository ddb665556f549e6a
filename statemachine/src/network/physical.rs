//! Physical networks: a VLAN, or the untagged segment, of an interface that the hosts have.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{DataCenterId, HostId};
use crate::state::{Nic, State};

/// NICs refer to it by name, which no overlay network has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PhysicalNetwork {
    pub data_center: DataCenterId,
    /// From the sequence of VNIs, so it identifies the network among those of both kinds.
    pub number: u32,
    /// The NIC, bond or bridge of the hosts. `None`: on each host, the interface with its cluster address.
    pub uplink: Option<String>,
    /// The uplinks of hosts on which it has another name.
    #[schema(value_type = Vec<(u64, String)>)]
    pub host_uplinks: Vec<(HostId, String)>,
    /// `None`: untagged.
    pub vlan: Option<u16>,
    pub mtu: u16,
    /// A host that lacks the network gets no guests at all, as long as another host has all required ones.
    pub required: bool,
    /// By name. Always has [`Nic::DEFAULT_PROFILE`].
    pub profiles: BTreeMap<String, NicProfile>,
}

/// What the NICs with this profile may send and receive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NicProfile {
    pub filter: NicFilter,
    /// The VLANs whose tagged frames pass. Sorted and disjoint.
    pub trunk: Vec<VlanRange>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NicFilter {
    /// Only the NIC's own source MAC address, only the VLAN tags of the trunk, and no spanning tree frames.
    #[default]
    Mac,
    /// Any source MAC address, but only the VLAN tags of the trunk.
    Vlan,
    /// All frames, like a NIC on a bridge.
    None,
}

impl NicFilter {
    pub fn as_str(self) -> &'static str {
        match self {
            NicFilter::Mac => "mac",
            NicFilter::Vlan => "vlan",
            NicFilter::None => "none",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VlanRange {
    pub first: u16,
    pub last: u16,
}

impl fmt::Display for VlanRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last { write!(f, "{}", self.first) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

impl PhysicalNetwork {
    pub const DEFAULT_MTU: u16 = 1500;
    /// IEEE 802.1Q reserves 0 and 4095.
    pub const VLANS: RangeInclusive<u16> = 1..=4094;
    /// The largest MTU of a tap.
    pub const MAX_MTU: u16 = 65521;
    pub(crate) const MTUS: RangeInclusive<u16> = 576..=PhysicalNetwork::MAX_MTU;
    pub(crate) const MAX_PROFILES: usize = 32;
    pub(crate) const MAX_TRUNK_RANGES: usize = 64;

    /// `None`: the interface with the host's cluster address.
    pub fn uplink_of(&self, host: HostId) -> Option<&str> {
        let own = self.host_uplinks.iter().find(|(other, _)| *other == host).map(|(_, name)| name);
        own.or(self.uplink.as_ref()).map(String::as_str)
    }
}

impl State {
    pub fn has_networks(&self) -> bool {
        !self.networks.is_empty() || !self.physical_networks.is_empty()
    }

    /// Whether a network of either kind has this name.
    pub fn has_network(&self, name: &str) -> bool {
        self.networks.get(name).is_some() || self.physical_networks.get(name).is_some()
    }

    /// The VNI of an overlay, or the number of a physical network.
    pub fn network_number(&self, name: &str) -> Option<u32> {
        self.networks.get(name).map(|it| it.vni).or_else(|| Some(self.physical_networks.get(name)?.number))
    }

    /// The name of the network's uplink on a host. `None` for the default, until the host has reported its interfaces.
    pub(crate) fn uplink_on<'a>(&'a self, host: HostId, network: &'a PhysicalNetwork) -> Option<&'a str> {
        network.uplink_of(host).or_else(|| {
            let address = self.overlay_address(host, true)?.ip();
            let mut nics = self.machines.get(&host)?.nics.iter();
            nics.find(|nic| nic.addresses.iter().any(|own| own.addr() == address)).map(|nic| nic.name.as_str())
        })
    }

    /// Whether a NIC reaches the same segment on `network` as on `bridge`, on whichever host it runs.
    pub(crate) fn is_untagged_on(&self, network: &PhysicalNetwork, bridge: &str) -> bool {
        let mut hosts = self.hosts.iter().filter(|(_, host)| !host.is_witness());
        network.vlan.is_none() && hosts.all(|(id, _)| self.uplink_on(*id, network) == Some(bridge))
    }

    pub(crate) fn is_on_physical_network(&self, nic: &Nic) -> bool {
        self.physical_networks.contains(&nic.network)
    }
}
