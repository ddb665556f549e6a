//! Walks a descriptor chain through the ring's table and at most one indirect table (virtio 1.2, 2.7.5).

use virtio_queue::desc::split::Descriptor;
use vm_memory::{ByteValued, GuestAddress};

use super::access;
use crate::memory::GuestMemory;

const DESCRIPTOR_BYTES: u32 = size_of::<Descriptor>() as u32;

/// Yields the descriptors that point to buffers. The driver can change a descriptor at any time, so each is read once.
///
/// A broken chain ends early: it then has no descriptor, or its last one has the NEXT flag.
pub(super) struct Descriptors<'a> {
    memory: &'a GuestMemory,
    table: Table,
    next: Option<u16>,
    total_bytes: u32,
}

struct Table {
    address: u64,
    entries: u16,
    /// A chain that reads more descriptors than the table has contains a loop.
    reads: u16,
    is_indirect: bool,
}

impl<'a> Descriptors<'a> {
    pub(crate) fn new(memory: &'a GuestMemory, table: u64, entries: u16, head: u16) -> Self {
        let table = Table { address: table, entries, reads: 0, is_indirect: false };
        Self { memory, table, next: Some(head), total_bytes: 0 }
    }
}

impl Table {
    #[inline]
    fn read(&mut self, memory: &GuestMemory, index: u16) -> Option<Descriptor> {
        if index >= self.entries || self.reads == self.entries {
            return None;
        }
        self.reads += 1;
        let address = self.address.checked_add(u64::from(index) * u64::from(DESCRIPTOR_BYTES))?;
        let mut descriptor = Descriptor::default();
        access::read(memory, GuestAddress(address), descriptor.as_mut_slice()).then_some(descriptor)
    }

    /// The table that `descriptor` points to, unless it is nested or has an invalid size.
    fn indirect(&self, descriptor: Descriptor) -> Option<Self> {
        let entries = u16::try_from(descriptor.len() / DESCRIPTOR_BYTES).ok()?;
        let is_valid = !self.is_indirect && descriptor.len().is_multiple_of(DESCRIPTOR_BYTES);
        is_valid.then_some(Self { address: descriptor.addr().0, entries, reads: 0, is_indirect: true })
    }
}

impl Iterator for Descriptors<'_> {
    type Item = Descriptor;

    #[inline]
    fn next(&mut self) -> Option<Descriptor> {
        let mut descriptor = self.table.read(self.memory, self.next.take()?)?;
        while descriptor.refers_to_indirect_table() {
            self.table = self.table.indirect(descriptor)?;
            descriptor = self.table.read(self.memory, 0)?;
        }
        // A chain must be shorter than 4 GiB.
        self.total_bytes = self.total_bytes.checked_add(descriptor.len())?;
        self.next = descriptor.has_next().then(|| descriptor.next());
        Some(descriptor)
    }
}
