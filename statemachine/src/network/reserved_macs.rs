//! The MAC addresses that hosts give to their own interfaces. Default addresses, pools and the check of NICs all use
//! this list.

use pnet_base::MacAddr;

use super::MacRange;
use crate::ids::VmId;
use crate::state::Nic;

const SUBSTITUTE_FIRST_OCTET: u8 = 0x0a;

/// A range that no new MAC pool may overlap.
pub(crate) struct ReservedMacs {
    pub(crate) range: MacRange,
    /// Completes "reserved for".
    pub(crate) purpose: &'static str,
    /// Whether a NIC on a network is rejected for such an address. NICs of earlier releases have addresses in the other
    /// ranges, and must keep working.
    is_exclusive: bool,
}

/// Sorted and disjoint.
pub(crate) const RESERVED_MACS: [ReservedMacs; 4] = [
    ReservedMacs { range: range_with_prefix(&[0x0e, 0x71, 0, 0]), purpose: "gateways", is_exclusive: true },
    ReservedMacs { range: range_with_prefix(&[0x0e, 0x72]), purpose: "floating addresses", is_exclusive: true },
    ReservedMacs { range: range_with_prefix(&[0x0e, 0x73]), purpose: "ARP probes", is_exclusive: false },
    ReservedMacs {
        range: range_with_prefix(&[0xfe]),
        purpose: "interfaces like the hosts' ports",
        is_exclusive: false,
    },
];

const fn range_with_prefix(prefix: &[u8]) -> MacRange {
    const fn padded(prefix: &[u8], fill: u8) -> MacAddr {
        let mut octets = [fill; 6];
        octets.split_at_mut(prefix.len()).0.copy_from_slice(prefix);
        let [a, b, c, d, e, f] = octets;
        MacAddr(a, b, c, d, e, f)
    }
    MacRange { first: padded(prefix, 0), last: padded(prefix, 0xff) }
}

/// The ranges in which a NIC on a network cannot have its address, in ascending order.
pub(super) fn exclusive_ranges() -> impl Iterator<Item = MacRange> {
    RESERVED_MACS.into_iter().filter(|reserved| reserved.is_exclusive).map(|reserved| reserved.range)
}

/// Whether a NIC on a network cannot have this address.
pub(crate) fn is_forbidden_mac(mac: MacAddr) -> bool {
    exclusive_ranges().any(|range| (range.first..=range.last).contains(&mac))
}

/// The address to store in a new NIC whose derived address is forbidden; `None` for all other NICs.
/// [`Nic::effective_mac`] cannot skip such addresses itself, because existing NICs on bridges have them.
pub(crate) fn substitute_mac(vm: VmId, nic_id: &str) -> Option<MacAddr> {
    let derived = Nic::new(nic_id, "").effective_mac(vm);
    // No reserved range starts with 0a, which is also locally administered and unicast.
    is_forbidden_mac(derived).then_some(MacAddr(
        SUBSTITUTE_FIRST_OCTET,
        derived.1,
        derived.2,
        derived.3,
        derived.4,
        derived.5,
    ))
}
