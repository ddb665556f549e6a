//! Validates the memory that the guest releases, and returns it to the host.

use std::io;

use rustix::mm::{Advice, madvise};
use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestAddress, GuestMemory as _, Permissions};

use super::config::PAGE_BYTES;
use crate::machine::layout::{AddressRange, Layout, RangeKind};
use crate::memory::GuestMemory;

/// The RAM ranges of the memory map, in order. Excludes tables, the hole below 1 MiB and everything that is not memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReclaimableRam(Vec<AddressRange>);

/// Contiguous pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageRun {
    pub base: u64,
    pub bytes: u64,
}

impl ReclaimableRam {
    pub fn from_layout(layout: &Layout) -> Self {
        let ram = layout.memory_map().into_iter().filter(|(_, kind)| *kind == RangeKind::Ram).map(|(w, _)| w);
        // Discarding a part of the hot plug area that has no DIMM is harmless.
        Self(ram.chain(layout.hotplug_area()).collect())
    }

    /// RAM that is mapped for DMA. No page may be released, because devices would keep using the old one.
    pub(crate) fn pinned() -> Self {
        Self(Vec::new())
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.0.is_empty()
    }

    #[cfg(test)]
    pub fn from_ranges(ranges: Vec<AddressRange>) -> Self {
        Self(ranges)
    }

    /// Whether the whole run is guest RAM.
    pub fn contains(&self, run: PageRun) -> bool {
        let Some(end) = run.base.checked_add(run.bytes) else {
            return false;
        };
        self.0.iter().any(|range| run.base >= range.base && end <= range.end())
    }

    /// Groups the valid pages into runs and counts the rejected ones. Duplicates count once.
    pub fn coalesce_pages(&self, pages: &mut [u32]) -> (Vec<PageRun>, u64) {
        pages.sort_unstable();
        let (mut runs, mut rejected): (Vec<PageRun>, u64) = (Vec::new(), 0);
        for (index, page) in pages.iter().enumerate() {
            if index > 0 && pages[index - 1] == *page {
                continue;
            }
            let run = PageRun { base: u64::from(*page) * PAGE_BYTES, bytes: PAGE_BYTES };
            if !self.contains(run) {
                rejected += 1;
                continue;
            }
            match runs.last_mut() {
                Some(last) if last.base + last.bytes == run.base => last.bytes += PAGE_BYTES,
                _ => runs.push(run),
            }
        }
        (runs, rejected)
    }

    /// Returns the whole pages of a reported free range, if they are all guest RAM.
    pub fn whole_pages(&self, base: u64, bytes: u64) -> Option<PageRun> {
        let end = base.checked_add(bytes)?;
        let first = base.checked_next_multiple_of(PAGE_BYTES)?;
        let bytes = (end / PAGE_BYTES * PAGE_BYTES).checked_sub(first).filter(|bytes| *bytes > 0)?;
        Some(PageRun { base: first, bytes }).filter(|run| self.contains(*run))
    }
}

