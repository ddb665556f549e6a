//! Reads oVirt's extensions of OVF, in an exported OVA and in the OVF_STORE of a storage domain.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use guest::{CpuModel, CpuPolicy, Discard};

use super::disks::Catalog;
use crate::error::Result;
use crate::model::{BootClass, OvirtLayer, OvirtSnapshot, SourceBus, SourceCdrom, SourceDisk, SourceNic, SourceVm};
use crate::tree::Node;
use crate::values;

const PINNING_POLICY_DEDICATED: &str = "3";
const PINNING_POLICY_ISOLATE_THREADS: &str = "4";

const BIOS_TYPE_I440FX: u8 = 0;
const BIOS_TYPE_Q35_OVMF: u8 = 2;
const BIOS_TYPE_Q35_SECURE_BOOT: u8 = 3;
const SERIAL_POLICY_VM_ID: &str = "1";
const SERIAL_POLICY_CUSTOM: &str = "2";

const UTC_ZONES: [&str; 4] = ["Etc/GMT", "Etc/UTC", "UTC", "Greenwich Standard Time"];
/// The values of `default_boot_sequence`. C is the disk, D the CD-ROM and N the network.
const BOOT_SEQUENCES: [&str; 15] =
    ["C", "DC", "N", "CDN", "CND", "DCN", "DNC", "NCD", "NDC", "CD", "D", "CN", "DN", "NC", "ND"];

pub(super) fn matches_format(envelope: &Node, system: &Node) -> bool {
    let kind = system.peek("VirtualHardwareSection/System/VirtualSystemType");
    kind.is_some_and(|kind| kind.starts_with("ENGINE"))
        || envelope.peek_node("DiskSection/Disk/@disk-interface").is_some()
        || ["BiosType", "TemplateId", "VmType"].iter().any(|name| system.peek_node(name).is_some())
}

pub(super) fn read_settings(system: &Node, vm: &mut SourceVm) {
    // The values are one less than in the engine's API: i440fx, then Q35 with BIOS, UEFI and Secure Boot.
    let chipset = system
        .take("BiosType", |kind| values::number::<u8>(kind).filter(|kind| *kind <= BIOS_TYPE_Q35_SECURE_BOOT))
        .unwrap_or(0);
    (vm.virtio_transitional, vm.uefi, vm.secure_boot) =
        (chipset == BIOS_TYPE_I440FX, chipset >= BIOS_TYPE_Q35_OVMF, chipset == BIOS_TYPE_Q35_SECURE_BOOT);
    let is_set = |name| system.take(name, values::boolean) == Some(true);
    vm.highly_available = is_set("AutoStartup");
    vm.clipboard = is_set("IsSpiceCopyPasteEnabled");
    vm.max_memory_mib = system.take("MaxMemorySizeMb", values::number).unwrap_or(0);
    vm.guaranteed_memory_mib = system.take("MinAllocatedMem", values::number).unwrap_or(0);
    vm.ballooning_disabled = system.take("BalloonEnabled", values::boolean) == Some(false);
    // The policies 1 and 2 name host CPUs, and are reported.
    let policy = |number: &str| match number {
        PINNING_POLICY_DEDICATED => Some(CpuPolicy::Dedicated),
        PINNING_POLICY_ISOLATE_THREADS => Some(CpuPolicy::IsolateThreads),
        _ => None,
    };
    vm.cpu_policy = system.take("CpuPinningPolicy", policy).unwrap_or_default();
    if is_set("UseHostCpu") {
        vm.cpu.model = CpuModel::Host;
    }
    if let Some(model) = system.take_text("CustomCpuName") {
        vm.notice_cpu_model(model);
    }
    if is_set("DeleteProtected") {
        vm.add_notice("its delete protection: `quorate vm delete` deletes it with its disks");
    }
    if is_set("IsStateless") {
        vm.add_notice("its stateless mode: its writes persist here");
    }
    match system.take_text("TimeZone") {
        Some(zone) if UTC_ZONES.contains(&zone) => vm.local_time = false,
        Some(zone) => vm.notice_time_zone(zone),
        None => {}
    }
    if let Some(settings) = system.peek_node("VmInit") {
        settings.ignore("reported without its content, which may have passwords");
        vm.notice_cloud_init("VmInit");
    }
    if let Some(data) = system.peek_node("VmExternalDataSection") {
        data.ignore("the conversion reports that the UEFI variables and the TPM are new");
    }
    if system.take_text("TemplateType").is_some() {
        vm.ovirt.template_version = Some(system.take("TemplateVersionNumber", values::number).unwrap_or(1));
    } else {
        read_smbios(system, vm);
    }
    read_snapshots(system, vm);
}

