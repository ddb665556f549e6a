//! The driver side of a split virtqueue with indirect descriptors and event index (virtio 1.2, 2.7).
//!
//! Like a guest, the driver honors notification suppression, and sleeps until the device raises an interrupt.

use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::{Ordering, fence};

use anyhow::{Context, Result, bail, ensure};
use virtio_bindings::virtio_config::VIRTIO_F_VERSION_1;
use virtio_bindings::virtio_ring::{
    VIRTIO_RING_F_EVENT_IDX, VIRTIO_RING_F_INDIRECT_DESC, VRING_DESC_F_INDIRECT, VRING_DESC_F_NEXT, VRING_DESC_F_WRITE,
};
use virtio_queue::desc::split::Descriptor;
use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};
use vmm_sys_util::eventfd::{EFD_CLOEXEC, EFD_NONBLOCK, EventFd};

use crate::ram::Ram;

const INDEX_OFFSET: u64 = 2;
const RING_OFFSET: u64 = 4;
const AVAIL_ENTRY_BYTES: u64 = 2;
const USED_ENTRY_BYTES: u64 = 8;
const USED_LEN_OFFSET: u64 = 4;
const EVENT_INDEX_BYTES: u64 = 2;

pub(crate) const RING_FEATURES: u64 =
    1 << VIRTIO_F_VERSION_1 | 1 << VIRTIO_RING_F_INDIRECT_DESC | 1 << VIRTIO_RING_F_EVENT_IDX;
pub(crate) const RING_SIZE: u16 = 256;
const ENTRIES: u64 = RING_SIZE as u64;
const DESCRIPTOR_BYTES: u64 = 16;
const MAX_CHAIN_BUFFERS: u64 = 32;
/// A device that is silent for this long has lost a request or an interrupt.
const INTERRUPT_TIMEOUT_MS: i32 = 60_000;

#[derive(Clone, Copy)]
pub(crate) struct Buffer {
    pub address: u64,
    pub len: u32,
    /// Whether the device writes it.
    pub writable: bool,
}

pub(crate) struct Ring<'a> {
    ram: &'a Ram,
    pub descriptors: u64,
    pub avail: u64,
    pub used: u64,
    /// One indirect table for each head.
    indirect_tables: u64,
    pub kick: EventFd,
    pub interrupt: EventFd,
    /// Edge-triggered, so that waiting for an interrupt takes one system call.
    epoll: Epoll,
    next_avail: u16,
    published: u16,
    next_used: u16,
}

impl<'a> Ring<'a> {
    pub(crate) fn new(ram: &'a Ram) -> Result<Self> {
        let event = || EventFd::new(EFD_NONBLOCK | EFD_CLOEXEC);
        let (kick, interrupt, epoll) = (event()?, event()?, Epoll::new()?);
        let edge = EpollEvent::new(EventSet::IN | EventSet::EDGE_TRIGGERED, 0);
        epoll.ctl(ControlOperation::Add, interrupt.as_raw_fd(), edge)?;
        Ok(Self {
            ram,
            descriptors: ram.allocate(ENTRIES * DESCRIPTOR_BYTES),
            avail: ram.allocate(RING_OFFSET + AVAIL_ENTRY_BYTES * ENTRIES + EVENT_INDEX_BYTES),
            used: ram.allocate(RING_OFFSET + USED_ENTRY_BYTES * ENTRIES + EVENT_INDEX_BYTES),
            indirect_tables: ram.allocate(ENTRIES * MAX_CHAIN_BUFFERS * DESCRIPTOR_BYTES),
            kick,
            interrupt,
            epoll,
            next_avail: 0,
            published: 0,
            next_used: 0,
        })
    }

