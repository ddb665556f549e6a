//! Copies guest RAM to and from a saved guest stream.
//!
//! The guest may write to a page while it is scanned or copied. That is harmless, because the dirty log causes the page
//! to be sent again. The data that is checksummed and sent is always a private copy.

use std::io::Write;

use vm_memory::bitmap::{AtomicBitmap, BS, Bitmap};
use vm_memory::{
    GuestAddress, GuestMemoryBackend, GuestMemoryError, VolatileMemory, VolatileMemoryError, VolatileSlice,
};

use super::dirty::PageRun;
use super::frame::{MAX_RUN_PAGES, PAGE_BYTES};
use super::round::{ChannelShard, CopyRound};
use super::stream::{SaveStreamWriter, StreamError};
use crate::machine::kvm::KvmError;
use crate::memory::GuestMemory;

const PAGE_LEN: usize = PAGE_BYTES as usize;
static ZERO_PAGE: [u8; PAGE_LEN] = [0; PAGE_LEN];
/// Copy size. For larger blocks libc uses a string instruction, which is as fast as anything on real hardware but four
/// times slower than word copies on an emulated CPU: 145 ms instead of 32 for 64 MiB.
const COPY_CHUNK_BYTES: usize = 2048;

#[derive(Debug, thiserror::Error)]
pub enum MemoryCopyError {
    #[error("cannot access guest memory at {address:#x}")]
    Memory {
        address: u64,
        #[source]
        source: GuestMemoryError,
    },
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("the save was aborted")]
    Aborted,
    #[error(transparent)]
    DirtyLog(#[from] KvmError),
}

/// The destination of pages: the main stream or a direct channel.
pub(super) trait PageSink {
    type Error: From<MemoryCopyError>;
    const MAX_RUN_PAGES: u64;

    fn write_pages(&mut self, address: u64, data: &[u8]) -> Result<(), Self::Error>;
    fn write_zeros(&mut self, address: u64, pages: u64) -> Result<(), Self::Error>;
}

impl<W: Write> PageSink for SaveStreamWriter<W> {
    type Error = MemoryCopyError;
    const MAX_RUN_PAGES: u64 = MAX_RUN_PAGES;

    fn write_pages(&mut self, address: u64, data: &[u8]) -> Result<(), MemoryCopyError> {
        Ok(self.pages(address, data)?)
    }

    fn write_zeros(&mut self, address: u64, pages: u64) -> Result<(), MemoryCopyError> {
        Ok(self.zeros(address, pages)?)
    }
}

/// What to do with a page that is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ZeroPages {
    /// The page was never sent, so it is zero on the destination.
    Skip,
    Send,
}

/// Consecutive pages of guest memory, accessed in place.
struct Pages<'a> {
    address: u64,
    slice: VolatileSlice<'a, BS<'a, AtomicBitmap>>,
}

/// A run of pages that are all zero or all non-zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    first: usize,
    pages: usize,
    is_zero: bool,
}

impl<'a> Pages<'a> {
    fn at(memory: &'a GuestMemory, address: u64, bytes: usize) -> Result<Self, MemoryCopyError> {
        let memory_error = |source| MemoryCopyError::Memory { address, source };
        Ok(Self { address, slice: memory.get_slice(GuestAddress(address), bytes).map_err(memory_error)? })
    }

    fn part(&self, offset: usize, bytes: usize) -> Result<VolatileSlice<'a, BS<'a, AtomicBitmap>>, MemoryCopyError> {
        let memory_error = |error: VolatileMemoryError| MemoryCopyError::Memory {
            address: self.address + offset as u64,
            source: error.into(),
        };
        self.slice.subslice(offset, bytes).map_err(memory_error)
    }

    /// Usually returns after the first words of a non-zero page.
    fn is_zero(&self, page: usize) -> Result<bool, MemoryCopyError> {
        let memory_error =
            |error: VolatileMemoryError| MemoryCopyError::Memory { address: self.address, source: error.into() };
        let words = self.slice.get_array_ref::<u64>(page * PAGE_LEN, PAGE_LEN / 8).map_err(memory_error)?;
        Ok((0..words.len()).all(|index| words.load(index) == 0))
    }

    /// Splits the pages into maximal runs.
    fn runs(&self) -> Result<Vec<Run>, MemoryCopyError> {
        let mut runs: Vec<Run> = Vec::new();
        for first in 0..self.slice.len() / PAGE_LEN {
            let is_zero = self.is_zero(first)?;
            match runs.last_mut() {
                Some(run) if run.is_zero == is_zero => run.pages += 1,
                _ => runs.push(Run { first, pages: 1, is_zero }),
            }
        }
        Ok(runs)
    }

