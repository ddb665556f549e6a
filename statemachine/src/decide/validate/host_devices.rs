//! Validation of a VM's PCI and USB devices. Their slots are stored, so that removing one never moves another.

use std::collections::BTreeSet;

use super::{device, invalid};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{FirstBoot, HostDeviceRequest, VmSpec};

/// `none` stands for the empty list in the CLI.
pub(in crate::decide) fn mapping_name(name: &str) -> Result<(), Rejection> {
    match name {
        "none" => Err(invalid("device mapping", reasons::NAME_NONE_RESERVED)),
        _ => device("device mapping", name),
    }
}

/// `limits::slots` checks the IDs and the PCI slots together with those of disks and NICs.
pub(super) fn normalize(spec: &mut VmSpec, known: Option<&VmSpec>) -> Result<(), Rejection> {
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
    spec.host_devices().try_for_each(|it| device("device ID", &it.id).and(mapping_name(&it.mapping)))?;
    let mut ports = BTreeSet::new();
    for port in spec.usb_devices.iter().filter_map(|it| it.slot) {
        if !(1..=VmSpec::USB_PORTS).contains(&port) || !ports.insert(port) {
            return Err(invalid("slot", reasons::slot_unavailable(&port, &VmSpec::USB_PORTS)));
        }
    }
    assign(&mut spec.usb_devices, known.map_or(&[], |it| &it.usb_devices), ports, 1..=VmSpec::USB_PORTS)?;
    // Disks and NICs without an explicit slot reach the highest ones last, so they keep their addresses.
    let taken = spec.named_slots().chain([FirstBoot::SLOT]).collect();
    assign(&mut spec.pci_devices, known.map_or(&[], |it| &it.pci_devices), taken, (1..=spec.machine.slots()).rev())
}

/// A device without a slot keeps its former one, or else gets the first free one of `order`.
fn assign(
    devices: &mut [HostDeviceRequest],
    former: &[HostDeviceRequest],
    mut taken: BTreeSet<u8>,
    mut order: impl Iterator<Item = u8>,
) -> Result<(), Rejection> {
    for device in devices.iter_mut().filter(|it| it.slot.is_none()) {
        device.slot = former.iter().find(|it| it.id == device.id).and_then(|it| it.slot).filter(|it| taken.insert(*it));
    }
    for device in devices.iter_mut().filter(|it| it.slot.is_none()) {
        let free = order.find(|slot| taken.insert(*slot));
        device.slot = Some(free.ok_or_else(|| invalid("devices", reasons::NO_FREE_PCI_SLOT))?);
    }
    Ok(())
}
