//! Dirty page tracking for pre-copy. Combines KVM's log of guest writes with the bitmap of device writes, which KVM
//! does not see.
//!
//! Collecting the log does not clear it. A [`CopyRound`] clears its pages in batches, just before it reads them. If KVM
//! can only read and clear in one step, its bits are moved to the device bitmap and wait there. A failed copy discards
//! the log; the next one starts with all of memory.

use vm_memory::bitmap::AtomicBitmap;
use vm_memory::{Address, GuestMemoryBackend, GuestMemoryRegion, MmapRegion};

use super::frame::PAGE_BYTES;
use super::memory::ZeroPages;
use super::round::CopyRound;
use crate::machine::kvm::{KvmError, KvmVm};
use crate::memory::{GuestMemory, GuestRegion};

pub(super) const PAGES_PER_WORD: u64 = u64::BITS as u64;

/// A run of consecutive pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageRun {
    pub address: u64,
    pub pages: u64,
}

/// A set of pages in one memory region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PageSet {
    pub base: u64,
    pub pages: u64,
    /// One bit per page, least significant first.
    pub bits: Vec<u64>,
}

impl PageSet {
    pub(crate) fn new(base: u64, pages: u64) -> Self {
        Self { base, pages, bits: vec![0; pages.div_ceil(PAGES_PER_WORD) as usize] }
    }

    /// One empty set per region, for the part of it that is RAM.
    pub(crate) fn of_ram(vm: &KvmVm, memory: &GuestMemory) -> Vec<Self> {
        vm.ram(memory).iter().map(|range| Self::new(range.base, range.size / PAGE_BYTES)).collect()
    }

    pub(crate) fn full(region: &GuestRegion) -> Self {
        Self::new(region.start_addr().raw_value(), region.len() / PAGE_BYTES).filled()
    }

    pub(crate) fn filled(mut self) -> Self {
        self.add(&vec![u64::MAX; self.bits.len()]);
        self
    }

    /// Merges a bitmap into the set, ignoring bits beyond the last page.
    fn add(&mut self, bits: &[u64]) {
        for (word, added_bits) in self.bits.iter_mut().zip(bits) {
            *word |= added_bits;
        }
        let tail_pages = self.pages % PAGES_PER_WORD;
        if let (Some(last), 1..) = (self.bits.last_mut(), tail_pages) {
            *last &= (1 << tail_pages) - 1;
        }
    }

    pub(crate) fn count(&self) -> u64 {
        count(&self.bits)
    }

    fn contains(&self, page: u64) -> bool {
        self.bits[(page / PAGES_PER_WORD) as usize] >> (page % PAGES_PER_WORD) & 1 == 1
    }

    /// The first page from `page` on that is in the set.
    fn next(&self, page: u64) -> Option<u64> {
        let mut candidate = page;
        while candidate < self.pages {
            let word = self.bits[(candidate / PAGES_PER_WORD) as usize] >> (candidate % PAGES_PER_WORD);
            if word != 0 {
                return Some(candidate + u64::from(word.trailing_zeros()));
            }
            candidate = (candidate / PAGES_PER_WORD + 1) * PAGES_PER_WORD;
        }
        None
    }

    /// Removes a run of at most `most` consecutive pages at or after `page`. Returns its first page and length.
    fn take_run(&mut self, page: u64, max_pages: u64) -> Option<(u64, u64)> {
        let first = self.next(page)?;
        let mut end = first;
        while end < self.pages && end - first < max_pages && self.contains(end) {
            self.bits[(end / PAGES_PER_WORD) as usize] &= !(1 << (end % PAGES_PER_WORD));
            end += 1;
        }
        Some((first, end - first))
    }

    /// Returns the pages in ascending runs of at most `most` pages.
    pub(crate) fn into_runs(mut self, max_pages: u64) -> impl Iterator<Item = PageRun> {
        let mut cursor = 0;
        std::iter::from_fn(move || {
            let (first, pages) = self.take_run(cursor, max_pages)?;
            cursor = first + pages;
            Some(PageRun { address: self.base + first * PAGE_BYTES, pages })
        })
    }
}

