//! A fake guest whose virtio driver is controlled by the input. It has two memory regions with a hole between them,
//! virtqueues, and a record of the ranges that the device may write. Device code runs in [`Guest::step`], which then
//! checks all memory.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use virtio_queue::{Queue, QueueT};
use vm_memory::{Bytes, GuestAddress};
use vmm::memory::GuestMemory;
use vmm::virtio::device::QueuePosition;
use vmm::virtio::{ActiveQueue, DeviceQueue, VirtioInterrupt};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use crate::fields::Fields;

const USED_RING_FIXED_BYTES: u64 = 6;
const USED_ELEMENT_BYTES: u64 = 8;
const ADDRESS_KIND_MASK: u8 = 7;
/// Slightly larger than the RAM behind the base address, so that some buffers cross its end.
const BUFFER_OFFSET_LIMIT: u16 = 0x8100;
const SHORT_LENGTH_LIMIT: u16 = 0x2000;

/// Makes a chain available: queue, head, form, segments.
pub const CHAIN: u8 = 0;
/// Makes an arbitrary head available: queue, head.
pub const OFFER: u8 = 1;
/// Advances the available index: queue, increment.
pub const ADVANCE_AVAIL: u8 = 2;
/// Writes to any address: address, bytes.
pub const POKE: u8 = 3;
/// Sets interrupt suppression: queue, flags, event index.
pub const SET_EVENT_INDEXES: u8 = 4;
/// First target-specific tag.
pub const FIRST_DEVICE_TAG: u8 = 5;
const DESCRIPTOR_BYTES: u64 = 16;
const RING_INDEX_OFFSET: u64 = 2;
const RING_ENTRIES_OFFSET: u64 = 4;

/// Flags of a chain's form.
pub const INDIRECT: u8 = 1;
const INVALID_NEXT: u8 = 2;
const LOOP: u8 = 4;
const NOT_OFFERED: u8 = 8;

/// Bits of a segment's first byte: address region, long length, writable.
pub const HIGH_RAM_ADDRESS: u8 = 4;
const LOW_RAM_ADDRESS: u8 = 6;
const ANY_ADDRESS: u8 = 7;
const LONG_LENGTH: u8 = 8;
pub const WRITE: u8 = 16;
/// Only for [`decode_repeated_buffers`]: a repeat count follows. Three bits, so that most random segments are single.
const REPEATED: u8 = 0xe0;

const NEXT_FLAG: u16 = 1;
const WRITE_FLAG: u16 = 2;
const INDIRECT_FLAG: u16 = 4;

const RAM: [Range<u64>; 2] = [0..0x1_8000, 0x2_0000..0x2_8000];
const RINGS_BASE: u64 = 0x1000;
const RING_STRIDE: u64 = 0x2000;
const AVAIL_OFFSET: u64 = 0x1000;
const USED_OFFSET: u64 = 0x1400;
const BUFFERS_BASE: u64 = 0x1_0000;
const MAX_SEGMENTS: usize = 300;
/// Somewhat more than the longest chain that any device accepts.
const MAX_REPEATED_SEGMENTS: usize = vmm::devices::block::config::MAX_CHAIN_BUFFERS + 8;

/// A buffer of a chain.
#[derive(Debug, Clone, Copy)]
pub struct Buffer {
    pub address: u64,
    pub len: u32,
    pub write: bool,
}

/// Counts the device's notifications to the driver.
#[derive(Debug, Default)]
pub struct Interrupts {
    pub used: AtomicU64,
    pub config: AtomicU64,
    pub resets: AtomicU64,
}

impl VirtioInterrupt for Interrupts {
    fn queue_used(&self, _index: u16) {
        self.used.fetch_add(1, Ordering::Relaxed);
    }
    fn config_changed(&self) {
        self.config.fetch_add(1, Ordering::Relaxed);
    }
    fn needs_reset(&self) {
        self.resets.fetch_add(1, Ordering::Relaxed);
    }
}

thread_local! {
    /// Copy of memory before a step. Reused, because its size is the same for every input.
    static RAM_BEFORE_STEP: RefCell<[Vec<u8>; 2]> = const { RefCell::new([Vec::new(), Vec::new()]) };
}

struct Ring {
    base: u64,
    size: u16,
    avail: u16,
    next_descriptor: u16,
    next_table: u64,
}

