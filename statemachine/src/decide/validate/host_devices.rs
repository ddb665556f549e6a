//! Validation of a VM's PCI and USB devices. Their slots are stored, so that removing one never moves another.

use std::collections::BTreeSet;

use super::{device_name, invalid};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{FirstBoot, HostDeviceRequest, VmSpec};

/// `none` stands for the empty list in the CLI.
pub(in crate::decide) fn mapping_name(name: &str) -> Result<(), Rejection> {
    match name {
        "none" => Err(invalid("device mapping", reasons::NAME_NONE_RESERVED)),
        _ => device_name("device mapping", name),
    }
}

/// `limits::slots` checks the IDs and the PCI slots together with those of disks and NICs.
pub(super) fn normalize(spec: &mut VmSpec, old_spec: Option<&VmSpec>) -> Result<(), Rejection> {
    if spec.host_devices().next().is_none() {
        return Ok(());
    }
    if !spec.machine.is_version_3() {
        return Err(invalid("devices", reasons::HOST_DEVICES_NEED_VERSION_3));
    }
    let limits =
        [(spec.pci_devices.len(), VmSpec::MAX_PCI_DEVICES), (spec.usb_devices.len(), VmSpec::USB_PORTS.into())];
    if let Some((count, max)) = limits.into_iter().find(|(count, max)| count > max) {
        return Err(invalid("devices", reasons::too_many_specified(&count, &max)));
    }
    spec.host_devices().try_for_each(|it| device_name("device ID", &it.id).and(mapping_name(&it.mapping)))?;
    let mut ports = BTreeSet::new();
    for port in spec.usb_devices.iter().filter_map(|it| it.slot) {
        if !(1..=VmSpec::USB_PORTS).contains(&port) || !ports.insert(port) {
            return Err(invalid("slot", reasons::slot_unavailable(&port, &VmSpec::USB_PORTS)));
        }
    }
    assign_slots(&mut spec.usb_devices, old_spec.map_or(&[], |it| &it.usb_devices), ports, 1..=VmSpec::USB_PORTS)?;
    // Disks and NICs without an explicit slot reach the highest ones last, so they keep their addresses.
    let taken_slots = spec.assigned_slots().chain([FirstBoot::SLOT]).collect();
    assign_slots(
        &mut spec.pci_devices,
        old_spec.map_or(&[], |it| &it.pci_devices),
        taken_slots,
        (1..=spec.machine.slot_count()).rev(),
    )
}

/// A device without a slot keeps its former one, or else gets the first free one of `order`.
fn assign_slots(
    devices: &mut [HostDeviceRequest],
    old_devices: &[HostDeviceRequest],
    mut taken_slots: BTreeSet<u8>,
    mut candidate_slots: impl Iterator<Item = u8>,
) -> Result<(), Rejection> {
    for device in devices.iter_mut().filter(|it| it.slot.is_none()) {
        device.slot = old_devices
            .iter()
            .find(|it| it.id == device.id)
            .and_then(|it| it.slot)
            .filter(|it| taken_slots.insert(*it));
    }
    for device in devices.iter_mut().filter(|it| it.slot.is_none()) {
        let free_slot = candidate_slots.find(|slot| taken_slots.insert(*slot));
        device.slot = Some(free_slot.ok_or_else(|| invalid("devices", reasons::NO_FREE_PCI_SLOT))?);
    }
    Ok(())
}