/// An OVA has the VM's ID in the virtual system, and an OVF_STORE in the operating system section.
fn read_smbios(system: &Node, vm: &mut SourceVm) {
    vm.smbios.uuid =
        system.take("@id", values::uuid).or_else(|| system.take("OperatingSystemSection/@id", values::uuid));
    // With the remaining policy, the serial number is the ID of whichever host runs the VM.
    if system.take_if_equal("SerialNumberPolicy", SERIAL_POLICY_VM_ID) {
        vm.smbios.serial = vm.smbios.uuid.map(|uuid| uuid.to_string()).unwrap_or_default();
    } else if system.take_if_equal("SerialNumberPolicy", SERIAL_POLICY_CUSTOM) {
        vm.smbios.serial = system.take_text("CustomSerialNumber").unwrap_or_default().to_owned();
    }
}

fn read_snapshots(system: &Node, vm: &mut SourceVm) {
    for snapshot in system.children("SnapshotsSection/Snapshot") {
        let text = |path| snapshot.take_long_text(path).unwrap_or_default().to_owned();
        let encoded: String = text("VmConfiguration").split_whitespace().collect();
        let definition = STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let (kind, description) = (text("Type"), text("Description"));
        let (id, created, memory) = (text("@id"), text("CreationDate"), text("Memory"));
        if kind == "ACTIVE" || kind == "REGULAR" {
            let is_active = kind == "ACTIVE";
            vm.ovirt.snapshots.push(OvirtSnapshot { id, is_active, description, created, memory, definition });
        } else {
            vm.add_notice(format!("its snapshot {description:?} of type {kind}"));
        }
    }
}

/// Reads the vNIC profile, and the PCI address: `{type=pci, slot=0x03, bus=0x00, domain=0x0000, function=0x0}`.
pub(super) fn read_nic(item: &Node, nic: &mut SourceNic, vm: &mut SourceVm) {
    if let Some(profile) = item.take_text("OtherResourceType") {
        vm.add_notice(format!(
            "the vNIC profile {profile:?} of NIC {:?}: its network filter and QoS are not in the file, so the NIC has \
             none",
            nic.alias
        ));
    }
    let parse_pci_address = |address: &str| {
        let field =
            |name| address.split([',', '{', '}']).find_map(|field| values::hex(field.trim().strip_prefix(name)?));
        field("bus=").zip(field("slot="))
    };
    if let Some((bus, slot)) = item.take("Address", parse_pci_address) {
        nic.set_pci_address(bus, slot);
    }
}

/// The disk that a `<Disk>` is a layer of. On a storage domain, the file of a layer is `DISK/VOLUME`.
fn disk_id(layer: &Node) -> &str {
    let disk_and_volume = layer.peek("@fileRef").and_then(|file| file.split_once('/'));
    disk_and_volume.map(|(disk, _)| disk).or_else(|| layer.peek("@diskId")).unwrap_or_default()
}

