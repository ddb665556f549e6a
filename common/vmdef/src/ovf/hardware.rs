//! Reads the items of a `VirtualHardwareSection` (CIM_ResourceAllocationSettingData).

use guest::Topology;

use super::disks::{Catalog, parse_size_unit};
use super::ovirt;
use crate::error::{Error, Result};
use crate::model::{BootIndex, Image, Location, Restriction, SourceBus, SourceCdrom, SourceDisk, SourceNic, SourceVm};
use crate::tree::Node;
use crate::values;

/// Values of `ResourceType`.
mod resource {
    pub(crate) const CPU: u32 = 3;
    pub(crate) const MEMORY: u32 = 4;
    pub(crate) const IDE_CONTROLLER: u32 = 5;
    pub(crate) const SCSI_CONTROLLER: u32 = 6;
    pub(crate) const ETHERNET: u32 = 10;
    pub(crate) const CD: u32 = 15;
    pub(crate) const DVD: u32 = 16;
    pub(crate) const DISK: u32 = 17;
    pub(crate) const LOGICAL_DISK: u32 = 31;
}

/// The devices that the `Item` elements describe, and the boot order.
pub(super) fn read(
    system: &Node,
    section: &Node,
    catalog: &Catalog<'_>,
    is_ovirt: bool,
    vm: &mut SourceVm,
) -> Result<()> {
    // The items with other bounds give the range in which a user may change a value.
    for item in section.peek_all("Item").filter(|item| matches!(item.peek("@bound"), Some("min" | "max"))) {
        item.ignore("the VM gets the normal value");
    }
    let items: Vec<&Node> = section.peek_all("Item").collect();
    let items_of_kind = |kinds: &[u32]| -> Vec<&Node> {
        let has_kind = |item: &&Node| {
            item.take("ResourceType", |it| values::number::<u32>(it).filter(|it| kinds.contains(it))).is_some()
        };
        items.iter().copied().filter(has_kind).collect()
    };
    let single_item = |kind: u32, what: &str| match items_of_kind(&[kind])[..] {
        [item] => Ok(item),
        [] => Err(Error::missing(format!("{what} (an <Item> with the ResourceType {kind})"))),
        _ => Err(Error::Unsupported(format!("it specifies {what} more than once; remove all items but one"))),
    };
    read_cpu(single_item(resource::CPU, "the number of vCPUs")?, section, vm)?;
    vm.memory_mib = read_memory_mib(single_item(resource::MEMORY, "the memory size")?)?;
    let boot_sections = system.children("BootOrderSection");
    let boot = |item: &Node, class: &str| boot_index(item, class, &boot_sections);
    let disks = items_of_kind(&[resource::DISK, resource::LOGICAL_DISK]);
    if is_ovirt {
        ovirt::read_disks(&disks, catalog, vm)?;
    } else {
        for (number, (item, bus)) in (1..).zip(in_firmware_order(disks, &items)) {
            let id = format!("disk{number}");
            item.set_label(format!("disk {id}"));
            let image = read_image(item, catalog)?;
            if let Some(base) =
                item.peek("HostResource").map(|it| catalog.base_image_location(it)).transpose()?.flatten()
            {
                vm.add_notice(format!(
                    "the base image {base} of disk {id}: {} holds only the changes to it, so its copy is incomplete; \
                     export the VM again without delta disks",
                    image.location
                ));
            }
            vm.disks.push(SourceDisk { id, image, bus, boot_index: boot(item, "disk"), ..SourceDisk::default() });
        }
    }
    for item in items_of_kind(&[resource::CD, resource::DVD]) {
        let resource = item.take_text("HostResource");
        let file = resource.map(|resource| catalog.find_file(resource)).transpose()?.flatten();
        let medium = file.map(|file| file.to_string()).or(resource.or(item.peek("SpecParams/path")).map(str::to_owned));
        vm.cdroms.push(SourceCdrom { medium, boot_index: boot(item, "cdrom") });
        item.ignore("the other settings belong to the medium, which is reported");
    }
    for (number, item) in items_of_kind(&[resource::ETHERNET]).into_iter().enumerate() {
        let mut nic = SourceNic { boot_index: boot(item, "net"), ..read_nic(item, format!("net{number}"), is_ovirt)? };
        if is_ovirt {
            ovirt::read_nic(item, &mut nic, vm);
        }
        vm.nics.push(nic);
    }
    for item in items.iter().filter(|item| !item.is_entered()) {
        if crate::host_devices::parse_ovf_item(item, vm) {
            continue;
        }
        if item.peek("ResourceSubType") == Some("vmware.vtpm") || item.peek("Type") == Some("tpm") {
            item.ignore("the conversion reports that the TPM is new");
            vm.tpm = true;
        } else if item.peek("Type") == Some("watchdog")
            && let Some(action) = item.take("SpecParams/action", values::watchdog_action)
        {
            item.ignore("every VM has a watchdog");
            vm.on_watchdog = action;
        } else if item.peek("HostResource").is_some()
            || item.peek("ResourceSubType").is_some_and(|it| it.contains("nvdimm"))
        {
            // An NVDIMM has the resource type of a storage controller, which would need no notice.
            vm.add_notice(format!("its device {:?}: {}", title(item).unwrap_or("without a name"), item.take_summary()));
        }
        item.set_label(format!("its device {:?}", title(item).unwrap_or("without a name")));
    }
    Ok(())
}

