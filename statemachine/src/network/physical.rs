//! Physical networks: a VLAN, or the untagged segment, of an interface that the hosts have. A layer 2 overlay is a
//! physical network whose uplink is a tunnel between the hosts (ADR 80).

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
    #[serde(rename = "number")]
    pub vni: u32,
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

/// The filters of a [`NicProfile`] beyond MAC addresses and VLAN tags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProfileOptions {
    /// A NIC can send only IPv4 and ARP from its further addresses, and the requests of a DHCP client.
    pub address_filter: bool,
    /// NICs with an isolated profile do not reach each other, on any host.
    pub isolated: bool,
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

    /// The uplink of a layer 2 overlay. No interface name has a colon.
    pub(crate) fn tunnel_uplink(encrypted: bool) -> &'static str {
        if encrypted { "vxlan:wireguard" } else { "vxlan:plain" }
    }

    /// For a layer 2 overlay, whether its tunnel is encrypted.
    pub fn tunnel_encryption(&self) -> Option<bool> {
        [true, false].into_iter().find(|it| self.uplink.as_deref() == Some(PhysicalNetwork::tunnel_uplink(*it)))
    }

    pub fn is_layer2_overlay(&self) -> bool {
        self.tunnel_encryption().is_some()
    }

    /// `None`: the interface with the host's cluster address.
    pub fn uplink_of(&self, host: HostId) -> Option<&str> {
        let host_uplink = self.host_uplinks.iter().find(|(other, _)| *other == host).map(|(_, name)| name);
        host_uplink.or(self.uplink.as_ref()).map(String::as_str)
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
    pub fn network_vni(&self, name: &str) -> Option<u32> {
        self.networks.get(name).map(|it| it.vni).or_else(|| Some(self.physical_networks.get(name)?.vni))
    }

    pub(crate) fn network_mtu(&self, name: &str) -> Option<u16> {
        self.networks.get(name).map(|it| it.mtu).or_else(|| Some(self.physical_networks.get(name)?.mtu))
    }

    /// For an overlay of either kind, whether its tunnel is encrypted.
    pub fn tunnel_encryption(&self, name: &str) -> Option<bool> {
        self.networks.get(name).map(|it| it.encrypted).or_else(|| self.physical_networks.get(name)?.tunnel_encryption())
    }

    /// The names and MTUs of the overlays of both kinds that use one type of tunnel.
    pub fn tunneled_networks(&self, encrypted: bool) -> impl Iterator<Item = (&String, u16)> {
        let managed = self.networks.iter().filter(move |(_, it)| it.encrypted == encrypted);
        let layer2 = self.physical_networks.iter().filter(move |(_, it)| it.tunnel_encryption() == Some(encrypted));
        managed.map(|(name, it)| (name, it.mtu)).chain(layer2.map(|(name, it)| (name, it.mtu)))
    }

    pub fn options_of_profile(&self, network: &str, profile: &str) -> ProfileOptions {
        self.profile_options.get(network).and_then(|it| it.get(profile)).copied().unwrap_or_default()
    }

    pub(crate) fn profile_options_of(&self, nic: &Nic) -> ProfileOptions {
        self.options_of_profile(&nic.network, nic.profile_name())
    }

    /// The name of the network's uplink on a host. `None` for the default, until the host has reported its interfaces.
    pub(crate) fn uplink_on<'a>(&'a self, host: HostId, network: &'a PhysicalNetwork) -> Option<&'a str> {
        network.uplink_of(host).or_else(|| {
            let address = self.overlay_address(host, true)?.ip();
            let mut nics = self.host_inventories.get(&host)?.nics.iter();
            nics.find(|nic| nic.addresses.iter().any(|nic_address| nic_address.addr() == address))
                .map(|nic| nic.name.as_str())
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