pub struct Guest {
    pub memory: GuestMemory,
    pub interrupts: Arc<Interrupts>,
    event_idx: bool,
    rings: Vec<Ring>,
    /// All ranges that a descriptor has ever made device-writable.
    writable: Vec<Range<u64>>,
    /// The descriptor area may have been overwritten, so `writable` is no longer reliable.
    untracked: bool,
}

impl Guest {
    /// One queue for each size, which is at most 256.
    pub fn new(sizes: &[u16], event_idx: bool) -> Self {
        let ranges = RAM.map(|range| (GuestAddress(range.start), (range.end - range.start) as usize));
        let memory = GuestMemory::from_ranges(&ranges).expect("a small memory");
        let rings = sizes.iter().zip(0..).map(|(size, nth)| Ring {
            base: RINGS_BASE + nth * RING_STRIDE,
            size: *size,
            avail: 0,
            next_descriptor: 0,
            next_table: 0,
        });
        let rings = rings.collect();
        let (interrupts, writable) = (Arc::default(), Vec::new());
        Self { memory, interrupts, event_idx, rings, writable, untracked: false }
    }

    /// Builds a queue as the device receives it.
    pub fn queue(&self, index: usize, position: QueuePosition) -> Queue {
        let ring = &self.rings[index];
        let mut queue = Queue::new(ring.size).expect("a size that is a power of two");
        queue.try_set_desc_table_address(GuestAddress(ring.base)).expect("it is aligned");
        queue.try_set_avail_ring_address(GuestAddress(ring.base + AVAIL_OFFSET)).expect("it is aligned");
        queue.try_set_used_ring_address(GuestAddress(ring.base + USED_OFFSET)).expect("it is aligned");
        queue.set_event_idx(self.event_idx);
        queue.set_next_avail(position.next_avail);
        queue.set_next_used(position.next_used);
        queue.set_ready(true);
        assert!(queue.is_valid(&self.memory));
        queue
    }

    pub fn device_queue(&self, index: usize, position: QueuePosition, max_buffers: usize) -> DeviceQueue {
        let interrupts: Arc<Interrupts> = Arc::clone(&self.interrupts);
        DeviceQueue::new(index as u16, self.queue(index, position), self.memory.clone(), interrupts, max_buffers)
    }

    pub fn active_queue(&self, index: usize, position: QueuePosition) -> ActiveQueue {
        let kick = EventFd::new(EFD_NONBLOCK).expect("an event descriptor");
        ActiveQueue { queue: self.queue(index, position), kick }
    }

    /// Restarts the driver with empty rings.
    pub fn restart(&mut self) {
        for ring in &mut self.rings {
            (ring.avail, ring.next_descriptor) = (0, 0);
            let zeros = [0; RING_STRIDE as usize];
            self.memory.write_slice(&zeros, GuestAddress(ring.base)).expect("rings are memory");
        }
    }

    /// Executes a generic driver action. Returns false for a target-specific tag.
    pub fn act(&mut self, tag: u8, body: &[u8]) -> bool {
        let mut fields = Fields(body);
        if tag >= FIRST_DEVICE_TAG {
            return false;
        }
        if tag == POKE {
            let kind = fields.u8();
            let address = address(&mut fields, kind);
            self.poke(address, fields.rest());
            return true;
        }
        let queue = usize::from(fields.u8()) % self.rings.len();
        match tag {
            CHAIN => {
                let (head, chain_flags) = (fields.u8(), fields.u8());
                let buffers = buffers(&mut fields);
                self.chain(queue, Some(head), chain_flags, &buffers);
            }
            OFFER => self.offer(queue, fields.u16()),
            ADVANCE_AVAIL => {
                let ring = &mut self.rings[queue];
                ring.avail = ring.avail.wrapping_add(fields.u16());
                self.publish_avail(queue);
            }
            _ => {
                let ring = &self.rings[queue];
                let (base, size) = (ring.base, ring.size);
                self.put_u16(base + AVAIL_OFFSET, fields.u16());
                self.put_u16(base + AVAIL_OFFSET + RING_ENTRIES_OFFSET + 2 * u64::from(size), fields.u16());
            }
        }
        true
    }

    /// Writes to an arbitrary address, ignoring bytes outside guest memory.
    pub fn poke(&mut self, address: u64, bytes: &[u8]) {
        self.untracked |= address < BUFFERS_BASE && !bytes.is_empty();
        let _ = self.memory.write_slice(bytes, GuestAddress(address));
    }

    fn put_u16(&self, address: u64, value: u16) {
        self.memory.write_obj(value, GuestAddress(address)).expect("rings are memory");
    }

