//! Guest RAM backed by the host's reserved huge pages (hugetlbfs).
//!
//! All pages are allocated before the guest starts, because a page that is missing on first touch would raise SIGBUS in
//! a running guest. The guest keeps them across resets; if they were released, another guest might take them.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, ftruncate, memfd_create};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};
use vm_memory::{Address, Bytes, GuestMemoryError, GuestMemoryRegion};
use vmm_control::HugePages;

use super::{GuestMemory, GuestRegion, numa, parallel};

const POOLS_DIR: &str = "/sys/kernel/mm/hugepages";
/// Polling for the old machine's threads to exit, which normally takes milliseconds. The total timeout is ten seconds.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(1);
const RELEASE_POLL_ATTEMPTS: u32 = 10_000;

#[derive(Debug, thiserror::Error)]
pub enum HugePagesError {
    #[error("this kernel does not support {size} huge pages; start the guest without huge pages or with another size")]
    NoSuchSize {
        size: &'static str,
        #[source]
        source: io::Error,
    },
    #[error(
        "the guest needs {needed} huge pages of {size} and the host has {} free; increase nr_hugepages in {}, or \
         start the guest without huge pages", format_count(*.free), pool_path(*.pages).display()
    )]
    TooFew {
        pages: HugePages,
        size: &'static str,
        needed: u64,
        free: Option<u64>,
        #[source]
        source: io::Error,
    },
    #[error("the guest's huge pages are still in use by a device from before the reset")]
    InUse,
    #[error("cannot zero the guest's huge pages")]
    Clear(#[source] vm_memory::GuestMemoryError),
}

fn format_count(count: Option<u64>) -> String {
    count.map_or_else(|| "an unknown number".to_owned(), |count| count.to_string())
}

fn size_label(pages: HugePages) -> &'static str {
    match pages {
        HugePages::Mib2 => "2 MiB",
        HugePages::Gib1 => "1 GiB",
    }
}

fn pool_path(pages: HugePages) -> PathBuf {
    Path::new(POOLS_DIR).join(format!("hugepages-{}kB", pages.bytes() / 1024))
}

fn read_pool_counter(pages: HugePages, name: &str) -> Option<u64> {
    std::fs::read_to_string(pool_path(pages).join(name)).ok()?.trim().parse().ok()
}

/// Number of pages of this size that are neither used nor reserved. `None` if the kernel lacks the size.
pub fn free_pages(pages: HugePages) -> Option<u64> {
    Some(read_pool_counter(pages, "free_hugepages")?.saturating_sub(read_pool_counter(pages, "resv_hugepages")?))
}

/// The free pages plus the surplus pages that the kernel may still allocate on demand.
fn available_pages(pages: HugePages) -> Option<u64> {
    let overcommit_pages = read_pool_counter(pages, "nr_overcommit_hugepages")?
        .saturating_sub(read_pool_counter(pages, "surplus_hugepages")?);
    Some(free_pages(pages)?.saturating_add(overcommit_pages))
}

/// One guest's huge pages, kept across resets. They return to the host when this and the last machine are dropped.
pub struct HugePageReservation {
    file: Arc<File>,
    used: AtomicBool,
}

/// The huge pages as passed to one machine.
pub(super) struct ReservedPages {
    pub file: Arc<File>,
    /// Whether they hold data of an earlier machine.
    pub were_used: bool,
}

impl HugePageReservation {
    /// Allocates `bytes` of zeroed huge pages.
    pub fn take_from_host(pages: HugePages, bytes: u64) -> Result<Self, HugePagesError> {
        Self::take_from_nodes(pages, bytes, &[])
    }

    /// Like [`Self::take_from_host`], with an equal share from each of `host_nodes` in turn.
    pub(crate) fn take_from_nodes(pages: HugePages, bytes: u64, host_nodes: &[u16]) -> Result<Self, HugePagesError> {
        Ok(Self { file: Arc::new(reserve(pages, bytes, host_nodes)?), used: AtomicBool::new(false) })
    }

