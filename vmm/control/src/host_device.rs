//! PCI and USB devices of the host that are passed to the guest.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, MAX_NAME_BYTES, MAX_PCI_DEVICES, VmmConfig, check_path, check_text, invalid};
use crate::slots::FIRST_SLOT;

/// A PCI function that is bound to `vfio-pci`, or a mediated device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PciDeviceConfig {
    /// Name in logs, metrics and errors.
    pub id: String,
    /// One of the slots that disks and NICs also use.
    pub slot: u8,
    /// Such as `/sys/bus/pci/devices/0000:03:10.2` or `/sys/bus/mdev/devices/UUID`.
    pub sysfs_path: PathBuf,
}

impl VmmConfig {
    pub(crate) fn check_pci_devices(&self) -> Result<(), ConfigError> {
        if self.pci_devices.is_empty() {
            return Ok(());
        }
        if !self.machine.is_version_3() {
            return Err(invalid("pci_devices", "requires machine type q-bios-3 or q-uefi-3"));
        }
        let slots = self.machine.slot_count();
        let limit = MAX_PCI_DEVICES.min(usize::from(slots).saturating_sub(self.devices().count()));
        if self.pci_devices.len() > limit {
            return Err(invalid("pci_devices", format!("at most {limit} fit beside the disks and NICs")));
        }
        for (index, PciDeviceConfig { id, slot, sysfs_path }) in self.pci_devices.iter().enumerate() {
            let (field, earlier_devices) =
                (|name: &str| format!("pci_devices[{index}].{name}"), &self.pci_devices[..index]);
            check_text(&field("id"), id, MAX_NAME_BYTES)?;
            if id.is_empty() || earlier_devices.iter().any(|it| it.id == *id) || self.devices().any(|it| it.id() == id)
            {
                return Err(invalid(field("id"), "empty or duplicate"));
            }
            if !(FIRST_SLOT..=slots).contains(slot) {
                return Err(invalid(field("slot"), format!("must be {FIRST_SLOT} to {slots}")));
            }
            if earlier_devices.iter().any(|it| it.slot == *slot) || self.devices().any(|it| it.slot() == Some(*slot)) {
                return Err(invalid(field("slot"), format!("slot {slot} is already used by another device")));
            }
            check_path(&field("sysfs_path"), sysfs_path)?;
            if earlier_devices.iter().any(|it| it.sysfs_path.file_name() == sysfs_path.file_name()) {
                return Err(invalid(field("sysfs_path"), "the device is listed twice"));
            }
        }
        Ok(())
    }
}

/// A USB device that is connected to the guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsbDeviceStatus {
    pub port: u8,
    /// The name from `attach_usb`.
    pub name: String,
}
