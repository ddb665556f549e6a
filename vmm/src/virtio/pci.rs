//! The PCI transport (virtio 1.2, 4.1): one BAR with the common, ISR, device and notify structures and MSI-X.
//!
//! ```text
//! BAR 0, 32 KiB, 64-bit prefetchable
//! 0x0000 common configuration    0x3000 doorbells, 4 bytes per queue (ioeventfd)
//! 0x1000 ISR                     0x4000 MSI-X table: vector 0.. as the driver maps them
//! 0x2000 device configuration    0x5000 MSI-X pending bits
//! ```
//!
//! The layout, the order of capabilities and the number of vectors (one per queue and one for configuration) are fixed
//! by the machine type.
//!
//! A transitional function also supports legacy (pre-1.0) drivers and drivers without MSI-X. It has an INTx line, its
//! structures are in BAR 4, and BAR 0 has the [legacy registers](super::registers) as I/O ports. On version 2 machine
//! types, every function has an INTx line and the power management capability.

mod ports;

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use virtio_queue::{Queue, QueueT};
use vm_memory::GuestAddress;

use super::device::{Activation, ActiveQueue, DeviceError, DeviceKind, QueuePosition, VirtioDevice, VirtioInterrupt};
use super::doorbells::{DoorbellAddresses, Doorbells};
use super::irq::Irq;
use super::registers::{Effect, LEGACY_BAR_BYTES, Registers, legacy_field, status};
use crate::error::chain;
use crate::interrupt::{DoorbellAccess, IoEvents, MsiSink};
use crate::memory::GuestMemory;
use crate::pci::config_space::{ConfigError, ConfigSpace, Identity, SavedConfigSpace, command, register};
use crate::pci::intx::{PIN_A, Pin};
use crate::pci::msix::{self, Msix, SavedMsix};
use crate::pci::profile::PciProfile;
use crate::pci::{Bar, BarKind, BarRange, PciError, PciFunction, express, power};
use crate::state::Version;
use crate::sync::locked;

const DEVICE_STATUS_OFFSET: u64 = 20;

const VENDOR: u16 = 0x1af4;
const FIRST_DEVICE_ID: u16 = 0x1040;
const SUBSYSTEM: (u16, u16) = (0x1af4, 0x1100);
const CLASS_NETWORK: u8 = 2;
const VENDOR_CAPABILITY: u8 = 0x09;

const BAR: u8 = 0;
/// BAR numbers of a transitional function.
const PORTS_BAR: u8 = 0;
const TRANSITIONAL_MEMORY_BAR: u8 = 4;
const BAR_BYTES: u64 = 0x8000;
const REGION_BYTES: u64 = 0x1000;
const COMMON: u64 = 0x0000;
const ISR: u64 = 0x1000;
const DEVICE: u64 = 0x2000;
const NOTIFY: u64 = 0x3000;
const MSIX_TABLE: u64 = 0x4000;
const MSIX_PENDING: u64 = 0x5000;
const NOTIFY_MULTIPLIER: u32 = 4;

/// cfg_type of the vendor capabilities.
mod structure {
    pub(crate) const COMMON: u8 = 1;
    pub(crate) const NOTIFY: u8 = 2;
    pub(crate) const ISR: u8 = 3;
    pub(crate) const DEVICE: u8 = 4;
    pub(crate) const PCI_ACCESS: u8 = 5;
}

/// Registers of the PCI access capability, counted from it: a window into the BAR for drivers that cannot map it.
mod window {
    pub(crate) const BAR: u16 = 4;
    pub(crate) const OFFSET: u16 = 8;
    pub(crate) const LENGTH: u16 = 12;
    pub(crate) const DATA: u16 = 16;
}

/// Why a virtio function cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error("cannot lay out the configuration space of the {device} device")]
    Config {
        device: &'static str,
        #[source]
        source: ConfigError,
    },
    #[error("cannot allocate interrupt vectors for the {device} device")]
    Vectors {
        device: &'static str,
        #[source]
        source: crate::interrupt::InterruptError,
    },
    #[error("cannot create a doorbell for the {device} device")]
    Doorbell {
        device: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("the {device} device has {count} queues; the transport supports at most {limit}")]
    TooManyQueues { device: &'static str, count: usize, limit: usize },
}

