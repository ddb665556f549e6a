//! The definition of a VM's NICs.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use pnet_base::MacAddr;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::VmId;
use crate::tagged::tagged_fields;

const MAC_CLEAR_FLAGS_MASK: u8 = 0b1111_1100;
const MAC_LOCALLY_ADMINISTERED: u8 = 0b10;

/// The NIC hardware, which determines the guest's driver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NicModel {
    /// virtio-net.
    #[default]
    Virtio,
    /// An emulated Intel 82574L. Slower, but needs no virtio driver.
    E1000e,
}

impl NicModel {
    pub fn as_str(self) -> &'static str {
        match self {
            NicModel::Virtio => "virtio",
            NicModel::E1000e => "e1000e",
        }
    }
}

/// A NIC, attached either to a network of the site or to a bridge on the host that runs the guest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
#[schema(as = NicBody)]
pub struct Nic {
    /// Name within the VM.
    pub id: String,
    /// The bridge name. It must exist on every host that may run the guest. Empty for a NIC on a network.
    // Responses always have this field, and clients that were generated for earlier releases rely on that.
    #[serde(default)]
    #[schema(required = true)]
    pub bridge: String,
    /// The MAC address. `None`: derived by [`Nic::effective_mac`].
    #[schema(value_type = Option<String>, example = "52:54:00:12:34:56")]
    pub mac: Option<MacAddr>,
    /// The slot, 1 to 23, or to 71 on a version 2 machine type. `None`: the last free slot up to 23, then the first
    /// free one above.
    #[serde(default)]
    pub slot: Option<u8>,
    /// The NIC hardware. Omitted from JSON if `virtio`.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub model: NicModel,
    /// The network name. Omitted from JSON for a NIC on a bridge.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub network: String,
    /// A fixed address on the network. By default the NIC gets a free one, and keeps it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    #[schema(value_type = Option<String>, example = "10.200.0.10")]
    pub ip: Option<Ipv4Addr>,
    /// The NIC profile, on a physical network. Omitted from JSON for the profile `default`.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub profile: String,
    /// The guest sees no link, and no frame passes. Omitted from JSON if false.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub link_down: bool,
    /// With any, only the traffic passes that a rule of one of these groups allows. Omitted from JSON if empty.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub security_groups: BTreeSet<String>,
    /// The limit of the traffic to the guest, in kbit/s. Omitted from JSON if there is none (0).
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub rate_in_kbps: u32,
    /// The limit of the traffic from the guest, in kbit/s. Omitted from JSON if there is none (0).
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub rate_out_kbps: u32,
    /// The NIC receives a copy of its network's frames on its host, in place of its own traffic. Omitted from JSON if
    /// false.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub mirror: bool,
    #[cfg(test)]
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub(crate) test_flag: bool,
}

tagged_fields! {
    /// The tagged fields of a NIC that differ from their defaults.
    pub(crate) struct NicFields of Nic;
    positional: id, bridge, mac, slot;
    0 => model: NicModel, level 12;
    1 => network: String, level 12;
    2 => ip: Option<Ipv4Addr>, level 12;
    3 => profile: String, level 12;
    4 => link_down: bool, level 12;
    5 => security_groups: BTreeSet<String>, level 12;
    6 => rate_in_kbps: u32, level 12;
    7 => rate_out_kbps: u32, level 12;
    8 => mirror: bool, level 12;
    #[cfg(test)] 200 => test_flag: bool, level 106;
}

impl Nic {
    /// Linux's IFNAMSIZ, without the terminating NUL.
    pub const MAX_BRIDGE_NAME: usize = 15;

    /// The profile that every network has.
    pub const DEFAULT_PROFILE: &str = "default";

    /// A NIC on `bridge`, with every other field at its default.
    pub fn new(id: &str, bridge: &str) -> Nic {
        Nic { id: id.to_owned(), bridge: bridge.to_owned(), ..Nic::default() }
    }

    /// A NIC on `network`, with every other field at its default.
    pub fn on_network(id: &str, network: &str) -> Nic {
        Nic { network: network.to_owned(), ..Nic::new(id, "") }
    }

