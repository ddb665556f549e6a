//! Tests that large requests keep the size of a submission and the bounce buffers bounded. The tests drive the engine
//! themselves.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use virtio_bindings::virtio_blk::{VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT};
use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestAddress, GuestMemoryBackend, GuestMemoryRegion};

use super::config::{Geometry, MAX_REQUEST_BYTES, QUEUE_SIZE};
use super::engine::Engine;
use super::tests::{NO_STATUS, OK, config};
use super::worker::{Medium, Work, Workers};
use crate::lease::quiesce::DiskGate;
use crate::sync::locked;
use crate::virtio::testing::{Buffer, FakeDriver, MEMORY_BYTES, activated, test_data};

const MIB: u32 = 1 << 20;
const DISK_BYTES: u64 = 32 << 20;

/// A file that records the size of each transfer.
struct RecordingFile {
    file: File,
    sizes: Arc<Mutex<Vec<u64>>>,
    /// The first transfer ends as if a drain had canceled it.
    cancels_first: bool,
}

impl Medium for RecordingFile {
    fn name(&self) -> &'static str {
        "recording"
    }

    fn carry_out(&self, work: &Work) -> i64 {
        let mut sizes = locked(&self.sizes);
        if let Work::Read { buffers, .. } | Work::Write { buffers, .. } = work {
            sizes.push(buffers.0.iter().map(|buffer| buffer.iov_len as u64).sum());
        }
        if self.cancels_first && sizes.len() == 1 { -i64::from(libc::ECANCELED) } else { self.file.carry_out(work) }
    }
}

struct Fixture {
    driver: FakeDriver,
    engine: Engine,
    file: File,
    sizes: Arc<Mutex<Vec<u64>>>,
}

impl Fixture {
    fn new(cancels_first: bool) -> Self {
        let (file, sizes) = (tempfile::tempfile().unwrap(), Arc::default());
        file.set_len(DISK_BYTES).unwrap();
        let config = config("unused".as_ref());
        let mut engine = Engine::new(&config, Geometry::new(&config, DISK_BYTES), DiskGate::new(), Arc::default());
        let medium = RecordingFile { file: file.try_clone().unwrap(), sizes: Arc::clone(&sizes), cancels_first };
        engine.open(Box::new(Workers::new(medium).unwrap()), Some(512));
        let (driver, mut activation) = activated(0, &[QUEUE_SIZE]);
        engine.activate(activation.take(0, QUEUE_SIZE.into()).unwrap().0, None, false);
        Self { driver, engine, file, sizes }
    }

    /// Submits a request for sector 0. Returns the address of its status.
    fn submit(&mut self, kind: u32, data: &[Buffer]) -> u64 {
        let header = Buffer::Out(self.driver.buffer(&u128::from(kind).to_le_bytes()), 16);
        let status_at = self.driver.buffer(&[NO_STATUS]);
        self.driver.submit(0, &[&[header], data, &[Buffer::In(status_at, 1)]].concat());
        status_at
    }

    /// Runs the engine until a request completes, and returns its status.
    fn complete(&mut self, status_at: u64) -> u8 {
        self.driver.wait("the request to complete", |driver| {
            self.engine.serve(Duration::ZERO).unwrap();
            self.engine.reap(Duration::ZERO).unwrap();
            driver.bytes(status_at, 1) != [NO_STATUS]
        });
        self.driver.bytes(status_at, 1)[0]
    }
}

#[test]
fn a_request_above_the_submission_limit_is_transferred_in_parts() {
    // Buffers at an odd address need a bounce buffer.
    for misalignment in [0, 1] {
        let mut disk = Fixture::new(false);
        let mut allocate = |len: u32| disk.driver.buffer(&test_data(len as usize + 1)) + misalignment;
        let (source, ignored, first, straddling) =
            (allocate(MIB + 17 * 512), allocate(MIB), allocate(MIB), allocate(MIB));
        // The driver has not written these pages, so they are clean.
        let last = MEMORY_BYTES as u64 - u64::from(MIB) - 4096 + misalignment;

        let segments: Vec<(u64, u32)> = (0..17).map(|index| (source + (index + 1) * 512, MIB)).collect();
        let expected = disk.driver.gather(&segments);
        let buffers: Vec<Buffer> = segments.iter().map(|(address, len)| Buffer::Out(*address, *len)).collect();
        let write = disk.submit(VIRTIO_BLK_T_OUT, &buffers);
        assert_eq!(disk.complete(write), OK);
        let mut in_file = vec![0; expected.len()];
        disk.file.read_exact_at(&mut in_file, 0).unwrap();
        assert!(in_file == expected, "the file differs from the written data");

        let checked = [(0, first), (15, straddling), (16, last)];
        let mut buffers = [Buffer::In(ignored, MIB); 17];
        for (index, address) in checked {
            buffers[index] = Buffer::In(address, MIB);
        }
        let read = disk.submit(VIRTIO_BLK_T_IN, &buffers);
        assert_eq!(disk.complete(read), OK);
        for (index, address) in checked {
            let len = MIB as usize;
            assert!(disk.driver.bytes(address, len) == expected[index * len..][..len], "buffer {index} differs");
        }
        let region = disk.driver.memory.find_region(GuestAddress(last)).unwrap();
        assert!(region.bitmap().dirty_at(last as usize + MIB as usize - 1), "migration would miss the last part");

        let parts = [MAX_REQUEST_BYTES, 17 * u64::from(MIB) - MAX_REQUEST_BYTES];
        assert_eq!(*locked(&disk.sizes), parts.repeat(2));
    }
}

#[test]
fn a_canceled_request_does_not_wait_behind_one_that_needs_its_bounce_buffer() {
    let mut disk = Fixture::new(true);
    let unaligned = disk.driver.buffer(&test_data(MIB as usize + 1)) + 1;
    // The bounce limit admits one of these requests at a time.
    let writes = [9, 8].map(|count| disk.submit(VIRTIO_BLK_T_OUT, &vec![Buffer::Out(unaligned, MIB); count]));
    assert_eq!(writes.map(|write| disk.complete(write)), [OK, OK]);
    assert_eq!(*locked(&disk.sizes), [9 << 20, 9 << 20, 8 << 20]);
}
