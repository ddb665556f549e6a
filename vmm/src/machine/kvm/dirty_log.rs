//! Reads and clears KVM's dirty page log.
//!
//! With manual protection (`KVM_CAP_MANUAL_DIRTY_LOG_PROTECT2`), a new log has every page dirty, reading it changes
//! nothing, and a page is write-protected when its bit is cleared. Without it, a new log is empty, and each read clears
//! the whole log of a slot and write-protects its dirty pages.

use kvm_bindings::{
    KVM_CAP_MANUAL_DIRTY_LOG_PROTECT2, KVM_DIRTY_LOG_INITIALLY_SET, KVM_DIRTY_LOG_MANUAL_PROTECT_ENABLE,
    kvm_clear_dirty_log, kvm_clear_dirty_log__bindgen_ty_1, kvm_enable_cap,
};
use kvm_ioctls::VmFd;
use vmm_sys_util::ioctl::ioctl_with_ref;

use super::{FRAMEBUFFER_SLOT, KvmError, KvmVm, PAGES_PER_WORD, ioctl_failed};
use crate::sandbox::kvm_requests::KVM_CLEAR_DIRTY_LOG;
use crate::saved::frame::PAGE_BYTES;

/// Enables manual protection for all slots of a VM. Returns false if KVM lacks it.
pub(super) fn enable_manual_protection(fd: &VmFd) -> Result<bool, KvmError> {
    let required_flags = KVM_DIRTY_LOG_MANUAL_PROTECT_ENABLE | KVM_DIRTY_LOG_INITIALLY_SET;
    let supported_flags = u32::try_from(fd.check_extension_raw(KVM_CAP_MANUAL_DIRTY_LOG_PROTECT2.into())).unwrap_or(0);
    if supported_flags & required_flags != required_flags {
        return Ok(false);
    }
    set_protection(fd, required_flags).map(|()| true)
}

fn set_protection(fd: &VmFd, flags: u32) -> Result<(), KvmError> {
    let args = [flags.into(), 0, 0, 0];
    fd.enable_cap(&kvm_enable_cap { cap: KVM_CAP_MANUAL_DIRTY_LOG_PROTECT2, args, ..Default::default() })
        .map_err(ioctl_failed("configure the dirty page log"))
}

impl KvmVm {
    pub(crate) fn has_manual_protection(&self) -> bool {
        self.has_manual_protection
    }

    /// Makes the VM behave as on a kernel without the capability.
    #[cfg(test)]
    pub(crate) fn disable_manual_protection(&mut self) {
        set_protection(&self.fd, 0).unwrap();
        self.has_manual_protection = false;
    }

    /// Returns the bitmap of framebuffer pages written since the last call.
    pub fn take_framebuffer_dirty_pages(&self, bytes: usize) -> Result<Vec<u64>, KvmError> {
        let dirty_bitmap = self.fd.get_dirty_log(FRAMEBUFFER_SLOT, bytes);
        let dirty_bitmap = dirty_bitmap.map_err(ioctl_failed("read the framebuffer's dirty log"))?;
        self.clear_slot(FRAMEBUFFER_SLOT, 0, bytes as u64 / PAGE_BYTES, &dirty_bitmap)?;
        Ok(dirty_bitmap)
    }

    /// Returns and clears the bitmap of a region's dirty pages. Regions are numbered from 0 in address order.
    pub fn take_dirty_pages(&self, region: usize, bytes: u64) -> Result<Vec<u64>, KvmError> {
        let dirty_bitmap = self.read_dirty_pages(region, bytes)?;
        self.clear_dirty_pages(region, bytes, 0, &dirty_bitmap)?;
        Ok(dirty_bitmap)
    }

    /// Returns the bitmap of a region's dirty pages. Without manual protection, this also clears it.
    pub(crate) fn read_dirty_pages(&self, region: usize, bytes: u64) -> Result<Vec<u64>, KvmError> {
        let mut log = Vec::new();
        for (slot, part) in self.slots(region, bytes) {
            let start = (part.start / PAGE_BYTES / PAGES_PER_WORD) as usize;
            for space in self.address_spaces {
                let dirty_bitmap = self.fd.get_dirty_log(slot | space, (part.end - part.start) as usize);
                let dirty_bitmap = dirty_bitmap.map_err(ioctl_failed("read the dirty page log"))?;
                log.resize(start + dirty_bitmap.len(), 0);
                log[start..].iter_mut().zip(dirty_bitmap).for_each(|(pages, dirty_word)| *pages |= dirty_word);
            }
        }
        Ok(log)
    }

    /// Clears and write-protects the pages in `bits`, a bitmap that starts at the region's `first_page`, which must be a
    /// multiple of 64. Does nothing without manual protection.
    pub(crate) fn clear_dirty_pages(
        &self,
        region: usize,
        bytes: u64,
        first_page: u64,
        bits: &[u64],
    ) -> Result<(), KvmError> {
        let end_page = first_page + bits.len() as u64 * PAGES_PER_WORD;
        for (slot, part) in self.slots(region, bytes) {
            let slot_start = part.start / PAGE_BYTES;
            let (start, end) = (first_page.max(slot_start), end_page.min(part.end / PAGE_BYTES));
            if start < end {
                let bits = &bits[((start - first_page) / PAGES_PER_WORD) as usize..];
                for space in self.address_spaces {
                    self.clear_slot(slot | space, start - slot_start, end - start, bits)?;
                }
            }
        }
        Ok(())
    }

    /// KVM requires a range that starts at a multiple of 64 pages, and ends at one or at the end of the slot.
    fn clear_slot(&self, slot: u32, first_page: u64, pages: u64, bits: &[u64]) -> Result<(), KvmError> {
        let bits = &bits[..pages.div_ceil(PAGES_PER_WORD) as usize];
        if !self.has_manual_protection || bits.iter().all(|word| *word == 0) {
            return Ok(());
        }
        let request = kvm_clear_dirty_log {
            slot,
            // A slot has fewer than 2^31 pages.
            num_pages: pages as u32,
            first_page,
            __bindgen_anon_1: kvm_clear_dirty_log__bindgen_ty_1 { dirty_bitmap: bits.as_ptr().cast_mut().cast() },
        };
        // SAFETY: the kernel only reads the request and one bit per page, rounded up to words, which `bits` holds.
        match unsafe { ioctl_with_ref(&self.fd, KVM_CLEAR_DIRTY_LOG.into(), &request) } {
            0 => Ok(()),
            _ => Err(ioctl_failed("clear the dirty page log")(kvm_ioctls::Error::last())),
        }
    }
}
