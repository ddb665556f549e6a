//! Control requests for USB devices of the host.

use std::os::fd::OwnedFd;

use serde_json::json;
use vmm_control::{ErrorCode, Fault, Reply};

use super::{Control, RuntimeHandles};
use crate::devices::usb::host::ports::UsbPorts;
use crate::devices::usb::host::usbfs::UsbfsDevice;
use crate::lease::Phase;
use crate::sandbox::ThreadRole;

fn ports(running: &RuntimeHandles) -> Result<&UsbPorts, Fault> {
    running.devices.usb().map(|ports| &**ports).ok_or_else(|| Fault {
        code: ErrorCode::NotFound,
        message: "the guest has no USB ports for host devices; start it with a version 3 machine type".to_owned(),
    })
}

pub(super) fn reply(id: u64, result: Result<(), Fault>) -> Reply {
    match result {
        Ok(()) => Reply::ok(id, json!({})),
        Err(fault) => Reply { id, result: None, error: Some(fault) },
    }
}

pub(super) fn attach(
    control: &Control,
    running: &RuntimeHandles,
    port: u8,
    name: &str,
    mut descriptors: Vec<OwnedFd>,
) -> Result<(), Fault> {
    let mut device = descriptors.pop().filter(|_| descriptors.is_empty()).and_then(UsbfsDevice::new);
    let has_lease = || running.lease.phase() == Phase::Valid && !running.lease.is_past_deadline();
    let result = match control.check_devices_mutable(running) {
        Ok(()) => ports(running).and_then(|ports| ports.attach(port, name, &mut device, has_lease)),
        Err(message) => Err(Fault { code: ErrorCode::InvalidState, message: message.to_owned() }),
    };
    if let Some(unused) = device {
        // Closing a usbfs node waits for the kernel's device lock. If no thread can start, it is closed here.
        let _ = ThreadRole::PlugOpen.spawn("-usb", move || drop(unused));
    }
    result
}

pub(super) fn detach(running: &RuntimeHandles, port: u8) -> Result<(), Fault> {
    ports(running)?.detach(port)
}
