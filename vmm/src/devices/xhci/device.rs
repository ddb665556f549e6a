//! The controller's PCI function, and the thread that delivers viewer input and the results of host devices.
//!
//! A paused guest must not change, so input is queued in the tablet and delivered when the guest resumes.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::XhciError;
use super::controller::Controller;
use super::port::PASSTHROUGH_PORTS;
use super::registers::BAR_BYTES;
use crate::cpu::gate::RunGate;
use crate::devices::usb::Tablet;
use crate::devices::usb::host::ports::UsbPorts;
use crate::event_notifier::EventNotifier;
use crate::interrupt::MsiSink;
use crate::memory::GuestMemory;
use crate::pci::config_space::{ConfigSpace, Identity, SavedConfigSpace, command, register};
use crate::pci::intx::{PIN_A, Pin};
use crate::pci::msi::{Msi, MsiError};
use crate::pci::{Bar, BarKind, BarRange, PciError, PciFunction};
use crate::state::Version;
use crate::virtio::VirtioInterrupt;
use crate::virtio::worker::{DeviceEngine, PassOutcome, WorkError, Worker};
use crate::vnc::input::PointerEvent;

const VENDOR_RED_HAT: u16 = 0x1b36;
const DEVICE_QEMU_XHCI: u16 = 0x000d;

const NAME: &str = "usb";
/// QEMU's IDs, for which no driver has a quirk.
const IDENTITY: Identity = Identity {
    vendor: VENDOR_RED_HAT,
    device: DEVICE_QEMU_XHCI,
    revision: 1,
    // A serial bus, USB, xHCI.
    class: [0x0c, 0x03, 0x30],
    subsystem: Some((0x1af4, 0x1100)),
};
/// Configuration registers: serial bus release 3.0 and the default frame length.
const USB_RELEASE_REGISTER: u16 = 0x60;
const RELEASE_3_0: u16 = 0x2030;

/// The PCI function. Dropping it stops its thread.
pub struct Xhci {
    worker: Worker<Engine>,
}

/// The function as it is saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedXhci {
    pub version: Version<1>,
    pub config: SavedConfigSpace,
    pub controller: Controller,
}

struct Engine {
    space: ConfigSpace,
    controller: Controller,
    /// `None` after shutdown: the thread may briefly outlive the machine, and must not keep its memory alive.
    guest: Option<GuestResources>,
    /// The function is hidden from the guest.
    is_hidden: bool,
}

/// The guest resources that the controller holds.
struct GuestResources {
    memory: GuestMemory,
    msi: Msi,
    pin: Option<Pin>,
    /// The host devices, and the notifier of their connections and results.
    passthrough_devices: Option<(Arc<UsbPorts>, Arc<EventNotifier>)>,
}

impl Xhci {
    /// Reports are delivered only while `gate` is open.
    pub fn open(memory: GuestMemory, sink: &dyn MsiSink, gate: Arc<RunGate>) -> Result<Arc<Self>, XhciError> {
        let engine = Engine::new(memory, sink)?;
        Ok(Arc::new(Self { worker: Worker::start(NAME, gate, engine).map_err(XhciError::Thread)? }))
    }

    /// Creates a controller without a thread. The caller delivers reports with [`run_pass_now`](Self::run_pass_now).
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn without_thread(memory: GuestMemory, sink: &dyn MsiSink, gate: Arc<RunGate>) -> Result<Arc<Self>, XhciError> {
        let engine = Engine::new(memory, sink)?;
        Ok(Arc::new(Self { worker: Worker::without_thread(NAME, gate, engine).map_err(XhciError::Thread)? }))
    }

    /// Gives a new controller an INTx pin, for drivers without MSI support.
    pub(crate) fn add_pin(&self, pin: Pin) {
        self.worker.update(|engine| {
            engine.space.init_u8(register::INTERRUPT_PIN, PIN_A);
            if let Some(guest) = &mut engine.guest {
                guest.pin = Some(pin);
            }
        });
    }

    /// Gives a new controller the ports for host devices.
    pub(crate) fn add_passthrough_ports(&self, ports: &Arc<UsbPorts>) -> Result<(), XhciError> {
        let notifier = ports.subscribe().map_err(XhciError::Thread)?;
        self.worker.update_and_wake(|engine| {
            engine.controller.add_passthrough_ports();
            if let Some(guest) = &mut engine.guest {
                guest.passthrough_devices = Some((Arc::clone(ports), notifier));
            }
            engine.sync_passthrough_devices();
        });
        Ok(())
    }

    /// Runs one pass on the test's thread.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn run_pass_now(&self) {
        self.worker.run_pass_now();
    }

    /// Detaches from the machine and releases guest memory. A viewer may hold the last reference, and could not do
    /// that.
    pub fn stop(&self) {
        self.worker.update(|engine| engine.guest = None);
    }

    /// Queues a viewer's pointer event. Returns false if the guest is not polling the tablet, so that another device
    /// can deliver it.
    pub fn pointer(&self, event: PointerEvent) -> bool {
        self.worker.update_and_wake(|engine| {
            let is_polled = engine.controller.is_tablet_polled();
            if is_polled {
                engine.controller.pointer(event);
            }
            is_polled
        })
    }
}

