//! OVF envelopes (DMTF DSP0243), as VMware, VirtualBox and oVirt export them, alone or in an OVA.

use std::collections::BTreeMap;

use roxmltree::Node;
use statemachine::state::{DiskBus, OsKind};

use super::{Source, SourceDisk, SourceNic, SourceVm, quoted};

mod resource {
    //! `rasd:ResourceType` (CIM_ResourceAllocationSettingData).
    pub const PROCESSOR: &str = "3";
    pub const MEMORY: &str = "4";
    pub const ETHERNET: &str = "10";
    pub const FLOPPY: &str = "14";
    pub const CD: &str = "15";
    pub const DVD: &str = "16";
    pub const DISK: &str = "17";
    /// Controllers, and devices that every VM has.
    pub const IGNORED: &[&str] = &["5", "6", "20", "21", "24"];
}

/// The text of a child, whatever its namespace.
fn text<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.children().find(|child| child.tag_name().name() == name)?.text().map(str::trim)
}

fn attribute<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.attributes().find(|attribute| attribute.name() == name).map(|attribute| attribute.value())
}

pub fn read(envelope: Node<'_, '_>, path: &str) -> Result<SourceVm, String> {
    let all = |name: &'static str| envelope.descendants().filter(move |node| node.tag_name().name() == name);
    let files: BTreeMap<&str, &str> =
        all("File").filter_map(|file| Some((attribute(file, "id")?, attribute(file, "href")?))).collect();
    // Each disk's file and, for oVirt, its bus.
    let disks: BTreeMap<&str, (&str, Option<&str>)> = all("Disk")
        .filter_map(|disk| {
            let file = attribute(disk, "fileRef")?;
            // oVirt puts the file name directly in `fileRef`.
            let file = files.get(file).copied().unwrap_or(file);
            Some((attribute(disk, "diskId")?, (file, attribute(disk, "disk-interface"))))
        })
        .collect();
    let controllers: BTreeMap<&str, &str> =
        all("Item").filter_map(|item| Some((text(item, "InstanceID")?, text(item, "ResourceSubType")?))).collect();
    let system = all("VirtualSystem").chain(all("Content")).next().ok_or("it has no <VirtualSystem>")?;
    let name = text(system, "Name").or_else(|| attribute(system, "id")).ok_or("the virtual system has no name")?;
    let mut found = SourceVm { name: name.to_owned(), ..SourceVm::default() };
    let is_efi = |node: Node<'_, '_>| {
        attribute(node, "key") == Some("firmware")
            && attribute(node, "value").is_some_and(|value| value.eq_ignore_ascii_case("efi"))
    };
    // oVirt's BIOS types, each one less than in its API: i440fx, then Q35 with BIOS, UEFI and Secure Boot.
    let chipset = all("BiosType").find_map(|kind| kind.text()).map(str::trim);
    (found.virtio_transitional, found.secure_boot) = (chipset == Some("0"), chipset == Some("3"));
    found.by_uefi = all("Config").any(is_efi) || matches!(chipset, Some("2" | "3"));
    if all("OperatingSystemSection").any(is_windows) {
        // All of these products default to local time for Windows.
        (found.os, found.in_local_time) = (OsKind::Windows, true);
    }
    let directory = path.rsplit_once('/').map_or(".", |(directory, _)| directory);
    for item in all("Item").chain(all("StorageItem")).chain(all("EthernetPortItem")) {
        let what = text(item, "ElementName").or_else(|| text(item, "Caption")).unwrap_or("a device");
        let amount = || text(item, "VirtualQuantity").and_then(|text| text.parse::<u64>().ok());
        match text(item, "ResourceType").unwrap_or_default() {
            resource::PROCESSOR => {
                let sockets = text(item, "num_of_sockets").zip(text(item, "cpu_per_socket"));
                let product =
                    |(sockets, cores): (&str, &str)| Some(sockets.parse::<u64>().ok()? * cores.parse::<u64>().ok()?);
                found.vcpus = amount()
                    .or_else(|| sockets.and_then(product))
                    .and_then(|count| count.try_into().ok())
                    .unwrap_or_default();
            }
            resource::MEMORY => {
                let unit = mebibytes(text(item, "AllocationUnits").unwrap_or("MegaBytes"));
                found.memory_mib =
                    amount().zip(unit).and_then(|(amount, unit)| amount.checked_mul(unit)).unwrap_or_default();
            }
            resource::DISK => {
                let place = text(item, "HostResource").unwrap_or_default();
                let id = place.rsplit('/').next().unwrap_or_default();
                let disk = disks.get(id).or_else(|| disks.values().find(|(file, _)| *file == place));
                let (file, interface) = disk.ok_or_else(|| format!("disk {what:?} has no file"))?;
                let controller = || text(item, "Parent").and_then(|parent| controllers.get(parent).copied());
                let source = Source::Elsewhere(quoted(&format!("{directory}/{file}")));
                let name = format!("disk{}", found.disks.len() + 1);
                let bus = interface.or_else(controller).and_then(bus);
                found.files.push((*file).to_owned());
                found.disks.push(SourceDisk { name, source, bus, ..SourceDisk::default() });
            }
            resource::ETHERNET => {
                let mac = text(item, "Address").or_else(|| text(item, "MACAddress")).and_then(|mac| mac.parse().ok());
                let network = text(item, "Connection").filter(|name| !name.is_empty()).unwrap_or("br0").to_owned();
                found.nics.push(SourceNic { mac, network, ..SourceNic::default() });
            }
            resource::CD | resource::DVD => found.cdroms += 1,
            resource::FLOPPY => found.not_taken.push(format!("{what}: floppy drives are not supported")),
            kind if resource::IGNORED.contains(&kind) => {}
            _ => found.not_taken.push(what.to_owned()),
        }
    }
    match (found.vcpus, found.memory_mib) {
        (0, _) => Err("it does not specify the number of vCPUs".to_owned()),
        (_, 0) => Err("it does not specify the memory size".to_owned()),
        _ => Ok(found),
    }
}

/// oVirt writes `VirtIO_SCSI`, and VirtualBox `VirtioSCSI`.
fn bus(interface: &str) -> Option<DiskBus> {
    let plain: String = interface.to_lowercase().chars().filter(char::is_ascii_alphanumeric).collect();
    match plain.as_str() {
        "virtioscsi" => Some(DiskBus::Scsi),
        "virtio" => Some(DiskBus::Virtio),
        _ => None,
    }
}

/// VMware has `vmw:osType="windows9_64Guest"`, VirtualBox `<vbox:OSType>Windows10_64`, oVirt `<Description>windows_2022`.
fn is_windows(section: Node<'_, '_>) -> bool {
    let labels = [attribute(section, "osType"), text(section, "OSType"), text(section, "Description")];
    labels.into_iter().flatten().any(|labels| labels.to_lowercase().contains("windows"))
}

/// `byte * 2^20`, `MegaBytes`, `GigaBytes`.
fn mebibytes(unit: &str) -> Option<u64> {
    let plain: String = unit.to_lowercase().split_whitespace().collect();
    match plain.as_str() {
        "megabytes" | "mb" | "mib" => Some(1),
        "gigabytes" | "gb" | "gib" => Some(1 << 10),
        _ => plain
            .strip_prefix("byte*2^")?
            .parse::<u32>()
            .ok()?
            .checked_sub(20)
            .and_then(|power| 1u64.checked_shl(power)),
    }
}
