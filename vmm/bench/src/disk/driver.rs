//! A virtio-blk driver that keeps a load's requests in flight, then verifies the disk's content.

use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use virtio_bindings::virtio_blk::{VIRTIO_BLK_S_OK, VIRTIO_BLK_T_FLUSH, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT};

use super::content::{self, BLOCK_BYTES, CLUSTER_BYTES, ExpectedContent};
use super::images::Image;
use super::load::Workload;
use crate::ram::Ram;
use crate::ring::{Buffer, Ring};
use crate::sample::{DeviceThreads, Recorder, Sample};

const SECTOR_BYTES: u64 = 512;
const HEADER_BYTES: u32 = 16;
/// A large request is a list of buffers, as in a guest with fragmented memory.
const SEGMENT_BYTES: u64 = 64 << 10;
/// The number of a run's writes that are read back.
const MAX_VERIFIED_WRITES: usize = 64;
const STATUS_UNSET: u8 = 0xff;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Read { offset: u64, bytes: u64 },
    Write { offset: u64, bytes: u64 },
    Flush,
}

/// The memory of one request. Its index is the head of the request's chain.
struct Slot {
    /// The header, followed by the status byte.
    header_address: u64,
    data_address: u64,
    in_flight: Option<(Request, Instant)>,
}

struct Driver<'a> {
    ram: &'a Ram,
    ring: Ring<'a>,
    image: &'a Image,
    load: Workload,
    /// Readers, then writers, then one slot for verification.
    slots: Vec<Slot>,
    buffers: Vec<Buffer>,
    issued: u64,
    /// Identifies the writes of this run.
    tag: u64,
    written_offsets: Vec<u64>,
    /// The offset of each reader's last read, whose data is still in its slot.
    last_read_offsets: Vec<Option<u64>>,
}

pub(crate) fn run<'a>(
    ram: &'a Ram,
    ring: Ring<'a>,
    image: &'a Image,
    load: Workload,
    duration: Duration,
    device: DeviceThreads,
) -> Result<Sample> {
    let mut driver = Driver::new(ram, ring, image, load)?;
    if load.pattern.repeats() {
        // Warm up, so that metadata caches are filled and worker threads are started.
        driver.apply_load(duration / 4, &mut Recorder::start(device)?)?;
    }
    let mut recorder = Recorder::start(device)?;
    driver.apply_load(duration, &mut recorder)?;
    let sample = recorder.finish()?;
    driver.verify()?;
    Ok(sample)
}

impl<'a> Driver<'a> {
    fn new(ram: &'a Ram, ring: Ring<'a>, image: &'a Image, load: Workload) -> Result<Self> {
        let slot = |_| {
            let data_address = ram.allocate(load.request_bytes.max(CLUSTER_BYTES));
            ram.write_bytes(data_address, &content::blocks(u64::MAX / 2, load.request_bytes, 0));
            Slot { header_address: ram.allocate(u64::from(HEADER_BYTES) + 1), data_address, in_flight: None }
        };
        Ok(Self {
            ram,
            ring,
            image,
            load,
            slots: (0..=load.readers + load.writers).map(slot).collect(),
            buffers: Vec::new(),
            issued: 0,
            tag: SystemTime::UNIX_EPOCH.elapsed()?.as_nanos() as u64,
            written_offsets: Vec::new(),
            last_read_offsets: vec![None; load.readers.into()],
        })
    }

    /// Returns when the time or the load has run out, and all requests are complete.
    fn apply_load(&mut self, duration: Duration, recorder: &mut Recorder) -> Result<()> {
        let started = Instant::now();
        let mut in_flight = 0;
        for head in 0..self.load.readers + self.load.writers {
            in_flight += u32::from(self.try_submit_next(head, started)?);
        }
        while in_flight > 0 {
            let (head, request, submitted) = self.complete()?;
            let now = Instant::now();
            // In a mixed load, the p99 is that of the reads.
            let is_timed = self.load.readers == 0 || head < self.load.readers;
            recorder.record(is_timed.then(|| now - submitted));
            if self.load.flush_after_write && matches!(request, Request::Write { .. }) {
                self.submit(head, Request::Flush, now)?;
            } else if now - started >= duration || !self.try_submit_next(head, now)? {
                in_flight -= 1;
            }
        }
        Ok(())
    }

    /// Returns false if the load has no further request.
    fn try_submit_next(&mut self, head: u16, now: Instant) -> Result<bool> {
        let Some(offset) = self.load.offset(self.issued, self.image.bytes) else {
            return Ok(false);
        };
        self.issued += 1;
        let bytes = self.load.request_bytes;
        let request = if let Some(last_read) = self.last_read_offsets.get_mut(usize::from(head)) {
            *last_read = Some(offset);
            Request::Read { offset, bytes }
        } else {
            self.written_offsets.push(offset);
            Request::Write { offset, bytes }
        };
        self.submit(head, request, now).map(|()| true)
    }

