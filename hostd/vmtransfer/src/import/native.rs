//! Quorate's own section in an OVF: the whole definition, as the JSON of `POST /v1/vms`. Other products skip it.
//!
//! In it, the paths of disks and UEFI variables are the names of files in the package.

use std::collections::BTreeSet;

use hostd_api::spec::VmSpecBody;
use hostd_api::vm::{VmCreate, VmView};
use statemachine::names;
use statemachine::state::{DiskBus, FirstBoot, NicModel, RunStrategy};
use vmdef::{HostBus, Image, Location, SourceHostDevice};

use super::placement::DiskPlacement;
use super::{ImportOptions, ImportedVm, shell_quoted, start_steps};

pub(crate) const NAMESPACE: &str = "urn:quorate:ovf:1";

/// The definition of `vm` with only the disks in `files`, which has their device ids and file names.
pub(crate) fn definition(vm: &VmView, files: &[(&str, &str)], variables: Option<&str>) -> serde_json::Result<VmCreate> {
    let mut spec = (*vm.spec).clone();
    spec.disks.retain_mut(|disk| {
        files.iter().find(|(id, _)| *id == disk.id).map(|(_, file)| disk.path = (*file).to_owned()).is_some()
    });
    spec.prune_boot_order();
    // A new VM cannot have the unused variables that a BIOS VM keeps.
    spec.uefi_variables = variables.filter(|_| spec.machine.has_uefi_variables()).map(str::to_owned);
    spec.cdroms.iter_mut().for_each(String::clear);
    // These defaults depend on the VM's id, which an import does not keep.
    spec.nics.iter_mut().for_each(|nic| nic.mac = Some(nic.effective_mac(vm.id)));
    (spec.smbios.uuid, spec.smbios.serial) =
        (Some(spec.smbios.effective_uuid(vm.id)), spec.smbios.effective_serial(vm.id));
    // cloud-init treats every import as a new instance.
    spec.instance_id = Default::default();
    spec.remove_secrets();
    // The request has the same fields as the view, so a new field needs no code here.
    let mut definition: VmCreate = serde_json::from_value(serde_json::json!({
        "name": vm.name, "run_strategy": vm.run_strategy, "spec": spec, "scheduling": vm.scheduling,
    }))?;
    definition.spec.kernel.take_if(|kernel| kernel.is_empty());
    Ok(definition)
}

/// The definition in the envelope. `None` if it has no such section.
pub(crate) fn saved_definition(envelope: &str) -> Result<Option<VmCreate>, String> {
    let Ok(document) = roxmltree::Document::parse(envelope.trim_start()) else { return Ok(None) };
    let section = document.descendants().find(|node| node.has_tag_name((NAMESPACE, "Definition")));
    let saved = section.map(|section| serde_json::from_str(section.text().unwrap_or_default())).transpose();
    saved.map_err(|why| format!("its definition is damaged, or needs a newer version of quorate: {why}"))
}

