//! Devices: disks and NICs, each with an ID and a slot of the machine.
//!
//! They are stored and serialized as one list per kind (ADR 0021). A new kind needs a variant of [`Device`], a list in
//! [`VmSpec`] and in [`Devices`], and a line in each function here.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::disk::DiskFields;
use crate::{Disk, FirstBoot, Nic, VmSpec};

/// One device of a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Device {
    Disk(Disk),
    Nic(Nic),
}

impl Device {
    pub fn id(&self) -> &str {
        match self {
            Device::Disk(disk) => &disk.id,
            Device::Nic(nic) => &nic.id,
        }
    }

    pub fn slot(&self) -> Option<u8> {
        match self {
            Device::Disk(disk) => disk.slot,
            Device::Nic(nic) => nic.slot,
        }
    }
}

/// Devices, grouped by kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Devices {
    pub disks: Vec<Disk>,
    pub nics: Vec<Nic>,
}

impl Devices {
    pub fn is_empty(&self) -> bool {
        self.disks.is_empty() && self.nics.is_empty()
    }

    /// The highest feature level of the tagged fields and the later buses that these devices use; 1 if they use none.
    pub fn tagged_fields_level(&self) -> u32 {
        let disks = self.disks.iter().map(|disk| DiskFields::of(disk).feature_level().max(disk.bus.feature_level()));
        disks.chain(self.nics.iter().map(Nic::feature_level)).fold(1, u32::max)
    }

    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.disks.iter().map(|disk| disk.id.as_str()).chain(self.nics.iter().map(|nic| nic.id.as_str()))
    }
}

impl VmSpec {
    /// The IDs of the disks and NICs, which are unique within the VM.
    pub fn device_ids(&self) -> impl Iterator<Item = &str> {
        self.disks.iter().map(|disk| disk.id.as_str()).chain(self.nics.iter().map(|nic| nic.id.as_str()))
    }

    pub fn device(&self, id: &str) -> Option<Device> {
        let disk = self.disks.iter().find(|disk| disk.id == id).cloned().map(Device::Disk);
        disk.or_else(|| self.nics.iter().find(|nic| nic.id == id).cloned().map(Device::Nic))
    }

    /// The slots that the definition assigns explicitly.
    pub fn assigned_slots(&self) -> impl Iterator<Item = u8> {
        let emulated = self.disks.iter().map(|disk| disk.slot).chain(self.nics.iter().map(|nic| nic.slot));
        emulated.chain(self.pci_devices.iter().map(|device| device.slot)).flatten()
    }

    /// The devices whose IDs match the predicate.
    pub fn select_devices(&self, is_selected: impl Fn(&str) -> bool) -> Devices {
        Devices {
            disks: self.disks.iter().filter(|disk| is_selected(&disk.id)).cloned().collect(),
            nics: self.nics.iter().filter(|nic| is_selected(&nic.id)).cloned().collect(),
        }
    }

    /// Copies the slot of each device that `other` also has.
    pub fn copy_slots_from(&mut self, other: &VmSpec) {
        let disks = self.disks.iter_mut().map(|disk| (&disk.id, &mut disk.slot));
        let nics = self.nics.iter_mut().map(|nic| (&nic.id, &mut nic.slot));
        for (id, slot) in disks.chain(nics) {
            if let Some(matching_device) = other.device(id) {
                *slot = matching_device.slot();
            }
        }
    }

    pub fn has_device(&self, id: &str) -> bool {
        self.device_ids().any(|device_id| device_id == id)
    }

    /// Returns the spec with these devices added.
    pub fn with_devices(mut self, added: &Devices) -> VmSpec {
        self.disks.extend(added.disks.iter().cloned());
        self.nics.extend(added.nics.iter().cloned());
        self
    }

    /// Returns the spec without this device, which also leaves the boot order.
    pub fn without_device(mut self, id: &str) -> VmSpec {
        self.disks.retain(|disk| disk.id != id);
        self.nics.retain(|nic| nic.id != id);
        self.prune_boot_order();
        self
    }

    /// Assigns a slot to every device as the VMM does: explicit slots first, then disks from the lowest free slot and
    /// NICs from the highest. `None` if there are too few slots.
    pub fn with_slots(mut self) -> Option<VmSpec> {
        let seed_slot = self.first_boot.as_ref().map(|_| FirstBoot::SLOT);
        let mut used_slots: BTreeSet<u8> = self.assigned_slots().chain(seed_slot).collect();
        for disk in self.disks.iter_mut().filter(|disk| disk.slot.is_none()) {
            disk.slot = Some(self.machine.disk_slots().find(|slot| used_slots.insert(*slot))?);
        }
        for nic in self.nics.iter_mut().filter(|nic| nic.slot.is_none()) {
            nic.slot = Some(self.machine.nic_slots().find(|slot| used_slots.insert(*slot))?);
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(id: &str, slot: Option<u8>) -> Disk {
        Disk { slot, ..Disk::raw(id, &format!("/srv/{id}")) }
    }

    fn nic(id: &str, slot: Option<u8>) -> Nic {
        Nic { slot, ..Nic::new(id, "br0") }
    }

    fn slots(spec: &VmSpec) -> Vec<Option<u8>> {
        spec.disks.iter().map(|disk| disk.slot).chain(spec.nics.iter().map(|nic| nic.slot)).collect()
    }

    #[test]
    fn disks_take_the_first_free_slots_and_nics_the_last() {
        let spec = VmSpec {
            disks: vec![disk("a", None), disk("b", Some(1)), disk("c", None)],
            nics: vec![nic("lan", None), nic("wan", Some(22)), nic("san", None)],
            ..VmSpec::default()
        };
        let placed = spec.clone().with_slots().unwrap();
        assert_eq!(slots(&placed), [2, 1, 3, 23, 22, 21].map(Some));
        assert_eq!(placed.clone().with_slots(), Some(placed.clone()));
        let removed =
            placed.without_device("a").with_devices(&Devices { disks: vec![disk("d", None)], nics: Vec::new() });
        assert_eq!(slots(&removed.with_slots().unwrap()), [1, 3, 2, 23, 22, 21].map(Some));
    }

    #[test]
    fn the_seed_slot_is_reserved_and_slots_are_limited() {
        let many = |count: u32| (0..count).map(|n| disk(&format!("d{n}"), None)).collect();
        let first_boot = FirstBoot {
            host_name: "web".to_owned(),
            user: None,
            interfaces: Vec::new(),
            dns: Vec::new(),
            user_data: None,
        };
        let spec = |count| VmSpec { disks: many(count), first_boot: Some(first_boot.clone()), ..VmSpec::default() };
        let placed = spec(22).with_slots().unwrap();
        assert!(placed.disks.iter().all(|disk| disk.slot != Some(FirstBoot::SLOT)));
        assert_eq!(spec(23).with_slots(), None);
        assert!(VmSpec { first_boot: None, ..spec(23) }.with_slots().is_some());
    }
}