    /// Writes a chain of these buffers, and offers it.
    pub fn chain(&mut self, queue: usize, head: Option<u8>, chain_flags: u8, buffers: &[Buffer]) {
        // Indirect tables use the space between the rings and the buffers.
        let tables = RINGS_BASE + self.rings.len() as u64 * RING_STRIDE;
        let table_entries = ((BUFFERS_BASE - tables) / DESCRIPTOR_BYTES) as usize;
        let ring = &mut self.rings[queue];
        let (base, size) = (ring.base, ring.size);
        let head = head.map_or(ring.next_descriptor, u16::from) % size;
        let indirect = chain_flags & INDIRECT != 0;
        let count = buffers.len().min(if indirect { table_entries } else { usize::from(size) });
        let mut table = base;
        if indirect {
            // Tables are allocated sequentially and wrap around, so a new table may overwrite one that the device has
            // not read.
            let bytes = count as u64 * DESCRIPTOR_BYTES;
            if tables + ring.next_table + bytes > BUFFERS_BASE {
                ring.next_table = 0;
            }
            table = tables + ring.next_table;
            ring.next_table += bytes;
            ring.next_descriptor = (head + 1) % size;
        } else {
            ring.next_descriptor = (head + count as u16) % size;
        }
        let index = |nth: usize| if indirect { nth as u16 } else { (head + nth as u16) % size };
        for (nth, buffer) in buffers.iter().take(count).enumerate() {
            let is_last = nth + 1 == count;
            let mut flags = if buffer.write { WRITE_FLAG } else { 0 };
            let mut next = index(nth + 1);
            if !is_last || chain_flags & (INVALID_NEXT | LOOP) != 0 {
                flags |= NEXT_FLAG;
            }
            if is_last && chain_flags & INVALID_NEXT != 0 {
                next = u16::MAX;
            } else if is_last && chain_flags & LOOP != 0 {
                next = index(0);
            }
            self.write_descriptor(table + u64::from(index(nth)) * DESCRIPTOR_BYTES, buffer, flags, next);
        }
        if indirect {
            let len = count as u32 * DESCRIPTOR_BYTES as u32;
            let buffer = Buffer { address: table, len, write: false };
            self.write_descriptor(base + u64::from(head) * DESCRIPTOR_BYTES, &buffer, INDIRECT_FLAG, 0);
        }
        if chain_flags & NOT_OFFERED == 0 {
            self.offer(queue, head);
        }
    }

    fn write_descriptor(&mut self, at: u64, buffer: &Buffer, flags: u16, next: u16) {
        let Buffer { address, len, write } = *buffer;
        if write {
            let range = address..address.saturating_add(len.into());
            // A device that may write to rings and tables can create descriptors.
            self.untracked |= range.start < BUFFERS_BASE && !range.is_empty();
            self.writable.push(range);
        }
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&address.to_le_bytes());
        bytes[8..12].copy_from_slice(&len.to_le_bytes());
        bytes[12..14].copy_from_slice(&flags.to_le_bytes());
        bytes[14..].copy_from_slice(&next.to_le_bytes());
        self.memory.write_slice(&bytes, GuestAddress(at)).expect("tables are memory");
    }

    pub fn offer(&mut self, queue: usize, head: u16) {
        let ring = &mut self.rings[queue];
        let slot_address = ring.base + AVAIL_OFFSET + RING_ENTRIES_OFFSET + u64::from(ring.avail % ring.size) * 2;
        ring.avail = ring.avail.wrapping_add(1);
        self.put_u16(slot_address, head);
        self.publish_avail(queue);
    }

    fn publish_avail(&self, queue: usize) {
        let ring = &self.rings[queue];
        self.put_u16(ring.base + AVAIL_OFFSET + RING_INDEX_OFFSET, ring.avail);
    }

    /// Runs device code and checks that it wrote only to used rings and writable buffers.
    pub fn step<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.untracked {
            return work();
        }
        RAM_BEFORE_STEP.with_borrow_mut(|before| {
            for (range, copy) in RAM.into_iter().zip(before.iter_mut()) {
                copy.resize((range.end - range.start) as usize, 0);
                self.memory.read_slice(copy, GuestAddress(range.start)).expect("it is memory");
            }
            let result = work();
            for (range, copy) in RAM.into_iter().zip(before.iter()) {
                self.check_writes(range, copy);
            }
            result
        })
    }

    fn check_writes(&self, range: Range<u64>, before: &[u8]) {
        const LINE: usize = 4096;
        let mut line = [0; LINE];
        for (old, start) in before.chunks(LINE).zip((range.start..).step_by(LINE)) {
            self.memory.read_slice(&mut line, GuestAddress(start)).expect("it is memory");
            if old == line {
                continue;
            }
            for ((_, _), address) in old.iter().zip(line).zip(start..).filter(|((old, new), _)| *old != new) {
                assert!(self.may_write(address), "the device wrote to {address:#x}, outside its writable buffers");
            }
        }
    }

    fn may_write(&self, address: u64) -> bool {
        let in_used = |ring: &Ring| {
            let used = ring.base + USED_OFFSET;
            (used..used + USED_RING_FIXED_BYTES + USED_ELEMENT_BYTES * u64::from(ring.size)).contains(&address)
        };
        self.rings.iter().any(in_used) || self.writable.iter().any(|range| range.contains(&address))
    }

    /// Disables the write checks, because the device's buffers no longer come from the driver.
    pub fn disable_write_checks(&mut self) {
        self.untracked = true;
    }

    /// Checks that the device completed only chains that it popped, and that the used index matches.
    pub fn check_position(&self, queue: usize, position: QueuePosition) {
        if self.untracked {
            return;
        }
        let ring = &self.rings[queue];
        let outstanding = position.next_avail.wrapping_sub(position.next_used);
        assert!(
            outstanding <= ring.size,
            "the device holds {outstanding} chains in a ring of {}: {position:?}",
            ring.size
        );
        let used_index: u16 =
            self.memory.read_obj(GuestAddress(ring.base + USED_OFFSET + RING_INDEX_OFFSET)).expect("rings are memory");
        assert_eq!(used_index, position.next_used, "the used index matches the device's count");
    }

    /// Whether the range lies within one memory region.
    pub fn is_in_ram(address: u64, len: u64) -> bool {
        RAM.iter().any(|range| address >= range.start && address.checked_add(len).is_some_and(|end| end <= range.end))
    }
}

