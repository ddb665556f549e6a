//! Reads OVF envelopes (DMTF DSP0243), as VMware, VirtualBox and oVirt write them.
//!
//! [`normalize`] removes the differences between the versions of the standard. This module and [`hardware`] read the
//! standard and VMware's extensions, and [`virtualbox`] and [`ovirt`] add theirs.

pub(crate) mod capacity;
mod disks;
mod hardware;
mod irrelevant;
mod normalize;
mod ovirt;
mod virtualbox;

use guest::OsKind;

use crate::error::{Error, Result};
use crate::model::SourceVm;
use crate::tree::Node;
use crate::{Selection, values, vmware};

const CIM_WINDOWS_OS_TYPES: [u32; 13] = [58, 67, 69, 70, 71, 72, 73, 74, 75, 76, 77, 103, 105];

pub(crate) fn read(mut envelope: Node, selection: &Selection) -> Result<SourceVm> {
    let mut vm = SourceVm::default();
    normalize::normalize_names(&mut envelope);
    // Some values have become names.
    let mut envelope = envelope.enforce_limits("XML")?;
    let configuration = select_configuration(&envelope, selection, &mut vm)?;
    normalize::apply_configuration(&mut envelope, configuration.as_deref());
    let (system, is_only_vm) = choose_system(&envelope, selection)?;
    system.set_label("");
    vm.name = system_name(system).ok_or_else(|| Error::missing("the name of its virtual system"))?.to_owned();
    system.take_text("Name");
    let section = system.child("VirtualHardwareSection").ok_or_else(|| Error::missing("a VirtualHardwareSection"))?;
    section.set_label("");
    read_operating_system(system, &mut vm)?;
    let is_ovirt = ovirt::matches_format(&envelope, system);
    if is_ovirt {
        ovirt::read_settings(system, &mut vm);
    }
    let catalog = disks::Catalog::new(&envelope, system)?;
    hardware::read(system, section, &catalog, is_ovirt, &mut vm)?;
    read_vmware_settings(section, &mut vm)?;
    if is_ovirt {
        ovirt::read_boot_sequence(system, &mut vm);
    }
    if let Some(machine) = system.child("Machine") {
        virtualbox::read(machine, &catalog, &mut vm)?;
    }
    if let Some(section) = system.peek_node("DefinitionSection") {
        section.ignore("reported without its content, which may have passwords");
        vm.add_notice(
            "its other Quorate settings, UEFI variables and TPM state; --upload without --bios restores them",
        );
    }
    report_properties(&envelope, &mut vm);
    catalog.mark_unused(!is_only_vm);
    vm.notices.extend(envelope.unconsumed_notices(&[irrelevant::STANDARD, irrelevant::VIRTUALBOX, irrelevant::OVIRT]));
    Ok(vm)
}

fn system_name(system: &Node) -> Option<&str> {
    system.peek("Name").or_else(|| system.peek("@id"))
}

/// Chooses the deployment option.
fn select_configuration(envelope: &Node, selection: &Selection, vm: &mut SourceVm) -> Result<Option<String>> {
    let options = envelope.children("DeploymentOptionSection/Configuration");
    let ids: Vec<&str> = options.iter().map(|option| option.take_text("@id").unwrap_or_default()).collect();
    let defaults: Vec<_> = options.iter().map(|option| option.take("@default", values::boolean)).collect();
    let chosen = selection.choose_configuration(&ids, defaults.iter().position(|it| *it == Some(true)).unwrap_or(0))?;
    if let Some(chosen) = chosen.filter(|_| ids.len() > 1 && selection.configuration.is_none()) {
        vm.add_notice(format!(
            "its other deployment options: it gets {chosen:?} of {ids:?}; choose another with `--configuration ID`"
        ));
    }
    Ok(chosen.map(str::to_owned))
}

