//! Devices of the host that a guest controls directly.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::VmSpec;

/// A VM's request for one host device. It names a device mapping instead of an address, so that the VM can start on
/// every host that has such a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostDeviceRequest {
    /// Unique among all devices of the VM.
    pub id: String,
    /// The name of the device mapping.
    pub mapping: String,
    /// The slot of a PCI device, or the port of a USB device, from 1. `None`: its former one, or a free one.
    #[serde(default)]
    pub slot: Option<u8>,
}

impl VmSpec {
    pub const MAX_PCI_DEVICES: usize = 16;
    /// The number of USB ports for host devices. Part of the version 3 machine types.
    pub const USB_PORTS: u8 = 4;

    /// The PCI and USB devices. [`VmSpec::device_ids`] omits them, because they are not hot-plugged as disks are.
    pub fn host_devices(&self) -> impl Iterator<Item = &HostDeviceRequest> {
        self.pci_devices.iter().chain(&self.usb_devices)
    }
}
