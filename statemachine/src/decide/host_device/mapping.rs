//! Device mappings, and the NIC profiles that take VFs from them. No change affects an existing booking.

use std::collections::BTreeSet;

use super::inventory::{check_pci_address, check_sysfs_name};
use crate::command::{DeviceMappingChange, ProfileSettings};
use crate::decide::context::or_not_found;
use crate::decide::{Context, Decided, network, references, validate};
use crate::event::{DeviceMappingDefined, DeviceMappingRemoved, VfProfileDefined};
use crate::ids::HostId;
use crate::reasons;
use crate::references::Target;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{DeviceBus, DeviceMapping, DeviceSelector, MappedDevice, Nic};

pub(super) fn create(context: &Context<'_>, name: &str, change: &DeviceMappingChange) -> Result<Decided, Rejection> {
    validate::mapping_name(name)?;
    if context.state.device_mappings.get(name).is_some() {
        return Err(Rejection::NameTaken { noun: EntityKind::DeviceMapping, name: name.to_owned() });
    }
    if context.state.device_mappings.len() >= DeviceMapping::MAX {
        return Err(validate::invalid("device mapping", reasons::too_many_items(&DeviceMapping::MAX)));
    }
    let (_, first_selector) = change.add.first().ok_or_else(|| validate::invalid("devices", reasons::VALUE_EMPTY))?;
    let empty_mapping = DeviceMapping {
        bus: first_selector.bus(),
        description: String::new(),
        devices: Vec::new(),
        projects: BTreeSet::new(),
    };
    define(context, name, empty_mapping, change)
}

pub(super) fn change(context: &Context<'_>, name: &str, change: &DeviceMappingChange) -> Result<Decided, Rejection> {
    define(context, name, find_mapping(context, name)?.clone(), change)
}

pub(super) fn delete(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    find_mapping(context, name).map(|_| Decided::one(DeviceMappingRemoved { name: name.to_owned() }))
}

fn find_mapping<'a>(context: &Context<'a>, name: &str) -> Result<&'a DeviceMapping, Rejection> {
    validate::text("device mapping", name, validate::NOTE_MAX)?;
    or_not_found(context.state.device_mappings.get(name), EntityKind::DeviceMapping, name)
}

fn define(
    context: &Context<'_>,
    name: &str,
    mut definition: DeviceMapping,
    change: &DeviceMappingChange,
) -> Result<Decided, Rejection> {
    let too_many = || Err(validate::invalid("devices", reasons::too_many_items(&DeviceMapping::MAX_DEVICES)));
    if change.add.len() > DeviceMapping::MAX_DEVICES {
        return too_many();
    }
    if let Some(description) = &change.description {
        validate::text("description", description, validate::NOTE_MAX)?;
        definition.description.clone_from(description);
    }
    change.add.iter().chain(&change.remove).try_for_each(|(_, selector)| check_selector(selector))?;
    let devices = &mut definition.devices;
    for (host, selector) in &change.remove {
        let index = devices.iter().position(|it| it.host == *host && it.selector == *selector);
        let missing = || validate::invalid("device mapping", reasons::mapping_entry_missing(selector));
        devices.remove(index.ok_or_else(missing)?);
    }
    for (host, selector) in &change.add {
        if selector.bus() != definition.bus {
            return Err(validate::invalid("devices", reasons::MAPPING_MIXES_BUSES));
        }
        let entry = new_entry(context, *host, selector)?;
        match devices.iter_mut().find(|it| it.host == *host && it.selector == *selector) {
            Some(existing) => *existing = entry,
            None => devices.push(entry),
        }
    }
    if devices.len() > DeviceMapping::MAX_DEVICES {
        return too_many();
    }
    for project in change.grant.union(&change.revoke) {
        or_not_found(context.state.project_name(*project), EntityKind::Project, project)?;
    }
    definition.projects = &(&definition.projects | &change.grant) - &change.revoke;
    match context.state.device_mappings.get(name) == Some(&definition) {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(DeviceMappingDefined { name: name.to_owned(), definition })),
    }
}

fn check_selector(selector: &DeviceSelector) -> Result<(), Rejection> {
    match selector {
        DeviceSelector::Pci(address) | DeviceSelector::Vfs(address) => check_pci_address(address),
        DeviceSelector::Mdev { parent, mdev_type } => check_sysfs_name(parent).and(check_sysfs_name(mdev_type)),
        DeviceSelector::UsbPort(port) => check_sysfs_name(port),
        DeviceSelector::UsbId(_) => Ok(()),
    }
}

/// A USB device may be plugged in later, and VFs may be created later.
fn new_entry(context: &Context<'_>, host: HostId, selector: &DeviceSelector) -> Result<MappedDevice, Rejection> {
    let (state, host_name) = (context.state, &context.host(host)?.name);
    let devices = state.host_devices.get(&host);
    let pci_device = selector.pci_address().and_then(|address| devices?.pci_at(address));
    let unavailable_reason = match (selector, pci_device) {
        (DeviceSelector::UsbPort(_) | DeviceSelector::UsbId(_), _) => None,
        (DeviceSelector::Mdev { parent, mdev_type }, _) => {
            let mut types = devices.into_iter().flat_map(|it| &it.mdev_types);
            (!types.any(|it| it.parent == *parent && it.name == *mdev_type)).then(|| reasons::DEVICE_ABSENT.to_owned())
        }
        (_, None) => Some(reasons::DEVICE_ABSENT.to_owned()),
        (DeviceSelector::Pci(_), Some(pci_device)) => state.pci_unavailable_reason(host, pci_device),
        (DeviceSelector::Vfs(_), Some(pci_device)) => {
            pci_device.pf.is_none().then(|| reasons::DEVICE_LACKS_SRIOV.to_owned())
        }
    };
    match unavailable_reason {
        Some(why) => Err(validate::invalid("device", reasons::device_unavailable(selector, host_name, &why))),
        None => Ok(MappedDevice { host, selector: selector.clone(), hardware_id: pci_device.map(|it| it.hardware_id) }),
    }
}

/// A profile that is in use keeps its kind: it determines the hardware and the guaranteed memory of guests.
pub(super) fn set_vf_profile(
    context: &Context<'_>,
    network: &str,
    profile: &str,
    mapping: &str,
) -> Result<Decided, Rejection> {
    let mut decided = network::profiles::set(context, network, profile, Some(&ProfileSettings::default()))?;
    if profile == Nic::DEFAULT_PROFILE {
        return Err(validate::invalid("profile name", reasons::VF_DEFAULT_PROFILE));
    }
    let source = find_mapping(context, mapping)?;
    let is_mdev = |entry: &MappedDevice| matches!(entry.selector, DeviceSelector::Mdev { .. });
    if source.bus != DeviceBus::Pci || source.devices.iter().all(is_mdev) {
        return Err(validate::invalid("device mapping", reasons::mapping_lacks_vfs(&mapping)));
    }
    let (network, profile, mapping) = (network.to_owned(), profile.to_owned(), mapping.to_owned());
    if context.state.vf_profiles.get(&network).and_then(|it| it.get(&profile)) == Some(&mapping) {
        return Ok(decided);
    }
    let target = Target::Profile((&network, &profile));
    if target.exists(context.state) {
        references::check_unreferenced(context, target)?;
    }
    decided.events.push(VfProfileDefined { network, profile, mapping }.into());
    Ok(decided)
}