    /// Returns the pages for the next machine. Waits until the old machine's device threads have released them, because
    /// a late write would corrupt the new machine's memory.
    pub(super) fn take(&self) -> Result<ReservedPages, HugePagesError> {
        for _ in 0..RELEASE_POLL_ATTEMPTS {
            if Arc::strong_count(&self.file) == 1 {
                let were_used = self.used.swap(true, Ordering::Relaxed);
                return Ok(ReservedPages { file: Arc::clone(&self.file), were_used });
            }
            std::thread::sleep(RELEASE_POLL_INTERVAL);
        }
        Err(HugePagesError::InUse)
    }
}

/// Zeroes a region by writing to it. Punching a hole would release the pages.
pub(super) fn clear(memory: &GuestMemory, region: &GuestRegion) -> Result<(), HugePagesError> {
    const BLOCK_BYTES: usize = 64 << 10;
    let (memory, base) = (memory.clone(), region.start_addr());
    let (_, result) = parallel::for_each_range(region.len(), HugePages::Mib2.bytes(), move |range| {
        let zeros = vec![0; BLOCK_BYTES];
        let mut blocks = range.step_by(BLOCK_BYTES);
        blocks.try_for_each(|offset| memory.write_slice(&zeros, base.unchecked_add(offset))).map_err(io::Error::other)
    });
    result.map_err(|error| HugePagesError::Clear(GuestMemoryError::IOError(error)))
}

/// Faults the pages of `file` in, in parallel and on their host nodes. `fallocate` can do neither: it holds the inode's
/// lock, and ignores the policies of mappings.
fn prefault(file: &File, pages: HugePages, bytes: u64, host_nodes: &[u16]) -> io::Result<()> {
    // Without a policy, each thread would take pages from its own node, and the kernel never moves huge pages.
    let current_node = [numa::current_node()];
    let host_nodes = if host_nodes.is_empty() { &current_node } else { host_nodes };
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses the address, so no existing mapping is replaced.
    let mapping = unsafe { mmap(std::ptr::null_mut(), bytes as usize, protection, MapFlags::SHARED, file, 0) }?;
    let (start, node_bytes) = (mapping as usize, bytes / host_nodes.len() as u64);
    let mbind_result = (0..)
        .zip(host_nodes)
        .try_for_each(|(index, node)| numa::prefer_node(start + index * node_bytes as usize, node_bytes, *node));
    let (threads, populate_result) = parallel::for_each_range(bytes, pages.bytes(), move |range| {
        let (address, len) = ((start + range.start as usize) as *mut _, (range.end - range.start) as usize);
        // SAFETY: the range is part of the mapping, which outlives the threads, and its contents do not change.
        Ok(rustix::io::retry_on_intr(|| unsafe { madvise(address, len, Advice::LinuxPopulateWrite) })?)
    });
    // The sandbox requires a single thread, and the kernel lists a thread for a moment after it was joined.
    let is_thread_alive =
        |id: &rustix::thread::Pid| Path::new(&format!("/proc/self/task/{}", id.as_raw_nonzero())).exists();
    for _ in (0..RELEASE_POLL_ATTEMPTS).take_while(|_| threads.iter().any(is_thread_alive)) {
        std::thread::sleep(RELEASE_POLL_INTERVAL);
    }
    // SAFETY: the mapping was created above, and nothing refers to it any more.
    unsafe { munmap(mapping, bytes as usize) }?;
    mbind_result.and(populate_result)
}

/// Guests without NUMA nodes take huge pages from any node, so a node may lack those that the scheduler has booked.
fn warn_if_nodes_lack_pages(pages: HugePages, needed: u64, host_nodes: &[u16]) {
    for node in host_nodes.iter().collect::<std::collections::BTreeSet<_>>() {
        let wanted = needed / host_nodes.len() as u64 * host_nodes.iter().filter(|other| *other == node).count() as u64;
        let pool = format!("/sys/devices/system/node/node{node}/hugepages/hugepages-{}kB", pages.bytes() / 1024);
        let free = std::fs::read_to_string(format!("{pool}/free_hugepages")).ok();
        if let Some(free) = free.and_then(|text| text.trim().parse::<u64>().ok()).filter(|free| *free < wanted) {
            tracing::warn!(node, wanted, free, "the host node has too few free huge pages; the rest come from others");
        }
    }
}

