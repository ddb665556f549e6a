//! The kernel's interfaces for devices. Everything here blocks.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use pnet_base::MacAddr;

use crate::network::vf;
use crate::reconcile::host_inventory;

/// Files are read directly below [`root`](Self::root). The other methods are what a test cannot replace with files.
pub(super) trait System {
    /// The directory that contains `sys`, `proc` and `dev`.
    fn root(&self) -> &Path;
    fn write(&self, attribute: &Path, value: &str) -> Result<(), String>;
    /// Whether a block device or a VFIO group has an exclusive user. The probe is one itself, for a moment.
    fn is_busy(&self, node: &Path) -> bool;
    fn interfaces_with_addresses(&self) -> BTreeSet<String>;
    fn configure_vf(&self, interface: &str, vf: u16, mac: MacAddr, vlan: Option<u16>) -> Result<(), String>;
    fn load_vfio_pci(&self);

    fn path(&self, relative: &str) -> PathBuf {
        self.root().join(relative)
    }

    fn pci_path(&self, address: &str) -> PathBuf {
        self.path("sys/bus/pci/devices").join(address)
    }

    fn usb_path(&self, port: &str) -> PathBuf {
        self.path("sys/bus/usb/devices").join(port)
    }

    fn mdev_path(&self, uuid: &str) -> PathBuf {
        self.path("sys/bus/mdev/devices").join(uuid)
    }

    fn mdev_types_path(&self, parent: &str) -> PathBuf {
        self.path("sys/class/mdev_bus").join(parent).join("mdev_supported_types")
    }
}

pub(super) struct LinuxSystem {
    root: PathBuf,
}

impl LinuxSystem {
    pub(super) fn new() -> LinuxSystem {
        // Tests must not depend on the devices of their machine, or rebind them.
        let test_root = std::env::var_os("QUORATE_TEST_DEVICE_ROOT").filter(|_| cfg!(debug_assertions));
        LinuxSystem { root: test_root.map_or_else(|| "/".into(), PathBuf::from) }
    }
}

impl System for LinuxSystem {
    fn root(&self) -> &Path {
        &self.root
    }

    fn write(&self, attribute: &Path, value: &str) -> Result<(), String> {
        let file = OpenOptions::new().write(true).truncate(true).open(attribute);
        let written = file.and_then(|mut file| file.write_all(format!("{value}\n").as_bytes()));
        written.map_err(|error| format!("cannot write {value:?} to {}: {error}", attribute.display()))
    }

    fn is_busy(&self, node: &Path) -> bool {
        let opened = OpenOptions::new().read(true).custom_flags(libc::O_EXCL | libc::O_NONBLOCK).open(node);
        opened.is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy)
    }

    fn interfaces_with_addresses(&self) -> BTreeSet<String> {
        let labels = host_inventory::addresses().into_iter().filter(|(_, addresses)| !addresses.is_empty());
        // An address can have a label such as `eth0:1`.
        labels.filter_map(|(label, _)| label.split(':').next().map(str::to_owned)).collect()
    }

    fn configure_vf(&self, interface: &str, vf: u16, mac: MacAddr, vlan: Option<u16>) -> Result<(), String> {
        vf::configure(interface, vf, mac, vlan).map_err(|error| error.to_string())
    }

    fn load_vfio_pci(&self) {
        // The caller checks for the driver.
        let _ = Command::new("modprobe").env("PATH", common::program::SYSTEM_PATH).arg("vfio-pci").output();
    }
}

/// The trimmed content of a file; empty if it is missing.
pub(super) fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).trim().to_owned()
}

pub(super) fn read_hex(path: &Path) -> Option<u32> {
    u32::from_str_radix(read(path).trim_start_matches("0x"), 16).ok()
}

pub(super) fn read_count(path: &Path) -> u16 {
    read(path).parse::<u64>().map_or(0, |count| u16::try_from(count).unwrap_or(u16::MAX))
}

/// The sorted names in a directory; none if it is missing.
pub(super) fn list_directory(directory: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// The last component of a symlink's target.
pub(super) fn link_name(link: &Path) -> Option<String> {
    Some(fs::read_link(link).ok()?.file_name()?.to_str()?.to_owned())
}

/// Also true for vendors' variants, such as `mlx5_vfio_pci`.
pub(super) fn has_vfio_driver(device: &Path) -> bool {
    link_name(&device.join("driver")).is_some_and(|driver| driver.contains("vfio"))
}
