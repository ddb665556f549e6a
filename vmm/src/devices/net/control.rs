//! The control queue's commands (virtio 1.2, 5.1.6.5) and the state that they change. Pure.
//!
//! Receive mode, MAC table and VLAN commands are validated and acknowledged, but filter nothing. The specification
//! defines these filters as best effort, and the bridge behind the tap already selects the frames.

use serde::{Deserialize, Serialize};
use virtio_bindings::virtio_net::{
    VIRTIO_NET_F_CTRL_GUEST_OFFLOADS, VIRTIO_NET_F_CTRL_MAC_ADDR, VIRTIO_NET_F_CTRL_RX, VIRTIO_NET_F_CTRL_VLAN,
    VIRTIO_NET_F_CTRL_VQ, VIRTIO_NET_F_GUEST_ANNOUNCE, VIRTIO_NET_F_GUEST_CSUM, VIRTIO_NET_F_GUEST_ECN,
    VIRTIO_NET_F_GUEST_TSO4, VIRTIO_NET_F_GUEST_TSO6, VIRTIO_NET_F_MQ,
};

use super::config::Offloads;

const RX_PROMISC: u8 = 0;
const RX_ALLMULTI: u8 = 1;
const MAC_TABLE_SET: u8 = 0;
const MAC_ADDR_SET: u8 = 1;
const VLAN_ADD: u8 = 0;
const VLAN_DEL: u8 = 1;
const ANNOUNCE_ACK: u8 = 0;
const MQ_PAIRS_SET: u8 = 0;
const OFFLOADS_SET: u8 = 0;

pub(super) const MAX_PAIRS: u16 = vmm_control::config::MAX_NIC_QUEUE_PAIRS;
const CONTROL_FEATURES: u64 = 1 << VIRTIO_NET_F_CTRL_VQ
    | 1 << VIRTIO_NET_F_CTRL_RX
    | 1 << VIRTIO_NET_F_CTRL_VLAN
    | 1 << VIRTIO_NET_F_CTRL_MAC_ADDR
    | 1 << VIRTIO_NET_F_CTRL_GUEST_OFFLOADS
    | 1 << VIRTIO_NET_F_GUEST_ANNOUNCE;
const GUEST_OFFLOADS: u64 = 1 << VIRTIO_NET_F_GUEST_CSUM
    | 1 << VIRTIO_NET_F_GUEST_TSO4
    | 1 << VIRTIO_NET_F_GUEST_TSO6
    | 1 << VIRTIO_NET_F_GUEST_ECN;

const CLASS_RX: u8 = 0;
const CLASS_MAC: u8 = 1;
const CLASS_VLAN: u8 = 2;
const CLASS_ANNOUNCE: u8 = 3;
const CLASS_MQ: u8 = 4;
const CLASS_OFFLOADS: u8 = 5;
const VLAN_ID_COUNT: u16 = 4096;

/// The features that a NIC with a control queue offers in addition.
pub(super) fn features(max_pairs: u16) -> u64 {
    CONTROL_FEATURES | u64::from(max_pairs > 1) << VIRTIO_NET_F_MQ
}

/// The number of queue pairs that the negotiated features define.
pub(super) fn pairs(features: u64, max_pairs: u16) -> u16 {
    if features & 1 << VIRTIO_NET_F_MQ != 0 { max_pairs } else { 1 }
}

/// The index of the control queue, if it was negotiated. It follows the last pair (virtio 1.2, 5.1.2).
pub(super) fn queue_index(features: u64, max_pairs: u16) -> Option<u16> {
    (features & 1 << VIRTIO_NET_F_CTRL_VQ != 0).then(|| 2 * pairs(features, max_pairs))
}

/// What the driver has set since the last reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ControlState {
    /// Replaces the configured address.
    pub mac: Option<[u8; 6]>,
    pub active_pairs: u16,
    /// Replaces the negotiated receive offloads, as feature bits.
    pub offloads: Option<u64>,
    /// The driver has not acknowledged the last announcement request.
    pub announce: bool,
    /// Announcement requests still to be made. Not saved, because every restore starts them again.
    #[serde(skip)]
    pub announce_rounds: u8,
}

impl Default for ControlState {
    fn default() -> Self {
        Self { mac: None, active_pairs: 1, offloads: None, announce: false, announce_rounds: 0 }
    }
}

impl ControlState {
    /// The offloads that a driver with these negotiated features currently accepts.
    pub(crate) fn receive_offloads(&self, features: u64) -> Offloads {
        Offloads::to_guest(self.offloads.unwrap_or(u64::MAX) & features)
    }

    /// Executes a request of class, command and data. Returns false and changes nothing if it is invalid.
    pub(crate) fn execute(&mut self, request: &[u8], features: u64, max_pairs: u16) -> bool {
        let has_feature = |bit: u32| features & 1 << bit != 0;
        match *request {
            // Promiscuous and all-multicast mode.
            [CLASS_RX, RX_PROMISC | RX_ALLMULTI, _] => return has_feature(VIRTIO_NET_F_CTRL_RX),
            // The unicast table, then the multicast table.
            [CLASS_MAC, MAC_TABLE_SET, ref tables @ ..] => {
                let rest = skip_mac_table(tables).and_then(skip_mac_table);
                return has_feature(VIRTIO_NET_F_CTRL_RX) && rest.is_some_and(<[u8]>::is_empty);
            }
            [CLASS_MAC, MAC_ADDR_SET, a, b, c, d, e, f] if has_feature(VIRTIO_NET_F_CTRL_MAC_ADDR) => {
                self.mac = Some([a, b, c, d, e, f])
            }
            // Add and delete.
            [CLASS_VLAN, VLAN_ADD | VLAN_DEL, low, high] => {
                return has_feature(VIRTIO_NET_F_CTRL_VLAN) && u16::from_le_bytes([low, high]) < VLAN_ID_COUNT;
            }
            [CLASS_ANNOUNCE, ANNOUNCE_ACK] if has_feature(VIRTIO_NET_F_GUEST_ANNOUNCE) => self.announce = false,
            [CLASS_MQ, MQ_PAIRS_SET, low, high] if has_feature(VIRTIO_NET_F_MQ) => {
                let pairs = u16::from_le_bytes([low, high]);
                if !(1..=max_pairs).contains(&pairs) {
                    return false;
                }
                self.active_pairs = pairs;
            }
            [CLASS_OFFLOADS, OFFLOADS_SET, ref bits @ ..] if has_feature(VIRTIO_NET_F_CTRL_GUEST_OFFLOADS) => {
                match bits.try_into().map(u64::from_le_bytes) {
                    Ok(bits) if bits & !(features & GUEST_OFFLOADS) == 0 => self.offloads = Some(bits),
                    _ => return false,
                }
            }
            _ => return false,
        }
        true
    }
}

/// Returns the bytes after a count and that many addresses.
fn skip_mac_table(bytes: &[u8]) -> Option<&[u8]> {
    let (count, rest) = bytes.split_first_chunk()?;
    rest.get((u32::from_le_bytes(*count) as usize).checked_mul(6)?..)
}
