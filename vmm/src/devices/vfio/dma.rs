//! The DMA mappings of a guest's devices. An I/O virtual address (IOVA) equals the guest physical address.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use vm_memory::{GuestAddress, GuestMemoryBackend, MmapRegion};

use super::PassthroughError;
use super::backend::Iommu;
use crate::memory::GuestMemory;
use crate::sync::locked;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DmaState {
    /// The guest has not written to any device since their reset.
    Idle,
    Active,
    /// Lasts until the machine ends.
    Stopped,
}

pub(super) struct DmaSpace {
    iommu: Arc<dyn Iommu>,
    /// Addresses that the host's IOMMU does not translate, such as the MSI window.
    reserved: Vec<Range<u64>>,
    /// Mapping a large BAR is slow, and useless without a second device.
    needs_peer_dma: bool,
    /// Never held during a system call.
    state: Mutex<DmaState>,
    /// Sizes by IOVA.
    mappings: Mutex<BTreeMap<u64, u64>>,
}

impl DmaSpace {
    pub(crate) fn new(iommu: Arc<dyn Iommu>, reserved: Vec<Range<u64>>, needs_peer_dma: bool) -> Self {
        Self { iommu, reserved, needs_peer_dma, state: Mutex::new(DmaState::Idle), mappings: Mutex::default() }
    }

    pub(crate) fn mark_active(&self) {
        let mut state = locked(&self.state);
        if *state == DmaState::Idle {
            *state = DmaState::Active;
        }
    }

    /// Rejects bus mastering and new mappings from now on. Returns false, and changes nothing, if the devices are idle.
    pub(crate) fn mark_stopped(&self) -> bool {
        let mut state = locked(&self.state);
        if *state == DmaState::Active {
            *state = DmaState::Stopped;
        }
        *state == DmaState::Stopped
    }

    pub(crate) fn mark_idle(&self) {
        *locked(&self.state) = DmaState::Idle;
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *locked(&self.state) == DmaState::Stopped
    }

    fn overlapping_reserved_range(&self, range: &Range<u64>) -> Option<&Range<u64>> {
        self.reserved.iter().find(|reserved| reserved.start < range.end && range.start < reserved.end)
    }

    /// Pins and maps a range of one RAM region. The machine must call [`unmap_all`](Self::unmap_all) when it stops.
    pub(crate) fn map_ram(&self, memory: &GuestMemory, range: Range<u64>) -> Result<(), PassthroughError> {
        if let Some(&Range { start, end }) = self.overlapping_reserved_range(&range) {
            return Err(PassthroughError::ReservedRange { start, end });
        }
        let (base, bytes) = (range.start, range.end - range.start);
        let ram = memory.get_slice(GuestAddress(base), bytes as usize).map_err(io::Error::other);
        // SAFETY: the range is guest RAM, which the machine keeps until it has stopped.
        let mapped = ram.and_then(|ram| unsafe { self.map(base, bytes, ram.ptr_guard_mut().as_ptr()) });
        mapped.map_err(|source| PassthroughError::Map { base, bytes, source })
    }

    /// Lets the other devices reach a BAR. Returns whether it was mapped.
    ///
    /// # Safety
    ///
    /// `area` must stay mapped in this process until [`unmap`](Self::unmap).
    pub(crate) unsafe fn map_peer(&self, base: u64, area: &MmapRegion) -> io::Result<bool> {
        let bytes = area.size() as u64;
        if !self.needs_peer_dma || self.overlapping_reserved_range(&(base..base + bytes)).is_some() {
            return Ok(false);
        }
        // SAFETY: the caller keeps the mapping.
        unsafe { self.map(base, bytes, area.as_ptr()) }.map(|()| true)
    }

    /// # Safety
    ///
    /// As for [`Iommu::map`].
    unsafe fn map(&self, iova: u64, bytes: u64, host: *mut u8) -> io::Result<()> {
        let mut mappings = locked(&self.mappings);
        if self.is_stopped() {
            return Err(io::Error::other("DMA is stopped until the guest is reset"));
        }
        // SAFETY: guaranteed by the caller.
        unsafe { self.iommu.map(iova, bytes, host) }?;
        mappings.insert(iova, bytes);
        Ok(())
    }

    /// Removes the mapping that starts at `iova`, if there is one.
    pub(crate) fn unmap(&self, iova: u64) -> io::Result<()> {
        let mut mappings = locked(&self.mappings);
        if let Some(bytes) = mappings.get(&iova) {
            self.iommu.unmap(iova, *bytes)?;
            mappings.remove(&iova);
        }
        Ok(())
    }

    /// The kernel returns only after the drivers of mediated devices have released their pages.
    pub(crate) fn unmap_all(&self) -> io::Result<()> {
        let mut mappings = locked(&self.mappings);
        while let Some(mapping) = mappings.first_entry() {
            self.iommu.unmap(*mapping.key(), *mapping.get())?;
            mapping.remove();
        }
        Ok(())
    }
}

/// Parses an IOMMU group's `reserved_regions`. The kernel enforces them too, but reports only EINVAL.
pub(super) fn parse_reserved_regions(text: &str) -> Vec<Range<u64>> {
    let address = |word: &str| u64::from_str_radix(word.strip_prefix("0x")?, 16).ok();
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // Only the host's firmware uses a relaxable region.
        [first, last, kind] if kind != "direct-relaxable" => Some(address(first)?..address(last)?.saturating_add(1)),
        _ => None,
    };
    text.lines().filter_map(parse).collect()
}