/// How a function is attached to the PCI hierarchy.
#[derive(Default)]
pub struct PciAttachment {
    /// On bus 0, part of the root complex, and not in the slot of a root port.
    pub is_integrated: bool,
    /// The INTx pin. [`VirtioPci::with_attachment`] makes a function with a pin transitional.
    pub pin: Option<Pin>,
}

/// A virtio device as a PCI function.
pub struct VirtioPci {
    device: Arc<dyn VirtioDevice>,
    memory: GuestMemory,
    doorbells: Doorbells,
    /// The BAR that holds the virtio structures.
    bar: u8,
    profile: PciProfile,
    irq: Arc<Irq>,
    inner: Mutex<Inner>,
}

struct Inner {
    space: ConfigSpace,
    registers: Registers,
    msix_offset: u16,
    express_offset: u16,
    window_offset: u16,
    mmio_doorbells: DoorbellAddresses,
    /// Base of the legacy I/O ports, and their doorbell, which is an ioeventfd while the device is active.
    port_base: Option<u64>,
    port_doorbells: DoorbellAddresses,
    /// The device was given queues since its last reset.
    active: bool,
    /// The status from before a reset that is still in progress.
    status_before_reset: Option<u8>,
}

/// Saved state of [`VirtioPci`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedVirtioPci {
    pub version: Version<1>,
    pub config: SavedConfigSpace,
    pub msix: SavedMsix,
    pub registers: Registers,
    pub isr: u8,
    pub positions: Vec<QueuePosition>,
    pub device: serde_json::Value,
}

/// The layout of a function's PCI Express capability.
type AddExpress = fn(&mut ConfigSpace) -> Result<u16, ConfigError>;

impl VirtioPci {
    /// A function for the slot of a root port.
    pub fn new(
        device: Arc<dyn VirtioDevice>,
        memory: GuestMemory,
        msi: &dyn MsiSink,
        io_events: Arc<dyn IoEvents>,
    ) -> Result<Arc<Self>, TransportError> {
        Self::with_attachment(PciAttachment::default(), device, memory, msi, io_events)
    }

    pub fn with_attachment(
        attachment: PciAttachment,
        device: Arc<dyn VirtioDevice>,
        memory: GuestMemory,
        msi: &dyn MsiSink,
        io_events: Arc<dyn IoEvents>,
    ) -> Result<Arc<Self>, TransportError> {
        let profile = PciProfile { is_transitional: attachment.pin.is_some(), ..PciProfile::default() };
        Self::with_profile(profile, attachment, device, memory, msi, io_events)
    }

    /// `place` has a pin exactly if the profile has INTx.
    pub(crate) fn with_profile(
        profile: PciProfile,
        attachment: PciAttachment,
        device: Arc<dyn VirtioDevice>,
        memory: GuestMemory,
        msi: &dyn MsiSink,
        io_events: Arc<dyn IoEvents>,
    ) -> Result<Arc<Self>, TransportError> {
        let PciAttachment { is_integrated, pin } = attachment;
        let add_express = if is_integrated { express::add_integrated_endpoint } else { express::add_endpoint };
        let kind = device.kind();
        let sizes = device.queue_sizes();
        let max_queues = usize::from(msix::MAX_VECTORS) - 1;
        if sizes.len() > max_queues {
            return Err(TransportError::TooManyQueues { device: kind.name, count: sizes.len(), limit: max_queues });
        }
        let vector_count = sizes.len() as u16 + 1;
        let vectors =
            msi.allocate(vector_count).map_err(|source| TransportError::Vectors { device: kind.name, source })?;
        let doorbells = Doorbells::new(sizes.len(), io_events)
            .map_err(|source| TransportError::Doorbell { device: kind.name, source })?;
        let registers = Registers::new(device.features(), sizes, vector_count);
        let bar = if profile.is_transitional { TRANSITIONAL_MEMORY_BAR } else { BAR };
        let inner = Self::config_space(kind, profile, bar, vector_count, sizes.len(), add_express)
            .map(|(space, [msix_offset, express_offset, window_offset])| Inner {
                space,
                registers,
                msix_offset,
                express_offset,
                window_offset,
                mmio_doorbells: DoorbellAddresses::new(|base, queue| {
                    DoorbellAccess::Memory(base + NOTIFY + u64::from(queue) * u64::from(NOTIFY_MULTIPLIER))
                }),
                port_base: None,
                port_doorbells: DoorbellAddresses::new(|base, queue| {
                    DoorbellAccess::Port((base + legacy_field::NOTIFY) as u16, queue)
                }),
                active: false,
                status_before_reset: None,
            })
            .map_err(|source| TransportError::Config { device: kind.name, source })?;
        Ok(Arc::new(Self {
            irq: Arc::new(Irq::new(Msix::new(vectors, vector_count), sizes.len(), pin)),
            device,
            memory,
            doorbells,
            bar,
            profile,
            inner: Mutex::new(inner),
        }))
    }