/// The envelope has one `<Disk>` per layer, and direct LUNs have no item. So the disks come from the disk section.
pub(super) fn read_disks(items: &[&Node], catalog: &Catalog<'_>, vm: &mut SourceVm) -> Result<()> {
    let mut layers_by_disk: Vec<Vec<&Node>> = Vec::new();
    for layer in catalog.disks.iter().copied() {
        match layers_by_disk.iter_mut().find(|group| disk_id(group[0]) == disk_id(layer)) {
            Some(group) => group.push(layer),
            None => layers_by_disk.push(vec![layer]),
        }
    }
    let is_set = |node: &Node, path: &str| node.take(path, values::boolean) == Some(true);
    layers_by_disk
        .sort_by_key(|layers| !layers.iter().any(|layer| layer.peek("@boot").and_then(values::boolean) == Some(true)));
    for item in items.iter().filter(|item| item.peek("HostResource").and_then(|it| catalog.find_disk(it)).is_none()) {
        vm.add_notice(format!("a disk that its disk section lacks: {}", item.take_summary()));
    }
    let item_disk_ids: Vec<_> =
        items.iter().map(|item| item.peek("HostResource").and_then(|it| catalog.find_disk(it)).map(disk_id)).collect();
    for layers in layers_by_disk {
        let id = disk_id(layers[0]);
        vm.ovirt.layers.extend(layers.iter().map(|layer| OvirtLayer {
            file: layer.peek("@fileRef").unwrap_or_default().to_owned(),
            snapshot_id: layer.take_text("@vm_snapshot_id").unwrap_or_default().to_owned(),
            wipe_after_delete: is_set(layer, "@wipe-after-delete"),
        }));
        let top = top_layer(&layers, &vm.ovirt.snapshots);
        let disk_items: Vec<&Node> =
            items.iter().zip(&item_disk_ids).filter(|(_, owner)| **owner == Some(id)).map(|(item, _)| *item).collect();
        let alias = top.take_text("@disk-alias").unwrap_or(id);
        let is_unset = |node: &Node, path: &str| node.take(path, values::boolean) == Some(false);
        let is_unplugged = is_unset(top, "@plugged") || disk_items.iter().any(|item| is_unset(item, "IsPlugged"));
        let is_memory = !id.is_empty() && vm.ovirt.snapshots.iter().any(|snapshot| snapshot.memory.contains(id));
        let lun = top.take_text("@lun_id");
        for lower_layer in layers.iter().filter(|layer| !std::ptr::eq(**layer, top)) {
            catalog.image(lower_layer)?;
            lower_layer.ignore("the layers of a disk repeat its settings");
        }
        let image = catalog.image(top)?;
        if is_memory || is_unplugged || lun.is_some() {
            match lun {
                Some(lun) => vm.add_notice(format!(
                    "its disk {alias:?}: it is the direct LUN {lun}; attach it with the path lun:{lun}"
                )),
                None if is_memory => {}
                None => vm.add_notice(format!("its disk {alias:?} ({}), which was unplugged", image.location)),
            }
            disk_items
                .iter()
                .chain([&top])
                .for_each(|node| node.ignore("the disk is reported, or belongs to a snapshot"));
            continue;
        }
        let boot_indexes: Vec<_> =
            disk_items.iter().filter_map(|item| item.take("BootOrder", values::number::<u32>)).collect();
        let read_only = disk_items.iter().filter(|item| is_set(item, "IsReadOnly")).count() > 0;
        for item in &disk_items {
            item.set_label(format!("disk {alias:?}"));
            item.take_text("HostResource");
            item.take_if_equal("IsPlugged", "true");
        }
        top.take("@boot", values::boolean);
        vm.disks.push(SourceDisk {
            id: format!("disk{}", vm.disks.len() + 1),
            alias: alias.to_owned(),
            image,
            bus: match top.take_text("@disk-interface").unwrap_or("an unspecified controller") {
                "VirtIO" => SourceBus::Virtio,
                "VirtIO_SCSI" => SourceBus::VirtioScsi,
                other => SourceBus::Emulated(other.to_owned()),
            },
            boot_index: boot_indexes.into_iter().find(|index| *index > 0),
            // oVirt gives the guest the disk's ID as its serial number.
            serial: values::uuid(id).map(|_| id.to_owned()),
            read_only: is_set(top, "@read-only") || read_only,
            shareable: is_set(top, "@shareable"),
            discard: if is_set(top, "@pass-discard") { Discard::Unmap } else { Discard::Ignore },
            ..SourceDisk::default()
        });
    }
    Ok(())
}

/// The layer of the active snapshot, else the last one that is not the parent of another.
fn top_layer<'a>(layers: &[&'a Node], snapshots: &[OvirtSnapshot]) -> &'a Node {
    let is_active =
        |layer: &Node| snapshots.iter().any(|it| it.is_active && layer.peek("@vm_snapshot_id") == Some(it.id.as_str()));
    let is_parent = |layer: &Node| {
        layers.iter().any(|it| it.peek("@parentRef").is_some_and(|it| Some(it) == layer.peek("@fileRef")))
    };
    layers.iter().copied().max_by_key(|layer| (is_active(layer), !is_parent(layer))).unwrap_or(layers[0])
}

/// Applies the boot sequence. The engine derives the indexes in the items from it at each start.
pub(super) fn read_boot_sequence(system: &Node, vm: &mut SourceVm) {
    // Every oVirt VM has a CD-ROM drive, even if its OVF has no item for it.
    if vm.cdroms.is_empty() {
        vm.cdroms.push(SourceCdrom::default());
    }
    let sequence = system.take("default_boot_sequence", |it| BOOT_SEQUENCES.get(values::number::<usize>(it)?));
    if let Some(sequence) = sequence {
        vm.disks.iter_mut().for_each(|disk| disk.boot_index = None);
        vm.cdroms.iter_mut().for_each(|drive| drive.boot_index = None);
        vm.nics.iter_mut().for_each(|nic| nic.boot_index = None);
        let class = |letter| match letter {
            'C' => BootClass::Disk,
            'D' => BootClass::Cdrom,
            _ => BootClass::Network,
        };
        vm.assign_boot_order(&sequence.chars().map(class).collect::<Vec<_>>(), usize::MAX);
    }
}
