//! Selects the receive queue of a frame: the pair on which its flow last transmitted (virtio 1.2, 5.1.6.5.6), or else a
//! hash of the flow. Pure, and of fixed size.

use std::hash::{DefaultHasher, Hash, Hasher};

const ETHERTYPE_OFFSET: usize = 12;
const IPV4_HEADER_BYTES: usize = 20;
const IPV6_HEADER_BYTES: usize = 40;
const IPV4_ADDRESSES: std::ops::Range<usize> = 12..20;
const IPV6_ADDRESSES: std::ops::Range<usize> = 8..40;
const IPV4_PROTOCOL: usize = 9;
const IPV6_NEXT_HEADER: usize = 6;
const MORE_FRAGMENTS_AND_OFFSET_HIGH: u8 = 0x3f;

/// Enough of a frame for two VLAN tags, the longest IPv4 header and the ports.
pub(super) const FLOW_PREFIX_BYTES: usize = 96;
const FLOW_TABLE_SLOTS: usize = 4096;
/// A flow keeps its slot for this long, so that two colliding flows do not keep moving each other between queues.
const FLOW_IDLE_SECONDS: u64 = 3;

#[derive(Clone, Copy)]
struct Flow {
    hash: u32,
    pair: u16,
    last_sent: u64,
}

/// A cache that is not saved: each flow's next transmission fills it again.
#[derive(Default)]
pub(super) struct FlowTable {
    /// Allocated on first use, because many NICs never use a second pair.
    slots: Vec<Option<Flow>>,
}

impl FlowTable {
    /// Records a transmitted frame. `now` is in seconds.
    pub(crate) fn learn(&mut self, frame: &[u8], pair: u16, now: u64) {
        let Some(hash) = flow_hash(frame) else { return };
        self.slots.resize(FLOW_TABLE_SLOTS, None);
        let slot = &mut self.slots[hash as usize % FLOW_TABLE_SLOTS];
        if slot.is_none_or(|flow| flow.hash == hash || now.saturating_sub(flow.last_sent) > FLOW_IDLE_SECONDS) {
            *slot = Some(Flow { hash, pair, last_sent: now });
        }
    }

    /// Returns a pair below `active_pairs`. Frames that are not IP use the first.
    pub(crate) fn select(&self, frame: &[u8], active_pairs: u16) -> u16 {
        let Some(hash) = flow_hash(frame) else { return 0 };
        match self.slots.get(hash as usize % FLOW_TABLE_SLOTS) {
            Some(Some(flow)) if flow.hash == hash && flow.pair < active_pairs => flow.pair,
            _ => (hash >> 16) as u16 % active_pairs.max(1),
        }
    }
}

/// Hashes the addresses and ports of an IP frame, with the same result for both directions.
fn flow_hash(frame: &[u8]) -> Option<u32> {
    let mut rest = frame.get(ETHERTYPE_OFFSET..frame.len().min(FLOW_PREFIX_BYTES))?;
    while let [0x81, 0x00, _, _, inner @ ..] | [0x88, 0xa8, _, _, inner @ ..] = rest {
        rest = inner;
    }
    let (addresses, protocol, payload) = match rest {
        [0x08, 0x00, ip @ ..] if ip.len() >= IPV4_HEADER_BYTES => {
            // Only the first fragment has ports, so no fragment uses them.
            let is_fragment = ip[6] & MORE_FRAGMENTS_AND_OFFSET_HIGH != 0 || ip[7] != 0;
            (&ip[IPV4_ADDRESSES], ip[IPV4_PROTOCOL], ip.get(usize::from(ip[0] & 0xf) * 4..).filter(|_| !is_fragment))
        }
        [0x86, 0xdd, ip @ ..] if ip.len() >= IPV6_HEADER_BYTES => {
            (&ip[IPV6_ADDRESSES], ip[IPV6_NEXT_HEADER], ip.get(IPV6_HEADER_BYTES..))
        }
        _ => return None,
    };
    let has_ports = matches!(i32::from(protocol), libc::IPPROTO_TCP | libc::IPPROTO_UDP | libc::IPPROTO_SCTP);
    let ports = payload.filter(|_| has_ports).and_then(|payload| payload.get(..4)).unwrap_or(&[0; 4]);
    let (source, destination) = addresses.split_at(addresses.len() / 2);
    let mut endpoints = [(source, &ports[..2]), (destination, &ports[2..])];
    endpoints.sort_unstable();
    let mut hasher = DefaultHasher::new();
    (protocol, endpoints).hash(&mut hasher);
    Some(hasher.finish() as u32)
}
