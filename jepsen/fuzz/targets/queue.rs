//! Fuzzes a virtqueue with arbitrary ring contents. Chains are popped, read, written and completed in any order.
#![no_main]

use fuzz::guest::{self, FIRST_DEVICE_TAG, Guest, WRITE, buffer_bytes};
use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vm_memory::Permissions;
use vmm::virtio::device::QueuePosition;
use vmm::virtio::{Chain, DeviceQueue, QueueError, Segments};

const SHAPE_SIZE_LOG2_MASK: u8 = 7;
const SHAPE_EVENT_IDX: u8 = 8;

/// Takes a chain from the ring.
const POP: u8 = FIRST_DEVICE_TAG;
/// Reads from a chain: which, how much.
const READ: u8 = FIRST_DEVICE_TAG + 1;
/// Writes to a chain: which, bytes.
const FILL: u8 = FIRST_DEVICE_TAG + 2;
/// Completes chains: first, count.
const COMPLETE: u8 = FIRST_DEVICE_TAG + 3;
/// Cuts a chain: which, how many bytes from the front.
const SPLIT: u8 = FIRST_DEVICE_TAG + 4;
/// Doorbells on, off, and an interrupt.
const NOTIFY: u8 = FIRST_DEVICE_TAG + 5;
/// Migrates to a new device, optionally completing all chains first.
const MIGRATE: u8 = FIRST_DEVICE_TAG + 6;
/// Builds the iovecs for the kernel: chain, bytes to skip.
const HOST_BUFFERS: u8 = FIRST_DEVICE_TAG + 7;
const TAG_COUNT: u8 = FIRST_DEVICE_TAG + 8;

const MAX_BUFFERS: usize = 64;

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut pieces = Pieces(data);
    let shape = pieces.next().map_or(0, |(shape, _)| shape);
    let size = 1 << (shape & SHAPE_SIZE_LOG2_MASK);
    let mut guest = Guest::new(&[size], shape & SHAPE_EVENT_IDX != 0);
    let mut device = Device::new(&guest, QueuePosition::default());
    for (tag, body) in pieces {
        let tag = tag % TAG_COUNT;
        if guest.act(tag, body) {
            continue;
        }
        if guest.step(|| device.act(tag, Fields(body))).is_err() {
            // The driver is at fault: the device waits for its reset.
            guest.restart();
            device = Device::new(&guest, QueuePosition::default());
        }
        if tag == MIGRATE {
            let held = device.held;
            device = Device::new(&guest, device.queue.position());
            device.queue.add_restored_chains(held.len() as u16);
            device.held = held;
        }
        guest.check_position(0, device.queue.position());
        assert!(device.held.len() <= usize::from(size), "no more chains than the ring has places");
    }
});

struct Device {
    queue: DeviceQueue,
    held: Vec<Chain>,
}

impl Device {
    fn new(guest: &Guest, position: QueuePosition) -> Self {
        Self { queue: guest.device_queue(0, position, MAX_BUFFERS), held: Vec::new() }
    }

