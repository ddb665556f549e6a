//! Finds the guest memory that was never touched, so that a save does not read it. Reading such a page costs a page
//! fault and a page table.
//!
//! A page of a private anonymous mapping is zero if `/proc/self/pagemap` shows it as neither present nor swapped. That
//! includes ballooned pages. Transparent huge pages and KSM pages are present, and a page that the kernel is moving
//! counts as swapped. A shared or file-backed mapping has contents without a page table entry, so it is always read.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};
use vm_memory::GuestMemoryRegion;

use super::frame::PAGE_BYTES;
use crate::memory::GuestRegion;

/// Bits 63 and 62 of an entry (Linux, `Documentation/admin-guide/mm/pagemap.rst`).
const PRESENT_OR_SWAPPED: u64 = 0b11 << 62;
const ENTRY_BYTES: usize = 8;
/// One read covers one page table. The kernel walks the tables one at a time, so a table that the balloon removes
/// during a read cannot affect the entries of another.
pub(super) const TABLE_PAGES: usize = 512;
pub(super) const PAGES_PER_WORD: usize = u64::BITS as usize;

static PAGEMAP: OnceLock<Option<File>> = OnceLock::new();

/// Opens the pagemap, which the sandbox blocks later. Without it, a save reads all memory.
pub(crate) fn open() -> Option<&'static File> {
    PAGEMAP.get_or_init(|| open_unprivileged().ok().filter(reports_stack_present)).as_ref()
}

/// The kernel shows physical addresses if the file was opened with CAP_SYS_ADMIN, even inside the sandbox. They would
/// help a compromised VMM to attack the host.
fn open_unprivileged() -> std::io::Result<File> {
    let original_capabilities = capabilities(None)?;
    set_capabilities(
        None,
        CapabilitySets {
            effective: original_capabilities.effective - CapabilitySet::SYS_ADMIN,
            ..original_capabilities
        },
    )?;
    let pagemap = File::open("/proc/self/pagemap");
    set_capabilities(None, original_capabilities)?;
    pagemap
}

/// Guards against an emulated `/proc` that reports every page as absent.
fn reports_stack_present(pagemap: &File) -> bool {
    let mut entry = [0; ENTRY_BYTES];
    let offset = offset_of(entry.as_ptr() as u64);
    pagemap.read_exact_at(&mut entry, offset).is_ok() && has_contents(entry)
}

fn offset_of(host_address: u64) -> u64 {
    host_address / PAGE_BYTES * ENTRY_BYTES as u64
}

fn has_contents(entry: [u8; ENTRY_BYTES]) -> bool {
    u64::from_ne_bytes(entry) & PRESENT_OR_SWAPPED != 0
}

/// Removes the untouched pages from `bits`, a bitmap that starts at the region's `first_page`. A page stays if there is
/// any doubt. While the guest runs, clear the pages in the dirty log first, so that a later first write is logged.
pub(super) fn remove_untouched(region: &GuestRegion, first_page: u64, bits: &mut [u64]) {
    let table_bytes = TABLE_PAGES as u64 * PAGE_BYTES;
    let start = region.as_ptr() as u64 + first_page * PAGE_BYTES;
    let is_private = region.file_offset().is_none() && region.flags() & libc::MAP_SHARED == 0;
    let Some(pagemap) = open().filter(|_| is_private && start.is_multiple_of(table_bytes)) else { return };
    let mut entries = [[0; ENTRY_BYTES]; TABLE_PAGES];
    for (words, table) in bits.chunks_mut(TABLE_PAGES / PAGES_PER_WORD).zip(0..) {
        let offset = offset_of(start + table * table_bytes);
        if words.iter().all(|word| *word == 0) || pagemap.read_exact_at(entries.as_flattened_mut(), offset).is_err() {
            continue;
        }
        for (word, entries) in words.iter_mut().zip(entries.chunks(PAGES_PER_WORD)) {
            *word &= entries.iter().rev().fold(0, |touched, entry| touched << 1 | u64::from(has_contents(*entry)));
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::mm::{Advice, madvise};
    use vm_memory::{Bytes, FileOffset, GuestAddress, GuestMemoryBackend};

    use super::*;
    use crate::machine::layout::Layout;
    use crate::saved::memory::send_all;
    use crate::saved::stream::SaveStreamWriter;

    fn touched(region: &GuestRegion) -> Vec<usize> {
        let mut bits = vec![u64::MAX; (region.len() / PAGE_BYTES) as usize / PAGES_PER_WORD];
        remove_untouched(region, 0, &mut bits);
        (0..bits.len() * 64).filter(|page| bits[page / 64] >> (page % 64) & 1 == 1).collect()
    }

    #[test]
    fn a_save_does_not_read_untouched_or_ballooned_pages() {
        let memory = crate::memory::allocate(&Layout::new(16 << 20, 16 << 20), None).unwrap();
        let region = memory.iter().next().unwrap();
        // SAFETY: the range is the region's own mapping, and the advice does not change its contents.
        let _ = unsafe { madvise(region.as_ptr().cast(), 16 << 20, Advice::LinuxNoHugepage) };
        for page in [1, 63, 64, 700, 4095] {
            memory.write_obj(1u8, GuestAddress(page * PAGE_BYTES)).unwrap();
        }
        // SAFETY: the page is inside the region, and no reference to it exists.
        unsafe { madvise(region.as_ptr().add(700 << 12).cast(), 4096, Advice::LinuxDontNeed) }.unwrap();
        let mut writer = SaveStreamWriter::start(Vec::new(), &crate::saved::header::tests::header()).unwrap();
        send_all(&memory, &mut writer, |_, _| true).unwrap();
        assert_eq!(writer.totals().pages, 4);
        assert_eq!(touched(region), [1, 63, 64, 4095], "reading a page would have made it present");
    }

    #[test]
    fn file_backed_pages_are_kept_although_they_are_not_mapped_yet() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(4 << 20).unwrap();
        let region = GuestRegion::from_range(GuestAddress(0), 4 << 20, Some(FileOffset::new(file, 0))).unwrap();
        // Start at a page table boundary, so that only the kind of the mapping can be the reason.
        let first_page = region.as_ptr().align_offset(2 << 20) as u64 / PAGE_BYTES;
        let mut bits = [u64::MAX; 8];
        remove_untouched(&region, first_page, &mut bits);
        assert_eq!(bits, [u64::MAX; 8]);
    }

    #[test]
    fn the_pagemap_hides_physical_addresses_even_from_root() {
        const FRAME_NUMBER: u64 = (1 << 55) - 1;
        let held = capabilities(None).unwrap();
        let mut entry = [0; ENTRY_BYTES];
        let offset = offset_of(entry.as_ptr() as u64);
        open().unwrap().read_exact_at(&mut entry, offset).unwrap();
        assert!(has_contents(entry));
        assert_eq!(u64::from_ne_bytes(entry) & FRAME_NUMBER, 0);
        assert_eq!(capabilities(None).unwrap().effective, held.effective);
    }

    #[test]
    fn swapped_pages_have_contents() {
        let soft_dirty = 1 << 55;
        let entries = [1 << 63, 1 << 62, soft_dirty, 0].map(|entry: u64| has_contents(entry.to_ne_bytes()));
        assert_eq!(entries, [true, true, false, false]);
    }
}