    fn submit(&mut self, head: u16, request: Request, now: Instant) -> Result<()> {
        let slot = &mut self.slots[usize::from(head)];
        slot.in_flight = Some((request, now));
        let (kind, offset, bytes) = match request {
            Request::Read { offset, bytes } => (VIRTIO_BLK_T_IN, offset, bytes),
            Request::Write { offset, bytes } => (VIRTIO_BLK_T_OUT, offset, bytes),
            Request::Flush => (VIRTIO_BLK_T_FLUSH, 0, 0),
        };
        if kind == VIRTIO_BLK_T_OUT {
            for buffer_offset in (0..bytes).step_by(BLOCK_BYTES as usize) {
                self.ram
                    .write(slot.data_address + buffer_offset, content::block_header(offset + buffer_offset, self.tag));
            }
        }
        let status = slot.header_address + u64::from(HEADER_BYTES);
        self.ram.write(slot.header_address, [u64::from(kind), offset / SECTOR_BYTES]);
        self.ram.write(status, STATUS_UNSET);
        self.buffers.clear();
        self.buffers.push(Buffer { address: slot.header_address, len: HEADER_BYTES, writable: false });
        self.buffers.extend((0..bytes).step_by(SEGMENT_BYTES as usize).map(|buffer_offset| Buffer {
            address: slot.data_address + buffer_offset,
            len: (bytes - buffer_offset).min(SEGMENT_BYTES) as u32,
            writable: kind == VIRTIO_BLK_T_IN,
        }));
        self.buffers.push(Buffer { address: status, len: 1, writable: true });
        self.ring.add(head, &self.buffers);
        self.ring.publish()
    }

    /// Waits for a request and checks its status.
    fn complete(&mut self) -> Result<(u16, Request, Instant)> {
        let (head, _) = self.ring.next_used()?;
        let in_flight = self.slots.get_mut(usize::from(head)).and_then(|slot| slot.in_flight.take());
        let (request, submitted) =
            in_flight.with_context(|| format!("chain {head} completed, but was not in flight"))?;
        let status: u8 = self.ram.read(self.slots[usize::from(head)].header_address + u64::from(HEADER_BYTES));
        ensure!(u32::from(status) == VIRTIO_BLK_S_OK, "{request:?} failed with status {status}");
        Ok((head, request, submitted))
    }

    /// Checks the data of the last timed reads, and reads back the whole clusters of a sample of the writes.
    fn verify(&mut self) -> Result<()> {
        let written: HashSet<u64> = self.written_offsets.iter().copied().collect();
        for (slot, offset) in self.slots.iter().zip(&self.last_read_offsets) {
            if let Some(offset) = offset {
                // These reads may have run before a write to the same block, so the writes are not considered.
                self.verify_blocks(slot.data_address, *offset, self.load.request_bytes, &HashSet::new())?;
            }
        }
        let head = self.load.readers + self.load.writers;
        self.submit(head, Request::Flush, Instant::now())?;
        self.complete()?;
        let bytes = self.load.request_bytes.max(CLUSTER_BYTES);
        for index in
            (0..self.written_offsets.len()).step_by(self.written_offsets.len().div_ceil(MAX_VERIFIED_WRITES).max(1))
        {
            let offset = self.written_offsets[index] / bytes * bytes;
            self.submit(head, Request::Read { offset, bytes }, Instant::now())?;
            self.complete()?;
            self.verify_blocks(self.slots[usize::from(head)].data_address, offset, bytes, &written)?;
        }
        Ok(())
    }

    /// Compares the data at `address` with what the disk must contain after the writes at the offsets `written`.
    fn verify_blocks(&self, address: u64, offset: u64, bytes: u64, written: &HashSet<u64>) -> Result<()> {
        for block_offset in (0..bytes).step_by(BLOCK_BYTES as usize) {
            let (offset, block) =
                (offset + block_offset, self.ram.read_bytes(address + block_offset, BLOCK_BYTES as usize));
            let is_written = written.contains(&(offset / self.load.request_bytes * self.load.request_bytes));
            let expected =
                if is_written { ExpectedContent::Tag(self.tag) } else { (self.image.expected_content)(offset) };
            let block_prefix = &block[..24];
            ensure!(
                expected.matches(offset, &block),
                "wrong data at {offset:#x}: expected {expected:x?}, read {block_prefix:x?}"
            );
        }
        Ok(())
    }
}
