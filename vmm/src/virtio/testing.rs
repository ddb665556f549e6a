//! A fake virtio driver for tests. It probes a function through its BAR as Linux does, and builds valid or broken rings
//! in its own guest memory.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use virtio_bindings::virtio_ring::{VRING_DESC_F_INDIRECT, VRING_DESC_F_NEXT, VRING_DESC_F_WRITE};
use vm_memory::{Bytes, GuestAddress};

use super::device::{Activation, DeviceError, DeviceKind, QueuePosition};
use super::pci::VirtioPci;
use super::registers::status;
use crate::interrupt::fake::{FakeIoEvents, FakeMsi, FakeVectors};
use crate::memory::GuestMemory;
use crate::pci::SharedFunction;
use crate::sync::locked;
use crate::virtio::VirtioDevice;

const COMMON_QUEUE_SELECT: u64 = 22;
const COMMON_STATUS: u64 = 20;
const COMMON_DEVICE_FEATURE_SELECT: u64 = 0;
const COMMON_DEVICE_FEATURE: u64 = 4;
const COMMON_DRIVER_FEATURE_SELECT: u64 = 8;
const COMMON_DRIVER_FEATURE: u64 = 12;
const COMMON_QUEUE_VECTOR: u64 = 26;
const COMMON_QUEUE_ENABLE: u64 = 28;
const COMMON_CONFIG_VECTOR: u64 = 16;
const NOTIFY_REGION: u64 = 0x3000;
const MSIX_TABLE_REGION: u64 = 0x4000;

pub const MEMORY_BYTES: usize = 8 << 20;
/// Each queue's descriptors, avail ring and used ring.
const RINGS_BASE: u64 = 0x10_0000;
/// Leaves room below the buffers for the 17 queues of the largest NIC.
const RING_STRIDE: u64 = 0xf000;
const AVAIL: u64 = 0x4000;
const USED: u64 = 0x8000;
/// Where buffers are taken from.
const BUFFERS_BASE: u64 = 0x20_0000;
/// Long enough for the slowest machine; never reached if the device works.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub fn guest_memory() -> GuestMemory {
    GuestMemory::from_ranges(&[(GuestAddress(0), MEMORY_BYTES)]).unwrap()
}

/// One descriptor, as the driver writes it.
#[derive(Debug, Clone, Copy)]
pub struct Descriptor {
    pub address: u64,
    pub len: u32,
    pub flags: u16,
    pub next: u16,
}

pub const NEXT: u16 = VRING_DESC_F_NEXT as u16;
pub const WRITE: u16 = VRING_DESC_F_WRITE as u16;
pub const INDIRECT: u16 = VRING_DESC_F_INDIRECT as u16;

/// A buffer of a well-formed chain.
#[derive(Debug, Clone, Copy)]
pub enum Buffer {
    /// The device reads it.
    Out(u64, u32),
    /// The device writes it.
    In(u64, u32),
}

impl Buffer {
    /// Returns the address, the length and the descriptor's direction flag.
    fn parts(self) -> (u64, u32, u16) {
        match self {
            Self::Out(address, len) => (address, len, 0),
            Self::In(address, len) => (address, len, WRITE),
        }
    }
}

/// Data whose period is prime, so that a misplaced sector or page changes it.
pub fn test_data(len: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..4099u32).map(|i| (i.wrapping_mul(0x9e37_79b9) >> 24) as u8).collect();
    let mut data = period.repeat(len.div_ceil(period.len()));
    data.truncate(len);
    data
}

struct DriverQueue {
    size: u16,
    next_descriptor: u16,
    avail: u16,
    used: u16,
}

pub struct FakeDriver {
    pub function: SharedFunction,
    pub memory: GuestMemory,
    pub vectors: Arc<FakeVectors>,
    queues: Vec<DriverQueue>,
    next_buffer: u64,
}