    fn config_space(
        kind: DeviceKind,
        profile: PciProfile,
        bar: u8,
        vector_count: u16,
        queues: usize,
        add_express: AddExpress,
    ) -> Result<(ConfigSpace, [u16; 3]), ConfigError> {
        let mut space = ConfigSpace::endpoint(if bar == BAR { identity(kind) } else { ports::identity(kind) });
        if profile.has_intx() {
            space.init_u8(register::INTERRUPT_PIN, PIN_A);
        }
        if profile.is_transitional {
            space.add_bar(Bar { index: PORTS_BAR, kind: BarKind::Ports, size: LEGACY_BAR_BYTES });
        }
        space.add_bar(Bar { index: bar, kind: BarKind::Prefetchable64, size: BAR_BYTES });
        let msix_offset = Msix::add_capability(&mut space, vector_count, bar, MSIX_TABLE as u32, MSIX_PENDING as u32)?;
        let express_offset = add_express(&mut space)?;
        let notify_bytes = queues as u32 * NOTIFY_MULTIPLIER;
        for (kind, offset, length, extra) in [
            (structure::COMMON, COMMON, super::registers::COMMON_BYTES as u32, None),
            (structure::ISR, ISR, 1, None),
            (structure::DEVICE, DEVICE, REGION_BYTES as u32, None),
            (structure::NOTIFY, NOTIFY, notify_bytes, Some(NOTIFY_MULTIPLIER)),
        ] {
            space.add_capability(VENDOR_CAPABILITY, &vendor_capability(kind, bar, offset as u32, length, extra))?;
        }
        let access = vendor_capability(structure::PCI_ACCESS, bar, 0, 0, Some(0));
        let window_offset = space.add_capability(VENDOR_CAPABILITY, &access)?;
        space.set_writable_u16(window_offset + window::BAR, 0x00ff);
        space.set_writable_u32(window_offset + window::OFFSET, u32::MAX);
        space.set_writable_u32(window_offset + window::LENGTH, u32::MAX);
        if profile.is_version_2 {
            power::add_capability(&mut space)?;
            if kind.class[0] == CLASS_NETWORK {
                space.hide_interrupt_line();
            }
        }
        Ok((space, [msix_offset, express_offset, window_offset]))
    }

    /// The interrupts of the device, for parts of it that outlive an activation.
    pub fn interrupt(&self) -> Arc<dyn VirtioInterrupt> {
        Arc::clone(&self.irq) as Arc<dyn VirtioInterrupt>
    }

    fn read_structures(&self, inner: &mut Inner, offset: u64, data: &mut [u8]) {
        let region_offset = offset % REGION_BYTES;
        match offset - region_offset {
            COMMON => {
                self.poll_reset(inner);
                self.apply_device_events(inner);
                inner.registers.read(region_offset, data);
                // Byte 20 is the status. It must not read as zero until the device has stopped accessing guest memory.
                if let (Some(old_status), Some(i)) =
                    (inner.status_before_reset, DEVICE_STATUS_OFFSET.checked_sub(region_offset))
                    && let Some(byte) = data.get_mut(i as usize)
                {
                    *byte = old_status.max(1);
                }
            }
            ISR => {
                data.fill(0);
                if region_offset == 0 {
                    data[0] = self.irq.take_isr();
                }
            }
            DEVICE => self.device.read_config(region_offset, data),
            MSIX_TABLE => self.irq.vectors().msix.table_read(region_offset, data),
            MSIX_PENDING => self.irq.vectors().msix.pending_read(region_offset, data),
            _ => data.fill(0),
        }
    }

