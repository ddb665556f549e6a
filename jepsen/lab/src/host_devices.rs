//! The IOMMU and the devices for passthrough that hosts of the system `small-with-devices` have.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::image::run;
use crate::paths::LabDir;
use crate::state::{HostId, System};

/// The addresses follow from the order of the root ports, which give each device its own IOMMU group.
pub(crate) const NVME: &str = "0000:01:00.0";
pub(crate) const IGB: &str = "0000:02:00.0";
pub(crate) const EDU: &str = "0000:03:00.0";
pub(crate) const AHCI: &str = "0000:04:00.0";
/// The vendor and product of QEMU's `usb-storage`.
pub(crate) const USB_STICK: &str = "46f4:0001";
/// `jepsen/lab/host/edu-dma` needs `/dev/mem` for a BAR that VFIO has claimed.
pub(crate) const KERNEL_PARAMETERS: &str = "intel_iommu=on iommu=pt iomem=relaxed";
pub(crate) const MODULES: &[&str] =
    &["vfio_iommu_type1", "vfio_pci", "mdev", "nvme", "igb", "xhci_pci", "usb_storage", "sd_mod"];

const DISKS: [&str; 3] = ["nvme", "ahci", "usb"];
const DISK_BYTES: u64 = 16 << 20;

pub(crate) fn disk_path(dir: &LabDir, host: HostId, name: &str) -> PathBuf {
    dir.disks().join(format!("{host}-{name}.img"))
}

/// The content of `note.txt` on a disk.
pub(crate) fn marker_text(host: HostId, disk: &str) -> String {
    format!("the {disk} disk of {host}")
}

pub(crate) fn create_disks(dir: &LabDir, host: HostId) -> Result<()> {
    for name in DISKS {
        let path = disk_path(dir, host, name);
        let text = path.with_extension("txt");
        let created = File::create(&path).and_then(|file| file.set_len(DISK_BYTES));
        created
            .and(std::fs::write(&text, marker_text(host, name)))
            .with_context(|| format!("create {}", path.display()))?;
        run(Command::new("mformat").arg("-i").arg(&path).arg("::"))?;
        run(Command::new("mcopy").arg("-i").arg(&path).arg(&text).arg("::note.txt"))?;
    }
    Ok(())
}

/// The tap and the MAC address of the igb NIC.
pub(crate) fn igb_port(host: HostId) -> (String, String) {
    System::SmallWithDevices.taps_and_macs(host).swap_remove(1)
}

/// QEMU options and their values. They must precede all other PCI devices.
///
/// A device with a large BAR would move the VFs' BARs above 4 GiB, where QEMU 10.0 does not decode them.
pub(crate) fn qemu_options(dir: &LabDir, host: HostId) -> Vec<(&'static str, String)> {
    let mut options = vec![("device", "intel-iommu,intremap=on,caching-mode=on".to_owned())];
    for name in DISKS {
        options.push(("drive", format!("if=none,id={name},format=raw,file={}", disk_path(dir, host, name).display())));
    }
    let (tap, mac) = igb_port(host);
    let igb = format!("igb,netdev={tap},mac={mac}");
    for (port, device) in (1..).zip(["nvme,drive=nvme,serial=lab", &igb, "edu", "ich9-ahci,id=sata", "qemu-xhci"]) {
        options.push(("device", format!("pcie-root-port,id=port{port},chassis={port}")));
        options.push(("device", format!("{device},bus=port{port}")));
    }
    options.extend(["ide-hd,drive=ahci,bus=sata.0", "usb-storage,drive=usb"].map(|disk| ("device", disk.to_owned())));
    options
}