    fn act(&mut self, tag: u8, mut fields: Fields) -> Result<(), QueueError> {
        let memory = self.queue.memory().clone();
        match tag {
            POP => {
                if let Some(chain) = self.queue.pop()? {
                    check_chain(&chain);
                    self.held.push(chain);
                }
            }
            NOTIFY => {
                self.queue.disable_doorbell()?;
                self.queue.enable_doorbell()?;
                self.queue.notify()?;
            }
            MIGRATE if fields.u8() & 1 == 0 => {
                let used: Vec<_> = self.held.drain(..).map(|chain| (chain.head, 0)).collect();
                self.queue.complete_batch(&used)?;
            }
            COMPLETE if !self.held.is_empty() => {
                let first = usize::from(fields.u8()) % self.held.len();
                let count = usize::from(fields.u8()).min(self.held.len() - first);
                let written = fields.u32();
                let used: Vec<_> = self.held.drain(first..first + count).map(|chain| (chain.head, written)).collect();
                let outstanding_before = self.queue.outstanding();
                match used[..] {
                    [(head, written)] => self.queue.complete(head, written)?,
                    _ => self.queue.complete_batch(&used)?,
                }
                assert_eq!(self.queue.outstanding(), outstanding_before - used.len() as u16);
            }
            _ if self.held.is_empty() => {}
            _ => {
                let index = usize::from(fields.u8()) % self.held.len();
                let chain = &mut self.held[index];
                let Chain { readable, writable, .. } = chain;
                match tag {
                    READ => {
                        let mut buffer = vec![0; usize::from(fields.u16())];
                        assert_eq!(readable.read(&memory, &mut buffer), buffer.len() as u64 <= readable.len());
                    }
                    FILL => {
                        let bytes = fields.rest();
                        assert_eq!(writable.write(&memory, bytes), bytes.len() as u64 <= writable.len());
                        assert!(writable.mark_written(&memory, writable.len().min(bytes.len() as u64)));
                    }
                    SPLIT => {
                        let at = u64::from(fields.u16());
                        check_split(readable, at);
                        check_split(writable, at);
                    }
                    HOST_BUFFERS => {
                        let skip = u64::from(fields.u16());
                        for (segments, access) in [(&*readable, Permissions::Read), (&*writable, Permissions::Write)] {
                            let mut list = Vec::new();
                            assert!(segments.host_buffers(&memory, access, skip, &mut list));
                            let bytes: u64 = list.iter().map(|buffer| buffer.iov_len as u64).sum();
                            assert_eq!(bytes, segments.len().saturating_sub(skip));
                        }
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// Checks the guarantees that devices rely on.
fn check_chain(chain: &Chain) {
    assert!(chain.readable.count() + chain.writable.count() <= MAX_BUFFERS);
    for segment in chain.readable.iter().chain(chain.writable.iter()) {
        assert!(segment.len > 0);
        assert!(Guest::is_in_ram(segment.address.0, segment.len.into()), "{segment:?} is no memory");
    }
}

/// Splits bytes off both ends and checks that none is lost or duplicated.
fn check_split(segments: &mut Segments, at: u64) {
    let (original, len) = (segments.clone(), segments.len());
    let Some(front) = segments.take_front(at) else {
        assert!(at > len && *segments == original);
        return;
    };
    assert_eq!((front.len(), segments.len()), (at, len - at));
    let back = segments.take_back((len - at) / 2).expect("half of it is there");
    assert_eq!(back.len() + segments.len(), len - at);
    let joined = front.iter().chain(segments.iter()).chain(back.iter());
    let bytes = |segment: &vmm::virtio::chain::Segment| (segment.address.0, u64::from(segment.len));
    let joined = flat(joined.map(bytes));
    assert_eq!(joined, flat(original.iter().map(bytes)));
}

/// Merges adjacent ranges.
fn flat(ranges: impl Iterator<Item = (u64, u64)>) -> Vec<(u64, u64)> {
    let mut flat: Vec<(u64, u64)> = Vec::new();
    for (address, len) in ranges {
        match flat.last_mut() {
            Some((start, bytes)) if *start + *bytes == address => *bytes += len,
            _ => flat.push((address, len)),
        }
    }
    flat
}

fn samples() -> Vec<Vec<u8>> {
    let chain = |head: u8, chain_flags: u8, buffers: &[Vec<u8>]| {
        [&[0, head, chain_flags], buffers.concat().as_slice()].concat()
    };
    let (readable_buffer, writable_buffer) = (buffer_bytes(0, 0x100, 16), buffer_bytes(WRITE, 0x1000, 600));
    let (far, high) = (buffer_bytes(WRITE, 0x80ff, 0x1fff), buffer_bytes(guest::HIGH_RAM_ADDRESS | WRITE, 0x10, 32));
    let direct =
        chain(0, 0, &[readable_buffer.clone(), readable_buffer.clone(), writable_buffer.clone(), high.clone()]);
    let indirect = chain(5, guest::INDIRECT, &[readable_buffer.clone(), writable_buffer.clone(), high]);
    let serve: Vec<(u8, Vec<u8>)> = vec![
        (POP, vec![]),
        (READ, vec![0, 20, 0]),
        (FILL, [&[0u8][..], &[7; 100]].concat()),
        (HOST_BUFFERS, vec![0, 3, 0]),
        (SPLIT, vec![0, 17, 0]),
        (COMPLETE, vec![0, 1, 4, 0, 0, 0]),
        (NOTIFY, vec![]),
    ];
    let sample = |shape: u8, chains: &[Vec<u8>]| {
        let mut pieces: Vec<(u8, Vec<u8>)> = vec![(shape, vec![]), (guest::SET_EVENT_INDEXES, vec![0, 0, 0, 0, 0])];
        for chain in chains {
            pieces.push((guest::CHAIN, chain.clone()));
            pieces.extend(serve.iter().cloned());
        }
        pieces.push((MIGRATE, vec![0]));
        pieces.push((guest::OFFER, vec![0, 9, 0]));
        pieces.push((POP, vec![]));
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    vec![
        sample(4, std::slice::from_ref(&direct)),
        sample(12, &[indirect.clone(), direct]),
        sample(3, &[indirect, chain(0, 0, &[readable_buffer, writable_buffer, far])]),
    ]
}