/// Puts a device behind the transport and a driver in front of it. The driver has not started.
pub fn attach(device: Arc<dyn VirtioDevice>) -> FakeDriver {
    let memory = guest_memory();
    let sizes = device.queue_sizes();
    let msi = FakeMsi::new();
    let function = VirtioPci::new(device, memory.clone(), &*msi, FakeIoEvents::new()).unwrap();
    FakeDriver::new(function, memory, msi.function(0).unwrap(), sizes)
}

/// Captures the activation, for a test that serves the queues itself with its own clock.
struct CapturingDevice {
    features: u64,
    queue_sizes: &'static [u16],
    activation: Mutex<Option<Activation>>,
}

impl VirtioDevice for CapturingDevice {
    fn kind(&self) -> DeviceKind {
        DeviceKind { id: 0, class: [0, 0xff, 0], name: "captured" }
    }
    fn features(&self) -> u64 {
        self.features
    }
    fn queue_sizes(&self) -> &'static [u16] {
        self.queue_sizes
    }
    fn read_config(&self, _offset: u64, data: &mut [u8]) {
        data.fill(0);
    }
    fn activate(&self, activation: Activation) -> Result<(), DeviceError> {
        *locked(&self.activation) = Some(activation);
        Ok(())
    }
    fn begin_reset(&self) {}
    fn is_reset(&self) -> bool {
        true
    }
    fn positions(&self) -> Result<Vec<QueuePosition>, DeviceError> {
        Ok(Vec::new())
    }
    fn save(&self) -> Result<serde_json::Value, DeviceError> {
        Ok(serde_json::Value::Null)
    }
    fn restore(&self, _saved: serde_json::Value) -> Result<(), DeviceError> {
        Ok(())
    }
}

/// A driver that has started, and what its device was given.
pub fn activated(features: u64, queue_sizes: &'static [u16]) -> (FakeDriver, Activation) {
    let device = Arc::new(CapturingDevice { features, queue_sizes, activation: Mutex::default() });
    let mut driver = attach(device.clone());
    driver.start();
    let activation = locked(&device.activation).take().expect("a driver that has started");
    (driver, activation)
}

impl FakeDriver {
    /// A driver of a function that is in a machine already.
    pub fn new(function: SharedFunction, memory: GuestMemory, vectors: Arc<FakeVectors>, sizes: &[u16]) -> Self {
        let queue = |size: &u16| DriverQueue { size: *size, next_descriptor: 0, avail: 0, used: 0 };
        Self { function, memory, vectors, queues: sizes.iter().map(queue).collect(), next_buffer: BUFFERS_BASE }
    }

    pub fn read(&self, offset: u64, len: usize) -> u64 {
        let mut data = [0; 8];
        self.function.bar_read(0, offset, &mut data[..len]);
        u64::from_le_bytes(data)
    }

    pub fn write(&self, offset: u64, len: usize, value: u64) {
        self.function.bar_write(0, offset, &value.to_le_bytes()[..len]);
    }

    /// Reads a queue's address register: 32 descriptors, 40 avail ring, 48 used ring.
    pub fn read_queue_address(&self, queue: u16, register: u64) -> u64 {
        self.write(COMMON_QUEUE_SELECT, 2, u64::from(queue));
        self.read(register, 8)
    }

    pub fn status(&self) -> u8 {
        self.read(COMMON_STATUS, 1) as u8
    }

    pub fn set_status(&self, bits: u8) {
        self.write(COMMON_STATUS, 1, u64::from(self.status() | bits));
    }

    pub fn device_features(&self) -> u64 {
        let mut offered = 0;
        for select in [0, 1] {
            self.write(COMMON_DEVICE_FEATURE_SELECT, 4, select);
            offered |= self.read(COMMON_DEVICE_FEATURE, 4) << (32 * select);
        }
        offered
    }

    /// All steps to DRIVER_OK, with every offered feature.
    pub fn start(&mut self) {
        self.start_with(u64::MAX);
    }

    pub fn start_with(&mut self, requested_features: u64) {
        self.start_queues(requested_features, 0..self.queues.len());
    }

