//! INTx, MSI and MSI-X of a host device. VFIO signals eventfds that are KVM's irqfds, so no VMM thread takes part in
//! the delivery. The guest's messages become KVM routes, and never reach the hardware.

use std::io;
use std::sync::Arc;

use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::backend::{GuestVm, IrqKind};
use super::capabilities::MsiLayout;
use super::config::{MSI_ENABLE, MSI_VECTORS};
use super::device::HostDevice;
use crate::interrupt::{MsiSink, MsiVectors};
use crate::pci::config_space::{ConfigSpace, register};
use crate::pci::msix::{self, Entry, VECTOR_MASKED};

/// The kind of interrupt and the number of its vectors.
type IrqMode = (IrqKind, usize);

#[derive(Default)]
struct Vector {
    /// A device can have more MSI-X vectors than KVM has routes, so they get one when they are first unmasked.
    route: Option<Arc<dyn MsiVectors>>,
    /// The routed address and data. `None` while the vector is masked.
    message: Option<(u64, u32)>,
    is_pending: bool,
}

impl Vector {
    fn eventfd(&self) -> Option<&EventFd> {
        self.route.as_ref()?.irqfd(0)
    }

    /// KVM does not read the eventfd of a masked vector, so its counter holds the interrupts since then.
    fn poll_pending(&mut self) -> bool {
        self.is_pending |= self.message.is_none() && self.eventfd().is_some_and(|event| event.read().is_ok());
        self.is_pending
    }
}

pub(super) struct Interrupts {
    device: Arc<HostDevice>,
    vm: Arc<dyn GuestVm>,
    sink: Arc<dyn MsiSink>,
    gsi: u32,
    /// What is enabled in VFIO.
    mode: Option<IrqMode>,
    /// The trigger and resample eventfds, while they are registered with KVM.
    intx: Option<(EventFd, EventFd)>,
    vectors: Vec<Vector>,
    table: Vec<Entry>,
}

impl Interrupts {
    pub(crate) fn new(device: Arc<HostDevice>, vm: Arc<dyn GuestVm>, sink: Arc<dyn MsiSink>, gsi: u32) -> Self {
        let table = vec![Entry::RESET; device.capabilities.msix.as_ref().map_or(0, |msix| msix.vectors)];
        Self { device, vm, sink, gsi, mode: None, intx: None, vectors: Vec::new(), table }
    }

    /// Applies the guest's configuration space.
    pub(crate) fn update(&mut self, space: &ConfigSpace) {
        let requested = self.requested_mode(space);
        if requested != self.mode {
            self.disable();
            let result = requested.map_or(Ok(()), |mode| self.enable(mode));
            if self.device.ok_or_log("enable the device's interrupts", result).is_none() {
                self.disable();
            }
        }
        (0..self.vectors.len()).for_each(|index| self.update_vector(space, index));
    }

    /// Disables all interrupts and masks the MSI-X table.
    pub(crate) fn reset(&mut self) {
        self.disable();
        self.table.fill(Entry::RESET);
    }

    fn msix_control(&self, space: &ConfigSpace) -> u16 {
        self.device.capabilities.msix.as_ref().map_or(0, |layout| space.u16(layout.offset + msix::CONTROL))
    }

    fn requested_mode(&self, space: &ConfigSpace) -> Option<IrqMode> {
        if self.msix_control(space) & msix::CONTROL_ENABLE != 0 {
            return Some((IrqKind::Msix, self.table.len()));
        }
        if let Some(msi) = self.device.capabilities.msi.filter(|msi| space.u16(msi.control) & MSI_ENABLE != 0) {
            let exponent = (space.u16(msi.control) & MSI_VECTORS) >> MSI_VECTORS.trailing_zeros();
            return Some((IrqKind::Msi, msi.max_vectors.min(1 << exponent)));
        }
        (space.u8(register::INTERRUPT_PIN) != 0).then_some((IrqKind::Intx, 1))
    }

    fn enable(&mut self, (kind, count): IrqMode) -> io::Result<()> {
        let backend = &self.device.backend;
        if kind == IrqKind::Intx {
            let (trigger, resample) = (EventFd::new(EFD_NONBLOCK)?, EventFd::new(EFD_NONBLOCK)?);
            self.vm.connect_intx(self.gsi, &trigger, &resample)?;
            let (trigger, resample) = &*self.intx.insert((trigger, resample));
            backend.set_triggers(kind, 0, &[Some(trigger)])?;
            self.mode = Some((kind, count));
            backend.set_intx_unmask(resample)?;
            // The guest may have ended an interrupt before VFIO listened for that.
            return resample.write(1);
        }
        for _ in 0..count {
            // MSI hardware need not be able to mask a vector that has no handler.
            let route = (kind == IrqKind::Msi).then(|| self.sink.allocate(1)).transpose().map_err(io::Error::other)?;
            self.device.metrics.vectors.add(route.is_some().into());
            self.vectors.push(Vector { route, ..Vector::default() });
        }
        // Before Linux 6.5, more vectors can only be added by disabling MSI-X, which loses interrupts.
        backend.set_triggers(kind, 0, &self.vectors.iter().map(Vector::eventfd).collect::<Vec<_>>())?;
        self.mode = Some((kind, count));
        Ok(())
    }

