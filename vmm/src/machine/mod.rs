//! One machine instance: RAM, the KVM VM, buses, devices and vCPUs. It is built from the configuration, runs until the
//! guest powers off or resets, and is torn down completely. A reset builds a new one in the same process, so no old
//! state can leak into it.
//!
//! [`layout`] is the memory map, [`kvm`] and [`msi`] wrap the kernel interfaces, and [`build`] assembles the machine.
//! [`fixed`] has the PCI functions of every guest, [`cdroms`] the CD-ROM drives, and [`smm`] the support for Secure
//! Boot. Disks and NICs are hot-pluggable: [`inventory`] tracks them, and [`device_manager`] opens and closes them.

pub mod build;
pub mod cdroms;
pub mod device_manager;
pub mod fixed;
pub mod graphics;
pub mod input;
pub mod inventory;
pub mod kvm;
pub mod layout;
pub mod msi;
pub mod open_device;
pub(crate) mod resize;
pub(crate) mod saved_framebuffer;
pub(crate) mod size;
pub mod smm;

#[cfg(test)]
mod inventory_tests;
#[cfg(test)]
mod plug_tests;

use std::sync::mpsc::{Receiver, RecvError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kvm_bindings::CpuId;
use vm_memory::{GuestAddress, GuestMemoryBackend};
use vmm_control::PanicKind;

use crate::cpu::gate::{RunGate, StopReason};
use crate::cpu::vcpu::{Vcpu, VcpuEvent, VcpuEvents};
use crate::devices::legacy::pm::PowerManagement;
use crate::devices::legacy::serial::SerialPort;
use crate::devices::legacy::{PowerControl, PowerRequest};
use crate::incident::NmiSink;
use crate::lease::quiesce::QuiesceError;
use crate::memory::hotplug::HotplugArea;
use crate::sandbox::ThreadRole;
use crate::saved::parts::{MachineComponents, MachineStateError};
use crate::saved::payload::Payloads;
use crate::saved::session::SaveManager;
use crate::sync::locked;
use crate::vnc::Screen;

pub use build::{MachineContext, MachineError, StartMode, build};
pub use fixed::BuiltInDeviceHandles;

/// Timeout for draining disk I/O when a machine is torn down.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Capacity of the queue of endings. It suffices because each vCPU reports once and further requests change nothing.
const END_REASON_QUEUE_LEN: usize = 64;

/// The reason why a machine stops. The first one reported wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EndReason {
    Reset,
    GuestPoweredOff,
    /// Requested externally, over the control socket or by a signal.
    PoweredOff,
    /// The configured action for a guest panic.
    GuestPanicked,
    /// The configured action for an expired watchdog.
    WatchdogExpired,
    Fault(String),
}

/// The channel through which vCPUs, devices and the control thread request the end of the machine. Never blocks.
pub struct EndReasonSender {
    /// `None` only wakes the owner.
    sender: SyncSender<Option<EndReason>>,
    gate: Arc<RunGate>,
}

impl EndReasonSender {
    pub fn new(gate: Arc<RunGate>) -> (Arc<Self>, EndReasonReceiver) {
        let (sender, receiver) = sync_channel(END_REASON_QUEUE_LEN);
        (Arc::new(Self { sender, gate }), EndReasonReceiver(receiver))
    }

    /// Stops the vCPUs before their next instruction and notifies the owner.
    pub fn post(&self, reason: EndReason) {
        self.gate.close(StopReason::End);
        // If the queue is full, the machine is already stopping.
        let _ = self.sender.try_send(Some(reason));
    }

    /// Wakes the owner for a resize, without ending the machine.
    pub(crate) fn wake_owner(&self) {
        // A full queue wakes it too.
        let _ = self.sender.try_send(None);
    }
}

impl PowerControl for EndReasonSender {
    fn request(&self, request: PowerRequest) {
        self.post(match request {
            PowerRequest::Reset => EndReason::Reset,
            PowerRequest::PowerOff => EndReason::GuestPoweredOff,
        });
    }
}

impl VcpuEvents for EndReasonSender {
    fn report(&self, event: VcpuEvent) {
        self.post(match event {
            VcpuEvent::Reset => EndReason::Reset,
            VcpuEvent::PowerOff => EndReason::GuestPoweredOff,
            VcpuEvent::Fault(message) => EndReason::Fault(message),
        });
    }
}

/// The receiving end, held by the machine's owner.
pub struct EndReasonReceiver(Receiver<Option<EndReason>>);

impl EndReasonReceiver {
    pub fn wait(&self) -> Result<EndReason, RecvError> {
        self.wait_with(|| ())
    }

    /// Waits for an ending. Runs `work` first, and again after each [`EndReasonSender::wake_owner`].
    pub(crate) fn wait_with(&self, mut work: impl FnMut()) -> Result<EndReason, RecvError> {
        loop {
            work();
            if let Some(reason) = self.0.recv()? {
                return Ok(reason);
            }
        }
    }

    /// Discards the endings of the previous machine. Returns a pending power-off request, which applies across resets.
    pub fn drain(&self) -> Option<EndReason> {
        let mut power_off = None;
        while let Ok(reason) = self.0.try_recv() {
            if reason == Some(EndReason::PoweredOff) {
                power_off = reason;
            }
        }
        power_off
    }
}

