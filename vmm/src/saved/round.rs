//! One pass over a fixed set of guest pages, shared by the threads that send it.
//!
//! Memory is divided into stripes of 2 MiB, and stripe `n` of a region always belongs to channel `n % channels`. All
//! copies of a page therefore travel in order on one connection, and the newest arrives last.
//!
//! A thread works in batches. It clears a batch in the dirty log and then reads it, so a write is either in the copy or
//! logged for the next round. A write to a page that is still waiting for its batch causes no second copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use vm_memory::GuestMemoryBackend;

use super::dirty::{self, PAGES_PER_WORD, PageSet};
use super::frame::PAGE_BYTES;
use super::memory::{self, MemoryCopyError, PageSink, ZeroPages};
use super::pagemap;
use crate::machine::kvm::KvmVm;
use crate::memory::GuestMemory;

/// A stripe is one huge page, so that two receivers never fault on the same one.
const STRIPE_WORDS: usize = 8;
/// A batch ends once it has this many pages (16 MiB). Each clear flushes the TLBs of all vCPUs, so batches are measured
/// in dirty pages and not in address space.
const BATCH_PAGES: u64 = 4096;
/// A batch spans at most 1 GiB, which bounds the time for which KVM holds its MMU lock.
const MAX_BATCH_STRIPES: usize = 512;

/// The stripes of one channel.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChannelShard {
    pub channel: usize,
    pub channels: usize,
}

impl ChannelShard {
    pub(crate) const ALL: Self = Self { channel: 0, channels: 1 };
}

pub struct CopyRound {
    memory: GuestMemory,
    /// One set per region.
    sets: Vec<PageSet>,
    zero_pages: ZeroPages,
    /// Set while the guest runs.
    vm: Option<Arc<KvmVm>>,
    cleared_pages: AtomicU64,
}

impl CopyRound {
    /// The first round: all memory, for a destination whose memory is still zero.
    pub fn all(memory: &GuestMemory) -> Self {
        Self::new(memory, memory.iter().map(PageSet::full).collect(), ZeroPages::Skip)
    }

    /// Like [`all`](Self::all), without the part of the hot plug area that has no DIMM.
    pub(super) fn all_ram(vm: &KvmVm, memory: &GuestMemory) -> Self {
        Self::new(memory, PageSet::of_ram(vm, memory).into_iter().map(PageSet::filled).collect(), ZeroPages::Skip)
    }

    pub(super) fn new(memory: &GuestMemory, sets: Vec<PageSet>, zero_pages: ZeroPages) -> Self {
        Self { memory: memory.clone(), sets, zero_pages, vm: None, cleared_pages: AtomicU64::new(0) }
    }

    /// Makes the round clear its pages in the dirty log, which is necessary if another round follows.
    pub(super) fn with_dirty_log_clearing(self, vm: &Arc<KvmVm>) -> Self {
        Self { vm: Some(Arc::clone(vm)), ..self }
    }

    pub(super) fn pages(&self) -> u64 {
        self.sets.iter().map(PageSet::count).sum()
    }

    /// The pages of this round that the dirty log still lists, because their batch has not started.
    pub(super) fn uncleared_pages(&self) -> u64 {
        self.pages() - self.cleared_pages.load(Ordering::Relaxed)
    }

    /// Sends one share. The callback receives the number of its pages that were sent or skipped, and returns false to
    /// abort.
    pub(super) fn send<S: PageSink>(
        &self,
        share: ChannelShard,
        sink: &mut S,
        mut should_continue: impl FnMut(u64, &S) -> bool,
    ) -> Result<(), S::Error> {
        let mut buffer = vec![0; (S::MAX_RUN_PAGES * PAGE_BYTES) as usize];
        let mut pages_done = 0;
        for (index, (region, set)) in self.memory.iter().zip(&self.sets).enumerate() {
            for (first_page, mut batch) in batches(set, share) {
                let pages = batch.count();
                if let Some(vm) = &self.vm {
                    dirty::clear(vm, (index, region), first_page, &batch.bits).map_err(MemoryCopyError::from)?;
                    self.cleared_pages.fetch_add(pages, Ordering::Relaxed);
                }
                if self.zero_pages == ZeroPages::Skip {
                    pagemap::remove_untouched(region, first_page, &mut batch.bits);
                    pages_done += pages - batch.count();
                }
                let mut runs = batch.into_runs(S::MAX_RUN_PAGES);
                loop {
                    if !should_continue(pages_done, sink) {
                        return Err(MemoryCopyError::Aborted.into());
                    }
                    let Some(run) = runs.next() else { break };
                    memory::send_run(&self.memory, run, self.zero_pages, sink, &mut buffer)?;
                    pages_done += run.pages;
                }
            }
        }
        Ok(())
    }
}

/// Splits a share of a region's set into batches, each with the page of the region at which its bitmap starts.
fn batches(set: &PageSet, share: ChannelShard) -> impl Iterator<Item = (u64, PageSet)> {
    let channel_stripes = set.bits.chunks(STRIPE_WORDS).enumerate().skip(share.channel).step_by(share.channels);
    let mut stripes = channel_stripes.filter(|(_, words)| words.iter().any(|word| *word != 0)).peekable();
    std::iter::from_fn(move || {
        let first_stripe = stripes.peek()?.0;
        let (mut bits, mut pages) = (Vec::new(), 0);
        while let Some((stripe, words)) =
            stripes.next_if(|(n, _)| pages < BATCH_PAGES && n - first_stripe < MAX_BATCH_STRIPES)
        {
            bits.resize((stripe - first_stripe) * STRIPE_WORDS, 0);
            bits.extend(words);
            pages += dirty::count(words);
        }
        let first_page = (first_stripe * STRIPE_WORDS) as u64 * PAGES_PER_WORD;
        let pages = bits.len() as u64 * PAGES_PER_WORD;
        Some((first_page, PageSet { base: set.base + first_page * PAGE_BYTES, pages, bits }))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn each_page_is_in_one_batch_of_the_channel_that_owns_its_stripe(
            runs in proptest::collection::vec((0u64..600_000, prop_oneof![1u64..4, 1u64..6000]), 0..8),
            channels in 1usize..5,
        ) {
            const PAGES: u64 = 600_030;
            let marked: BTreeSet<u64> = runs.iter().flat_map(|&(at, pages)| at..PAGES.min(at + pages)).collect();
            let mut set = PageSet::new(1 << 32, PAGES);
            marked.iter().for_each(|page| set.bits[*page as usize / 64] |= 1 << (page % 64));
            for channel in 0..channels {
                let mut found = Vec::new();
                for (first_page, batch) in batches(&set, ChannelShard { channel, channels }) {
                    prop_assert_eq!(batch.base, (1 << 32) + first_page * PAGE_BYTES);
                    prop_assert!(batch.count() < 4096 + 512 && batch.pages <= 1 << 18);
                    for run in batch.into_runs(64) {
                        let first = (run.address - (1 << 32)) / PAGE_BYTES;
                        found.extend(first..first + run.pages);
                    }
                }
                let own = marked.iter().copied().filter(|page| (page / 512) as usize % channels == channel);
                prop_assert_eq!(found, own.collect::<Vec<_>>());
            }
        }
    }
}