    /// Copies a run into `buffer`, which must be large enough.
    fn copy<'b>(&self, run: Run, buffer: &'b mut [u8]) -> Result<&'b [u8], MemoryCopyError> {
        let (start, data) = (run.first * PAGE_LEN, &mut buffer[..run.pages * PAGE_LEN]);
        for (index, piece) in data.chunks_mut(COPY_CHUNK_BYTES).enumerate() {
            self.part(start + index * COPY_CHUNK_BYTES, piece.len())?.copy_to(piece);
        }
        Ok(data)
    }

    fn fill(&self, data: &[u8]) -> Result<(), MemoryCopyError> {
        let target = self.part(0, data.len())?;
        let start = target.ptr_guard_mut();
        for (index, piece) in data.chunks(COPY_CHUNK_BYTES).enumerate() {
            // SAFETY: `target` is mapped and as long as `data`, which is not guest memory.
            unsafe {
                start.as_ptr().add(index * COPY_CHUNK_BYTES).copy_from_nonoverlapping(piece.as_ptr(), piece.len())
            };
        }
        // Not after each piece, as `copy_from` would: the atomic operation stalls until the stores before it are done.
        target.bitmap().mark_dirty(0, data.len());
        Ok(())
    }
}

/// Sends one run of at most `S::MAX_RUN_PAGES` pages, for which `buffer` must be large enough.
pub(super) fn send_run<S: PageSink>(
    memory: &GuestMemory,
    PageRun { address, pages }: PageRun,
    zero_pages: ZeroPages,
    sink: &mut S,
    buffer: &mut [u8],
) -> Result<(), S::Error> {
    let guest_pages = Pages::at(memory, address, pages as usize * PAGE_LEN)?;
    for run in guest_pages.runs()? {
        let run_address = address + (run.first * PAGE_LEN) as u64;
        match (run.is_zero, zero_pages) {
            (true, ZeroPages::Skip) => {}
            (true, ZeroPages::Send) => sink.write_zeros(run_address, run.pages as u64)?,
            (false, _) => sink.write_pages(run_address, guest_pages.copy(run, buffer)?)?,
        }
    }
    Ok(())
}

/// Sends all non-zero pages of a paused guest; the destination's memory starts zeroed. The callback receives the number
/// of pages scanned, and returns false to abort.
pub fn send_all<W: Write>(
    memory: &GuestMemory,
    writer: &mut SaveStreamWriter<W>,
    should_continue: impl FnMut(u64, &SaveStreamWriter<W>) -> bool,
) -> Result<(), MemoryCopyError> {
    CopyRound::all(memory).send(ChannelShard::ALL, writer, should_continue)
}

/// Resends dirty pages, marking those that are now zero explicitly. Runs must have at most [`MAX_RUN_PAGES`] pages. The
/// callback receives the number of pages scanned, and returns false to abort.
pub fn resend_pages<W: Write>(
    memory: &GuestMemory,
    writer: &mut SaveStreamWriter<W>,
    pages: impl Iterator<Item = PageRun>,
    mut should_continue: impl FnMut(u64, &SaveStreamWriter<W>) -> bool,
) -> Result<(), MemoryCopyError> {
    let mut scanned = 0;
    let mut buffer = vec![0; MAX_RUN_PAGES as usize * PAGE_LEN];
    for run in pages {
        if !should_continue(scanned, writer) {
            return Err(MemoryCopyError::Aborted);
        }
        send_run(memory, run, ZeroPages::Send, writer, &mut buffer)?;
        scanned += run.pages;
    }
    should_continue(scanned, writer);
    Ok(())
}

/// Writes pages to guest memory. The stream reader has validated the address.
pub fn put_pages(memory: &GuestMemory, address: u64, data: &[u8]) -> Result<(), MemoryCopyError> {
    Pages::at(memory, address, data.len())?.fill(data)
}

