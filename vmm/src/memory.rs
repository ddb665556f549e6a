//! Guest RAM allocation, and the memory type that devices use.
//!
//! The type always includes a dirty bitmap, with one bit per 4 KiB page. KVM's dirty log does not see device writes,
//! and a migration that misses one silently corrupts the guest.
//!
//! Plain RAM is private anonymous memory, faulted in on demand and returned to the host by the balloon.
//! [Reserved](huge_pages) RAM is a file of huge pages that are all allocated before the guest starts.

mod aligned;
pub(crate) mod hotplug;
pub mod huge_pages;
pub(crate) mod numa;
mod parallel;

use rustix::mm::{Advice, madvise};
use vm_memory::bitmap::AtomicBitmap;
use vm_memory::{FileOffset, GuestAddress, GuestMemoryBackend, GuestMemoryRegion};

use self::huge_pages::{HugePageReservation, HugePagesError};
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
    #[error(
        "cannot place the memory of guest NUMA node {node} on host node {host_node}; check that the node is online and \
         in the guest's cpuset"
    )]
    Node {
        node: u16,
        host_node: u16,
        #[source]
        source: std::io::Error,
    },
}

/// Maps zeroed guest RAM, backed by `reserved` huge pages if given.
pub fn allocate(layout: &Layout, reserved: Option<&HugePageReservation>) -> Result<GuestMemory, MemoryError> {
    let ram = layout.ram();
    let bytes = ram.iter().map(|window| window.size).sum();
    let reserved_pages = reserved.map(HugePageReservation::take).transpose()?;
    let map_error = |source| MemoryError::Map { bytes, source };
    let mut offset = 0;
    let mut regions = Vec::with_capacity(ram.len());
    for window in &ram {
        let (base, size) = (GuestAddress(window.base), window.size as usize);
        let region = match &reserved_pages {
            // The kernel aligns a mapping of huge pages.
            Some(reserved_pages) => {
                GuestRegion::from_range(base, size, Some(FileOffset::from_arc(reserved_pages.file.clone(), offset)))
            }
            None => aligned::map(base, size),
        };
        regions.push(region.map_err(map_error)?);
        offset += window.size;
    }
    let memory = GuestMemory::from_regions(regions).map_err(|error| map_error(error.into()))?;
    for region in memory.iter() {
        advise(region);
        if reserved_pages.as_ref().is_some_and(|reserved_pages| reserved_pages.were_used) {
            huge_pages::clear(&memory, region)?;
        }
    }
    Ok(memory)
}

/// Whether the RAM is backed by reserved huge pages, which the balloon cannot return to the host.
pub fn has_reserved_huge_pages(memory: &GuestMemory) -> bool {
    memory.iter().any(|region| region.file_offset().is_some())
}

/// Registers plain RAM with KSM. A kernel without KSM rejects this, and the guest runs without it.
pub(crate) fn mark_mergeable(memory: &GuestMemory) {
    for region in memory.iter().filter(|region| region.file_offset().is_none()) {
        // SAFETY: the range is the region's own mapping, and merging does not change what it holds.
        if let Err(error) = unsafe { madvise(region.as_ptr().cast(), region.len() as usize, Advice::LinuxMergeable) } {
            tracing::warn!(%error, "cannot register guest memory with KSM; the guest runs without it");
        }
    }
}

/// Excludes guest RAM from core dumps. That also prevents the kernel from merging the mapping with a VMM mapping, so
/// that `metrics::overhead_bytes` can distinguish them. Plain RAM additionally requests transparent huge pages.
fn advise(region: &GuestRegion) {
    let start = region.as_ptr().cast();
    let huge_page_advice = region.file_offset().is_none().then_some(Advice::LinuxHugepage);
    for advice in [Advice::LinuxDontDump].into_iter().chain(huge_page_advice) {
        // SAFETY: the range is the region's own mapping, and neither advice changes what it holds.
        if let Err(error) = unsafe { madvise(start, region.len() as usize, advice) } {
            tracing::debug!(%error, ?advice, "madvise on guest memory failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use vm_memory::Address;

    use super::*;

    /// Newer kernels align a mapping themselves if its size is a multiple of 2 MiB, so most of these sizes are not.
    #[test]
    fn guest_and_host_addresses_are_congruent_modulo_2_mib() {
        let mut mapped = Vec::new();
        for mib in [17, 33, 64, 2047, 2048 + 3, 2048 + 33, 5 << 10] {
            let memory = allocate(&Layout::new(mib << 20, mib << 20), None).unwrap();
            assert_eq!(memory.iter().map(|region| region.len()).sum::<u64>(), mib << 20);
            for region in memory.iter() {
                let (guest, host) = (region.start_addr().raw_value(), region.as_ptr() as u64);
                assert_eq!(host % (2 << 20), guest % (2 << 20), "{mib} MiB, region at {guest:#x}");
                assert!(region.owned(), "dropping the memory must unmap it");
            }
            // Keep the mapping, so that the next one starts from another address.
            mapped.push(memory);
        }
    }
}