    fn write_structures(&self, inner: &mut Inner, offset: u64, data: &[u8]) {
        let region_offset = offset % REGION_BYTES;
        match offset - region_offset {
            COMMON => self.write_common(inner, region_offset, data),
            DEVICE => self.device.write_config(region_offset, data),
            NOTIFY => {
                self.doorbells.ring((region_offset / u64::from(NOTIFY_MULTIPLIER)) as usize);
            }
            MSIX_TABLE => self.irq.vectors().msix.table_write(region_offset, data),
            _ => {}
        }
    }

    fn write_common(&self, inner: &mut Inner, region_offset: u64, data: &[u8]) {
        self.poll_reset(inner);
        if inner.status_before_reset.is_some() {
            return;
        }
        self.apply_device_events(inner);
        let effect = inner.registers.write(region_offset, data);
        self.apply_effect(inner, effect);
    }

    fn apply_effect(&self, inner: &mut Inner, effect: Effect) {
        match effect {
            Effect::Nothing => {}
            Effect::VectorsChanged => self.apply_vectors(inner),
            Effect::Activate => {
                if let Err(error) = self.activate(inner, None) {
                    tracing::warn!(device = self.device.kind().name, %error, "cannot activate the device: the driver's queues are invalid");
                    inner.registers.set_needs_reset();
                    self.irq.needs_reset();
                }
            }
            Effect::Reset => self.reset_device(inner),
        }
    }

    /// Gives the enabled queues to the device.
    fn activate(&self, inner: &mut Inner, positions: Option<&[QueuePosition]>) -> Result<(), ActivateError> {
        let event_idx = inner.registers.event_idx();
        let mut queues = Vec::with_capacity(inner.registers.queues().len());
        for (index, registers) in inner.registers.queues().iter().enumerate() {
            if !registers.enabled {
                queues.push(None);
                continue;
            }
            let queue_error = |source| ActivateError::Queue { index, source };
            let mut queue = Queue::new(registers.max_size).map_err(queue_error)?;
            queue.try_set_size(registers.size).map_err(queue_error)?;
            queue.try_set_desc_table_address(GuestAddress(registers.descriptors)).map_err(queue_error)?;
            queue.try_set_avail_ring_address(GuestAddress(registers.avail)).map_err(queue_error)?;
            queue.try_set_used_ring_address(GuestAddress(registers.used)).map_err(queue_error)?;
            queue.set_event_idx(event_idx);
            if let Some(position) = positions.and_then(|p| p.get(index)) {
                queue.set_next_avail(position.next_avail);
                queue.set_next_used(position.next_used);
            }
            queue.set_ready(true);
            if !queue.is_valid(&self.memory) {
                return Err(ActivateError::OutOfMemory { index });
            }
            let kick = self
                .doorbells
                .event(index)
                .map_err(|source| DeviceError::Doorbell { device: self.device.kind().name, source })?;
            queues.push(Some(ActiveQueue { queue, kick }));
        }
        self.device.activate(Activation {
            memory: self.memory.clone(),
            features: inner.registers.features(),
            queues,
            interrupt: self.interrupt(),
        })?;
        inner.active = true;
        // Process anything that the driver queued before activation.
        self.doorbells.ring_all();
        self.doorbells.relocate(&mut inner.port_doorbells, inner.port_base);
        Ok(())
    }

    fn reset_device(&self, inner: &mut Inner) {
        let old_status = inner.registers.status();
        inner.registers.reset();
        self.apply_vectors(inner);
        self.irq.reset();
        // A legacy driver's first notification activates the device, so it must exit to the VMM.
        self.doorbells.relocate(&mut inner.port_doorbells, None);
        if std::mem::take(&mut inner.active) {
            self.device.begin_reset();
            inner.status_before_reset = Some(old_status);
            self.poll_reset(inner);
        }
    }

    fn poll_reset(&self, inner: &mut Inner) {
        if inner.status_before_reset.is_some() && self.device.is_reset() {
            inner.status_before_reset = None;
            // Discard interrupts that the old queues raised while stopping.
            self.irq.reset();
        }
    }

    /// Applies the events that device threads have reported since the last call.
    fn apply_device_events(&self, inner: &mut Inner) {
        if inner.active && self.irq.needs_reset.load(Ordering::Acquire) {
            inner.registers.set_needs_reset();
        }
        for _ in 0..self.irq.config_changes.swap(0, Ordering::AcqRel) {
            inner.registers.bump_generation();
        }
    }