const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Returns a run of guest memory to the host. It reads as zeros afterwards.
pub fn discard(memory: &GuestMemory, run: PageRun) -> io::Result<()> {
    let unmapped_error = |_| io::Error::from(io::ErrorKind::NotFound);
    let slices =
        memory.get_slices(GuestAddress(run.base), run.bytes as usize, Permissions::Write).map_err(unmapped_error)?;
    for slice in slices {
        let slice = slice.map_err(unmapped_error)?;
        let start: *mut std::ffi::c_void = slice.ptr_guard_mut().as_ptr().cast();
        if !(start as usize | slice.len()).is_multiple_of(HUGE_PAGE_BYTES) {
            // Linux frees part of a transparent huge page only when it runs out of memory, and does not count it as
            // available until then. This advice splits the page at once. A failure only delays the release.
            // SAFETY: the range is within the mapping of guest RAM, and the advice does not change what it holds.
            let _ = unsafe { madvise(start, slice.len(), Advice::LinuxCold) };
        }
        // SAFETY: the range is within a private anonymous mapping that holds only guest RAM, so the next access faults
        // in zeros. All access to guest RAM is volatile, so no reference relies on the old content.
        unsafe { madvise(start, slice.len(), Advice::LinuxDontNeed) }?;
        // Marked afterwards, so that a migration that collects the bitmap in between sends this page again, as zeros.
        slice.bitmap().mark_dirty(0, slice.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn tables_and_holes_cannot_be_released() {
        let ram = ReclaimableRam::from_layout(&Layout::new(4096 * MIB, 4096 * MIB));
        let page = |address: u64| (address / PAGE_BYTES) as u32;
        for (address, given) in [
            (0, true),
            (0x9_e000, true),
            // Partly reserved.
            (0x9_f000, false),
            (0xa_0000, false),
            (0xe_0000, false),
            (crate::machine::layout::VM_GENERATION_ID, false),
            (0xf_f000, false),
            (MIB, true),
            (2048 * MIB - PAGE_BYTES, true),
            (2048 * MIB, false),
            (0xfec0_0000, false),
            (4096 * MIB, true),
            (6144 * MIB - PAGE_BYTES, true),
            (6144 * MIB, false),
            (u64::from(u32::MAX) * PAGE_BYTES, false),
        ] {
            let (runs, rejected) = ram.coalesce_pages(&mut [page(address)]);
            assert_eq!((runs.len() == 1, rejected == 0), (given, given), "{address:#x}");
        }
    }

    #[test]
    fn adjacent_pages_form_one_run_in_any_order() {
        let ram = ReclaimableRam::from_layout(&Layout::new(64 * MIB, 64 * MIB));
        let mut pages = [0x203, 0x200, 0x201, 0x203, 0x202, 0x300, 0x9f, 0x9f];
        let (runs, rejected) = ram.coalesce_pages(&mut pages);
        let run = |page: u64, pages: u64| PageRun { base: page * PAGE_BYTES, bytes: pages * PAGE_BYTES };
        assert_eq!((runs, rejected), (vec![run(0x200, 4), run(0x300, 1)], 1));
    }

    #[test]
    fn only_whole_pages_of_a_range_are_reclaimed() {
        let ram = ReclaimableRam::from_layout(&Layout::new(64 * MIB, 64 * MIB));
        let run = |base, bytes| Some(PageRun { base, bytes });
        assert_eq!(ram.whole_pages(MIB, 2 * MIB), run(MIB, 2 * MIB));
        assert_eq!(ram.whole_pages(MIB + 1, 3 * PAGE_BYTES), run(MIB + PAGE_BYTES, 2 * PAGE_BYTES));
        for (base, bytes) in
            [(MIB + 1, PAGE_BYTES), (MIB, 0), (0, MIB), (63 * MIB, 2 * MIB), (u64::MAX, 1), (1, u64::MAX)]
        {
            assert_eq!(ram.whole_pages(base, bytes), None, "{base:#x}+{bytes:#x}");
        }
    }

    proptest! {
        /// For any page numbers, the runs are in RAM, do not touch, and contain each valid page once.
        #[test]
        fn every_good_page_is_in_one_run(mut pages in prop::collection::vec(prop_oneof![0u32..0x2200, any::<u32>()], 0..300)) {
            let ram = ReclaimableRam::from_layout(&Layout::new(32 * MIB, 32 * MIB));
            let wanted: std::collections::BTreeSet<u32> = pages.iter().copied().collect();
            let (runs, rejected) = ram.coalesce_pages(&mut pages);
            for pair in runs.windows(2) {
                prop_assert!(pair[0].base + pair[0].bytes < pair[1].base);
            }
            prop_assert!(runs.iter().all(|run| ram.contains(*run)));
            let given: Vec<u32> = runs
                .iter()
                .flat_map(|run| (0..run.bytes / PAGE_BYTES).map(|i| (run.base / PAGE_BYTES + i) as u32))
                .collect();
            prop_assert_eq!(given.len() as u64 + rejected, wanted.len() as u64);
            prop_assert!(given.iter().all(|page| wanted.contains(page)));
        }
    }
}
