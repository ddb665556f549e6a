//! Maps plain RAM so that its guest and host addresses are congruent modulo 2 MiB. KVM can use a transparent huge page
//! in EPT or NPT only then (`KVM_SET_USER_MEMORY_REGION` in Linux's `api.rst`), and `mmap` guarantees only 4 KiB.
//!
//! The usual method, mapping more and trimming it, does not fit `vm-memory`: a region either chooses its own address or
//! is never unmapped, and a guest's memory must be freed at a reset. So the kernel's choice is steered instead. It puts
//! a mapping at the top of the highest gap that fits, and a spacer there moves the next attempt down.

use std::ffi::c_void;

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};
use vm_memory::GuestAddress;
use vm_memory::mmap::FromRangesError;

use super::GuestRegion;

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The second attempt succeeds, unless the gap is too small for the spacer or another thread maps memory meanwhile.
const MAX_ATTEMPTS: usize = 32;

/// Maps `size` bytes of anonymous memory for the guest address `base`.
pub(super) fn map(base: GuestAddress, size: usize) -> Result<GuestRegion, FromRangesError> {
    let mut spacers = Vec::with_capacity(MAX_ATTEMPTS);
    loop {
        let region = GuestRegion::from_range(base, size, None)?;
        let start = region.as_ptr() as usize;
        let misalignment = start.wrapping_sub(base.0 as usize) % HUGE_PAGE_BYTES;
        // A smaller region holds no huge page, and its gap may be too small for any spacer to move it.
        if misalignment == 0 || size < HUGE_PAGE_BYTES {
            return Ok(region);
        }
        if spacers.len() == MAX_ATTEMPTS {
            tracing::warn!(base = base.0, "cannot align guest memory to 2 MiB; the guest will run slower");
            return Ok(region);
        }
        drop(region);
        spacers.push(PaddingMapping::new(start + size - misalignment, misalignment));
    }
}

/// Occupies address space, but no memory, until it is dropped.
struct PaddingMapping {
    start: *mut c_void,
    bytes: usize,
}

impl PaddingMapping {
    fn new(hint: usize, bytes: usize) -> Option<Self> {
        // SAFETY: without MAP_FIXED the address is only a hint, so no existing mapping is replaced.
        let start = unsafe { mmap_anonymous(hint as *mut c_void, bytes, ProtFlags::empty(), MapFlags::PRIVATE) };
        start.ok().map(|start| Self { start, bytes })
    }
}

impl Drop for PaddingMapping {
    fn drop(&mut self) {
        // SAFETY: the range is this spacer's own mapping, and nothing refers to it.
        let _ = unsafe { munmap(self.start, self.bytes) };
    }
}