/// Picks an address: usually in the buffer area, sometimes in the rings or anywhere.
pub fn address(fields: &mut Fields, kind: u8) -> u64 {
    match kind & ADDRESS_KIND_MASK {
        ANY_ADDRESS => fields.u64(),
        LOW_RAM_ADDRESS => u64::from(fields.u16()),
        HIGH_RAM_ADDRESS | 5 => RAM[1].start + u64::from(fields.u16() % BUFFER_OFFSET_LIMIT),
        _ => BUFFERS_BASE + u64::from(fields.u16() % BUFFER_OFFSET_LIMIT),
    }
}

/// Decodes a chain's buffers from the remaining input.
pub fn buffers(fields: &mut Fields) -> Vec<Buffer> {
    let mut buffers = Vec::new();
    while !fields.is_empty() && buffers.len() < MAX_SEGMENTS {
        let kind = fields.u8();
        buffers.push(buffer(fields, kind));
    }
    buffers
}

/// Like [`buffers`], but a segment can be repeated, so that a short input reaches a disk's limit on the chain length.
pub fn decode_repeated_buffers(fields: &mut Fields) -> Vec<Buffer> {
    let mut buffers = Vec::new();
    while !fields.is_empty() && buffers.len() < MAX_REPEATED_SEGMENTS {
        let kind = fields.u8();
        let buffer = buffer(fields, kind);
        let count = if kind & REPEATED == REPEATED { usize::from(fields.u16()) % MAX_REPEATED_SEGMENTS } else { 1 };
        buffers.resize((buffers.len() + count).min(MAX_REPEATED_SEGMENTS), buffer);
    }
    buffers
}

fn buffer(fields: &mut Fields, kind: u8) -> Buffer {
    let address = address(fields, kind);
    let len = if kind & LONG_LENGTH != 0 { fields.u32() } else { u32::from(fields.u16() % SHORT_LENGTH_LIMIT) };
    Buffer { address, len, write: kind & WRITE != 0 }
}

/// The bytes from which [`decode_repeated_buffers`] reads `count` equal buffers.
pub fn repeated_buffer_bytes(kind: u8, offset: u16, len: u16, count: u16) -> Vec<u8> {
    [buffer_bytes(kind | REPEATED, offset, len), count.to_le_bytes().to_vec()].concat()
}

/// The bytes that [`buffers`] reads.
pub fn buffer_bytes(kind: u8, offset: u16, len: u16) -> Vec<u8> {
    let mut bytes = vec![kind];
    bytes.extend(offset.to_le_bytes());
    bytes.extend(len.to_le_bytes());
    bytes
}