/// Zeroes pages. A page that is already zero is only read, which allocates no host memory.
pub fn put_zeros(memory: &GuestMemory, address: u64, pages: u64) -> Result<(), MemoryCopyError> {
    for index in 0..pages {
        let page = Pages::at(memory, address + index * PAGE_BYTES, PAGE_LEN)?;
        if !page.is_zero(0)? {
            page.fill(&ZERO_PAGE)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use vm_memory::{Bytes, GuestMemoryRegion};

    use super::super::header::tests::header;
    use super::super::payload::{Payload, PayloadKind};
    use super::super::stream::{Item, SaveStreamReader};
    use super::*;
    use crate::machine::layout::Layout;

    fn memory(layout: &Layout) -> GuestMemory {
        let ranges: Vec<_> = layout.ram().iter().map(|w| (GuestAddress(w.base), w.size as usize)).collect();
        GuestMemory::from_ranges(&ranges).unwrap()
    }

    fn contents(memory: &GuestMemory) -> Vec<u8> {
        let mut all = Vec::new();
        for region in memory.iter() {
            let mut data = vec![0; region.len() as usize];
            memory.read_slice(&mut data, region.start_addr()).unwrap();
            all.extend(data);
        }
        all
    }

    fn receive(bytes: &[u8], memory: &GuestMemory, layout: &Layout) {
        let (_, mut reader) = SaveStreamReader::start(bytes).unwrap();
        reader.accept(layout);
        loop {
            match reader.next_item().unwrap() {
                Item::Pages { address, data } => put_pages(memory, address, data).unwrap(),
                Item::Zeros { address, pages } => put_zeros(memory, address, pages).unwrap(),
                Item::State(_) => {}
                Item::End => return,
            }
        }
    }

    fn end(writer: &mut SaveStreamWriter<Vec<u8>>) {
        writer.state(&Payload::new(PayloadKind::Pit, 0, &0).unwrap()).unwrap();
        writer.end().unwrap();
    }

    #[test]
    fn untouched_memory_costs_nothing() {
        let layout = Layout::new(16 << 20, 16 << 20);
        let source = memory(&layout);
        source.write_slice(b"here", GuestAddress(0x3ffe)).unwrap();
        let mut writer = SaveStreamWriter::start(Vec::new(), &header()).unwrap();
        let mut last = 0;
        send_all(&source, &mut writer, |pages, _| {
            last = pages;
            true
        })
        .unwrap();
        assert_eq!((writer.totals().pages, last), (2, 4096));
        end(&mut writer);
        let target = memory(&layout);
        receive(&writer.into_inner(), &target, &layout);
        assert_eq!(contents(&target), contents(&source));

        let mut writer = SaveStreamWriter::start(Vec::new(), &header()).unwrap();
        assert!(matches!(send_all(&source, &mut writer, |pages, _| pages < 512), Err(MemoryCopyError::Aborted)));
    }

    #[test]
    fn received_bytes_change_and_mark_only_their_own_range() {
        let target = memory(&Layout::new(16 << 20, 16 << 20));
        let data: Vec<u8> = (0..2 * PAGE_LEN + 7).map(|at| (at % 251) as u8 + 1).collect();
        put_pages(&target, PAGE_BYTES + 100, &data).unwrap();
        assert!(
            contents(&target)[..5 * PAGE_LEN] == [&[0; PAGE_LEN + 100][..], &data, &[0; 2 * PAGE_LEN - 107]].concat()
        );
        let region = target.find_region(GuestAddress(0)).unwrap();
        assert_eq!(Vec::from_iter((0..8).filter(|page| region.bitmap().dirty_at(page * PAGE_LEN))), [1, 2, 3]);
        assert!(put_pages(&target, (16 << 20) - PAGE_BYTES, &data).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// Source and destination are equal after a first pass, changes that zero or fill pages, and a second pass over
        /// those.
        #[test]
        fn memory_round_trips_after_any_changes(
            first in proptest::collection::vec((4000usize..4096, 1u8..), 0..60),
            second in proptest::collection::vec((4000usize..4096, 0u8..4), 0..60),
        ) {
            let layout = Layout::new(16 << 20, 16 << 20);
            let source = memory(&layout);
            let fill = |changes: &[(usize, u8)]| {
                for (page, value) in changes {
                    let content: [u8; PAGE_LEN] = std::array::from_fn(|at| value.wrapping_mul((at / 1000 + 1) as u8));
                    source.write_slice(&content, GuestAddress((page * PAGE_LEN) as u64)).unwrap();
                }
            };
            fill(&first);
            let mut writer = SaveStreamWriter::start(Vec::new(), &header()).unwrap();
            send_all(&source, &mut writer, |_, _| true).unwrap();
            fill(&second);
            let changed = second.iter().map(|(page, _)| PageRun { address: (page * PAGE_LEN) as u64, pages: 1 });
            // Also resend a run of neighbors, some of which are zero.
            let changed = changed.chain([PageRun { address: 4032 << 12, pages: 64 }]);
            resend_pages(&source, &mut writer, changed, |_, _| true).unwrap();
            end(&mut writer);
            let target = memory(&layout);
            receive(&writer.into_inner(), &target, &layout);
            prop_assert!(contents(&target) == contents(&source));
        }
    }
}
