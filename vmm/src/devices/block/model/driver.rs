//! The guest's driver for virtio-blk and virtio-scsi: turns requests into descriptor chains of random shape.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use virtio_bindings::virtio_blk::{
    VIRTIO_BLK_S_OK, VIRTIO_BLK_S_UNSUPP, VIRTIO_BLK_T_DISCARD, VIRTIO_BLK_T_FLUSH, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT,
    VIRTIO_BLK_T_WRITE_ZEROES,
};
use vm_memory::{Bytes, GuestAddress};
use vmm_control::DiskBus;

use super::TIMEOUT;
use super::content::pattern;
use crate::devices::block::config::{MAX_SEGMENT_BYTES, QUEUE_SIZE};
use crate::devices::block::virtio_scsi::REQUEST_QUEUE;
use crate::devices::block::virtio_scsi::response::RESPONSE_BYTES;
use crate::virtio::testing::{Descriptor, FakeDriver, INDIRECT, MEMORY_BYTES, NEXT, WRITE};

const READ_10: u8 = 0x28;
const READ_16: u8 = 0x88;
const WRITE_10: u8 = 0x2a;
const WRITE_16: u8 = 0x8a;
const WRITE_SAME_10: u8 = 0x41;
const WRITE_SAME_16: u8 = 0x93;
const UNMAP: u8 = 0x42;
const SYNCHRONIZE_CACHE_10: u8 = 0x35;
const SYNCHRONIZE_CACHE_16: u8 = 0x91;
const SCSI_HEADER_BYTES: usize = 51;
const CDB_OFFSET: usize = 19;
const CHECK_CONDITION: u8 = 2;
const ILLEGAL_REQUEST: u8 = 5;
const INVALID_OPCODE: u8 = 0x20;

/// Guest memory above the rings.
const BUFFER_REGION: Range<usize> = 2 << 20..MEMORY_BYTES;
/// The data of all requests in flight. The rest of `BUFFER_REGION` is for headers and gaps.
pub(super) const MAX_BYTES_IN_FLIGHT: usize = 3 << 20;
pub(super) const MAX_REQUESTS_IN_FLIGHT: usize = 32;
/// Fills the buffers that the device has to write.
const POISON: u8 = 0xee;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    /// Only virtio-scsi has force unit access.
    Write {
        fua: bool,
    },
    Zero {
        unmap: bool,
    },
    Discard,
    Flush,
}

#[derive(Clone)]
pub(super) struct Request {
    /// The line of the log, and the tag of the written data.
    pub(super) number: usize,
    pub(super) kind: Kind,
    pub(super) range: Range<usize>,
}

impl Request {
    pub(super) fn data(&self) -> Vec<u8> {
        pattern(self.number, self.range.clone())
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{} {:?} {:#x}..{:#x}", self.number, self.kind, self.range.start, self.range.end)
    }
}

pub(super) enum Response {
    /// With the data of a read.
    Ok(Vec<u8>),
    Unsupported,
    /// The status byte, or the SCSI response up to its sense code.
    Failed(Vec<u8>),
}

/// Guest addresses and lengths.
type Segments = Vec<(usize, usize)>;

pub(super) struct Driver {
    pub(super) transport: FakeDriver,
    bus: DiskBus,
    block_bytes: usize,
    rng: StdRng,
    next_address: usize,
    /// By queue, so that the same head is in flight on several queues.
    next_descriptor: BTreeMap<usize, u16>,
    /// The indexes of the request queues.
    queues: Range<usize>,
    /// By queue and head descriptor, with the buffers that the device writes.
    in_flight: BTreeMap<(usize, u16), (Request, Segments)>,
}

impl Driver {
    pub(super) fn new(transport: FakeDriver, bus: DiskBus, block_bytes: usize, queues: u16, seed: u64) -> Self {
        let (rng, in_flight) = (StdRng::seed_from_u64(seed), BTreeMap::new());
        let first_queue = if bus == DiskBus::Scsi { REQUEST_QUEUE.into() } else { 0 };
        let (queues, next_descriptor) = (first_queue..first_queue + usize::from(queues), BTreeMap::new());
        Self { transport, bus, block_bytes, rng, next_address: BUFFER_REGION.start, next_descriptor, queues, in_flight }
    }

