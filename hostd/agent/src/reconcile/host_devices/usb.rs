//! Connects the booked USB devices to running guests, and disconnects all others.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};

use statemachine::state::{BookedDevice, DeviceBooking};
use vmm_control::{Call, ErrorCode, Status};

use super::host_use::{DevicesInUse, RequiredDevices};
use super::inventory::usb_id;
use super::system::{System, read_count};
use crate::reconcile::hotplug::{ControlConnection, PlugError};

/// A booked device that is plugged into the host.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PluggedDevice {
    host_port: String,
    /// Its usbfs node, which is also its name in the VMM: a replugged device has another one.
    pub(super) node: String,
}

/// The devices that the guest should have, by its port.
pub(super) fn desired_devices(system: &dyn System, bookings: &[DeviceBooking]) -> BTreeMap<u8, PluggedDevice> {
    let plugged = bookings.iter().filter_map(|booking| {
        let BookedDevice::Usb { port, hardware_id, .. } = &booking.device else { return None };
        let device = system.usb_path(port);
        let [bus, number] = ["busnum", "devnum"].map(|name| read_count(&device.join(name)));
        let plugged = PluggedDevice { host_port: port.clone(), node: format!("dev/bus/usb/{bus:03}/{number:03}") };
        (usb_id(&device) == Some(*hardware_id)).then_some((booking.slot, plugged))
    });
    plugged.collect()
}

/// The log frees a USB device before its guest has lost it. The lock goes to the VMM with the descriptor, and keeps the
/// next guest from the device until then.
pub(super) fn open(
    system: &dyn System,
    required_devices: &RequiredDevices,
    device: &PluggedDevice,
) -> Result<File, String> {
    let (port, path) = (&device.host_port, system.path(&device.node));
    DevicesInUse::scan(system, required_devices).ensure_unused(system, &system.usb_path(port))?;
    let file = OpenOptions::new().read(true).write(true).open(&path);
    let file = file.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    file.try_lock().map_err(|_| format!("another process still has the USB device {port}"))?;
    Ok(file)
}

/// Returns whether the guest has exactly the desired devices, or the first error. A VMM takes none while it starts or
/// has no lease.
pub(super) fn reconcile(
    system: &dyn System,
    required_devices: &RequiredDevices,
    vmm: &mut ControlConnection,
    bookings: &[DeviceBooking],
) -> Result<bool, String> {
    let to_accepted = |result: Result<(), PlugError>| match result {
        Err(PlugError::Rejected(fault)) if fault.code == ErrorCode::InvalidState => Ok(false),
        other => other.map(|()| true).map_err(|error| error.to_string()),
    };
    let status: Status = vmm.query(Call::Status).map_err(|error| error.to_string())?;
    let (mut missing, mut results) = (desired_devices(system, bookings), Vec::new());
    for connected in status.usb_devices {
        if missing.get(&connected.port).is_some_and(|device| device.node == connected.name) {
            missing.remove(&connected.port);
        } else {
            results.push(to_accepted(vmm.execute(Call::DetachUsb { port: connected.port }, &[])));
        }
    }
    for (port, device) in missing {
        let call = Call::AttachUsb { port, name: device.node.clone() };
        results.push(
            open(system, required_devices, &device).and_then(|file| to_accepted(vmm.execute(call, &[file.into()]))),
        );
    }
    results.into_iter().try_fold(true, |all_accepted, result| Ok(result? && all_accepted))
}
