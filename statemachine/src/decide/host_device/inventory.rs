//! The device reports of hosts, and the number of VFs that they should create.

use super::booking;
use crate::decide::{Context, Decided, validate};
use crate::event::{HostDevicesReported, HostVfCountChanged};
use crate::ids::{BootId, HostId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{BookedDevice, HostDevices};

pub(super) fn report(
    context: &Context<'_>,
    host: HostId,
    boot: BootId,
    devices: &HostDevices,
) -> Result<Decided, Rejection> {
    if context.host(host)?.facts.boot != boot {
        return Err(Rejection::StaleReport);
    }
    check_report(devices)?;
    if context.state.host_devices.get(&host) == Some(devices) {
        return Ok(Decided::nothing());
    }
    let mut events = vec![HostDevicesReported { host, devices: devices.clone() }.into()];
    booking::reassign_replugged_usb(context, host, devices, &mut events);
    Ok(Decided::many(events))
}

fn check_report(HostDevices { pci, mdev_types, usb }: &HostDevices) -> Result<(), Rejection> {
    let check_text = |text: &String| validate::text("device report", text, HostDevices::MAX_TEXT);
    for device in pci {
        [&device.address]
            .into_iter()
            .chain(device.vf.iter().map(|vf| &vf.pf))
            .try_for_each(|it| check_pci_address(it))?;
        let interface = device.pf.iter().flat_map(|pf| &pf.interface);
        [&device.description].into_iter().chain(&device.host_use_reason).chain(interface).try_for_each(check_text)?;
    }
    for mdev in mdev_types {
        check_sysfs_name(&mdev.parent).and(check_sysfs_name(&mdev.name)).and(check_text(&mdev.description))?;
    }
    for device in usb {
        check_sysfs_name(&device.port)?;
        [&device.description]
            .into_iter()
            .chain(&device.host_use_reason)
            .chain(&device.controller)
            .try_for_each(check_text)?;
    }
    validate::distinct_names("device report", pci.iter().map(|it| it.address.clone()), HostDevices::MAX_PCI)?;
    validate::distinct_names(
        "device report",
        mdev_types.iter().map(|it| format!("{}/{}", it.parent, it.name)),
        HostDevices::MAX_MDEV_TYPES,
    )?;
    validate::distinct_names("device report", usb.iter().map(|it| it.port.clone()), HostDevices::MAX_USB)
}

/// The domain has five digits behind an Intel VMD controller.
pub(super) fn check_pci_address(address: &str) -> Result<(), Rejection> {
    validate::text("PCI address", address, HostDevices::MAX_TEXT)?;
    match address.replace(|digit| matches!(digit, '0'..='9' | 'a'..='f'), "0").as_str() {
        "0000:00:00.0" | "00000:00:00.0" => Ok(()),
        _ => Err(validate::invalid("PCI address", reasons::pci_address_invalid(&format!("{address:?}")))),
    }
}

/// Hosts use the name as one component of a path.
pub(super) fn check_sysfs_name(name: &str) -> Result<(), Rejection> {
    validate::text("device name", name, HostDevices::MAX_TEXT)?;
    match name.is_empty() || name.starts_with('.') || name.contains('/') {
        true => Err(validate::invalid("device name", reasons::sysfs_name_invalid(&format!("{name:?}")))),
        false => Ok(()),
    }
}

pub(super) fn set_vf_count(
    context: &Context<'_>,
    host: HostId,
    address: &str,
    count: u16,
) -> Result<Decided, Rejection> {
    let (state, host_name) = (context.state, &context.host(host)?.name);
    check_pci_address(address)?;
    let unavailable = |why: &str| validate::invalid("device", reasons::device_unavailable(&address, host_name, &why));
    let device_at = |address: &str| state.host_devices.get(&host)?.pci_at(address);
    let device = device_at(address).ok_or_else(|| unavailable(reasons::DEVICE_ABSENT))?;
    let pf = device.pf.as_ref().ok_or_else(|| unavailable(reasons::DEVICE_LACKS_SRIOV))?;
    if count > pf.total_vfs {
        return Err(validate::invalid("VF count", reasons::value_out_of_range(&count, &0, &pf.total_vfs)));
    }
    if state.vf_counts.get(&(host, address.to_owned())) == Some(&count) {
        return Ok(Decided::nothing());
    }
    let is_pf_or_its_vf = |other: &String| {
        other == address || device_at(other).and_then(|it| it.vf.as_ref()).is_some_and(|vf| vf.pf == address)
    };
    let is_affected_booking =
        |it: &BookedDevice| count != pf.enabled_vfs && it.iommu_group().iter().chain(it.parent()).any(is_pf_or_its_vf);
    if let Some((vm, _)) = state.device_assignments_on(host).find(|(_, booking)| is_affected_booking(&booking.device)) {
        return Err(Rejection::HostState {
            name: host_name.clone(),
            why: reasons::vf_count_in_use(&context.vm(vm)?.name),
        });
    }
    Ok(Decided::one(HostVfCountChanged { host, address: address.to_owned(), count }))
}