    /// Like [`start_with`](Self::start_with), but enables only these queues.
    pub fn start_queues(&mut self, requested_features: u64, queues: impl IntoIterator<Item = usize>) {
        let features = self.device_features() & requested_features;
        self.set_status(status::ACKNOWLEDGE);
        self.set_status(status::DRIVER);
        for select in [0u64, 1] {
            self.write(COMMON_DRIVER_FEATURE_SELECT, 4, select);
            self.write(COMMON_DRIVER_FEATURE, 4, features >> (32 * select) & 0xffff_ffff);
        }
        self.set_status(status::FEATURES_OK);
        assert_ne!(self.status() & status::FEATURES_OK, 0);
        self.enable_msix();
        for index in queues {
            self.write(COMMON_QUEUE_SELECT, 2, index as u64);
            self.write(COMMON_QUEUE_VECTOR, 2, index as u64 + 1);
            for (field, part) in [(32, 0), (40, AVAIL), (48, USED)] {
                self.write(field, 8, ring(index) + part);
            }
            self.write(COMMON_QUEUE_ENABLE, 2, 1);
            let queue = &mut self.queues[index];
            (queue.next_descriptor, queue.avail, queue.used) = (0, 0, 0);
            self.memory.write_slice(&[0; RING_STRIDE as usize], GuestAddress(ring(index))).unwrap();
        }
        self.write(COMMON_CONFIG_VECTOR, 2, 0);
        self.set_status(status::DRIVER_OK);
    }

    /// Vector n goes to data n; all unmasked.
    fn enable_msix(&self) {
        let mut msix_offset = 0u8;
        let mut pointer = [0];
        self.function.config_read(0x34, &mut pointer);
        while pointer[0] != 0 {
            let mut header = [0; 2];
            self.function.config_read(u16::from(pointer[0]), &mut header);
            if header[0] == 0x11 {
                msix_offset = pointer[0];
            }
            pointer[0] = header[1];
        }
        assert_ne!(msix_offset, 0, "the function has MSI-X");
        self.function.config_write(u16::from(msix_offset) + 2, &0x8000u16.to_le_bytes());
        for vector in 0..=self.queues.len() as u64 {
            let entry = MSIX_TABLE_REGION + vector * 16;
            self.write(entry, 8, 0xfee0_0000);
            self.write(entry + 8, 4, vector);
            self.write(entry + 12, 4, 0);
        }
    }

    /// Resets the device and waits for the reset to complete.
    pub fn reset(&mut self) {
        self.write(COMMON_STATUS, 1, 0);
        self.wait("the reset", |d| d.status() == 0);
    }