pub(super) fn count(bits: &[u64]) -> u64 {
    bits.iter().map(|word| u64::from(word.count_ones())).sum()
}

/// The indices of the set bits.
fn set_bit_indexes(bits: &[u64]) -> impl Iterator<Item = usize> {
    bits.iter().enumerate().flat_map(|(index, word)| {
        let remainders = std::iter::successors(Some(*word), |rest| Some(rest & rest.wrapping_sub(1)));
        let first = index * PAGES_PER_WORD as usize;
        remainders.take_while(|rest| *rest != 0).map(move |rest| first + rest.trailing_zeros() as usize)
    })
}

/// The dirty log of one live save. Dropping it disables KVM's dirty logging.
pub struct DirtyLog<'a> {
    vm: &'a KvmVm,
    memory: &'a GuestMemory,
    /// The pages that were dirty at the last collection, by region.
    pending: Vec<PageSet>,
}

impl<'a> DirtyLog<'a> {
    /// Starts tracking writes, with no page dirty.
    pub fn start(vm: &'a KvmVm, memory: &'a GuestMemory) -> Result<Self, KvmError> {
        let log = Self::start_all_dirty(vm, memory)?;
        memory.iter().enumerate().try_for_each(|region| clear(vm, region, 0, &PageSet::full(region.1).bits))?;
        Ok(log)
    }

    /// Starts with every page dirty. The guest writes to a page at full speed until the first round clears it.
    pub(super) fn start_all_dirty(vm: &'a KvmVm, memory: &'a GuestMemory) -> Result<Self, KvmError> {
        // Construct first, so that drop also disables logging that was only partly enabled.
        let log = Self { vm, memory, pending: PageSet::of_ram(vm, memory) };
        vm.log_dirty_pages(memory, true)?;
        if !vm.has_manual_protection() {
            for (region, set) in memory.iter().zip(&log.pending) {
                device_bitmap(region).set_addr_range(0, (set.pages * PAGE_BYTES) as usize);
            }
        }
        Ok(log)
    }

    /// Makes the pages that are dirty now the pending ones. After an error, the copy must be aborted.
    pub fn collect(&mut self) -> Result<(), KvmError> {
        for (index, (region, set)) in self.memory.iter().zip(&mut self.pending).enumerate() {
            if set.pages == 0 {
                continue;
            }
            let (vcpu_writes, device_writes) = (self.vm.read_dirty_pages(index, region.len())?, device_bitmap(region));
            if !self.vm.has_manual_protection() {
                set_bit_indexes(&vcpu_writes).for_each(|page| device_writes.set_bit(page));
            }
            set.bits.fill(0);
            set.add(&vcpu_writes);
            // The bitmap can only be read as a whole by resetting it, so a copy is read.
            set.add(&device_writes.clone().get_and_reset());
        }
        Ok(())
    }

    /// Number of pending pages.
    pub fn pages(&self) -> u64 {
        self.pending.iter().map(PageSet::count).sum()
    }

    /// Clears all pending pages at once, and yields them in runs of at most `most` pages.
    pub fn take(&mut self, max_pages: u64) -> impl Iterator<Item = PageRun> {
        let sets = self.take_pending();
        for (region, set) in self.memory.iter().enumerate().zip(&sets) {
            if let Err(error) = clear(self.vm, region, 0, &set.bits) {
                tracing::warn!(error = crate::error::chain(&error), "dirty pages stay in the log and are sent twice");
            }
        }
        sets.into_iter().flat_map(move |set| set.into_runs(max_pages))
    }

    /// Turns the pending pages into a round. The log can be collected while that is sent.
    pub(super) fn take_round(&mut self) -> CopyRound {
        CopyRound::new(self.memory, self.take_pending(), ZeroPages::Send)
    }

    fn take_pending(&mut self) -> Vec<PageSet> {
        std::mem::replace(&mut self.pending, PageSet::of_ram(self.vm, self.memory))
    }
}