    fn disable(&mut self) {
        if let Some((kind, _)) = self.mode.take() {
            self.device.ok_or_log("disable the device's interrupts", self.device.backend.disable_interrupts(kind));
        }
        if let Some((trigger, _)) = self.intx.take() {
            self.device.ok_or_log("disconnect INTx", self.vm.disconnect_intx(self.gsi, &trigger));
        }
        self.vectors.clear();
        self.device.metrics.vectors.set(0);
    }

    fn update_vector(&mut self, space: &ConfigSpace, index: usize) {
        let message = match (self.mode, &self.device.capabilities.msi) {
            (Some((IrqKind::Msix, _)), _) => {
                let entry = self.table[index];
                let is_masked =
                    self.msix_control(space) & msix::CONTROL_MASK_ALL != 0 || entry.control & VECTOR_MASKED != 0;
                (!is_masked).then_some((entry.address, entry.data))
            }
            (Some((IrqKind::Msi, count)), Some(msi)) if index < count => msi_message(space, msi, index, count),
            _ => return,
        };
        if message != self.vectors[index].message {
            let result = self.route(index, message);
            self.device.ok_or_log("route an interrupt vector", result);
        }
    }

    fn route(&mut self, index: usize, message: Option<(u64, u32)>) -> Result<(), Box<dyn std::error::Error>> {
        let vector = &mut self.vectors[index];
        vector.poll_pending();
        let route = match &mut vector.route {
            Some(route) => route,
            unrouted @ None => {
                let route = self.sink.allocate(1)?;
                self.device.backend.set_triggers(IrqKind::Msix, index, &[route.irqfd(0)])?;
                self.device.metrics.vectors.add(1);
                unrouted.insert(route)
            }
        };
        let (address, data) = message.unwrap_or_default();
        route.configure(0, address, data, message.is_none())?;
        vector.message = message;
        if message.is_some() && std::mem::take(&mut vector.is_pending) {
            route.trigger(0)?;
        }
        Ok(())
    }

    /// Sets the bits of pending vectors in `data`, which starts at byte `offset` of the pending bits of `kind`.
    pub(crate) fn add_pending_bits(&mut self, kind: IrqKind, offset: usize, data: &mut [u8]) {
        if self.mode.is_some_and(|(enabled, _)| enabled == kind) {
            for (bit, vector) in self.vectors.iter_mut().skip(offset * 8).take(data.len() * 8).enumerate() {
                data[bit / 8] |= u8::from(vector.poll_pending()) << (bit % 8);
            }
        }
    }

    /// The entry and the offset in it. Only aligned accesses of 4 or 8 bytes are valid.
    fn locate_table_field(&self, offset: u64, len: usize) -> Option<(usize, usize)> {
        let (index, field_offset) = ((offset / msix::ENTRY_BYTES) as usize, (offset % msix::ENTRY_BYTES) as usize);
        (matches!(len, 4 | 8) && field_offset.is_multiple_of(len) && index < self.table.len())
            .then_some((index, field_offset))
    }

    pub(crate) fn read_table(&self, offset: u64, data: &mut [u8]) {
        match self.locate_table_field(offset, data.len()) {
            Some((index, field_offset)) => {
                data.copy_from_slice(&msix::encode(&self.table[index])[field_offset..field_offset + data.len()])
            }
            None => data.fill(0xff),
        }
    }

    pub(crate) fn write_table(&mut self, space: &ConfigSpace, offset: u64, data: &[u8]) {
        let Some((index, field_offset)) = self.locate_table_field(offset, data.len()) else { return };
        let mut bytes = msix::encode(&self.table[index]);
        bytes[field_offset..field_offset + data.len()].copy_from_slice(data);
        self.table[index] = msix::decode(&bytes);
        self.update_vector(space, index);
    }
}

/// The vectors of MSI share one message, whose low data bits are the vector's number.
fn msi_message(space: &ConfigSpace, msi: &MsiLayout, index: usize, count: usize) -> Option<(u64, u32)> {
    let read_optional = |register: Option<u16>| register.map_or(0, |field_offset| space.u32(field_offset));
    let address = (u64::from(read_optional(msi.address_high)) << 32) | u64::from(space.u32(msi.address));
    let data = (u32::from(space.u16(msi.data)) & !(count as u32 - 1)) | index as u32;
    (read_optional(msi.mask) & (1 << index) == 0).then_some((address, data))
}