    pub fn is_on_network(&self) -> bool {
        !self.network.is_empty()
    }

    pub fn profile_name(&self) -> &str {
        if self.profile.is_empty() { Nic::DEFAULT_PROFILE } else { &self.profile }
    }

    /// The name of the NIC's network or bridge.
    pub fn attachment(&self) -> &str {
        if self.is_on_network() { &self.network } else { &self.bridge }
    }

    /// The feature level that hosts need to decode this NIC's own fields.
    pub fn feature_level(&self) -> u32 {
        NicFields::of(self).feature_level()
    }

    /// The MAC address that the guest sees. The default is derived from the VM and NIC IDs, so it is stable on every
    /// host and needs no MAC pool. It is 46 bits of a hash, locally administered and unicast. The chance of a collision
    /// among 20,000 NICs is 3 in a million, and `decide` then rejects the second NIC.
    pub fn effective_mac(&self, vm: VmId) -> MacAddr {
        self.mac.unwrap_or_else(|| {
            let mut hasher = blake3::Hasher::new();
            hasher.update(b"nic");
            hasher.update(vm.0.as_bytes());
            hasher.update(self.id.as_bytes());
            let hash = hasher.finalize();
            let [first, b, c, d, e, f, ..] = *hash.as_bytes();
            MacAddr::new(first & MAC_CLEAR_FLAGS_MASK | MAC_LOCALLY_ADMINISTERED, b, c, d, e, f)
        })
    }
}

/// The binary form of a NIC. Its fields never change.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Nic")]
struct NicBytes {
    id: String,
    bridge: String,
    mac: Option<MacAddr>,
    slot: SlotBytes,
}

/// The first two variants have the bytes of `Option<u8>`, which older releases store here.
#[derive(Serialize, Deserialize)]
enum SlotBytes {
    Any,
    At(u8),
    Tagged(Option<u8>, NicFields),
}

impl From<&Nic> for NicBytes {
    fn from(nic: &Nic) -> NicBytes {
        let fields = NicFields::of(nic);
        let slot = match fields.is_empty() {
            true => nic.slot.map_or(SlotBytes::Any, SlotBytes::At),
            false => SlotBytes::Tagged(nic.slot, fields),
        };
        NicBytes { id: nic.id.clone(), bridge: nic.bridge.clone(), mac: nic.mac, slot }
    }
}

impl From<NicBytes> for Nic {
    fn from(bytes: NicBytes) -> Nic {
        let (slot, fields) = match bytes.slot {
            SlotBytes::Any => (None, NicFields::default()),
            SlotBytes::At(slot) => (Some(slot), NicFields::default()),
            SlotBytes::Tagged(slot, fields) => (slot, fields),
        };
        let mut nic = Nic { mac: bytes.mac, slot, ..Nic::new(&bytes.id, &bytes.bridge) };
        fields.apply_to(&mut nic);
        nic
    }
}

impl Serialize for Nic {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => Nic::serialize(self, serializer),
            false => NicBytes::from(self).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Nic {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Nic, D::Error> {
        match deserializer.is_human_readable() {
            true => Nic::deserialize(deserializer),
            false => NicBytes::deserialize(deserializer).map(Nic::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn nic(id: &str) -> Nic {
        Nic::new(id, "br0")
    }

    #[test]
    fn derived_mac_addresses_are_stable_and_distinct() {
        let vm = |number| VmId(Uuid::from_u128(number));
        let address = nic("lan").effective_mac(vm(1));
        assert_eq!(Nic { bridge: "br1".to_owned(), ..nic("lan") }.effective_mac(vm(1)), address);
        assert!(address.is_local() && address.is_unicast(), "{address}");
        assert_ne!(nic("wan").effective_mac(vm(1)), address);
        assert_ne!(nic("lan").effective_mac(vm(2)), address);
        let chosen = MacAddr::new(0x52, 0x54, 0, 1, 2, 3);
        assert_eq!(Nic { mac: Some(chosen), ..nic("lan") }.effective_mac(vm(1)), chosen);
    }
}