/// Marks the pages in `bits` as clean, which must precede reading them. The bitmap starts at the region's `first_page`.
pub(super) fn clear(
    vm: &KvmVm,
    (index, region): (usize, &GuestRegion),
    first_page: u64,
    bits: &[u64],
) -> Result<(), KvmError> {
    let device_writes = device_bitmap(region);
    for page in
        set_bit_indexes(bits).map(|page| first_page as usize + page).filter(|page| device_writes.is_bit_set(*page))
    {
        device_writes.reset_bit(page);
    }
    vm.clear_dirty_pages(index, region.len(), first_page, bits)
}

fn device_bitmap(region: &GuestRegion) -> &AtomicBitmap {
    let mapping: &MmapRegion<AtomicBitmap> = region;
    mapping.bitmap()
}

impl Drop for DirtyLog<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.vm.log_dirty_pages(self.memory, false) {
            let error = crate::error::chain(&error);
            tracing::warn!(error, "cannot disable dirty page logging; the guest will run slower");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use vm_memory::{Bytes, GuestAddress};

    use super::*;
    use crate::machine::kvm;
    use crate::machine::layout::Layout;
    use crate::memory;

    fn runs(log: &mut DirtyLog<'_>) -> Vec<(u64, u64)> {
        log.take(256).map(|run| (run.address, run.pages)).collect()
    }

    #[test]
    fn writes_of_devices_are_found_once_and_the_log_is_off_afterwards_with_kvm() {
        let kvm = kvm::open().unwrap();
        // Large enough for a second region above 4 GiB.
        let layout = Layout::new(5 << 30, 5 << 30);
        let memory = memory::allocate(&layout, None).unwrap();
        let vm = KvmVm::new(&kvm, &memory).unwrap();
        let bytes = memory.iter().map(|region| region.len()).collect::<Vec<_>>();
        assert!(bytes.len() > 1);
        let is_logged = |region| vm.take_dirty_pages(region, bytes[region]).is_ok();
        assert!(!is_logged(0) && !is_logged(1));

        let high = memory.iter().nth(1).unwrap().start_addr().raw_value();
        memory.write_slice(b"before", GuestAddress(0x1000)).unwrap();
        let mut log = DirtyLog::start(&vm, &memory).unwrap();
        assert!(is_logged(0) && is_logged(1));
        log.collect().unwrap();
        assert_eq!(log.pages(), 0, "earlier writes belong to the first pass");
        memory.write_slice(&[1; 8192], GuestAddress(0x2800)).unwrap();
        memory.write_slice(b"there", GuestAddress(high + 0x5000)).unwrap();
        log.collect().unwrap();
        assert_eq!(log.pages(), 4);
        assert_eq!(runs(&mut log), [(0x2000, 3), (high + 0x5000, 1)]);
        memory.write_slice(b"again", GuestAddress(0x3000)).unwrap();
        assert_eq!(log.pages(), 0);
        log.collect().unwrap();
        assert_eq!(runs(&mut log), [(0x3000, 1)], "a write after a clear appears in the next one");
        // An aborted copy.
        memory.write_slice(b"lost", GuestAddress(0x3000)).unwrap();
        log.collect().unwrap();
        drop(log);
        assert!(!is_logged(0) && !is_logged(1));
        drop(DirtyLog::start(&vm, &memory).unwrap());
        assert!(!is_logged(0) && !is_logged(1));
    }

    proptest! {
        /// For any input and run length, each page is returned once, in order, and none beyond the end.
        #[test]
        fn page_set_round_trips(
            pages in 1u64..300,
            marked in proptest::collection::btree_set(0u64..320, 0..200),
            most in 1u64..20,
        ) {
            let mut set = PageSet::new(0, pages);
            let mut words = [0; 6];
            for page in &marked {
                words[(page / 64) as usize] |= 1 << (page % 64);
            }
            set.add(&words);
            let inside: BTreeSet<u64> = marked.into_iter().filter(|page| *page < pages).collect();
            prop_assert_eq!(set.count(), inside.len() as u64);
            let (mut from, mut found) = (0, Vec::new());
            while let Some((first, count)) = set.take_run(from, most) {
                prop_assert!(count >= 1 && count <= most);
                found.extend(first..first + count);
                from = first + count;
            }
            prop_assert_eq!(found, inside.into_iter().collect::<Vec<_>>());
            prop_assert_eq!(set.count(), 0);
        }
    }
}
