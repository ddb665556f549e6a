//! The receive filters: exact addresses, the multicast hash table and the VLAN table.

use super::registers::*;

const RCTL_MULTICAST_OFFSET_SHIFT: u32 = 12;
const TABLE_BIT_MASK: u16 = 0xfff;
const MAC_ADDRESS_MASK: u64 = 0xffff_ffff_ffff;

const RECEIVE_ADDRESS_COUNT: u32 = 16;
/// The offset of the EtherType, or of the VLAN tag that precedes it.
pub(crate) const TYPE_OFFSET: usize = 12;
pub(crate) const TAG_BYTES: usize = 4;

/// The tag control information of a VLAN frame.
pub(crate) fn vlan_tag(registers: &Registers, frame: &[u8]) -> Option<u16> {
    let [a, b, c, d] = *frame.get(TYPE_OFFSET..)?.first_chunk::<TAG_BYTES>()?;
    (u16::from_be_bytes([a, b]) == registers.get(VET) as u16).then_some(u16::from_be_bytes([c, d]))
}

/// Whether the driver wants this frame.
pub(crate) fn accepts(registers: &Registers, frame: &[u8]) -> bool {
    let Some(&[a, b, c, d, e, f]) = frame.first_chunk::<6>() else {
        return false;
    };
    let control = registers.get(RCTL);
    let is_in_table =
        |table: u32, bit: u16| registers.has(table + u32::from(bit & TABLE_BIT_MASK) / 32 * 4, 1 << (bit % 32));
    if control & RCTL_VFE != 0 && vlan_tag(registers, frame).is_some_and(|tag| !is_in_table(VFTA, tag)) {
        return false;
    }
    let destination = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
    let is_exact_match = |index: u32| {
        registers.has(RAH + 8 * index, RAH_AV) && registers.get_u64(RAL + 8 * index) & MAC_ADDRESS_MASK == destination
    };
    let passes_inexact = if a & 1 == 0 {
        control & RCTL_UPE != 0
    } else {
        // RCTL.MO selects the 12 address bits that index the table.
        let hash = u16::from_le_bytes([e, f]) >> [4, 3, 2, 0][(control >> RCTL_MULTICAST_OFFSET_SHIFT & 3) as usize];
        let is_wanted_broadcast = control & RCTL_BAM != 0 && frame.starts_with(&[0xff; 6]);
        is_wanted_broadcast || control & RCTL_MPE != 0 || is_in_table(MTA, hash)
    };
    passes_inexact || (0..RECEIVE_ADDRESS_COUNT).any(is_exact_match)
}
