//! PCI and USB devices of the host that are passed to the guest.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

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

/// A USB device that is connected to the guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsbDeviceStatus {
    pub port: u8,
    /// The name from `attach_usb`.
    pub name: String,
}
