//! Adapts an imported definition to the site that receives it.

use hostd_api::host_device::DeviceMappingView;
use hostd_api::network::NetworkView;
use hostd_api::vm::VmView;
use statemachine::network::NicFilter;
use statemachine::state::{DeviceBus, DeviceSelector, Nic, Smbios, Volume};

use super::ImportedVm;

/// The networks that an imported NIC can be matched with.
pub fn physical_networks(networks: &[NetworkView]) -> Vec<vmdef::SiteNetwork> {
    let physical = networks.iter().filter_map(|network| Some((network.name.clone(), network.physical()?)));
    physical
        .map(|(name, it)| vmdef::SiteNetwork {
            name,
            uplink: it.uplink.clone(),
            vlan: it.vlan,
            filters_macs: it.profiles.get(Nic::DEFAULT_PROFILE).is_some_and(|it| it.filter == NicFilter::Mac),
        })
        .collect()
}

/// The device mappings that an imported host device can be matched with.
pub fn device_mappings(mappings: &[DeviceMappingView]) -> Vec<vmdef::SiteDeviceMapping> {
    let convert = |mapping: &DeviceMappingView| {
        let mut selectors = mapping.devices.iter().map(|it| &it.selector);
        let usb_id = match selectors.next().filter(|first| selectors.all(|it| it == *first)) {
            Some(DeviceSelector::UsbId(id)) => Some((id.vendor, id.product)),
            _ => None,
        };
        let bus = match mapping.bus {
            DeviceBus::Pci => vmdef::HostBus::Pci,
            DeviceBus::Usb => vmdef::HostBus::Usb,
        };
        vmdef::SiteDeviceMapping { name: mapping.name.clone(), bus, usb_id }
    };
    mappings.iter().map(convert).collect()
}

/// For `--unique`: removes and reports the MAC addresses, the UUID and the serial number, so that the site generates
/// new ones.
pub fn make_unique(imported: &mut ImportedVm) {
    let spec = &mut imported.definition.spec;
    let mut removed = Vec::new();
    for nic in spec.nics.iter_mut().flatten() {
        removed.extend(nic.mac.take().map(|mac| format!("the MAC address {mac} of NIC {}", nic.id)));
        removed.extend(nic.ip.take().map(|ip| format!("the address {ip} of NIC {}", nic.id)));
    }
    if let Some(smbios) = &mut spec.smbios
        && let Some(uuid) = smbios.uuid.take()
    {
        removed.push(format!("its SMBIOS UUID {uuid}"));
    }
    if let Some(smbios) = spec.smbios.as_mut().filter(|smbios| !smbios.serial.is_empty()) {
        removed.push(format!("its SMBIOS serial number {}", std::mem::take(&mut smbios.serial)));
    }
    imported.not_imported.extend(removed.into_iter().map(|what| format!("{what}: it gets a new one (--unique)")));
    if imported.is_native && imported.uefi_variables.is_some() && imported.definition.spec.tpm == Some(true) {
        let notice = "its TPM keys stay those of the original, even with --unique; for new keys, clone the imported VM";
        imported.not_imported.push(notice.to_owned());
    }
}

/// The next step after a MAC address conflict.
pub const UNIQUE_ADVICE: &str = "add --unique to give the imported VM new MAC addresses and a new UUID";

/// hostd rejects the conflict too, but only after the package is verified, which reads all of it.
pub fn check_macs(imported: &ImportedVm, vms: &[VmView]) -> Result<(), String> {
    // A VM with the same name is the one whose interrupted upload this import resumes.
    let other_vms = || vms.iter().filter(|vm| vm.name != imported.definition.name);
    for mac in imported.definition.spec.nics.iter().flatten().filter_map(|nic| nic.mac) {
        if let Some(owner) = other_vms().find(|vm| vm.spec.nics.iter().any(|nic| nic.effective_mac(vm.id) == mac)) {
            return Err(format!("MAC address {mac} is in use by VM {}; {UNIQUE_ADVICE}", owner.name));
        }
    }
    Ok(())
}

/// Rejects a file of another VM that the new guest or a copy command would write. hostd only keeps two such VMs from
/// running at the same time. Like hostd, this takes equal paths for one file, even on different hosts.
pub fn check_paths(imported: &ImportedVm, vms: &[VmView]) -> Result<(), String> {
    let spec = imported.definition.spec.clone().into_spec();
    // hostd puts new UEFI variables next to the first exclusive disk.
    let exclusive_disk = spec.disks.iter().find(|disk| !disk.read_only && !disk.shareable);
    let new_variables = exclusive_disk
        .filter(|_| spec.machine.has_uefi_variables() && spec.uefi_variables.is_none())
        .map(|disk| format!("{}.efivars", disk.path));
    let overwritten = imported.copy_targets.iter().chain(&new_variables);
    let overwritten = overwritten.map(|path| Volume { path, read_only: false, shareable: false });
    for written_volume in spec.volumes().filter(|volume| !volume.read_only).chain(overwritten) {
        // hostd rejects the import if a VM has the same name.
        let mut other_vms = vms.iter().filter(|vm| vm.name != imported.definition.name);
        if let Some(owner) = other_vms.find(|vm| vm.spec.volumes().any(|volume| volume.conflicts_with(&written_volume)))
        {
            return Err(format!(
                "{} is in use by VM {}, and this import would write to it; copy the disks to other files with \
                 `--images DIRECTORY`, where they are named after the VM (--name)",
                written_volume.path, owner.name
            ));
        }
    }
    Ok(())
}

/// A second import of one source, or a restore next to the original, is another machine and needs its own UUID.
pub fn remove_used_uuid(imported: &mut ImportedVm, vms: &[VmView]) {
    let name = &imported.definition.name;
    let Some(Smbios { uuid: requested_uuid @ Some(_), serial, .. }) = &mut imported.definition.spec.smbios else {
        return;
    };
    // A VM with the same name is the one whose interrupted upload this import resumes.
    let Some(owner) =
        vms.iter().find(|vm| vm.name != *name && Some(vm.spec.smbios.effective_uuid(vm.id)) == *requested_uuid)
    else {
        return;
    };
    let uuid = requested_uuid.take().unwrap_or_default();
    if *serial == owner.id.to_string() {
        serial.clear();
    }
    imported
        .not_imported
        .push(format!("its SMBIOS UUID {uuid}: VM {} has it, so the guest gets a new one", owner.name));
}
