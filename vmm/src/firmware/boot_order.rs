//! The fw_cfg file `bootorder`: one Open Firmware device path per line, in the form that QEMU writes.
//!
//! With an explicit order, the firmware behaves as under libvirt, which passes `-boot strict=on`:
//!
//! - SeaBIOS stops at the line `HALT`, and does not initialize unlisted disks. It tries only the first listed disk.
//! - OVMF ignores `HALT`. It sorts its `BootOrder` variable by the file, and deletes the entries of unlisted devices.

use vmm_control::{DeviceConfig, DiskBus, VmmConfig};

use super::fw_cfg::FwCfg;
use crate::pci::profile::PciProfile;
use crate::pci::topology::CDROM_DEVICE;

pub(super) const FILE: &str = "bootorder";

#[derive(Debug, Clone, Copy)]
pub(super) enum BootDevice {
    Disk { slot: u8, bus: DiskBus },
    Cdrom { port: usize },
    Nic { slot: u8 },
}

impl BootDevice {
    pub(super) fn path(self, profile: PciProfile) -> String {
        let root_port = |slot: u8| {
            let address = profile.port_address(slot);
            match (address.device(), address.function()) {
                (device, 0) => format!("/pci@i0cf8/pci-bridge@{device:x}"),
                (device, function) => format!("/pci@i0cf8/pci-bridge@{device:x},{function:x}"),
            }
        };
        match self {
            Self::Disk { slot, bus: DiskBus::Virtio } => format!("{}/scsi@0/disk@0,0", root_port(slot)),
            Self::Disk { slot, bus: DiskBus::Sata } => format!("{}/pci8086,2922@0/drive@0/disk@0", root_port(slot)),
            Self::Disk { slot, bus: DiskBus::Scsi } => format!("{}/scsi@0/channel@0/disk@0,0", root_port(slot)),
            Self::Cdrom { port } => format!("/pci@i0cf8/pci8086,2922@{CDROM_DEVICE:x}/drive@{port}/disk@0"),
            Self::Nic { slot } => format!("{}/ethernet@0/ethernet-phy@0", root_port(slot)),
        }
    }
}

pub(super) fn encode(lines: impl Iterator<Item = String>) -> Vec<u8> {
    let mut text = lines.collect::<Vec<_>>().join("\n").into_bytes();
    text.push(0);
    text
}

/// `present` has the disks and NICs with their slots.
fn find_boot_device(id: &str, config: &VmmConfig, attached_devices: &[(u8, DeviceConfig)]) -> Option<BootDevice> {
    match attached_devices.iter().find(|(_, device)| device.id() == id) {
        Some((slot, DeviceConfig::Disk(disk))) => Some(BootDevice::Disk { slot: *slot, bus: disk.bus }),
        Some((slot, DeviceConfig::Nic(_))) => Some(BootDevice::Nic { slot: *slot }),
        None => config.cdroms.iter().position(|cdrom| cdrom.id == id).map(|port| BootDevice::Cdrom { port }),
    }
}

/// Returns `config` without the hot-unplugged devices in its boot order. If none remains, the default order applies, as
/// in the VM's definition.
pub(crate) fn prune(config: &VmmConfig, attached_devices: &[(u8, DeviceConfig)]) -> VmmConfig {
    let boot_order = config
        .boot_order
        .iter()
        .filter(|id| find_boot_device(id, config, attached_devices).is_some())
        .cloned()
        .collect();
    VmmConfig { boot_order, ..config.clone() }
}

/// Adds the file if the configuration has an explicit order.
pub(crate) fn add_explicit(fw_cfg: &mut FwCfg, config: &VmmConfig, attached_devices: &[(u8, DeviceConfig)]) {
    if config.boot_order.is_empty() {
        return;
    }
    let devices = config.boot_order.iter().filter_map(|id| find_boot_device(id, config, attached_devices));
    let paths = devices.map(|device| device.path(PciProfile::from_config(config)));
    let content = encode(paths.chain(["HALT".to_owned()]));
    fw_cfg.add_file(FILE, Box::new(move || content.clone()));
}