    pub(super) fn submit(&mut self, request: Request) {
        let (header, payload, status_bytes) = match self.bus {
            DiskBus::Virtio => encode_blk(&request),
            DiskBus::Scsi | DiskBus::Sata => encode_scsi(&request, self.block_bytes),
        };
        let read_buffer = vec![POISON; if request.kind == Kind::Read { request.range.len() } else { 0 }];
        let readable = [self.scatter(&header), self.scatter(&payload)].concat();
        let (status, data) = (self.scatter(&vec![POISON; status_bytes]), self.scatter(&read_buffer));
        let writable = if self.bus == DiskBus::Scsi { [status, data] } else { [data, status] }.concat();
        let queue = self.rng.random_range(self.queues.clone());
        let head = self.write_chain(queue, &readable, &writable);
        self.in_flight.insert((queue, head), (request, writable));
        self.transport.offer(queue, head);
    }

    /// Copies `bytes` into guest memory, either in whole pages, which O_DIRECT can use, or in pieces of any alignment.
    fn scatter(&mut self, mut bytes: &[u8]) -> Segments {
        let (is_aligned, mut pieces) = (self.rng.random_bool(0.6), Vec::new());
        let max_len = bytes.len().min(MAX_SEGMENT_BYTES as usize);
        while !bytes.is_empty() {
            let len = self.rng.random_range(max_len / 4 + 1..=max_len);
            let (piece, rest) =
                bytes.split_at(len.next_multiple_of(if is_aligned { 4096 } else { 1 }).min(bytes.len()));
            pieces.push(piece);
            bytes = rest;
        }
        // At falling addresses, so that no two pieces are contiguous.
        let copy_to_guest = |piece: &&[u8]| {
            let address = self.allocate(piece.len(), if is_aligned { 4096 } else { 1 });
            self.transport.memory.write_slice(piece, GuestAddress(address as u64)).unwrap();
            (address, piece.len())
        };
        let mut segments: Segments = pieces.iter().rev().map(copy_to_guest).collect();
        segments.reverse();
        segments
    }

    fn allocate(&mut self, len: usize, alignment: usize) -> usize {
        let address = self.next_address.next_multiple_of(alignment);
        self.next_address = address + len;
        assert!(self.next_address <= BUFFER_REGION.end, "the requests in flight do not fit into guest memory");
        address
    }

    /// Writes a chain into the queue's descriptor table or into an indirect table. Returns its head.
    fn write_chain(&mut self, queue: usize, readable: &Segments, writable: &Segments) -> u16 {
        let head = self.next_descriptor.get(&queue).copied().unwrap_or(0);
        let count = (readable.len() + writable.len()) as u16;
        let fits = head + count + MAX_REQUESTS_IN_FLIGHT as u16 <= QUEUE_SIZE;
        let table = (!fits || self.rng.random()).then(|| self.allocate(usize::from(count) * 16, 16) as u64);
        let segments = readable.iter().map(|segment| (segment, 0)).chain(writable.iter().map(|it| (it, WRITE)));
        for (index, (&(address, len), direction)) in (0..count).zip(segments) {
            let flags = direction | if index + 1 < count { NEXT } else { 0 };
            let descriptor = |next| Descriptor { address: address as u64, len: len as u32, flags, next };
            match table {
                Some(table) => self.transport.descriptor_at(table + u64::from(index) * 16, descriptor(index + 1)),
                None => self.transport.descriptor(queue, head + index, descriptor(head + index + 1)),
            }
        }
        if let Some(address) = table {
            let len = u32::from(count) * 16;
            self.transport.descriptor(queue, head, Descriptor { address, len, flags: INDIRECT, next: 0 });
        }
        self.next_descriptor.insert(queue, head + if table.is_some() { 1 } else { count });
        head
    }

