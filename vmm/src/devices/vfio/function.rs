//! A host device as a function on the PCI bus of one machine.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use super::backend::{CONFIG_REGION, GuestVm, IrqKind, ROM_REGION};
use super::bars::DirectArea;
use super::capabilities::EXTENDED_CONFIG_BYTES;
use super::config::{ConfigFilter, POWER_STATE};
use super::device::HostDevice;
use super::dma::DmaSpace;
use super::interrupts::Interrupts;
use crate::bus::read_registers;
use crate::interrupt::MsiSink;
use crate::pci::config_space::{command, register};
use crate::pci::{BarRange, PciError, PciFunction};
use crate::sandbox::ThreadRole;
use crate::sync::locked;

const NO_SAVED_STATE: &str = "the state of a PCI passthrough device cannot be saved or restored";

pub(super) struct VfioFunction {
    device: Arc<HostDevice>,
    dma: Arc<DmaSpace>,
    vm: Arc<dyn GuestVm>,
    state: Mutex<FunctionState>,
}

struct FunctionState {
    config: ConfigFilter,
    interrupts: Interrupts,
    /// The address at which the bus routes each BAR.
    bar_bases: [Option<u64>; ROM_REGION as usize + 1],
    /// One for each direct area of the device.
    mappings: Vec<Option<AreaMapping>>,
    /// A copy while the guest reads the ROM, because the kernel maps and validates it for each read.
    rom: Option<Vec<u8>>,
}

#[derive(Clone, Copy)]
struct AreaMapping {
    base: u64,
    is_in_iommu: bool,
}

impl VfioFunction {
    /// `gsi` is the INTx line of the device's slot.
    pub(crate) fn new(
        device: Arc<HostDevice>,
        dma: Arc<DmaSpace>,
        vm: Arc<dyn GuestVm>,
        sink: Arc<dyn MsiSink>,
        gsi: u32,
    ) -> Self {
        let state = FunctionState {
            config: device.initial_config.clone(),
            interrupts: Interrupts::new(Arc::clone(&device), Arc::clone(&vm), sink, gsi),
            bar_bases: Default::default(),
            mappings: vec![None; device.direct_areas.len()],
            rom: None,
        };
        Self { device, dma, vm, state: Mutex::new(state) }
    }

    /// Resets the emulated registers, and removes the mappings and interrupts.
    pub(crate) fn disconnect(&self) {
        let mut state = locked(&self.state);
        state.config.space.reset();
        state.interrupts.reset();
        self.update_mappings(&mut state);
    }

    fn is_decoding(&self, state: &FunctionState, enable_bit: u16) -> bool {
        let space = &state.config.space;
        let is_powered = self.device.capabilities.power_control.is_none_or(|at| space.u16(at) & POWER_STATE == 0);
        is_powered && space.u16(register::COMMAND) & enable_bit != 0
    }

    fn decoded_ranges(&self, enable_bit: u16) -> Vec<BarRange> {
        let state = locked(&self.state);
        if !self.is_decoding(&state, enable_bit) {
            return Vec::new();
        }
        let bars = self.device.bars.iter().filter(|bar| bar.is_io() == (enable_bit == command::IO));
        bars.filter_map(|bar| bar.assigned(&state.config.space)).collect()
    }

    /// An area that cannot be mapped stays trapped.
    fn update_mappings(&self, state: &mut FunctionState) {
        let is_memory_enabled = self.is_decoding(state, command::MEMORY);
        let mut mapped_bytes = 0;
        for (area, mapping) in self.device.direct_areas.iter().zip(&mut state.mappings) {
            let target_base =
                state.bar_bases[usize::from(area.bar)].filter(|_| is_memory_enabled).map(|base| base + area.offset);
            if target_base != mapping.map(|mapping| mapping.base) {
                if let Some(old) = mapping.take() {
                    self.unmap_area(old);
                }
                *mapping = target_base.and_then(|base| self.map_area(base, area));
            }
            mapped_bytes += mapping.map_or(0, |_| area.mapping.size() as u64);
        }
        self.device.metrics.mapped_bytes.set(mapped_bytes);
    }

    fn map_area(&self, base: u64, area: &DirectArea) -> Option<AreaMapping> {
        // SAFETY: the mappings of a host device last until the process exits.
        self.device.ok_or_log("map a BAR into the guest", unsafe { self.vm.map_bar(base, &area.mapping) })?;
        // SAFETY: as above.
        let peer = self.device.ok_or_log("map a BAR for peer DMA", unsafe { self.dma.map_peer(base, &area.mapping) });
        Some(AreaMapping { base, is_in_iommu: peer == Some(true) })
    }

    fn unmap_area(&self, AreaMapping { base, is_in_iommu }: AreaMapping) {
        if is_in_iommu {
            self.device.ok_or_log("unmap a BAR for peer DMA", self.dma.unmap(base));
        }
        self.device.ok_or_log("unmap a BAR from the guest", self.vm.unmap_bar(base));
    }

    /// The bytes of an access at `register` that are in `part` and exist in the device.
    fn existing_bytes(&self, register: u16, part: &Range<u16>) -> Option<Range<usize>> {
        let exists = !part.is_empty() && u64::from(part.end) <= self.device.backend.region_size(CONFIG_REGION);
        exists.then(|| usize::from(part.start - register)..usize::from(part.end - register))
    }