fn reserve(pages: HugePages, bytes: u64, host_nodes: &[u16]) -> Result<File, HugePagesError> {
    let size_error =
        |error: rustix::io::Errno| HugePagesError::NoSuchSize { size: size_label(pages), source: error.into() };
    let size_flag = match pages {
        HugePages::Mib2 => MemfdFlags::HUGE_2MB,
        HugePages::Gib1 => MemfdFlags::HUGE_1GB,
    };
    let fd = memfd_create("guest-ram", MemfdFlags::CLOEXEC | MemfdFlags::HUGETLB | size_flag).map_err(size_error)?;
    ftruncate(&fd, bytes).map_err(size_error)?;
    let needed_pages = bytes / pages.bytes();
    let too_few_error = |error: rustix::io::Errno| HugePagesError::TooFew {
        pages,
        size: size_label(pages),
        needed: needed_pages,
        free: free_pages(pages),
        source: error.into(),
    };
    // Fail early: a doomed attempt would temporarily take the last free pages from other guests.
    if available_pages(pages).is_some_and(|obtainable| obtainable < needed_pages) {
        return Err(too_few_error(rustix::io::Errno::NOSPC));
    }
    let file = File::from(fd);
    warn_if_nodes_lack_pages(pages, needed_pages, host_nodes);
    if let Err(error) = prefault(&file, pages, bytes, host_nodes) {
        tracing::warn!(%error, "cannot prefault the huge pages; allocating them on one thread, from any NUMA node");
    }
    // This call skips the pages that exist, and fails if the others cannot be allocated.
    rustix::io::retry_on_intr(|| fallocate(&file, FallocateFlags::empty(), 0, bytes)).map_err(too_few_error)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use vm_memory::GuestAddress;

    use super::*;
    use crate::machine::layout::Layout;
    use crate::memory::{allocate, has_reserved_huge_pages};

    const GIB: u64 = 1 << 30;

    #[test]
    fn too_many_pages_are_rejected_with_hugetlb() {
        // More than any host has.
        let Err(error) = HugePageReservation::take_from_host(HugePages::Mib2, 16 << 40) else {
            panic!("16 TiB of huge pages")
        };
        let message = error.to_string();
        match error {
            HugePagesError::TooFew { needed, .. } => {
                assert_eq!(needed, 8 << 20);
                assert!(message.contains("needs 8388608 huge pages of 2 MiB and the host has"), "{message}");
                assert!(message.contains("hugepages-2048kB"), "{message}");
            }
            other => panic!("{other}"),
        }
    }

    #[test]
    fn pages_are_preallocated_and_zeroed_for_each_machine_with_huge_pages() {
        let pages = 8;
        let bytes = pages * HugePages::Mib2.bytes();
        let reserved = HugePageReservation::take_from_host(HugePages::Mib2, bytes).unwrap();
        let blocks_of_512 = rustix::fs::fstat(&*reserved.file).unwrap().st_blocks as u64;
        assert_eq!(blocks_of_512 * 512, bytes, "all pages are preallocated");
        let layout = Layout::new(bytes, bytes);
        for _ in 0..2 {
            let memory = allocate(&layout, Some(&reserved)).unwrap();
            assert!(has_reserved_huge_pages(&memory));
            let last = GuestAddress(bytes - 1);
            assert_eq!(memory.read_obj::<u8>(last).unwrap(), 0, "the memory is zeroed for each machine");
            memory.write_obj(7u8, last).unwrap();
        }
    }

    #[test]
    fn plain_memory_is_not_reserved() {
        assert!(!has_reserved_huge_pages(&allocate(&Layout::new(GIB, GIB), None).unwrap()));
    }
}