    /// Waits for the next completion. `None` if no request is in flight.
    pub(super) fn complete(&mut self) -> Option<(Request, Response)> {
        if self.in_flight.is_empty() {
            (self.next_address, self.next_descriptor) = (BUFFER_REGION.start, BTreeMap::new());
            return None;
        }
        let deadline = Instant::now() + TIMEOUT;
        let key = loop {
            if let Some(key) = self.queues.clone().find_map(|queue| Some((queue, self.transport.try_used(queue)?.0))) {
                break key;
            }
            let pending_requests =
                || self.in_flight.values().map(|(request, _)| request.to_string()).collect::<Vec<_>>();
            assert!(
                Instant::now() < deadline && !self.transport.needs_reset(),
                "no response to {:?}",
                pending_requests()
            );
            std::thread::sleep(Duration::from_micros(500));
        };
        let (request, segments) = self.in_flight.remove(&key).expect("a completion of no request in flight");
        let pieces = segments.iter().map(|(address, len)| self.transport.bytes(*address as u64, *len));
        let written = pieces.collect::<Vec<_>>().concat();
        Some((request, if self.bus == DiskBus::Scsi { decode_scsi(written) } else { decode_blk(written) }))
    }
}

/// The header, what follows it, and the length of the status (virtio 1.2, 5.2.6).
fn encode_blk(request: &Request) -> (Vec<u8>, Vec<u8>, usize) {
    let (sector, sectors) = (request.range.start as u64 / 512, request.range.len() as u32 / 512);
    let range = |unmap: bool| [&sector.to_le_bytes()[..], &sectors.to_le_bytes(), &[unmap.into(), 0, 0, 0]].concat();
    let (kind, sector, payload) = match request.kind {
        Kind::Read => (VIRTIO_BLK_T_IN, sector, Vec::new()),
        Kind::Write { .. } => (VIRTIO_BLK_T_OUT, sector, request.data()),
        Kind::Zero { unmap } => (VIRTIO_BLK_T_WRITE_ZEROES, 0, range(unmap)),
        Kind::Discard => (VIRTIO_BLK_T_DISCARD, 0, range(false)),
        Kind::Flush => (VIRTIO_BLK_T_FLUSH, 0, Vec::new()),
    };
    ([&kind.to_le_bytes()[..], &[0; 4], &sector.to_le_bytes()].concat(), payload, 1)
}

fn decode_blk(mut written: Vec<u8>) -> Response {
    let status = written.pop().unwrap();
    match status.into() {
        VIRTIO_BLK_S_OK => Response::Ok(written),
        VIRTIO_BLK_S_UNSUPP => Response::Unsupported,
        _ => Response::Failed(vec![status]),
    }
}

/// The same for SBC-3 commands, in their 10-byte and 16-byte forms by turns.
fn encode_scsi(request: &Request, block_bytes: usize) -> (Vec<u8>, Vec<u8>, usize) {
    let (lba, blocks) = ((request.range.start / block_bytes) as u64, (request.range.len() / block_bytes) as u32);
    let command = |[short, long]: [u8; 2], bit_3: bool| {
        let flags = u8::from(bit_3) << 3;
        match u16::try_from(blocks).ok().filter(|_| request.number.is_multiple_of(2)) {
            Some(blocks) => [&[short, flags][..], &(lba as u32).to_be_bytes(), &[0], &blocks.to_be_bytes()].concat(),
            None => [&[long, flags][..], &lba.to_be_bytes(), &blocks.to_be_bytes()].concat(),
        }
    };
    let (cdb, payload) = match request.kind {
        Kind::Read => (command([READ_10, READ_16], false), Vec::new()),
        Kind::Write { fua } => (command([WRITE_10, WRITE_16], fua), request.data()),
        Kind::Zero { unmap } => (command([WRITE_SAME_10, WRITE_SAME_16], unmap), vec![0; block_bytes]),
        Kind::Discard => {
            let list = [&[0, 22, 0, 16, 0, 0, 0, 0][..], &lba.to_be_bytes(), &blocks.to_be_bytes(), &[0; 4]].concat();
            (vec![UNMAP, 0, 0, 0, 0, 0, 0, 0, 24], list)
        }
        Kind::Flush => (command([SYNCHRONIZE_CACHE_10, SYNCHRONIZE_CACHE_16], false), Vec::new()),
    };
    let mut header = vec![0; SCSI_HEADER_BYTES];
    header[..4].copy_from_slice(&[1, 0, 0x40, 0]);
    header[CDB_OFFSET..][..cdb.len()].copy_from_slice(&cdb);
    (header, payload, RESPONSE_BYTES)
}

fn decode_scsi(written: Vec<u8>) -> Response {
    // The virtio response, the SCSI status, the sense key and the additional sense code.
    let (response, status, sense_key, sense_code) = (written[11], written[10], written[14], written[24]);
    match (response, status, sense_key, sense_code) {
        (0, 0, ..) if written[4..8] == [0; 4] => Response::Ok(written[RESPONSE_BYTES..].to_vec()),
        (0, CHECK_CONDITION, ILLEGAL_REQUEST, INVALID_OPCODE) => Response::Unsupported,
        _ => Response::Failed(written[..25].to_vec()),
    }
}