    /// A failed read returns all ones, like a master abort.
    fn read_region(&self, region: u8, offset: u64, data: &mut [u8]) {
        if self.device.ok_or_log("read from the device", self.device.backend.read(region, offset, data)).is_none() {
            data.fill(0xff);
        }
    }

    fn write_region(&self, region: u8, offset: u64, data: &[u8]) {
        self.device.ok_or_log("write to the device", self.device.backend.write(region, offset, data));
    }

    fn read_rom(&self, offset: u64, data: &mut [u8]) {
        let load = || {
            let mut rom = vec![0; self.device.backend.region_size(ROM_REGION) as usize];
            self.read_region(ROM_REGION, 0, &mut rom);
            rom
        };
        read_registers(locked(&self.state).rom.get_or_insert_with(load), offset, data);
    }
}

/// The registers of a valid configuration access, which stays within one dword.
fn config_access(register: u16, len: usize) -> Option<Range<u16>> {
    let is_valid = register < EXTENDED_CONFIG_BYTES && len > 0 && usize::from(register % 4) + len <= 4;
    is_valid.then(|| register..register + len as u16)
}

impl PciFunction for VfioFunction {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        let Some(access) = config_access(register, data.len()) else { return data.fill(0xff) };
        let mut state = locked(&self.state);
        state.config.read(register, data);
        let passthrough = state.config.passthrough_range(access);
        if let Some(bytes) = self.existing_bytes(register, &passthrough) {
            self.read_region(CONFIG_REGION, passthrough.start.into(), &mut data[bytes]);
        }
        if self.device.capabilities.msi.and_then(|msi| msi.mask).is_some_and(|mask| mask + 4 == register & !3) {
            state.interrupts.add_pending_bits(IrqKind::Msi, usize::from(register % 4), data);
        }
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        let Some(access) = config_access(register, data.len()) else { return };
        self.dma.mark_active();
        if self.device.initial_config.starts_function_reset(register, data) {
            return self.reset();
        }
        let state = &mut *locked(&self.state);
        state.config.space.write(register, data);
        // VFIO revokes the mappings of a device that stops decoding, and a vCPU's access to one would end the guest.
        if !self.is_decoding(state, command::MEMORY) {
            self.update_mappings(state);
        }
        let is_command = (register::COMMAND..register::STATUS).contains(&register);
        if is_command {
            let result = self.device.write_command(state.config.space.u16(register::COMMAND), &self.dma);
            self.device.ok_or_log("write the command register", result);
        }
        // The drivers of mediated devices track the guest's BAR addresses and MSI settings.
        let passthrough =
            if self.device.is_mediated && !is_command { access } else { state.config.passthrough_range(access) };
        if let Some(bytes) = self.existing_bytes(register, &passthrough) {
            self.write_region(CONFIG_REGION, passthrough.start.into(), &data[bytes]);
        }
        state.interrupts.update(&state.config.space);
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        self.decoded_ranges(command::MEMORY)
    }

    fn decoded_ports(&self) -> Vec<BarRange> {
        self.decoded_ranges(command::IO)
    }

    fn bar_read(&self, bar: u8, offset: u64, data: &mut [u8]) {
        self.device.metrics.trapped_reads.add(1);
        match &self.device.capabilities.msix {
            _ if bar == ROM_REGION => self.read_rom(offset, data),
            Some(msix) if msix.table.overlaps(bar, offset, data.len()) => {
                locked(&self.state).interrupts.read_table(offset.wrapping_sub(msix.table.range.start), data);
            }
            Some(msix) if msix.pending.overlaps(bar, offset, 1) => {
                // The hardware has the pending bits of the vectors that were never unmasked.
                self.read_region(bar, offset, data);
                let offset = (offset - msix.pending.range.start) as usize;
                locked(&self.state).interrupts.add_pending_bits(IrqKind::Msix, offset, data);
            }
            _ => self.read_region(bar, offset, data),
        }
    }

    fn bar_write(&self, bar: u8, offset: u64, data: &[u8]) {
        self.device.metrics.trapped_writes.add(1);
        match &self.device.capabilities.msix {
            _ if bar == ROM_REGION => {}
            Some(msix) if msix.table.overlaps(bar, offset, data.len()) => {
                let state = &mut *locked(&self.state);
                state.interrupts.write_table(&state.config.space, offset.wrapping_sub(msix.table.range.start), data);
            }
            _ => self.write_region(bar, offset, data),
        }
    }

    fn on_bar_routed(&self, bar: u8, base: Option<u64>) {
        let mut state = locked(&self.state);
        state.bar_bases[usize::from(bar)] = base;
        if bar == ROM_REGION {
            state.rom = None;
        }
        // Unplugging a device whose BAR overlapped this one changes the route on a thread that may not map memory.
        if matches!(ThreadRole::current(), ThreadRole::Vcpu | ThreadRole::Main) {
            self.update_mappings(&mut state);
        }
    }

    fn reset(&self) {
        self.disconnect();
        self.device.ok_or_log("reset the device", self.device.reset());
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        Err(serde::ser::Error::custom(NO_SAVED_STATE))
    }

    fn restore(&self, _saved: serde_json::Value) -> Result<(), PciError> {
        Err(PciError::Rejected(NO_SAVED_STATE.to_owned()))
    }
}