fn title(item: &Node) -> Option<&str> {
    ["ElementName", "Caption", "Device", "ResourceSubType", "Description"].into_iter().find_map(|path| item.peek(path))
}

fn read_cpu(item: &Node, section: &Node, vm: &mut SourceVm) -> Result<()> {
    item.set_label("CPU");
    let count = item.take_strict("VirtualQuantity", "a number of vCPUs", values::positive)?;
    let threads =
        item.take_positive("threads_per_cpu")?.or(section.take("config:simultaneousThreads", values::positive));
    // vSphere 8 writes 0 to let the host choose.
    let cores = item.take_strict("CoresPerSocket", "a number", values::number::<u32>)?.filter(|cores| *cores > 0);
    let threads = threads.unwrap_or(1);
    vm.cpu.topology =
        match (item.take_positive("num_of_sockets")?, item.take_positive("cpu_per_socket")?, cores.zip(count)) {
            (Some(sockets), cores, _) => Some(Topology { sockets, cores: cores.unwrap_or(1), threads }),
            (None, _, Some((cores, count))) => {
                Some(Topology { sockets: count / cores, cores: cores / threads, threads })
            }
            _ => None,
        };
    vm.max_vcpus = item.take("max_num_of_vcpus", values::number).unwrap_or(0);
    let topology_vcpus = vm.cpu.topology.map(|topology| topology.vcpus().unwrap_or(u32::MAX));
    vm.vcpus = count.or(topology_vcpus).ok_or_else(|| Error::missing("the number of vCPUs"))?;
    Ok(())
}

fn read_memory_mib(item: &Node) -> Result<u64> {
    item.set_label("memory");
    let path = if item.peek("VirtualQuantityUnits").and_then(parse_size_unit).is_some() {
        "VirtualQuantityUnits"
    } else {
        "AllocationUnits"
    };
    let unit = item.take_strict(path, "a unit of size", parse_size_unit)?.unwrap_or(1 << 20);
    let bytes = |amount: &str| values::number::<u64>(amount)?.checked_mul(unit).filter(|bytes| *bytes > 0);
    let bytes = item.take_strict("VirtualQuantity", "a size", bytes)?;
    bytes.map(|bytes| bytes.div_ceil(1 << 20)).ok_or_else(|| Error::missing("the memory size"))
}

/// oVirt has the index in the item. VMware has one `BootOrderSection` per device, without an ID for the CD-ROM.
fn boot_index(item: &Node, class: &str, sections: &[&Node]) -> BootIndex {
    let applies_to_item = |section: &Node| match section.peek("@instanceId") {
        Some(id) => item.peek("InstanceID") == Some(id),
        None => section.peek("@type") == Some(class),
    };
    let section_index = (1..).zip(sections).find(|(_, section)| applies_to_item(section)).map(|(index, section)| {
        section.take_text("@type").and(section.take_text("@instanceId"));
        index
    });
    item.take("BootOrder", values::number::<u32>).filter(|index| *index > 0).or(section_index)
}

/// Sorts disks as VMware's firmware scans them: IDE, SCSI and then other controllers, each by bus and unit number.
fn in_firmware_order<'a>(disks: Vec<&'a Node>, items: &[&Node]) -> Vec<(&'a Node, SourceBus)> {
    let number = |node: &Node, path: &str| node.peek(path).and_then(values::number::<u32>);
    let with_sort_key = |disk: &'a Node| {
        let parent = disk.take_text("Parent");
        let position = items.iter().position(|item| parent.is_some() && item.peek("InstanceID") == parent);
        let controller = position.map(|position| items[position]);
        let model = controller.and_then(|it| it.peek("ResourceSubType")).unwrap_or_default();
        let (rank, kind) = match controller.and_then(|it| number(it, "ResourceType")) {
            Some(resource::IDE_CONTROLLER) => (0, "ide"),
            Some(resource::SCSI_CONTROLLER) => (1, "scsi"),
            Some(_) if model.to_lowercase().contains("nvme") => (3, "nvme"),
            Some(_) => (2, "sata"),
            None => (4, "an unspecified controller"),
        };
        let bus = match model.to_lowercase().replace(['_', '-'], "").as_str() {
            "virtio" => SourceBus::Virtio,
            "virtioscsi" => SourceBus::VirtioScsi,
            "" => SourceBus::Emulated(kind.to_owned()),
            _ => SourceBus::Emulated(format!("{kind} ({model})")),
        };
        let address = controller.and_then(|it| number(it, "Address").or(number(it, "BusNumber")));
        ((rank, address, position, number(disk, "AddressOnParent")), disk, bus)
    };
    let mut keyed_disks: Vec<_> = disks.into_iter().map(with_sort_key).collect();
    keyed_disks.sort_by_key(|(key, ..)| *key);
    keyed_disks.into_iter().map(|(_, disk, bus)| (disk, bus)).collect()
}

