//! The host devices on a guest's USB ports.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use vmm_control::config::USB_PORTS;
use vmm_control::{ErrorCode, Fault, UsbDeviceStatus};

use super::PassthroughDevice;
use super::link::{ControllerNotifier, DeviceLink};
use super::session::DeviceSession;
use crate::event_notifier::EventNotifier;
use crate::lease::quiesce::{DrainResult, Quiesce, QuiesceError};
use crate::sandbox::ThreadRole;
use crate::sync::locked;

/// How long an attach and the exit of the process wait for detached devices to return to the host.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds the threads that hung devices can hold.
const MAX_THREADS: usize = 4 * USB_PORTS as usize;

struct AttachedDevice {
    name: String,
    link: Arc<DeviceLink>,
}

#[derive(Default)]
struct PortTable {
    /// The last device of each port. Its link is closed if it has left.
    ports: BTreeMap<u8, AttachedDevice>,
    /// The links whose threads may still run.
    links: Vec<Arc<DeviceLink>>,
}

impl PortTable {
    fn attached(&self) -> impl Iterator<Item = (u8, &AttachedDevice)> {
        self.ports.iter().filter(|(_, device)| !device.link.is_closed()).map(|(port, device)| (*port, device))
    }

    fn replace(&mut self, port: u8, name: &str, link: Arc<DeviceLink>) {
        if let Some(old) = self.ports.insert(port, AttachedDevice { name: name.to_owned(), link }) {
            old.link.close();
        }
    }
}

#[derive(Default)]
pub(crate) struct UsbPorts {
    table: Mutex<PortTable>,
    controller: ControllerNotifier,
}

fn check_port(port: u8) -> Result<(), Fault> {
    if (1..=USB_PORTS).contains(&port) {
        return Ok(());
    }
    Err(Fault { code: ErrorCode::BadRequest, message: format!("there is no USB port {port}; use 1 to {USB_PORTS}") })
}

impl UsbPorts {
    /// Starts to claim `device`, which it takes only if it needs it. `has_lease` runs under the lock that the lease
    /// thread takes, so an expiry cannot miss the device.
    pub(crate) fn attach(
        &self,
        port: u8,
        name: &str,
        device: &mut Option<impl PassthroughDevice>,
        has_lease: impl FnOnce() -> bool,
    ) -> Result<(), Fault> {
        let fault = |code, cause: &str| Fault { code, message: format!("cannot attach USB device {name}: {cause}") };
        let io_fault = |error: io::Error| fault(ErrorCode::Failed, &error.to_string());
        check_port(port)?;
        let mut table = locked(&self.table);
        if !has_lease() {
            return Err(fault(ErrorCode::InvalidState, "the guest's lease has expired; renew it first"));
        }
        if let Some(existing) = table.ports.get(&port).filter(|attached| attached.name == name) {
            if !existing.link.is_closed() {
                return Ok(());
            }
            if let Some(error) = existing.link.take_claim_error() {
                return Err(fault(ErrorCode::Failed, &error));
            }
        }
        table.links.retain(|link| !link.wait_released(Instant::now()));
        if table.links.len() >= MAX_THREADS {
            return Err(fault(
                ErrorCode::InvalidState,
                "detached USB devices do not respond; unplug them from the host",
            ));
        }
        let link = DeviceLink::new(Arc::clone(&self.controller)).map_err(io_fault)?;
        let Some(device) = device.take() else {
            return Err(fault(ErrorCode::BadRequest, "the request needs exactly one descriptor, of a usbfs node"));
        };
        table.replace(port, name, Arc::clone(&link));
        // One of these may be the same physical device.
        let closing_links: Vec<_> = table.links.iter().filter(|link| link.is_closed()).cloned().collect();
        let (mut session, device_name) = (DeviceSession::new(device, Arc::clone(&link)), name.to_owned());
        let thread = ThreadRole::PlugOpen.spawn(&format!("-usb{port}"), move || {
            wait_released(closing_links);
            match session.serve() {
                Ok(()) => tracing::info!(port, device = device_name, "USB device detached"),
                Err(error) => tracing::warn!(port, device = device_name, %error, "USB device disconnected"),
            }
            session.end();
        });
        thread.inspect_err(|_| link.close()).map_err(io_fault)?;
        table.links.push(link);
        Ok(())
    }

    /// Attaches a device whose session the caller steps.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn attach_without_thread<D: PassthroughDevice>(
        &self,
        port: u8,
        device: D,
    ) -> io::Result<DeviceSession<D>> {
        let link = DeviceLink::new(Arc::clone(&self.controller))?;
        locked(&self.table).replace(port, "fake", Arc::clone(&link));
        let mut session = DeviceSession::new(device, link);
        session.claim().map(|()| session)
    }

    pub(crate) fn detach(&self, port: u8) -> Result<(), Fault> {
        check_port(port)?;
        if let Some(device) = locked(&self.table).ports.remove(&port) {
            device.link.close();
        }
        Ok(())
    }

    pub(crate) fn status(&self) -> Vec<UsbDeviceStatus> {
        let table = locked(&self.table);
        table.attached().map(|(port, device)| UsbDeviceStatus { port, name: device.name.clone() }).collect()
    }

    /// The state of a physical device cannot be saved.
    pub(crate) fn check_savable(&self) -> Result<(), String> {
        locked(&self.table).attached().next().map_or(Ok(()), |(_, device)| {
            Err(format!("cannot save or migrate the guest: it uses USB device {} of the host; detach it", device.name))
        })
    }

    pub(crate) fn link(&self, port: u8) -> Option<Arc<DeviceLink>> {
        locked(&self.table).ports.get(&port).map(|device| &device.link).filter(|link| !link.is_closed()).cloned()
    }

    /// Returns the notifier for a new machine's controller. The previous one gets no further notifications.
    pub(crate) fn subscribe(&self) -> io::Result<Arc<EventNotifier>> {
        Ok(Arc::clone(locked(&self.controller).insert(Arc::new(EventNotifier::new()?))))
    }

    fn close_all(&self) -> Vec<Arc<DeviceLink>> {
        let table = locked(&self.table);
        table.links.iter().for_each(|link| link.close());
        table.links.clone()
    }

    /// Called before the process exits, because closing a descriptor does not rebind the host's drivers.
    pub(crate) fn release_all(&self) {
        wait_released(self.close_all());
    }
}

fn wait_released(links: Vec<Arc<DeviceLink>>) {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    if !links.into_iter().all(|link| link.wait_released(deadline)) {
        tracing::warn!("a detached USB device has not returned to the host's drivers; unplug it if it does not work");
    }
}

/// Nothing is reopened after a renewal: hostd attaches the devices again.
impl Quiesce for UsbPorts {
    fn cancel_and_drain(&self, deadline: Instant) -> Result<DrainResult, QuiesceError> {
        match self.close_all().iter().map(|link| link.wait_drained(deadline) as u64).sum() {
            0 => Ok(DrainResult::default()),
            in_flight => Err(QuiesceError::StillInFlight { disk: "on a USB port".to_owned(), in_flight }),
        }
    }

    fn close(&self) {}

    fn has_file(&self) -> bool {
        true
    }

    fn request_file(&self) {}

    fn reopen(&self) -> Result<(), QuiesceError> {
        Ok(())
    }
}
