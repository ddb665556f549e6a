//! The hot plug area: one region for all DIMMs that a guest can get. It is mapped from the start, so devices and their
//! requests in flight never see the memory map change. Without DIMMs it costs only address space.

use std::ops::Range;
use std::sync::Arc;

use rustix::mm::{Advice, madvise};
use vm_memory::bitmap::AtomicBitmap;
use vm_memory::{GuestAddress, MmapRegion};

use super::{GuestMemory, GuestRegion, MemoryError, aligned};
use crate::machine::layout::AddressRange;

const PAGE_BYTES: usize = 4096;

pub(crate) struct HotplugArea {
    region: Arc<GuestRegion>,
    is_mergeable: bool,
}

impl HotplugArea {
    /// Maps the area, and appends it to `memory`.
    pub(crate) fn add(memory: &mut GuestMemory, window: AddressRange, is_mergeable: bool) -> Result<Self, MemoryError> {
        let map_error = |source| MemoryError::Map { bytes: window.size, source };
        let mut region = aligned::map(GuestAddress(window.base), window.size as usize).map_err(map_error)?;
        release_bitmap(&mut region);
        let area = Self { region: Arc::new(region), is_mergeable };
        area.advise(window.size, Advice::LinuxDontDump);
        *memory = memory.insert_region(Arc::clone(&area.region)).map_err(|error| map_error(error.into()))?;
        Ok(area)
    }

    pub(crate) fn region(&self) -> &GuestRegion {
        &self.region
    }

    /// Gives the first `bytes` the properties of the other RAM. The rest stays a separate mapping, so stray DMA into it
    /// counts as overhead.
    pub(crate) fn advise_dimms(&self, bytes: u64) {
        self.advise(bytes, Advice::LinuxHugepage);
        if self.is_mergeable {
            self.advise(bytes, Advice::LinuxMergeable);
        }
    }

    fn advise(&self, bytes: u64, advice: Advice) {
        let bytes = (bytes as usize).min(self.region.size());
        // SAFETY: the range is within the region's own mapping, and no advice used here changes what it holds.
        if let Err(error) = unsafe { madvise(self.region.as_ptr().cast(), bytes, advice) } {
            tracing::debug!(%error, ?advice, "madvise on the hot plug area failed");
        }
    }
}

/// Returns the pages of a new region's dirty bitmap to the host. `vm-memory` fills it with zeros, which would keep 32 KiB
/// resident for each GiB that the guest does not have.
fn release_bitmap(region: &mut GuestRegion) {
    if let Some(pages) = bitmap_pages(region).filter(|pages| !pages.is_empty()) {
        // SAFETY: the pages are private anonymous memory inside the bitmap, which is not shared yet. They hold zeros,
        // and still read as zeros afterwards. A failure only leaves them resident.
        let _ = unsafe { madvise(pages.start as *mut _, pages.len(), Advice::LinuxDontNeed) };
    }
}

/// The whole pages of a bitmap's buffer. `AtomicBitmap` has no accessor for it, and is part of the public type of guest
/// memory. The address is the only one of its words that is not a known size.
fn bitmap_pages(mapping: &MmapRegion<AtomicBitmap>) -> Option<Range<usize>> {
    const _: () = assert!(size_of::<AtomicBitmap>() == size_of::<[usize; 6]>());
    let bitmap = mapping.bitmap();
    let words = bitmap.len().div_ceil(u64::BITS as usize);
    // SAFETY: the struct is a `Vec` and three sizes, so it consists of six initialized words, in an unspecified order.
    let mut fields = unsafe { std::mem::transmute_copy::<AtomicBitmap, [usize; 6]>(bitmap) }.to_vec();
    for size in [words, words, bitmap.len(), bitmap.byte_size(), PAGE_BYTES] {
        let index = fields.iter().position(|field| *field == size)?;
        fields.swap_remove(index);
    }
    let (start, end) = (fields[0], fields[0] + words * size_of::<u64>());
    Some(start.next_multiple_of(PAGE_BYTES)..end / PAGE_BYTES * PAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use vm_memory::Bytes;

    use super::*;
    use crate::machine::layout::Layout;

    #[test]
    fn the_dirty_bitmap_is_not_resident_until_a_device_writes() {
        let mut memory = crate::memory::allocate(&Layout::new(16 << 20, 16 << 20), None).unwrap();
        let area = HotplugArea::add(&mut memory, AddressRange { base: 4 << 30, size: 32 << 30 }, false).unwrap();
        let pages = bitmap_pages(area.region()).unwrap();
        assert!(pages.len() >= (1 << 20) - PAGE_BYTES);
        let resident = || {
            let mut flags = vec![0u8; pages.len() / PAGE_BYTES];
            // SAFETY: `flags` has one byte for each page of the range.
            assert_eq!(unsafe { libc::mincore(pages.start as *mut _, pages.len(), flags.as_mut_ptr()) }, 0);
            flags.iter().filter(|flag| **flag & 1 == 1).count()
        };
        assert_eq!(resident(), 0);
        memory.write_obj(7u8, GuestAddress(20 << 30)).unwrap();
        assert_ne!(resident(), 0);
        let dirty = MmapRegion::bitmap(area.region()).get_and_reset();
        assert_eq!((dirty.iter().sum::<u64>(), dirty[dirty.len() / 2]), (1, 1));
    }
}
