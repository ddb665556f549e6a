//! Lists the host's PCI functions, types of mediated devices and USB devices from sysfs.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use statemachine::state::{
    HardwareId, HostDevices, HostPciDevice, HostUsbDevice, MdevType, PhysicalFunction, VirtualFunction,
};

use super::host_use::DevicesInUse;
use super::system::{System, link_name, list_directory, read, read_count, read_hex};
use crate::text::one_line;

const PCI_ID_FILES: [&str; 2] = ["usr/share/misc/pci.ids", "usr/share/hwdata/pci.ids"];
const USB_HUB_CLASS: u32 = 9;

/// `claimed` has the mediated devices that were created for guests. `previous` saves looking up names again.
pub(super) fn scan(
    system: &dyn System,
    host_use: &DevicesInUse,
    claimed: &BTreeSet<String>,
    previous: &[HostPciDevice],
) -> HostDevices {
    HostDevices {
        pci: pci_devices(system, host_use, previous),
        mdev_types: mdev_types(system, claimed),
        usb: usb_devices(system, host_use),
    }
}

/// Cuts the lists to what the log accepts, and returns the number of omitted entries.
pub(super) fn truncate(devices: &mut HostDevices) -> usize {
    let count = |devices: &HostDevices| devices.pci.len() + devices.mdev_types.len() + devices.usb.len();
    let original_count = count(devices);
    // The rest of an IOMMU group must not be offered without the omitted members.
    let partial_groups: BTreeSet<u32> =
        devices.pci.iter().skip(HostDevices::MAX_PCI).filter_map(|it| it.iommu_group).collect();
    devices.pci.truncate(HostDevices::MAX_PCI);
    devices.pci.retain(|it| it.iommu_group.is_none_or(|group| !partial_groups.contains(&group)));
    devices.mdev_types.truncate(HostDevices::MAX_MDEV_TYPES);
    devices.usb.truncate(HostDevices::MAX_USB);
    original_count - count(devices)
}

pub(super) fn pci_id(device: &Path) -> Option<HardwareId> {
    hardware_id(device, "vendor", "device")
}

pub(super) fn usb_id(device: &Path) -> Option<HardwareId> {
    hardware_id(device, "idVendor", "idProduct")
}

fn hardware_id(device: &Path, vendor: &str, product: &str) -> Option<HardwareId> {
    let id = |name: &str| u16::try_from(read_hex(&device.join(name))?).ok();
    Some(HardwareId { vendor: id(vendor)?, product: id(product)? })
}

/// The index and the address of each enabled VF.
pub(super) fn vfs_of(pf: &Path) -> impl Iterator<Item = (u16, String)> {
    let indexes = 0..read_count(&pf.join("sriov_numvfs"));
    indexes.filter_map(|index| Some((index, link_name(&pf.join(format!("virtfn{index}")))?)))
}

fn truncate_text(text: String) -> String {
    one_line(text.trim(), HostDevices::MAX_TEXT)
}

fn pci_devices(system: &dyn System, host_use: &DevicesInUse, previous: &[HostPciDevice]) -> Vec<HostPciDevice> {
    let addresses = list_directory(&system.pci_path(""));
    let mut vfs = BTreeMap::new();
    for pf in &addresses {
        vfs.extend(vfs_of(&system.pci_path(pf)).map(|(index, vf)| (vf, VirtualFunction { pf: pf.clone(), index })));
    }
    let key = |id: HardwareId| (id.vendor, id.product);
    let mut names: BTreeMap<_, _> = previous.iter().map(|it| (key(it.hardware_id), it.description.clone())).collect();
    let database = LazyCell::new(|| PCI_ID_FILES.map(|file| read(&system.path(file))).join("\n"));
    let describe = |address: String| {
        let device = system.pci_path(&address);
        let hardware_id = pci_id(&device)?;
        let name = || truncate_text(pci_name(&database, hardware_id).unwrap_or_default());
        let total_vfs = read_count(&device.join("sriov_totalvfs"));
        Some(HostPciDevice {
            hardware_id,
            class: read_hex(&device.join("class"))?,
            description: names.entry(key(hardware_id)).or_insert_with(name).clone(),
            iommu_group: iommu_group(&device),
            vf: vfs.remove(&address),
            pf: (total_vfs > 0).then(|| PhysicalFunction {
                interface: only_interface(&device),
                total_vfs,
                enabled_vfs: read_count(&device.join("sriov_numvfs")),
            }),
            host_use_reason: host_use.reason(&device).map(truncate_text),
            lacks_reset: !device.join("reset").exists(),
            address,
        })
    };
    addresses.into_iter().filter_map(describe).collect()
}

/// With several ports or representors, the settings of one interface would not restrict a VF on the others.
fn only_interface(pf: &Path) -> Option<String> {
    let mut interfaces = list_directory(&pf.join("net"));
    interfaces.pop_first().filter(|_| interfaces.is_empty())
}

/// VFIO's no-IOMMU mode creates groups that isolate nothing.
fn iommu_group(device: &Path) -> Option<u32> {
    let group = device.join("iommu_group");
    link_name(&group)?.parse().ok().filter(|_| read(&group.join("name")) != "vfio-noiommu")
}

/// `pci.ids` has a line for each vendor, followed by an indented line for each of its devices.
fn pci_name(database: &str, id: HardwareId) -> Option<String> {
    let (vendor, device) = (format!("{:04x}  ", id.vendor), format!("\t{:04x}  ", id.product));
    let mut lines = database.lines().filter(|line| !line.starts_with('#'));
    let vendor = lines.find_map(|line| line.strip_prefix(&vendor))?;
    let device = lines.take_while(|line| line.starts_with('\t')).find_map(|line| line.strip_prefix(&device));
    Some(format!("{vendor} {}", device.unwrap_or_default()))
}

fn mdev_types(system: &dyn System, claimed: &BTreeSet<String>) -> Vec<MdevType> {
    let mut types = Vec::new();
    for parent in list_directory(&system.path("sys/class/mdev_bus")) {
        for name in list_directory(&system.mdev_types_path(&parent)) {
            let directory = system.mdev_types_path(&parent).join(&name);
            let claimed_count = u16::try_from(list_directory(&directory.join("devices")).intersection(claimed).count());
            let capacity =
                read_count(&directory.join("available_instances")).saturating_add(claimed_count.unwrap_or(u16::MAX));
            let description = truncate_text(read(&directory.join("name")));
            types.push(MdevType { parent: parent.clone(), name, description, capacity });
        }
    }
    types
}

fn usb_devices(system: &dyn System, host_use: &DevicesInUse) -> Vec<HostUsbDevice> {
    let describe = |port: String| {
        let device = system.usb_path(&port).canonicalize().ok()?;
        // Interfaces are listed too, and have no IDs.
        let hardware_id = usb_id(&device).filter(|_| read_hex(&device.join("bDeviceClass")) != Some(USB_HUB_CLASS))?;
        let mut parents = device.ancestors().filter_map(|parent| parent.file_name()?.to_str());
        Some(HostUsbDevice {
            port,
            hardware_id,
            description: truncate_text(["manufacturer", "product"].map(|name| read(&device.join(name))).join(" ")),
            controller: parents.find(|name| system.pci_path(name).exists()).map(str::to_owned),
            host_use_reason: host_use.reason(&device).map(truncate_text),
        })
    };
    list_directory(&system.usb_path("")).into_iter().filter_map(describe).collect()
}
