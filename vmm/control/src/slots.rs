//! PCI slots for disks and NICs.
//!
//! A slot is a guest-visible PCI address. Disks without an explicit slot get the first free slots, NICs the last. A
//! definition that never changes therefore needs no slots; with hot plug, it stores the slots that the VMM returned.

use std::collections::BTreeMap;

use crate::config::{ConfigError, MAX_DISKS_AND_NICS, invalid};
use crate::device::DeviceConfig;

/// Slot 0 is reserved for the console.
pub const FIRST_SLOT: u8 = 1;
/// The last slot of version 1 machine types.
pub const LAST_SLOT: u8 = MAX_DISKS_AND_NICS as u8;

/// Checks that explicit slots are in range and unique.
pub(crate) fn check(devices: impl Iterator<Item = DeviceConfig>, last_slot: u8) -> Result<(), ConfigError> {
    let (mut used_slots, mut counts) = (BTreeMap::new(), BTreeMap::new());
    for device in devices {
        let index: &mut usize = counts.entry(device.kind()).or_default();
        let field = format!("{}[{index}].slot", device.kind().config_key());
        *index += 1;
        let Some(slot) = device.slot() else {
            continue;
        };
        if !(FIRST_SLOT..=last_slot).contains(&slot) {
            return Err(invalid(field, format!("must be {FIRST_SLOT} to {last_slot}")));
        }
        if let Some(other_field) = used_slots.get(&slot) {
            return Err(invalid(field, format!("slot {slot} is already used by {other_field}")));
        }
        used_slots.insert(slot, field);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NicConfig;
    use crate::disk::DiskConfig;

    fn check(disks: &[DiskConfig], nics: &[NicConfig]) -> Result<(), ConfigError> {
        let nics = nics.iter().cloned().map(DeviceConfig::Nic);
        super::check(disks.iter().cloned().map(DeviceConfig::Disk).chain(nics), LAST_SLOT)
    }

    fn disk(slot: Option<u8>) -> DiskConfig {
        DiskConfig { slot, ..DiskConfig::default() }
    }

    fn nic(slot: Option<u8>) -> NicConfig {
        NicConfig {
            link_down: false,
            id: "lan".into(),
            mac: pnet_base::MacAddr::new(2, 0, 0, 0, 0, 1),
            mtu: 1500,
            slot,
            model: Default::default(),
        }
    }

    #[test]
    fn slots_are_in_range_and_used_once() {
        check(&[disk(Some(FIRST_SLOT)), disk(None), disk(Some(5))], &[nic(Some(LAST_SLOT)), nic(None)]).unwrap();
        for (disks, nics) in [
            (vec![disk(Some(0))], vec![]),
            (vec![disk(Some(LAST_SLOT + 1))], vec![]),
            (vec![disk(Some(255))], vec![]),
            (vec![disk(Some(3)), disk(Some(3))], vec![]),
            (vec![disk(Some(3))], vec![nic(Some(3))]),
        ] {
            assert!(matches!(check(&disks, &nics), Err(ConfigError::Invalid { .. })));
        }
    }

    #[test]
    fn unset_slots_are_not_serialized() {
        assert!(!serde_json::to_string(&(disk(None), nic(None))).unwrap().contains("slot"));
    }
}
