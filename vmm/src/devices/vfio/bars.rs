//! The BARs and the expansion ROM of a host device, and their parts that the guest accesses without a VM exit.

use std::ops::Range;

use vm_memory::MmapRegion;

use super::backend::{DeviceBackend, ROM_REGION};
use super::capabilities::{MsixLayout, dword};
use crate::pci::BarRange;
use crate::pci::config_space::{ConfigSpace, register};
use crate::saved::frame::PAGE_BYTES;

const ROM_REGISTER: u16 = 0x30;
const ROM_ENABLE: u32 = 1;
const MIN_ROM_BYTES: u64 = 2048;
/// The limit of the PCI specification.
const MAX_ROM_BYTES: u64 = 16 << 20;
/// Keeps the sum of all BARs far from an overflow.
const MAX_BAR_BYTES: u64 = 1 << 48;
const BAR_IO: u32 = 0b0001;
const BAR_64_BIT: u32 = 0b0100;
const PREFETCHABLE: u32 = 0b1000;

/// Unlike the BARs of emulated devices, it can have any combination of flags.
pub(super) struct HostBar {
    /// The number of the BAR and of its VFIO region.
    pub index: u8,
    pub size: u64,
    flags: u32,
}

impl HostBar {
    /// Returns `None` if a size is invalid.
    pub(crate) fn probe_all(backend: &dyn DeviceBackend, config: &[u8]) -> Option<Vec<Self>> {
        let mut bars: Vec<Self> = Vec::new();
        for index in 0..=ROM_REGION {
            let size = backend.region_size(index);
            let is_upper_half = bars.last().is_some_and(|bar| bar.is_64_bit() && bar.index + 1 == index);
            if size == 0 || is_upper_half {
                continue;
            }
            let value = dword(config, register::BAR0 + 4 * u16::from(index));
            let (flags, valid_sizes) = match index {
                ROM_REGION => (0, MIN_ROM_BYTES..=MAX_ROM_BYTES),
                _ if value & BAR_IO != 0 => (BAR_IO, 4..=PAGE_BYTES),
                0..=4 if value & BAR_64_BIT != 0 => (value & (BAR_64_BIT | PREFETCHABLE), 16..=MAX_BAR_BYTES),
                _ => (value & PREFETCHABLE, 16..=1 << 31),
            };
            let size =
                size.max(*valid_sizes.start()).checked_next_power_of_two().filter(|size| valid_sizes.contains(size))?;
            bars.push(Self { index, size, flags });
        }
        Some(bars)
    }

    pub(crate) fn is_io(&self) -> bool {
        self.flags & BAR_IO != 0
    }

    fn is_64_bit(&self) -> bool {
        self.flags & BAR_64_BIT != 0
    }

    /// Only the prefetchable window of a root port can be above 4 GiB.
    pub(crate) fn can_be_above_4g(&self) -> bool {
        self.flags == BAR_64_BIT | PREFETCHABLE
    }

    fn register(&self) -> u16 {
        if self.index == ROM_REGION { ROM_REGISTER } else { register::BAR0 + 4 * u16::from(self.index) }
    }

    pub(crate) fn declare(&self, space: &mut ConfigSpace) {
        let mask = !(self.size - 1);
        space.init_u32(self.register(), self.flags);
        space.set_writable_u32(self.register(), mask as u32 | if self.index == ROM_REGION { ROM_ENABLE } else { 0 });
        if self.is_64_bit() {
            space.set_writable_u32(self.register() + 4, (mask >> 32) as u32);
        }
    }

    /// The range that the guest has assigned.
    pub(crate) fn assigned(&self, space: &ConfigSpace) -> Option<BarRange> {
        let low = space.u32(self.register());
        let high = if self.is_64_bit() { space.u32(self.register() + 4) } else { 0 };
        let base = ((u64::from(high) << 32) | u64::from(low)) & !(self.size - 1);
        let is_enabled = self.index != ROM_REGION || low & ROM_ENABLE != 0;
        let is_valid = base != 0 && base.checked_add(self.size).is_some();
        (is_enabled && is_valid).then_some(BarRange { bar: self.index, base, size: self.size })
    }

    /// The whole pages that VFIO lets the process map, except those with the MSI-X table or its pending bits.
    pub(crate) fn direct_ranges(&self, backend: &dyn DeviceBackend, msix: Option<&MsixLayout>) -> Vec<Range<u64>> {
        if self.is_io() || self.index == ROM_REGION {
            return Vec::new();
        }
        let sections = msix.into_iter().flat_map(|msix| [&msix.table, &msix.pending]);
        let trapped = sections.filter(|section| section.bar == self.index).map(|section| section.range.clone());
        let whole_pages = |range: Range<u64>| {
            range.start.min(self.size).next_multiple_of(PAGE_BYTES)..range.end.min(self.size) / PAGE_BYTES * PAGE_BYTES
        };
        let ranges = trapped.fold(backend.mappable_areas(self.index), subtract);
        ranges.into_iter().map(whole_pages).filter(|range| !range.is_empty()).collect()
    }
}

/// A part of a BAR that is mapped into this process.
pub(super) struct DirectArea {
    pub bar: u8,
    pub offset: u64,
    pub mapping: MmapRegion,
}

pub(super) fn subtract(ranges: Vec<Range<u64>>, hole: Range<u64>) -> Vec<Range<u64>> {
    let split = |range: Range<u64>| [range.start..range.end.min(hole.start), range.start.max(hole.end)..range.end];
    ranges.into_iter().flat_map(split).filter(|range| !range.is_empty()).collect()
}
