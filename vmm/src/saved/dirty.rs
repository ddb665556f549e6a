//! Dirty page tracking for pre-copy. Combines KVM's log of guest writes with the bitmap of device writes, which KVM
//! does not see.
//!
//! Both are read and cleared atomically before a page is copied, so a later write is recorded for the next round.
//! Collected pages stay pending until they are sent. A failed copy discards them; the next one starts with all of
//! memory.

use vm_memory::bitmap::AtomicBitmap;
use vm_memory::{Address, GuestMemoryBackend, GuestMemoryRegion, MmapRegion};

use super::frame::PAGE_BYTES;
use crate::machine::kvm::{KvmError, KvmVm};
use crate::memory::{GuestMemory, GuestRegion};

const PAGES_PER_WORD: u64 = u64::BITS as u64;

/// A run of consecutive pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageRun {
    pub address: u64,
    pub pages: u64,
}

/// A set of pages in one memory region.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PageSet {
    base: u64,
    pages: u64,
    /// One bit per page, least significant first.
    bits: Vec<u64>,
}

impl PageSet {
    fn new(base: u64, pages: u64) -> Self {
        Self { base, pages, bits: vec![0; pages.div_ceil(PAGES_PER_WORD) as usize] }
    }

    /// Merges a bitmap into the set, ignoring bits beyond the last page.
    fn add(&mut self, bits: &[u64]) {
        for (word, more) in self.bits.iter_mut().zip(bits) {
            *word |= more;
        }
        let beyond = self.pages % PAGES_PER_WORD;
        if let (Some(last), 1..) = (self.bits.last_mut(), beyond) {
            *last &= (1 << beyond) - 1;
        }
    }

    fn count(&self) -> u64 {
        self.bits.iter().map(|word| u64::from(word.count_ones())).sum()
    }

    fn has(&self, page: u64) -> bool {
        self.bits[(page / PAGES_PER_WORD) as usize] >> (page % PAGES_PER_WORD) & 1 == 1
    }

    /// The first page from `page` on that is in the set.
    fn next(&self, page: u64) -> Option<u64> {
        let mut at = page;
        while at < self.pages {
            let word = self.bits[(at / PAGES_PER_WORD) as usize] >> (at % PAGES_PER_WORD);
            if word != 0 {
                return Some(at + u64::from(word.trailing_zeros()));
            }
            at = (at / PAGES_PER_WORD + 1) * PAGES_PER_WORD;
        }
        None
    }

    /// Removes a run of at most `most` consecutive pages at or after `page`. Returns its first page and length.
    fn take_run(&mut self, page: u64, most: u64) -> Option<(u64, u64)> {
        let first = self.next(page)?;
        let mut end = first;
        while end < self.pages && end - first < most && self.has(end) {
            self.bits[(end / PAGES_PER_WORD) as usize] &= !(1 << (end % PAGES_PER_WORD));
            end += 1;
        }
        Some((first, end - first))
    }

    /// Removes the next run at or after the page `cursor`, and advances the cursor past it.
    fn take_from(&mut self, cursor: &mut u64, most: u64) -> Option<PageRun> {
        let (first, pages) = self.take_run(*cursor, most)?;
        *cursor = first + pages;
        Some(PageRun { address: self.base + first * PAGE_BYTES, pages })
    }
}

/// The dirty log of one live save. Dropping it disables KVM's dirty logging.
pub struct DirtyLog<'a> {
    vm: &'a KvmVm,
    memory: &'a GuestMemory,
    /// Pages collected but not sent yet.
    pending: Vec<PageSet>,
}

impl<'a> DirtyLog<'a> {
    /// Starts tracking writes. Earlier writes are covered by the first pass over all memory.
    pub fn start(vm: &'a KvmVm, memory: &'a GuestMemory) -> Result<Self, KvmError> {
        let sets = memory.iter().map(|region| PageSet::new(region.start_addr().raw_value(), region.len() / PAGE_BYTES));
        // Construct first, so that drop also disables logging that was only partly enabled.
        let log = Self { vm, memory, pending: sets.collect() };
        vm.log_dirty_pages(memory, true)?;
        for region in memory.iter() {
            drop(device_writes(region));
        }
        Ok(log)
    }

    /// Collects the pages written since the last call. An error loses no pages, so the caller may retry or abort.
    pub fn collect(&mut self) -> Result<(), KvmError> {
        for (nth, (region, set)) in self.memory.iter().zip(&mut self.pending).enumerate() {
            set.add(&device_writes(region));
            set.add(&self.vm.take_dirty_pages(nth, region.len())?);
        }
        Ok(())
    }

    /// Number of pending pages.
    pub fn pages(&self) -> u64 {
        self.pending.iter().map(PageSet::count).sum()
    }

    /// Removes and yields the pending pages, each once, in runs of at most `most` pages.
    pub fn take(&mut self, most: u64) -> impl Iterator<Item = PageRun> {
        self.pending.iter_mut().flat_map(move |set| {
            let mut from = 0;
            std::iter::from_fn(move || set.take_from(&mut from, most))
        })
    }

    /// Removes all pending pages and returns them in runs of at most `most` pages. The log can be collected while they
    /// are sent; those pages are pending for the next round.
    pub(super) fn take_round(&mut self, most: u64) -> impl Iterator<Item = PageRun> + use<> {
        let empty = self.pending.iter().map(|set| PageSet::new(set.base, set.pages)).collect();
        std::mem::replace(&mut self.pending, empty).into_iter().flat_map(move |mut set| {
            let mut from = 0;
            std::iter::from_fn(move || set.take_from(&mut from, most))
        })
    }
}

/// Reads and clears the bitmap of device writes, atomically per word.
fn device_writes(region: &GuestRegion) -> Vec<u64> {
    let mapping: &MmapRegion<AtomicBitmap> = region;
    mapping.bitmap().get_and_reset()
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
        memory.write_slice(b"again", GuestAddress(0x3000)).unwrap();
        assert_eq!(log.pages(), 4);
        assert_eq!(runs(&mut log), [(0x2000, 3), (high + 0x5000, 1)]);
        assert_eq!(log.pages(), 0);
        log.collect().unwrap();
        assert_eq!(runs(&mut log), [(0x3000, 1)], "a write after a collection appears in the next one");
        // A collection within a round changes neither that round nor loses a page, behind its cursor or ahead of it.
        memory.write_slice(&[2; 3 * 4096], GuestAddress(0x2000)).unwrap();
        log.collect().unwrap();
        let mut round = log.take_round(1).map(|run| run.address);
        assert_eq!(round.next(), Some(0x2000));
        for address in [0x2000, 0x4000, 0x9000] {
            memory.write_slice(b"during", GuestAddress(address)).unwrap();
        }
        log.collect().unwrap();
        assert_eq!(round.collect::<Vec<_>>(), [0x3000, 0x4000]);
        assert_eq!(runs(&mut log), [(0x2000, 1), (0x4000, 1), (0x9000, 1)]);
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