/// A package may come from anywhere, so it must not give its guest a file of the hosts or a disk of the site. Every path
/// in it is replaced, removed or rejected.
pub(crate) fn restore(saved: VmCreate, options: &ImportOptions) -> Result<ImportedVm, String> {
    let VmCreate { name, cluster: _, run_strategy, mut spec, scheduling, id: _ } = saved;
    if let Some(file) = spec.kernel.iter().chain(&spec.initrd).next() {
        return Err(format!(
            "it boots {file:?}, and a package may not choose files of the hosts; import it with --bios, then set the \
             kernel with `quorate vm set`"
        ));
    }
    let name = options.name.clone().unwrap_or(name);
    spec.cdroms.iter_mut().flatten().for_each(String::clear);
    let vmdef::Options { bridges, nics: nic_targets, .. } = &options.conversion;
    let nics = spec.nics.as_deref().unwrap_or_default();
    let source_networks = nics.iter().map(|nic| nic.attachment().to_owned()).collect();
    let unused_bridge = bridges.keys().find(|source_bridge| nics.iter().all(|nic| nic.attachment() != *source_bridge));
    let unused_nic = nic_targets.keys().find(|id| nics.iter().all(|nic| nic.id != **id));
    if let Some(key) = unused_bridge.or(unused_nic) {
        return Err(format!("it has no bridge or NIC {key:?}; correct or remove that option"));
    }
    let mut not_imported = Vec::new();
    for nic in spec.nics.iter_mut().flatten() {
        if let Some(target) = nic_targets.get(&nic.id).or(bridges.get(nic.attachment())) {
            let (bridge, network) =
                target.strip_prefix(vmdef::NETWORK_PREFIX).map_or((&**target, ""), |name| ("", name));
            not_imported.extend(nic.ip.map(|ip| format!("the fixed address {ip} of the mapped NIC {}", nic.id)));
            if !nic.profile.is_empty() {
                not_imported.push(format!(
                    "the profile {:?} of the mapped NIC {}, which may now be less filtered",
                    nic.profile, nic.id
                ));
            }
            (nic.bridge, nic.network, nic.ip, nic.profile) =
                (bridge.to_owned(), network.to_owned(), None, String::new());
        }
    }
    if options.conversion.force_virtio {
        spec.nics.iter_mut().flatten().for_each(|nic| nic.model = NicModel::Virtio);
        let sata = spec.disks.iter_mut().flatten().filter(|disk| disk.bus == DiskBus::Sata);
        sata.for_each(|disk| disk.bus = DiskBus::Virtio);
    }
    // The name and the disk IDs become parts of paths.
    names::normalize_vm(&name).map_err(|_| format!("{name:?} is not a valid VM name; choose another with --name"))?;
    let disks = spec.disks.as_deref().unwrap_or_default();
    if let Some(disk) = disks.iter().find(|disk| names::check_device(&disk.id).is_err()) {
        return Err(format!("{:?} is not a valid disk ID; export the VM again", disk.id));
    }
    // The ID of a NIC is repeated in the notice about each of its security groups.
    if let Some(nic) =
        spec.nics.iter().flatten().find(|nic| !nic.id.is_empty() && names::check_device(&nic.id).is_err())
    {
        return Err(format!("{:?} is not a valid NIC ID; export the VM again", nic.id));
    }
    restore_host_devices(&mut spec, &name, options, &mut not_imported)?;
    let archive_image = |name: &str, format| {
        Image::new(Location::File { name: name.to_owned(), gzip: false, chunked: false }, Some(format))
    };
    let (mut placement, mut images) = (DiskPlacement::new(&name, options), Vec::new());
    for disk in spec.disks.iter_mut().flatten() {
        let image = archive_image(&disk.path, "vmdk");
        disk.backing.clear();
        if !options.upload {
            (disk.path, disk.format) = placement.plan_disk_copy(&disk.id, disk.shareable, &image);
        }
        images.push(image);
    }
    let uefi_variables = spec.uefi_variables.as_deref().map(|file| archive_image(file, "raw"));
    if let Some(image) = &uefi_variables {
        let path = placement.target_path(".efivars");
        placement.add_copy_command("its UEFI variables", image, "raw", &path);
        spec.uefi_variables = Some(path);
    }
    let (copy_commands, copy_targets) = (placement.copy_commands, placement.copy_targets);
    not_imported.extend(placement.notices);
    if spec.first_boot.as_ref().is_some_and(|settings| *settings != FirstBoot::default()) {
        not_imported.push(
            "its cloud-init instance ID, which is the VM's ID: cloud-init applies its settings and user data again, \
             and creates new SSH host keys"
                .to_owned(),
        );
    }
    Ok(ImportedVm {
        next_steps: start_steps(&name, run_strategy == RunStrategy::Always, !options.upload && !images.is_empty()),
        definition: VmCreate { name, cluster: None, run_strategy: RunStrategy::Manual, spec, scheduling, id: None },
        images,
        uefi_variables,
        disks_with_backing: BTreeSet::new(),
        source_networks,
        had_autostart: run_strategy == RunStrategy::Always,
        is_native: true,
        invalid_bridges: BTreeSet::new(),
        copy_commands,
        copy_targets,
        not_imported,
    })
}

/// Leaves out the devices whose mapping the site lacks, because it would reject the VM.
fn restore_host_devices(
    spec: &mut VmSpecBody,
    vm: &str,
    options: &ImportOptions,
    notices: &mut Vec<String>,
) -> Result<(), String> {
    let mut source_devices = Vec::new();
    for (bus, devices) in [(HostBus::Pci, spec.pci_devices.take()), (HostBus::Usb, spec.usb_devices.take())] {
        for device in devices.unwrap_or_default() {
            // The ID becomes part of a command in a notice.
            names::check_device(&device.id)
                .map_err(|_| format!("{:?} is not a valid device ID; export the VM again", device.id))?;
            source_devices.push(SourceHostDevice {
                id: device.id,
                bus: Some(bus),
                details: format!("mapping {:?}", device.mapping),
                mapping: Some(device.mapping),
                usb_id: None,
                slot: device.slot,
            });
        }
    }
    let conversion = vmdef::Options { name: shell_quoted(vm), ..options.conversion.clone() };
    let lists =
        vmdef::map_host_devices(&source_devices, usize::MAX, &conversion, notices).map_err(|why| why.to_string())?;
    [spec.pci_devices, spec.usb_devices] = lists.map(|list| (!list.is_empty()).then_some(list));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{ImportOptions, restore};

    #[test]
    fn a_long_nic_id_is_rejected() {
        let spec = serde_json::json!({"vcpus": 1, "memory_mib": 64, "nics": [{"id": "n".repeat(99), "bridge": "br0"}]});
        let saved = serde_json::from_value(serde_json::json!({"name": "a", "run_strategy": "Manual", "spec": spec}));
        assert!(restore(saved.unwrap(), &ImportOptions::default()).unwrap_err().contains("not a valid NIC ID"));
    }
}