impl Engine {
    fn new(memory: GuestMemory, sink: &dyn MsiSink) -> Result<Self, XhciError> {
        let mut space = ConfigSpace::endpoint(IDENTITY);
        space.init_u16(USB_RELEASE_REGISTER, RELEASE_3_0);
        space.add_bar(Bar { index: 0, kind: BarKind::Memory32, size: BAR_BYTES });
        let msi = Msi::new(&mut space, sink, "the USB controller").map_err(|error| match error {
            MsiError::Config(error) => XhciError::Config(error),
            MsiError::Interrupt(error) => XhciError::Interrupt(error),
        })?;
        let guest = Some(GuestResources { memory, msi, pin: None, passthrough_devices: None });
        Ok(Self { space, controller: Controller::default(), guest, is_hidden: false })
    }

    /// Shows the attached devices on the controller's ports.
    fn sync_passthrough_devices(&mut self) {
        if let Some(GuestResources { passthrough_devices: Some((ports, _)), .. }) = &self.guest {
            for port in PASSTHROUGH_PORTS {
                self.controller.set_passthrough_device(port, ports.link(port));
            }
        }
    }

    /// Updates the MSI state after a configuration space change.
    fn sync_msi(&mut self) {
        if let Some(guest) = &mut self.guest {
            guest.msi.sync_with_config(&self.space);
        }
    }

    /// Modifies the controller and sends an interrupt if one is due.
    fn update_controller(&mut self, change: impl FnOnce(&mut Controller, &GuestMemory)) {
        if let Some(guest) = &self.guest {
            let was_pending = self.controller.is_interrupting();
            change(&mut self.controller, &guest.memory);
            let uses_intx = guest.pin.is_some() && !guest.msi.is_enabled();
            if !uses_intx && self.controller.take_interrupt() {
                guest.msi.trigger();
            }
            if let Some(pin) = &guest.pin {
                let is_disabled = self.space.u16(register::COMMAND) & command::INTX_DISABLE != 0;
                let is_pending = uses_intx && self.controller.is_interrupting();
                if is_pending && !was_pending {
                    self.controller.flag_interrupt();
                }
                self.space.set_interrupt_status(is_pending);
                pin.set_asserted(is_pending && !is_disabled);
            }
        }
    }
}

impl DeviceEngine for Engine {
    fn events(&self) -> Vec<Arc<EventNotifier>> {
        self.guest
            .iter()
            .flat_map(|guest| &guest.passthrough_devices)
            .map(|(_, notifier)| Arc::clone(notifier))
            .collect()
    }

    fn serve(&mut self, _now: Duration) -> Result<PassOutcome, WorkError> {
        self.sync_passthrough_devices();
        self.update_controller(|controller, memory| controller.process(memory));
        Ok(PassOutcome::Idle)
    }

    fn stop(&mut self) -> Option<Arc<dyn VirtioInterrupt>> {
        self.guest = None;
        None
    }
}

impl PciFunction for Xhci {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        self.worker.inspect(|engine| match engine.is_hidden {
            true => data.fill(0xff),
            false => engine.space.read(register, data),
        });
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        self.worker.update(|engine| {
            if !engine.is_hidden {
                engine.space.write(register, data);
                engine.sync_msi();
                engine.update_controller(|_, _| ());
            }
        });
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        self.worker.inspect(|engine| engine.space.decoded_bars())
    }

    fn bar_read(&self, _bar: u8, offset: u64, data: &mut [u8]) {
        self.worker.update(|engine| {
            let mut position = offset;
            let mut rest = data;
            while !rest.is_empty() {
                let word = engine.controller.read(position & !3).to_le_bytes();
                let byte_in_word = (position & 3) as usize;
                let (chunk, remainder) = rest.split_at_mut(rest.len().min(4 - byte_in_word));
                chunk.copy_from_slice(&word[byte_in_word..byte_in_word + chunk.len()]);
                (position, rest) = (position + chunk.len() as u64, remainder);
            }
        });
    }

    /// Drivers write whole registers, one or two at a time. Other writes are ignored.
    fn bar_write(&self, _bar: u8, offset: u64, data: &[u8]) {
        if !offset.is_multiple_of(4) {
            return;
        }
        self.worker.update(|engine| {
            for (register_offset, word) in (offset..).step_by(4).zip(data.as_chunks::<4>().0) {
                engine.update_controller(|controller, memory| {
                    controller.write(register_offset, u32::from_le_bytes(*word), memory)
                });
            }
        });
    }

    fn reset(&self) {
        self.worker.update(|engine| {
            engine.space.reset();
            engine.sync_msi();
            engine.controller.reset_with(Tablet::default());
            engine.update_controller(|_, _| ());
        });
    }

    fn hide(&self) -> Result<(), PciError> {
        self.worker.update(|engine| engine.is_hidden = true);
        Ok(())
    }

    fn is_present(&self) -> bool {
        self.worker.inspect(|engine| !engine.is_hidden)
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        // The thread does not see a detach while the guest is paused.
        self.worker.update(Engine::sync_passthrough_devices);
        serde_json::to_value(self.worker.inspect(|engine| SavedXhci {
            version: Version,
            config: engine.space.save(),
            controller: engine.controller.clone(),
        }))
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        let saved: SavedXhci = serde_json::from_value(saved)?;
        let controller = saved.controller.checked().map_err(|error| PciError::Device(error.to_string()))?;
        // The thread delivers the queued reports as soon as the guest runs.
        self.worker.update_and_wake(|engine| {
            if !controller.passthrough_ports.keys().eq(engine.controller.passthrough_ports.keys()) {
                return Err(PciError::Device("the saved USB controller has the ports of another machine type".into()));
            }
            engine.space.restore(&saved.config)?;
            engine.sync_msi();
            engine.controller = controller;
            engine.update_controller(|controller, _| controller.resume_after_restore());
            engine.guest.iter().flat_map(|guest| &guest.pin).for_each(Pin::resync);
            Ok(())
        })
    }
}