/// A fully built machine. Its vCPUs run after [`start`](Self::start).
pub struct Machine {
    /// Memory, the KVM VM and the devices, shared with save sessions.
    parts: Arc<MachineComponents>,
    vcpus: Vec<Vcpu>,
    threads: Vec<JoinHandle<()>>,
    saves: Arc<SaveManager>,
    built_in_devices: BuiltInDeviceHandles,
    nmi: Arc<dyn NmiSink>,
    /// The graphical console, used if the machine boots firmware.
    screen: Arc<Screen>,
    limits: size::SizeLimits,
    hotplug_area: Option<HotplugArea>,
    /// Whether KVM creates vCPUs with the TSC frequency of the running ones.
    can_synchronize_tsc: bool,
}

impl Machine {
    pub fn pm(&self) -> Arc<Mutex<PowerManagement>> {
        Arc::clone(&self.parts.legacy.pm)
    }

    pub fn serial(&self) -> Arc<Mutex<SerialPort>> {
        Arc::clone(&self.parts.legacy.serial)
    }

    /// Handles to the fixed PCI functions.
    pub fn built_in_devices(&self) -> BuiltInDeviceHandles {
        self.built_in_devices.clone()
    }

    /// The panic that the guest kernel has reported, including one reported before a migration.
    pub fn panic(&self) -> Option<PanicKind> {
        locked(&self.parts.legacy.pvpanic).reported()
    }

    /// Injects an NMI into all vCPUs.
    pub fn nmi(&self) -> Arc<dyn NmiSink> {
        Arc::clone(&self.nmi)
    }

    /// Host address ranges of the guest's memory, including the framebuffer and SMRAM.
    pub fn host_address_ranges(&self) -> Vec<(u64, u64)> {
        let memory = &self.parts.memory;
        let screen = self.parts.graphics.as_ref().map(|graphics| graphics.host_address_range());
        let ram = self.parts.ram().into_iter().filter_map(|range| {
            let start = memory.get_host_address(GuestAddress(range.base)).ok()? as u64;
            Some((start, start + range.size))
        });
        let smram = self.parts.smm.as_ref().map(|smm| smm.memory());
        ram.chain(screen).chain(smram).collect()
    }

    /// The components that a save needs.
    pub fn parts(&self) -> Arc<MachineComponents> {
        Arc::clone(&self.parts)
    }

    /// Restores the vCPU and device state of an incoming guest, whose memory must already be loaded.
    pub fn restore(&mut self, payloads: Payloads) -> Result<Vec<CpuId>, MachineStateError> {
        self.parts.restore(&mut self.vcpus, payloads)
    }

    /// Opens the disks of an incoming guest, which are created closed.
    pub fn open_disks(&self) -> Result<(), QuiesceError> {
        self.parts.devices.open_disks()
    }

    /// Starts the vCPU threads, and returns when each of them can be stopped.
    pub fn start(&mut self) -> Result<(), MachineError> {
        self.screen.set_display(self.parts.graphics.as_ref().map(|graphics| graphics.display_handles()));
        let (ready_sender, ready_receiver) = sync_channel(self.vcpus.len());
        self.parts.shared.gate.open(StopReason::End);
        let count = self.vcpus.len();
        for (index, vcpu) in self.vcpus.drain(..).enumerate() {
            let ready_sender = ready_sender.clone();
            let thread = ThreadRole::Vcpu
                .spawn(&index.to_string(), move || {
                    vcpu.run(|| {
                        // The receiver lives until all threads have reported.
                        let _ = ready_sender.send(());
                    });
                })
                .map_err(MachineError::Thread)?;
            self.threads.push(thread);
        }
        drop(ready_sender);
        for _ in 0..count {
            if ready_receiver.recv().is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Stops the vCPUs and drains all I/O. Returns true if no request is left in the kernel, and false if storage does
    /// not respond. The guest's memory stays mapped until the last request completes.
    pub fn stop_and_drain(&mut self) -> bool {
        self.parts.shared.gate.close(StopReason::End);
        // Abort any save first, because it uses the vCPUs and the disks.
        self.saves.abort();
        self.screen.set_display(None);
        self.parts.devices.detach();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a vCPU thread panicked");
            }
        }
        if let Some(passthrough) = self.parts.devices.passthrough.get() {
            passthrough.detach();
        }
        if let Some(variables) = &self.parts.variables {
            variables.flush(Instant::now() + DRAIN_TIMEOUT);
        }
        self.parts.disk_gate.close();
        self.built_in_devices.stop();
        for nic in self.parts.devices.nics() {
            if let Err(error) = nic.stop() {
                tracing::error!(nic = nic.name(), %error, "cannot stop a NIC during machine teardown");
            }
        }
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let mut drained = true;
        for disk in self.parts.devices.storage() {
            if let Err(error) = disk.cancel_and_drain(deadline) {
                tracing::error!(%error, "cannot drain disk I/O during machine teardown");
                drained = false;
            }
        }
        drained
    }
}