    /// Adds a chain, which the device sees after [`publish`](Self::publish). As in Linux, a chain of several buffers
    /// is indirect.
    pub(crate) fn add(&mut self, head: u16, buffers: &[Buffer]) {
        assert!(head < RING_SIZE && buffers.len() as u64 <= MAX_CHAIN_BUFFERS);
        let describe = |buffer: &Buffer, next: Option<u16>| {
            let flags = u32::from(buffer.writable) * VRING_DESC_F_WRITE + u32::from(next.is_some()) * VRING_DESC_F_NEXT;
            Descriptor::new(buffer.address, buffer.len, flags as u16, next.unwrap_or(0))
        };
        let descriptor = if let [only] = buffers {
            describe(only, None)
        } else {
            let table = self.indirect_tables + u64::from(head) * MAX_CHAIN_BUFFERS * DESCRIPTOR_BYTES;
            for (index, buffer) in buffers.iter().enumerate() {
                let next = (index + 1 < buffers.len()).then_some(index as u16 + 1);
                self.ram.write(table + index as u64 * DESCRIPTOR_BYTES, describe(buffer, next));
            }
            Descriptor::new(table, buffers.len() as u32 * DESCRIPTOR_BYTES as u32, VRING_DESC_F_INDIRECT as u16, 0)
        };
        self.ram.write(self.descriptors + u64::from(head) * DESCRIPTOR_BYTES, descriptor);
        self.ram.write(self.avail + RING_OFFSET + AVAIL_ENTRY_BYTES * u64::from(self.next_avail % RING_SIZE), head);
        self.next_avail = self.next_avail.wrapping_add(1);
    }

    /// Makes the added chains available, and kicks the device if it is waiting for one of them.
    pub(crate) fn publish(&mut self) -> Result<()> {
        let (new, old) = (self.next_avail, std::mem::replace(&mut self.published, self.next_avail));
        self.ram.atomic_u16(self.avail + INDEX_OFFSET).store(new, Ordering::Release);
        fence(Ordering::SeqCst);
        let avail_event =
            self.ram.atomic_u16(self.used + RING_OFFSET + USED_ENTRY_BYTES * ENTRIES).load(Ordering::Relaxed);
        if new.wrapping_sub(avail_event).wrapping_sub(1) < new.wrapping_sub(old) {
            self.kick.write(1).context("cannot kick the device")?;
        }
        Ok(())
    }

    /// The number of chains that were added since the last [`publish`](Self::publish).
    pub(crate) fn unpublished_count(&self) -> u16 {
        self.next_avail.wrapping_sub(self.published)
    }

    /// The head and written length of the next completed chain. Sleeps until there is one.
    pub(crate) fn next_used(&mut self) -> Result<(u16, u32)> {
        if self.completed_count() == 0 {
            self.wait()?;
        }
        let element = self.used + RING_OFFSET + USED_ENTRY_BYTES * u64::from(self.next_used % RING_SIZE);
        let (head, len): (u32, u32) = (self.ram.read(element), self.ram.read(element + USED_LEN_OFFSET));
        ensure!(head < u32::from(RING_SIZE), "the device completed chain {head}, which does not exist");
        self.next_used = self.next_used.wrapping_add(1);
        Ok((head as u16, len))
    }

    /// The number of chains that [`next_used`](Self::next_used) returns without sleeping.
    pub(crate) fn completed_count(&self) -> u16 {
        self.ram.atomic_u16(self.used + INDEX_OFFSET).load(Ordering::Acquire).wrapping_sub(self.next_used)
    }

    fn wait(&self) -> Result<()> {
        let used_event = self.ram.atomic_u16(self.avail + RING_OFFSET + AVAIL_ENTRY_BYTES * ENTRIES);
        used_event.store(self.next_used, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        while self.completed_count() == 0 {
            match self.epoll.wait(INTERRUPT_TIMEOUT_MS, &mut [EpollEvent::default()]) {
                Ok(0) => bail!("the device raised no interrupt for {INTERRUPT_TIMEOUT_MS} ms"),
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error).context("epoll_wait"),
                _ => {}
            }
        }
        Ok(())
    }
}