/// Returns the selected virtual system, and whether it is the only one.
fn choose_system<'a>(envelope: &'a Node, selection: &Selection) -> Result<(&'a Node, bool)> {
    fn collect<'a>(parent: &'a Node, systems: &mut Vec<&'a Node>) {
        for node in parent.peek_children() {
            match node.name() {
                "VirtualSystem" => systems.push(node.enter()),
                "VirtualSystemCollection" => collect(node.enter(), systems),
                _ => {}
            }
        }
    }
    let mut systems = Vec::new();
    collect(envelope, &mut systems);
    if systems.is_empty() {
        return Err(Error::missing("a VirtualSystem"));
    }
    let names: Vec<_> =
        systems.iter().map(|it| [system_name(it), it.peek("@id")].map(Option::unwrap_or_default)).collect();
    let system = systems.remove(selection.choose_vm(&names)?);
    systems.iter().for_each(|other| other.ignore("the user has chosen another VM"));
    Ok((system, systems.is_empty()))
}

/// VMware has `vmw:osType="windows9_64Guest"`, VirtualBox `<vbox:OSType>Windows10_64`, and oVirt
/// `<Description>windows_2022`.
fn read_operating_system(system: &Node, vm: &mut SourceVm) -> Result<()> {
    let Some(section) = system.child("OperatingSystemSection") else { return Ok(()) };
    let (guest_id, vbox_type) = (section.take_text("@osType"), section.take_text("OSType"));
    let description = section.take_text("Description").unwrap_or_default().to_lowercase();
    if guest_id.is_some_and(vmware::is_arm) || vbox_type.is_some_and(|it| it.contains("_arm")) {
        return Err(Error::Architecture("arm".to_owned()));
    }
    if let Some(name) = ["ppc64", "s390x"].into_iter().find(|name| description.contains(name)) {
        return Err(Error::Architecture(name.to_owned()));
    }
    // The Windows versions in CIM_OperatingSystem.OSType.
    let is_windows_id =
        section.peek("@id").and_then(values::number::<u32>).is_some_and(|id| CIM_WINDOWS_OS_TYPES.contains(&id));
    let is_windows = match guest_id.or(vbox_type) {
        Some(id) => vmware::is_windows(id),
        None => description.contains("windows") || description.is_empty() && is_windows_id,
    };
    if is_windows {
        // All of these products default to local time for Windows.
        (vm.os, vm.local_time) = (OsKind::Windows, true);
    }
    Ok(())
}

fn read_vmware_settings(section: &Node, vm: &mut SourceVm) -> Result<()> {
    let is_efi = |name: &str| ["bios", "efi"].iter().position(|it| it.eq_ignore_ascii_case(name)).map(|it| it == 1);
    vm.uefi |= section.take_strict("config:firmware", "bios or efi", is_efi)?.unwrap_or(false);
    for key in ["config:bootOptions.efiSecureBootEnabled", "config:uefi.secureBoot.enabled"] {
        vm.secure_boot |= section.take_bool(key)?.unwrap_or(false);
    }
    if let Some(uuid) = section.take("config:uuid", values::uuid) {
        let types = section.peek("System/VirtualSystemType").unwrap_or_default().split([' ', ',']);
        let version = types.filter_map(|name| values::number::<u32>(name.strip_prefix("vmx-")?)).max();
        vmware::set_identity(vm, uuid, version);
    }
    Ok(())
}

/// Reports the properties of product sections by key only, because their values may be passwords.
fn report_properties(parent: &Node, vm: &mut SourceVm) {
    for node in parent.peek_children() {
        match node.name() {
            "VirtualSystem" | "VirtualSystemCollection" => report_properties(node, vm),
            "ProductSection" => {
                let keys: Vec<_> = node.peek_all("Property").map(|it| it.peek("@key").unwrap_or("?")).collect();
                node.peek_all("Property").for_each(|property| property.ignore("reported below"));
                if !keys.is_empty() {
                    vm.add_notice(format!("its OVF properties, which the guest will not receive: {}", keys.join(", ")));
                }
            }
            _ => {}
        }
    }
}