    pub fn wait(&self, what: &str, mut is_done: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while !is_done(self) {
            assert!(Instant::now() < deadline, "timed out waiting for {what}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    pub fn needs_reset(&self) -> bool {
        self.status() & status::NEEDS_RESET != 0
    }

    /// Interrupts of a queue so far.
    pub fn interrupts(&self, queue: usize) -> u64 {
        self.vectors.vector(queue as u16 + 1).unwrap().delivered
    }

    /// Waits until a queue has had exactly `count` interrupts. A device thread interrupts after it publishes the used
    /// element, and not at all if the next submission moves `used_event` first.
    pub fn wait_interrupts(&self, queue: usize, count: u64) {
        self.wait("the interrupt", |driver| driver.interrupts(queue) >= count);
        assert_eq!(self.interrupts(queue), count);
    }

    /// Guest memory for a buffer, with `bytes` in it.
    pub fn buffer(&mut self, bytes: &[u8]) -> u64 {
        let guest_address = self.next_buffer;
        self.next_buffer = (guest_address + bytes.len() as u64).next_multiple_of(4096);
        assert!(self.next_buffer <= MEMORY_BYTES as u64, "out of test memory");
        self.memory.write_slice(bytes, GuestAddress(guest_address)).unwrap();
        guest_address
    }

    pub fn bytes(&self, address: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.memory.read_slice(&mut bytes, GuestAddress(address)).unwrap();
        bytes
    }

    /// Writes one descriptor of a queue's table.
    pub fn descriptor(&self, queue: usize, index: u16, descriptor: Descriptor) {
        self.descriptor_at(ring(queue) + u64::from(index) * 16, descriptor);
    }

    pub fn descriptor_at(&self, address: u64, d: Descriptor) {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&d.address.to_le_bytes());
        bytes[8..12].copy_from_slice(&d.len.to_le_bytes());
        bytes[12..14].copy_from_slice(&d.flags.to_le_bytes());
        bytes[14..].copy_from_slice(&d.next.to_le_bytes());
        self.memory.write_slice(&bytes, GuestAddress(address)).unwrap();
    }

    /// Offers a head and rings the doorbell.
    pub fn offer(&mut self, queue: usize, head: u16) {
        self.offer_without_kick(queue, head);
        self.kick(queue);
    }

    pub fn offer_without_kick(&mut self, queue: usize, head: u16) {
        let q = &mut self.queues[queue];
        let avail = ring(queue) + AVAIL;
        let entry_address = avail + 4 + u64::from(q.avail % q.size) * 2;
        self.memory.write_obj(head, GuestAddress(entry_address)).unwrap();
        q.avail = q.avail.wrapping_add(1);
        // used_event: interrupt at the very next one.
        let event = avail + 4 + u64::from(q.size) * 2;
        self.memory.write_obj(q.used, GuestAddress(event)).unwrap();
        self.set_avail_index(queue, self.queues[queue].avail);
    }

    pub fn set_avail_index(&self, queue: usize, index: u16) {
        let guest_address = GuestAddress(ring(queue) + AVAIL + 2);
        self.memory.store(index, guest_address, std::sync::atomic::Ordering::Release).unwrap();
    }

    pub fn kick(&self, queue: usize) {
        self.write(NOTIFY_REGION + queue as u64 * 4, 2, queue as u64);
    }

    /// Offers a well-formed chain. Returns its head.
    pub fn submit(&mut self, queue: usize, buffers: &[Buffer]) -> u16 {
        let size = self.queues[queue].size;
        let head = self.queues[queue].next_descriptor % size;
        for (i, buffer) in buffers.iter().enumerate() {
            let index = (head + i as u16) % size;
            let has_next = i + 1 < buffers.len();
            let (address, len, direction) = buffer.parts();
            self.descriptor(
                queue,
                index,
                Descriptor {
                    address,
                    len,
                    flags: direction | if has_next { NEXT } else { 0 },
                    next: (index + 1) % size,
                },
            );
        }
        self.queues[queue].next_descriptor = (head + buffers.len() as u16) % size;
        self.offer(queue, head);
        head
    }

    /// Offers a well-formed chain in an indirect table, which may be longer than the ring. Returns its head.
    pub fn submit_indirect(&mut self, queue: usize, buffers: &[Buffer]) -> u16 {
        let table_bytes = buffers.len() * 16;
        let table = self.buffer(&vec![0; table_bytes]);
        for (next, buffer) in (1u16..).zip(buffers) {
            let (address, len, direction) = buffer.parts();
            let flags = direction | if usize::from(next) < buffers.len() { NEXT } else { 0 };
            self.descriptor_at(table + u64::from(next - 1) * 16, Descriptor { address, len, flags, next });
        }
        let DriverQueue { size, next_descriptor: head, .. } = self.queues[queue];
        self.descriptor(queue, head, Descriptor { address: table, len: table_bytes as u32, flags: INDIRECT, next: 0 });
        self.queues[queue].next_descriptor = (head + 1) % size;
        self.offer(queue, head);
        head
    }

    /// Stores `bytes` from `first_offset` within a page on, in pages whose addresses descend, so that no two segments
    /// can be merged. Returns the address and length of each segment.
    pub fn scatter(&mut self, bytes: &[u8], first_offset: usize) -> Vec<(u64, u32)> {
        let pages = (first_offset + bytes.len()).div_ceil(4096);
        let area = self.buffer(&vec![0; pages * 4096]);
        let (first, others) = bytes.split_at(bytes.len().min(4096 - first_offset));
        let pieces = [(first_offset, first)].into_iter().chain(others.chunks(4096).map(|piece| (0, piece)));
        let store = |((offset, piece), page): ((usize, &[u8]), usize)| {
            let address = area + (page * 4096 + offset) as u64;
            self.memory.write_slice(piece, GuestAddress(address)).unwrap();
            (address, piece.len() as u32)
        };
        pieces.zip((0..pages).rev()).map(store).collect()
    }

    /// Concatenates the contents of segments.
    pub fn gather(&self, segments: &[(u64, u32)]) -> Vec<u8> {
        segments.iter().map(|(address, len)| self.bytes(*address, *len as usize)).collect::<Vec<_>>().concat()
    }

    /// The next used element, if there is one: (head, bytes written).
    pub fn try_used(&mut self, queue: usize) -> Option<(u16, u32)> {
        let q = &mut self.queues[queue];
        let used = ring(queue) + USED;
        let index: u16 = self.memory.load(GuestAddress(used + 2), std::sync::atomic::Ordering::Acquire).unwrap();
        if index == q.used {
            return None;
        }
        let guest_address = used + 4 + u64::from(q.used % q.size) * 8;
        let id: u32 = self.memory.read_obj(GuestAddress(guest_address)).unwrap();
        let len: u32 = self.memory.read_obj(GuestAddress(guest_address + 4)).unwrap();
        q.used = q.used.wrapping_add(1);
        Some((id as u16, len))
    }

    pub fn used(&mut self, queue: usize) -> (u16, u32) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            if let Some(used) = self.try_used(queue) {
                return used;
            }
            assert!(Instant::now() < deadline, "the device does not respond");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

fn ring(queue: usize) -> u64 {
    RINGS_BASE + queue as u64 * RING_STRIDE
}

pub mod hostile {
    //! Arbitrary descriptor chains for property tests.

    use std::ops::Range;

    use proptest::prelude::*;

    use super::{Descriptor, FakeDriver, MEMORY_BYTES, NEXT, WRITE};

    /// A chain that usually points to valid memory and sometimes anywhere.
    #[derive(Debug, Clone)]
    pub struct Offer {
        queue: usize,
        /// Address, length, and whether the device may write to it.
        descriptors: Vec<(u64, u32, bool)>,
    }

    /// On one of the first `queues` queues.
    pub fn offer(queues: usize) -> impl Strategy<Value = Offer> {
        let end = MEMORY_BYTES as u64;
        let address = prop_oneof![0..end + (1 << 20), (0..end / 4096).prop_map(|page| page * 4096), any::<u64>()];
        let len = prop_oneof![0u32..10_000, Just(4096), Just(4 << 20), any::<u32>()];
        let descriptors = prop::collection::vec((address, len, any::<bool>()), 1..6);
        (0..queues, descriptors).prop_map(|(queue, descriptors)| Offer { queue, descriptors })
    }

    impl Offer {
        /// Puts it into the ring and rings the doorbell.
        pub fn submit(&self, driver: &mut FakeDriver) {
            let last = self.descriptors.len() - 1;
            for (index, (address, len, write)) in self.descriptors.iter().enumerate() {
                let flags = if *write { WRITE } else { 0 } | if index < last { NEXT } else { 0 };
                let descriptor = Descriptor { address: *address, len: *len, flags, next: index as u16 + 1 };
                driver.descriptor(self.queue, index as u16, descriptor);
            }
            driver.offer(self.queue, 0);
        }

        /// What the device may write to.
        pub fn writable(&self) -> impl Iterator<Item = Range<u64>> {
            let writable = self.descriptors.iter().filter(|(_, _, write)| *write);
            writable.map(|(address, len, _)| *address..address.saturating_add(u64::from(*len)))
        }
    }
}
