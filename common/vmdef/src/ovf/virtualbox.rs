//! Reads `<vbox:Machine>`, in which VirtualBox exports the settings that OVF has no place for.

use std::collections::BTreeSet;

use guest::OsKind;
use uuid::Uuid;

use super::disks::Catalog;
use crate::error::Result;
use crate::model::{BootClass, Image, Restriction, SourceVm};
use crate::tree::Node;
use crate::values;

const CABLE_CONNECTED_MINOR_VERSION: u32 = 16;

/// The children of an `<Adapter>` that name what it is attached to.
const ATTACHMENTS: [&str; 5] =
    ["BridgedInterface", "HostOnlyInterface", "HostOnlyNetwork", "InternalNetwork", "NATNetwork"];

pub(super) fn read(machine: &Node, catalog: &Catalog<'_>, vm: &mut SourceVm) -> Result<()> {
    machine.set_label("VirtualBox");
    let Some(hardware) = machine.child("Hardware") else { return Ok(()) };
    let is_efi = |kind: &str| ["BIOS", "EFI", "EFI32", "EFI64", "EFIDUAL"].contains(&kind).then_some(kind != "BIOS");
    vm.uefi |= hardware.take_strict("Firmware/@type", "BIOS or EFI", is_efi)?.unwrap_or(false);
    if hardware.peek("Firmware/@type") == Some("EFI32") {
        vm.add_notice("its 32-bit UEFI firmware: it gets 64-bit firmware");
    }
    vm.tpm |= hardware.take_if_equal("TrustedPlatformModule/@type", "v2_0");
    // VirtualBox omits the element at its default, which is local time for every system.
    let clock = hardware.take_text("RTC/@localOrUTC").or_else(|| hardware.take_text("Platform/RTC/@localOrUTC"));
    vm.local_time = clock != Some("UTC");
    read_smbios_uuid(machine, hardware, vm)?;
    read_adapters(machine, hardware, vm)?;
    let mut boot_entries = Vec::new();
    for entry in hardware.children("Boot/Order") {
        let class = |device: &str| match device {
            "HardDisk" => Some(Some(BootClass::Disk)),
            "DVD" => Some(Some(BootClass::Cdrom)),
            "Network" => Some(Some(BootClass::Network)),
            // A floppy drive has its own notice.
            "None" | "Floppy" => Some(None),
            _ => None,
        };
        boot_entries.extend(entry.take_positive("@position")?.zip(entry.take("@device", class).flatten()));
    }
    boot_entries.sort_by_key(|(position, _)| *position);
    let mut classes: Vec<_> = boot_entries.into_iter().map(|(_, class)| class).collect();
    let (original_disk_ids, unbootable) = (vm.disk_ids(), unbootable_images(machine, hardware, catalog)?);
    vm.disks.sort_by_key(|disk| unbootable.contains(&disk.image));
    if classes.is_empty() && vm.disk_ids() != original_disk_ids {
        // VirtualBox omits its default order.
        classes = vec![BootClass::Cdrom, BootClass::Disk];
    }
    if let Some(id) = vm.disks.first().filter(|disk| unbootable.contains(&disk.image)).map(|disk| disk.id.clone()) {
        vm.add_notice(format!(
            "Bootable=false on the controller of disk {id}: no other disk is bootable, so it may boot"
        ));
    }
    vm.assign_boot_order(&classes, 1);
    vm.restore_disk_order(&original_disk_ids);
    Ok(())
}

/// The images on controllers with `Bootable="false"`. Newer versions have the controllers inside `<Hardware>`.
fn unbootable_images(machine: &Node, hardware: &Node, catalog: &Catalog<'_>) -> Result<Vec<Image>> {
    let uuids: BTreeSet<Uuid> = [machine, hardware]
        .into_iter()
        .filter_map(|parent| parent.peek_node("StorageControllers"))
        .flat_map(|list| list.peek_all("StorageController"))
        .filter(|controller| controller.peek("@Bootable").and_then(values::boolean) == Some(false))
        .flat_map(|controller| controller.peek_all("AttachedDevice"))
        .filter_map(|device| device.peek("Image/@uuid").and_then(values::uuid))
        .collect();
    let is_listed = |disk: &Node| disk.peek("@uuid").and_then(values::uuid).is_some_and(|uuid| uuids.contains(&uuid));
    let imported = catalog.disks.iter().copied().filter(|disk| disk.is_entered() && is_listed(disk));
    imported.map(|disk| catalog.image(disk)).collect()
}

/// VirtualBox has SMBIOS 2.5, in which Windows reads the first three fields of the UUID as little endian, and other
/// systems as big endian.
fn read_smbios_uuid(machine: &Node, hardware: &Node, vm: &mut SourceVm) -> Result<()> {
    let machine_uuid = machine.take("@uuid", values::uuid);
    let [bios_flag, firmware_flag] =
        ["BIOS", "Firmware"].map(|parent| hardware.take_bool(&format!("{parent}/SmbiosUuidLittleEndian/@enabled")));
    let is_swapped = bios_flag?.or(firmware_flag?).unwrap_or(false) != (vm.os == OsKind::Windows);
    let uuid = hardware.take("@uuid", values::uuid).or(machine_uuid);
    vm.smbios.uuid = uuid.map(|uuid| if is_swapped { Uuid::from_bytes_le(uuid.into_bytes()) } else { uuid });
    if let Some((file_uuid, guest_uuid)) =
        uuid.zip(vm.smbios.uuid).filter(|(file_uuid, guest_uuid)| file_uuid != guest_uuid)
    {
        vm.add_notice(format!(
            "the byte order of its SMBIOS UUID {file_uuid}: it gets {guest_uuid}, as the guest read it"
        ));
    }
    Ok(())
}

/// The enabled adapters correspond to the Ethernet items, in order. An adapter without an item remains, and is
/// reported.
fn read_adapters(machine: &Node, hardware: &Node, vm: &mut SourceVm) -> Result<()> {
    let Some(network) = hardware.child("Network") else { return Ok(()) };
    // The cable is connected by default from version 1.16 of the settings on.
    let minor_version =
        machine.peek("@version").and_then(|version| values::number::<u32>(version.split(['.', '-']).nth(1)?));
    let is_connected_by_default =
        minor_version.is_none_or(|minor_version| minor_version >= CABLE_CONNECTED_MINOR_VERSION);
    let (enabled, disabled): (Vec<&Node>, Vec<&Node>) =
        network.peek_all("Adapter").partition(|adapter| adapter.peek("@enabled") == Some("true"));
    disabled.iter().for_each(|adapter| adapter.ignore("the VM does not have the NIC"));
    for (adapter, nic) in enabled.into_iter().zip(&mut vm.nics) {
        adapter.set_label(format!("NIC {}", nic.id));
        adapter.take_text("@enabled");
        nic.mac = adapter.take("@MACAddress", values::mac).or(nic.mac);
        if adapter.take_text("@type") == Some("virtio") {
            nic.emulated_model = None;
        }
        // The item has only the attachment type as its network.
        if let Some(name) = ATTACHMENTS.into_iter().find_map(|kind| adapter.take_text(&format!("{kind}/@name"))) {
            nic.alternative_network_name = Some(std::mem::replace(&mut nic.network, name.to_owned()));
        }
        if !adapter.take_bool("@cable")?.unwrap_or(is_connected_by_default) {
            nic.restrictions.push(Restriction::Disconnected);
        }
    }
    Ok(())
}
