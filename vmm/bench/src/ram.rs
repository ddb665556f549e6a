//! Guest RAM in a memfd, which another process can map too.

use std::cell::Cell;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;

use anyhow::{Context, Result};
use rustix::fs::{MemfdFlags, memfd_create};
use vm_memory::{ByteValued, FileOffset, GuestAddress};
use vmm::memory::{GuestMemory, GuestRegion};

pub(crate) const RAM_BYTES: u64 = 32 << 20;
const PAGE_BYTES: u64 = 4096;

/// The driver's view of guest RAM. It uses plain pointers, so that the driver costs as little as a guest's.
pub(crate) struct Ram {
    memory: GuestMemory,
    file: Arc<File>,
    base: *mut u8,
    next_free_address: Cell<u64>,
}

impl Ram {
    pub(crate) fn new() -> Result<Self> {
        let file = Arc::new(File::from(memfd_create("guest-ram", MemfdFlags::CLOEXEC).context("memfd_create")?));
        file.set_len(RAM_BYTES)?;
        let backing = FileOffset::from_arc(Arc::clone(&file), 0);
        let region = GuestRegion::from_range(GuestAddress(0), RAM_BYTES as usize, Some(backing))?;
        let base = region.as_ptr();
        Ok(Self {
            memory: GuestMemory::from_regions(vec![region])?,
            file,
            base,
            next_free_address: Cell::new(PAGE_BYTES),
        })
    }

    pub(crate) fn memory(&self) -> &GuestMemory {
        &self.memory
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Returns the guest address of new zeroed pages. They are already faulted in, so that no run pays for that.
    pub(crate) fn allocate(&self, bytes: u64) -> u64 {
        let address = self.next_free_address.get();
        self.next_free_address.set(address + bytes.next_multiple_of(PAGE_BYTES));
        self.write_bytes(address, &vec![0; bytes as usize]);
        address
    }

    /// The address of a guest range in this process.
    pub(crate) fn pointer(&self, address: u64, bytes: usize) -> *mut u8 {
        assert!(address + bytes as u64 <= RAM_BYTES, "{address:#x}+{bytes:#x} is outside guest RAM");
        self.base.wrapping_add(address as usize)
    }

    pub(crate) fn read<T: ByteValued>(&self, address: u64) -> T {
        // SAFETY: the range is mapped, and any bytes are a valid `T`.
        unsafe { self.pointer(address, size_of::<T>()).cast::<T>().read_unaligned() }
    }

    pub(crate) fn write<T: ByteValued>(&self, address: u64, value: T) {
        // SAFETY: the range is mapped.
        unsafe { self.pointer(address, size_of::<T>()).cast::<T>().write_unaligned(value) }
    }

    pub(crate) fn read_bytes(&self, address: u64, bytes: usize) -> Vec<u8> {
        // SAFETY: the range is mapped, and the device does not write to a buffer that the driver owns.
        unsafe { std::slice::from_raw_parts(self.pointer(address, bytes), bytes) }.to_vec()
    }

    pub(crate) fn write_bytes(&self, address: u64, bytes: &[u8]) {
        // SAFETY: the range is mapped, and `bytes` is not part of it.
        unsafe { self.pointer(address, bytes.len()).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) }
    }

    /// A ring index, which the driver and the device access concurrently.
    pub(crate) fn atomic_u16(&self, address: u64) -> &AtomicU16 {
        assert!(address.is_multiple_of(2));
        // SAFETY: the address is aligned, and mapped for as long as `self` lives.
        unsafe { AtomicU16::from_ptr(self.pointer(address, 2).cast()) }
    }
}
