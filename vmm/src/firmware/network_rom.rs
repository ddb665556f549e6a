//! The network boot ROM for e1000e NICs. Each iPXE ROM contains one driver, so the virtio ROM cannot serve them.

use std::path::PathBuf;

use vmm_control::{DeviceConfig, FirmwareConfig, NicModel};

use super::Firmware;
use super::fw_cfg::FwCfg;

/// The name in iPXE's package, which installs all ROMs in one directory.
const HOST_FILE: &str = "pxe-e1000e.rom";
/// The BIOS finds a ROM by the PCI ID in its name.
const FW_CFG_FILE: &str = "pci8086,10d3.rom";

/// The ROM next to the configured virtio ROM, if it is installed.
pub(super) fn e1000e_path(config: &FirmwareConfig) -> Option<PathBuf> {
    config.network_boot.as_ref().map(|virtio| virtio.with_file_name(HOST_FILE)).filter(|path| path.exists())
}

/// Offers the ROM to the BIOS if the guest has an e1000e NIC.
pub(crate) fn add_e1000e(fw_cfg: &mut FwCfg, firmware: &Firmware, present: &[(u8, DeviceConfig)]) {
    let is_e1000e = |device: &DeviceConfig| matches!(device, DeviceConfig::Nic(nic) if nic.model == NicModel::E1000e);
    if let Some(image) = firmware.e1000e_rom.clone()
        && present.iter().any(|(_, device)| is_e1000e(device))
    {
        fw_cfg.add_file(FW_CFG_FILE, Box::new(move || image.to_vec()));
    }
}
