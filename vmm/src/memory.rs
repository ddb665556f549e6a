//! Guest RAM allocation, and the memory type that devices use.
//!
//! The type always includes a dirty bitmap, with one bit per 4 KiB page. KVM's dirty log does not see device writes,
//! and a migration that misses one silently corrupts the guest.
//!
//! Plain RAM is private anonymous memory, faulted in on demand and returned to the host by the balloon.
//! [Reserved](huge_pages) RAM is a file of huge pages that are all allocated before the guest starts.

pub mod huge_pages;

use rustix::mm::{Advice, madvise};
use vm_memory::bitmap::AtomicBitmap;
use vm_memory::{FileOffset, GuestAddress, GuestMemoryBackend, GuestMemoryRegion};

use self::huge_pages::{HugePagesError, Reserved};
use crate::machine::layout::Layout;

/// Guest RAM, mapped. Clones share the mapping.
pub type GuestMemory = vm_memory::GuestMemoryMmap<AtomicBitmap>;

/// One contiguous range of guest RAM.
pub type GuestRegion = vm_memory::GuestRegionMmap<AtomicBitmap>;

#[derive(Debug, thiserror::Error)]
pub enum MemoryError {
    #[error("cannot map {bytes} bytes of guest memory; check that the host has enough memory")]
    Map {
        bytes: u64,
        #[source]
        source: vm_memory::mmap::FromRangesError,
    },
    #[error(transparent)]
    HugePages(#[from] HugePagesError),
}

/// Maps zeroed guest RAM, backed by `reserved` huge pages if given.
pub fn allocate(layout: &Layout, reserved: Option<&Reserved>) -> Result<GuestMemory, MemoryError> {
    let ram = layout.ram();
    let bytes = ram.iter().map(|window| window.size).sum();
    let pages = reserved.map(Reserved::take).transpose()?;
    let mut offset = 0;
    let mut ranges: Vec<(GuestAddress, usize, Option<FileOffset>)> = Vec::with_capacity(ram.len());
    for window in &ram {
        let file_offset = pages.as_ref().map(|pages| FileOffset::from_arc(pages.file.clone(), offset));
        ranges.push((GuestAddress(window.base), window.size as usize, file_offset));
        offset += window.size;
    }
    let memory = GuestMemory::from_ranges_with_files(&ranges).map_err(|source| MemoryError::Map { bytes, source })?;
    for region in memory.iter() {
        advise(region);
        if pages.as_ref().is_some_and(|pages| pages.were_used) {
            huge_pages::clear(region)?;
        }
    }
    Ok(memory)
}

/// Whether the RAM is backed by reserved huge pages, which the balloon cannot return to the host.
pub fn is_reserved(memory: &GuestMemory) -> bool {
    memory.iter().any(|region| region.file_offset().is_some())
}

/// Excludes guest RAM from core dumps. That also prevents the kernel from merging the mapping with a VMM mapping, so
/// that `metrics::overhead_bytes` can distinguish them. Plain RAM additionally requests transparent huge pages.
fn advise(region: &GuestRegion) {
    let start = region.as_ptr().cast();
    let huge = region.file_offset().is_none().then_some(Advice::LinuxHugepage);
    for advice in [Advice::LinuxDontDump].into_iter().chain(huge) {
        // SAFETY: the range is the region's own mapping, and neither advice changes what it holds.
        if let Err(error) = unsafe { madvise(start, region.len() as usize, advice) } {
            tracing::debug!(%error, ?advice, "madvise on guest memory failed");
        }
    }
}
