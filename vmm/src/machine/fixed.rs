//! The fixed PCI functions on bus 0: RNG, balloon, and the optional watchdog, CD-ROM and USB controllers. Their
//! addresses are part of the machine type (see [`crate::pci`] and [`super::layout`]).

use std::sync::{Arc, Weak};

use super::build::{MachineContext, MachineError};
use super::layout::Layout;
use super::open_device::DeviceWiring;
use crate::devices::ahci::{Ahci, AhciHandle};
use crate::devices::balloon::{Balloon, BalloonHandle, ReclaimableRam};
use crate::devices::rng::{Rng, RngMetrics};
use crate::devices::watchdog::{Watchdog, WatchdogHandle};
use crate::devices::xhci::Xhci;
use crate::pci::Topology;
use crate::pci::profile::PciProfile;
use crate::pci::topology::{BALLOON_DEVICE, CDROM_DEVICE, RNG_DEVICE, USB_DEVICE, WATCHDOG_DEVICE};
use crate::virtio::{PciAttachment, VirtioDevice};

/// Control and metrics handles of the fixed devices. None of them keeps guest memory alive.
#[derive(Clone)]
pub struct BuiltInDeviceHandles {
    pub rng: Arc<RngMetrics>,
    pub balloon: Arc<BalloonHandle>,
    /// Set if the guest has a watchdog.
    pub watchdog: Option<Arc<WatchdogHandle>>,
    cdroms: Option<AhciHandle>,
    /// The USB tablet for VNC clients, if the guest has one.
    pub tablet: Weak<Xhci>,
}

impl BuiltInDeviceHandles {
    /// Stops the devices that could still affect this machine or the next.
    pub fn stop(&self) {
        if let Some(watchdog) = &self.watchdog {
            watchdog.stop();
        }
        if let Some(controller) = &self.cdroms {
            controller.stop();
        }
        if let Some(tablet) = self.tablet.upgrade() {
            tablet.stop();
        }
    }
}

pub(super) fn add(
    topology: &mut Topology,
    context: &MachineContext,
    layout: &Layout,
    connections: &DeviceWiring,
) -> Result<BuiltInDeviceHandles, MachineError> {
    let integrated_function = |device_number: u8, device: Arc<dyn VirtioDevice>| {
        let attachment = PciAttachment { is_integrated: true, pin: connections.pin(device_number) };
        connections.create_function(PciProfile::from_config(&context.config), attachment, device)
    };
    let mut watchdog = None;
    if context.config.watchdog.is_some() {
        let sink = Arc::clone(&context.incidents) as _;
        let has_fired = Arc::clone(&context.watchdog_has_fired);
        let (function, handle) = Watchdog::open(Arc::clone(&context.gate), sink, has_fired)?;
        topology.add_fixed(WATCHDOG_DEVICE, function)?;
        watchdog = Some(handle);
    }

    let rng = Rng::open(Arc::clone(&context.gate))?;
    let rng_metrics = rng.metrics();
    topology.add_fixed(RNG_DEVICE, integrated_function(RNG_DEVICE, rng)?)?;
    let ram = if context.config.pci_devices.is_empty() {
        ReclaimableRam::from_layout(layout)
    } else {
        ReclaimableRam::pinned()
    };
    let (device, balloon) = Balloon::open(ram, context.config.memory_bytes, Arc::clone(&context.gate))?;
    topology.add_fixed(BALLOON_DEVICE, integrated_function(BALLOON_DEVICE, device)?)?;
    let mut cdroms = None;
    if let Some(drives) = context.cdroms.by_port() {
        let DeviceWiring { memory, msi, .. } = connections;
        let pin = connections.pin(CDROM_DEVICE);
        let controller = Ahci::open(drives, memory.clone(), &**msi, Arc::clone(&context.disk_gate), pin)?;
        cdroms = Some(controller.handle());
        topology.add_fixed(CDROM_DEVICE, controller)?;
    }
    let mut tablet = Weak::new();
    if context.config.tablet {
        let DeviceWiring { memory, msi, .. } = connections;
        let controller = Xhci::open(memory.clone(), &**msi, Arc::clone(&context.gate))?;
        if let Some(pin) = connections.pin(USB_DEVICE).filter(|_| context.config.machine.is_at_least_version_2()) {
            controller.add_pin(pin);
        }
        if let Some(ports) = context.devices.usb() {
            controller.add_passthrough_ports(ports)?;
        }
        tablet = Arc::downgrade(&controller);
        topology.add_fixed(USB_DEVICE, controller)?;
    }
    Ok(BuiltInDeviceHandles { rng: rng_metrics, balloon, watchdog, cdroms, tablet })
}