    fn apply_vectors(&self, inner: &Inner) {
        let mut vectors = self.irq.vectors();
        vectors.config = inner.registers.config_vector();
        vectors.queues.clear();
        let queues = inner.registers.queues().iter().map(|q| q.vector);
        vectors.queues.extend(queues);
    }

    /// Applies the INTx disable bit of the command register.
    fn apply_intx_disable(&self, inner: &Inner) {
        let is_intx_disabled = inner.space.u16(register::COMMAND) & command::INTX_DISABLE != 0;
        self.irq.update_vectors(|vectors| vectors.intx_disabled = is_intx_disabled);
    }

    /// The BAR access that the guest has programmed into the PCI access capability (virtio 1.2, 4.1.4.9).
    fn window_target(&self, inner: &Inner) -> Option<(u64, usize)> {
        let space = &inner.space;
        let capability = inner.window_offset;
        let offset = u64::from(space.u32(capability + window::OFFSET));
        let len = space.u32(capability + window::LENGTH) as usize;
        let is_valid = space.u8(capability + window::BAR) == self.bar
            && matches!(len, 1 | 2 | 4)
            && offset.is_multiple_of(len as u64)
            && offset + len as u64 <= BAR_BYTES;
        is_valid.then_some((offset, len))
    }

    fn function_reset(&self, inner: &mut Inner) {
        self.reset_device(inner);
        inner.space.reset();
        self.irq.update_vectors(|vectors| {
            vectors.msix.reset();
            vectors.intx_disabled = false;
        });
    }
}

/// Why a driver's queues were rejected.
#[derive(Debug, thiserror::Error)]
enum ActivateError {
    #[error("queue {index} is not usable: {source}")]
    Queue { index: usize, source: virtio_queue::Error },
    #[error("queue {index} does not lie in guest memory")]
    OutOfMemory { index: usize },
    #[error(transparent)]
    Device(#[from] DeviceError),
}

fn identity(kind: DeviceKind) -> Identity {
    let device = FIRST_DEVICE_ID + kind.id;
    Identity { vendor: VENDOR, device, revision: 1, class: kind.class, subsystem: Some(SUBSYSTEM) }
}

fn vendor_capability(kind: u8, bar: u8, offset: u32, length: u32, extra: Option<u32>) -> Vec<u8> {
    let mut body = vec![if extra.is_some() { 20 } else { 16 }, kind, bar, 0, 0, 0];
    body.extend(offset.to_le_bytes());
    body.extend(length.to_le_bytes());
    if let Some(extra) = extra {
        body.extend(extra.to_le_bytes());
    }
    body
}

fn overlaps(register: u16, len: usize, field: u16, field_len: u16) -> bool {
    register < field + field_len && usize::from(register) + len > usize::from(field)
}

impl PciFunction for VirtioPci {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        let mut inner = locked(&self.inner);
        let field = inner.window_offset + window::DATA;
        if register == field
            && let Some((offset, len)) = self.window_target(&inner)
            && len == data.len()
        {
            self.read_structures(&mut inner, offset, data);
            return;
        }
        if self.profile.is_version_2 {
            inner.space.set_interrupt_status(self.irq.isr() != 0 && !self.irq.vectors().msix.enabled());
        }
        inner.space.read(register, data);
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        let mut inner = locked(&self.inner);
        if register == inner.window_offset + window::DATA {
            if let Some((offset, len)) = self.window_target(&inner)
                && len == data.len()
            {
                self.write_structures(&mut inner, offset, data);
            }
            return;
        }
        inner.space.write(register, data);
        let control = inner.msix_offset + msix::CONTROL;
        if overlaps(register, data.len(), control, 2) {
            let value = inner.space.u16(control);
            self.irq.update_vectors(|vectors| vectors.msix.set_control(value));
        }
        if overlaps(register, data.len(), register::COMMAND, 2) {
            self.apply_intx_disable(&inner);
        }
        // Initiate Function Level Reset is a command: it never reads back as one.
        let device_control = inner.express_offset + express::offset::DEVICE_CONTROL;
        if overlaps(register, data.len(), device_control, 2) {
            let written_value = (0..2).fold(0u16, |value, i| {
                let data_index = usize::from(device_control + i).checked_sub(usize::from(register));
                let byte = data_index.and_then(|at| data.get(at)).copied().unwrap_or(0);
                value | u16::from(byte) << (8 * i)
            });
            if written_value & express::INITIATE_FUNCTION_RESET != 0 {
                self.function_reset(&mut inner);
            }
        }
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        locked(&self.inner).space.decoded_bars()
    }