fn read_image(item: &Node, catalog: &Catalog<'_>) -> Result<Image> {
    let missing_error =
        || Error::missing(format!("the image of its disk {:?}", title(item).unwrap_or("without a name")));
    let Some(resource) = item.take_text("HostResource") else {
        // vCloud Director describes a new disk in MiB.
        let vcloud_bytes = item.take("HostResource/@capacity", values::positive).map(|mib| u64::from(mib) << 20);
        let bytes = vcloud_bytes.or_else(|| size_of_new_disk(item)).ok_or_else(missing_error)?;
        return Ok(Image::new(Location::Empty { bytes }, None));
    };
    if let Some(disk) = catalog.find_disk(resource).filter(|_| !resource.contains("/file/")) {
        return catalog.image(disk);
    }
    let file = catalog.find_file(resource)?.ok_or_else(missing_error)?;
    let format = values::format_of_suffix(file.to_string().trim_end_matches(".gz"));
    Ok(Image::new(file, format))
}

/// An item without a host resource is an empty disk. With a `Reservation`, `VirtualQuantity` counts disks instead.
fn size_of_new_disk(item: &Node) -> Option<u64> {
    let unit = item.take("AllocationUnits", parse_size_unit)?;
    let bytes = |amount: &str| values::number::<u64>(amount)?.checked_mul(unit).filter(|it| (1..1 << 63).contains(it));
    let Some(reserved) = item.take("Reservation", bytes) else { return item.take("VirtualQuantity", bytes) };
    item.take_if_equal("VirtualQuantity", "1");
    Some(reserved)
}

fn read_nic(item: &Node, id: String, is_ovirt: bool) -> Result<SourceNic> {
    item.set_label(format!("NIC {id}"));
    let model = match (item.take_text("ResourceSubType").unwrap_or("an unspecified model"), is_ovirt) {
        ("0" | "1", true) => "rtl8139",
        ("2", true) => "e1000",
        ("3", true) => "virtio",
        ("5", true) => "PCI passthrough",
        ("6", true) => "e1000e",
        (model, _) => model,
    };
    let mut nic = SourceNic {
        id,
        alias: item.take_text("Name").unwrap_or_default().to_owned(),
        mac: item.take("MACAddress", values::mac).or_else(|| item.take("Address", values::mac)),
        emulated_model: (!model.to_lowercase().starts_with("virtio")).then(|| model.to_owned()),
        is_vf: model == "PCI passthrough" || model.to_lowercase().contains("sriov"),
        network: item.take_text("Connection").unwrap_or_default().to_owned(),
        ..SourceNic::default()
    };
    // VirtualBox writes `Null` for a NIC that is not attached, and oVirt reads an empty `Linked` as false.
    let mut is_connected = !["", "none", "Null"].contains(&nic.network.as_str())
        && (item.peek_node("Linked").is_none() || item.peek("Linked").is_some());
    for path in ["AutomaticAllocation", "Linked", "IsPlugged"].into_iter().filter(|path| item.peek(path).is_some()) {
        is_connected &= item.take_bool(path)? != Some(false);
    }
    if !is_connected {
        nic.restrictions.push(Restriction::Disconnected);
    }
    // VirtualBox and VMware Workstation write the kind of attachment in place of a network name.
    let kinds = ["nat", "natnetwork", "hostonly", "hostonlynetwork", "internal", "generic", "bridged"];
    if model == "PCI passthrough" {
        nic.restrictions.push(Restriction::NotBridged(model.to_owned()));
    } else if !is_ovirt && kinds.contains(&nic.network.to_lowercase().as_str()) {
        nic.restrictions.push(Restriction::from_attachment("attachment type", &nic.network));
    }
    nic.restrictions.extend(item.take_text("VLANId").map(|tag| Restriction::Vlan(tag.to_owned())));
    Ok(nic)
}