    fn assigned_bars(&self) -> Vec<BarRange> {
        locked(&self.inner).space.assigned_bars()
    }

    fn decoded_ports(&self) -> Vec<BarRange> {
        locked(&self.inner).space.decoded_ports()
    }

    fn bar_read(&self, bar: u8, offset: u64, data: &mut [u8]) {
        let mut inner = locked(&self.inner);
        match bar == self.bar {
            true => self.read_structures(&mut inner, offset, data),
            false => self.read_ports(&mut inner, offset, data),
        }
    }

    fn bar_write(&self, bar: u8, offset: u64, data: &[u8]) {
        let mut inner = locked(&self.inner);
        if bar == self.bar {
            return self.write_structures(&mut inner, offset, data);
        }
        let was_resetting = inner.status_before_reset.is_some();
        self.write_ports(&mut inner, offset, data);
        if !was_resetting {
            self.wait_for_reset(inner);
        }
    }

    fn on_bar_routed(&self, bar: u8, base: Option<u64>) {
        let mut inner = locked(&self.inner);
        if bar == self.bar {
            return self.doorbells.relocate(&mut inner.mmio_doorbells, base);
        }
        inner.port_base = base;
        let active_base = base.filter(|_| inner.active);
        self.doorbells.relocate(&mut inner.port_doorbells, active_base);
    }

    fn reset(&self) {
        self.function_reset(&mut locked(&self.inner));
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        use serde::ser::Error as _;
        let mut inner = locked(&self.inner);
        let positions =
            if inner.active { self.device.positions().map_err(serde_json::Error::custom)? } else { Vec::new() };
        let device = self.device.save().map_err(serde_json::Error::custom)?;
        // Do this last, because the device's thread may report events during the calls above.
        self.apply_device_events(&mut inner);
        serde_json::to_value(SavedVirtioPci {
            version: Version,
            config: inner.space.save(),
            msix: self.irq.vectors().msix.save(),
            registers: inner.registers.clone(),
            isr: self.irq.isr(),
            positions,
            device,
        })
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        let saved: SavedVirtioPci = serde_json::from_value(saved)?;
        let mut inner = locked(&self.inner);
        if !inner.registers.can_restore(&saved.registers, self.device.retired_features()) {
            return Err(PciError::Device("its features or queues differ from this machine type".into()));
        }
        inner.space.restore(&saved.config)?;
        inner.registers = saved.registers;
        self.apply_vectors(&inner);
        self.device.restore(saved.device).map_err(|error| PciError::Device(chain(&error)))?;
        self.irq.update_vectors(|vectors| vectors.msix.restore(&saved.msix))?;
        self.apply_intx_disable(&inner);
        self.irq.set_isr(saved.isr);
        self.irq.resync_intx();
        if inner.registers.is_driver_ok() && inner.registers.status() & status::NEEDS_RESET == 0 {
            self.activate(&mut inner, Some(&saved.positions)).map_err(|error| PciError::Device(chain(&error)))?;
            let queues = inner.registers.queues().len();
            drop(inner);
            // The saved ISR has any pending INTx. A spurious one would block the shared line if the firmware has
            // activated the device and the operating system has no driver for it.
            if self.profile.is_version_2 && !self.irq.vectors().msix.enabled() {
                return Ok(());
            }
            // An interrupt that was in flight during the save is lost, so raise each one once.
            for index in 0..queues {
                self.irq.queue_used(index as u16);
            }
        }
        Ok(())
    }
}

impl Drop for VirtioPci {
    fn drop(&mut self) {
        let mut inner = locked(&self.inner);
        let Inner { mmio_doorbells, port_doorbells, .. } = &mut *inner;
        [mmio_doorbells, port_doorbells]
            .into_iter()
            .for_each(|mmio_doorbells| self.doorbells.relocate(mmio_doorbells, None));
    }
}
