//! Tests the block device with a fake driver and real files, using io_uring and worker threads.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use virtio_bindings::virtio_blk::{
    VIRTIO_BLK_T_DISCARD, VIRTIO_BLK_T_FLUSH, VIRTIO_BLK_T_GET_ID, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT,
    VIRTIO_BLK_T_WRITE_ZEROES,
};

use vmm_control::{Discard, DiskBus, DiskFault, DiskFormat, OnError};

use super::backend::Backend;
use super::disk::FileInfo;
use super::worker::Workers;
use super::*;
use crate::lease::quiesce::{DiskGate, Quiesce};
use crate::machine::build::StartMode;
use crate::machine::open_device::DeviceOpener;
use crate::virtio::testing::{Buffer, Descriptor, FakeDriver, NEXT, TEST_TIMEOUT, WRITE, attach};

pub(super) const DISK_BYTES: u64 = 1 << 20;
pub(super) const OK: u8 = 0;
const IO_ERROR: u8 = 1;
const UNSUPPORTED: u8 = 2;

/// A driver with a disk.
pub(super) struct Guest {
    pub(super) driver: FakeDriver,
    pub(super) handle: Arc<BlockHandle>,
    pub(super) gate: Arc<DiskGate>,
    pub(super) path: PathBuf,
    pub(super) faults: Arc<Faults>,
    _dir: tempfile::TempDir,
}

/// Records the faults that paused the guest, and each start and end of a pause for a reset.
#[derive(Default)]
pub(super) struct Faults(pub(super) Mutex<Vec<DiskFault>>, Mutex<Vec<bool>>);

impl DiskFaults for Faults {
    fn report_stop(&self, fault: DiskFault) {
        self.0.lock().unwrap().push(fault);
    }

    fn set_reset_waiting(&self, _disk: &str, is_waiting: bool) {
        self.1.lock().unwrap().push(is_waiting);
    }
}

pub(super) fn config(path: &std::path::Path) -> BlockConfig {
    BlockConfig {
        name: "vda".into(),
        path: path.to_owned(),
        read_only: false,
        serial: "disk-0001".into(),
        block_size: BlockSize::B512,
        discard: Discard::Unmap,
        format: DiskFormat::Raw,
        backing: Vec::new(),
        on_error: OnError::Report,
        rate_limit: None,
        bus: DiskBus::Virtio,
    }
}

fn disk_file() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("disk.raw");
    File::create(&path).unwrap().set_len(DISK_BYTES).unwrap();
    (dir, path)
}

pub(super) fn guest_with(change: impl FnOnce(&mut BlockConfig)) -> Guest {
    let (dir, path) = disk_file();
    let mut config = config(&path);
    change(&mut config);
    guest_in(dir, config)
}

/// A guest with the disk of this configuration, whose files are in `dir`.
pub(super) fn guest_in(dir: tempfile::TempDir, config: BlockConfig) -> Guest {
    let (gate, faults) = (DiskGate::new(), Arc::new(Faults::default()));
    let path = config.path.clone();
    let (block, handle) = Block::open(config, DiskFiles::by_path(), gate.clone(), faults.clone()).unwrap();
    Guest { driver: attach(block), handle, gate, path, faults, _dir: dir }
}

/// A guest whose disk is opened as the machine opens it. `disk` is a `DiskConfig` without its path.
pub(super) fn guest_from_json(mut disk: serde_json::Value, beginning: StartMode) -> Guest {
    let (dir, path) = disk_file();
    disk["path"] = serde_json::json!(path);
    let (gate, faults) = (DiskGate::new(), Arc::new(Faults::default()));
    let open = DeviceOpener::disk_opener(gate.clone(), faults.clone());
    let (block, handle) = open(&serde_json::from_value(disk).unwrap(), DiskFiles::by_path(), beginning).unwrap();
    if beginning == StartMode::Incoming {
        handle.reopen().unwrap();
    }
    Guest { driver: attach(block), handle, gate, path, faults, _dir: dir }
}

pub(super) fn guest_on(backend: Box<dyn Backend>) -> Guest {
    guest_on_with(backend, |_| {})
}

pub(super) fn guest_on_with(backend: Box<dyn Backend>, change: impl FnOnce(&mut BlockConfig)) -> Guest {
    let (dir, path) = disk_file();
    let mut config = config(&path);
    change(&mut config);
    let (gate, faults) = (DiskGate::new(), Arc::new(Faults::default()));
    let facts = FileInfo::plain(DISK_BYTES);
    let (block, handle) = Block::with_backend(config, facts, gate.clone(), backend, faults.clone());
    Guest { driver: attach(block), handle, gate, path, faults, _dir: dir }
}

/// A submitted request and the address of its status byte.
#[derive(Debug, Clone, Copy)]
pub(super) struct Submitted {
    head: u16,
    status_at: u64,
}

pub(super) const NO_STATUS: u8 = 0xee;

impl Guest {
    pub(super) fn reset_pauses(&self) -> Vec<bool> {
        self.handle.wait_for_pass();
        self.faults.1.lock().unwrap().clone()
    }

    pub(super) fn started(change: impl FnOnce(&mut BlockConfig)) -> Self {
        let mut guest = guest_with(change);
        guest.driver.start();
        guest
    }

    /// Replaces the device by that of a version 2 machine type, and starts a driver on it.
    pub(super) fn on_version_2(mut self, vcpus: u16) -> Self {
        self.driver.reset();
        self.driver = attach(Block::with_profile(&self.handle, profile::DiskProfile::version_2(vcpus)));
        self.driver.start();
        self
    }

    pub(super) fn submit_request(&mut self, kind: u32, sector: u64, data: &[Buffer]) -> Submitted {
        self.submit_on(0, kind, sector, data)
    }

    pub(super) fn submit_on(&mut self, queue: usize, kind: u32, sector: u64, data: &[Buffer]) -> Submitted {
        let mut header = [0; 16];
        header[..4].copy_from_slice(&kind.to_le_bytes());
        header[8..].copy_from_slice(&sector.to_le_bytes());
        let header_at = self.driver.buffer(&header);
        let status_at = self.driver.buffer(&[NO_STATUS]);
        let mut chain = vec![Buffer::Out(header_at, 16)];
        chain.extend_from_slice(data);
        chain.push(Buffer::In(status_at, 1));
        let head = self.driver.submit(queue, &chain);
        Submitted { head, status_at }
    }

    pub(super) fn driver_head(&mut self, kind: u32, sector: u64, data: &[Buffer]) -> u16 {
        self.submit_request(kind, sector, data).head
    }

    pub(super) fn status(&self, request: Submitted) -> u8 {
        self.driver.bytes(request.status_at, 1)[0]
    }

    /// Submits and waits. Returns (status, used length).
    pub(super) fn execute(&mut self, kind: u32, sector: u64, data: &[Buffer]) -> (u8, u32) {
        let request = self.submit_request(kind, sector, data);
        let (head, len) = self.driver.used(0);
        assert_eq!(head, request.head);
        (self.status(request), len)
    }

    pub(super) fn write_disk(&mut self, sector: u64, bytes: &[u8]) -> u8 {
        let at = self.driver.buffer(bytes);
        self.execute(VIRTIO_BLK_T_OUT, sector, &[Buffer::Out(at, bytes.len() as u32)]).0
    }

    pub(super) fn read_disk(&mut self, sector: u64, len: u32) -> (u8, Vec<u8>) {
        let at = self.driver.buffer(&vec![0; len as usize]);
        let (status, used) = self.execute(VIRTIO_BLK_T_IN, sector, &[Buffer::In(at, len)]);
        if status == OK {
            assert_eq!(used, len + 1);
        }
        (status, self.driver.bytes(at, len as usize))
    }

    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + TEST_TIMEOUT
    }
}

pub(super) fn pattern(len: usize, seed: u8) -> Vec<u8> {
    (0..len).map(|i| (i as u8).wrapping_mul(31).wrapping_add(seed)).collect()
}

#[test]
fn written_data_reads_back_and_reaches_the_file() {
    let mut guest = Guest::started(|_| {});
    let bytes = pattern(8192, 1);
    assert_eq!(guest.write_disk(16, &bytes), OK);
    guest.driver.wait_interrupts(0, 1);
    assert_eq!(guest.execute(VIRTIO_BLK_T_FLUSH, 0, &[]).0, OK);
    guest.driver.wait_interrupts(0, 2);
    assert_eq!(guest.read_disk(16, 8192), (OK, bytes.clone()));
    let mut in_file = vec![0; 8192];
    File::open(&guest.path).unwrap().read_exact_at(&mut in_file, 16 * 512).unwrap();
    assert_eq!(in_file, bytes);
    let metrics = guest.handle.metrics();
    assert_eq!(
        (metrics.reads.get(), metrics.writes.get(), metrics.flushes.get(), metrics.bytes_written.get()),
        (1, 1, 1, 8192)
    );
    let waited = [&metrics.read_us, &metrics.write_us, &metrics.flush_us].map(|counter| counter.get());
    assert!(waited.iter().all(|us| (1..10_000_000).contains(us)), "{waited:?}");
    guest.driver.wait_interrupts(0, 3);
}

#[test]
fn worker_threads_do_the_same_as_io_uring() {
    let (dir, path) = disk_file();
    let file = File::options().read(true).write(true).open(&path).unwrap();
    let mut guest = guest_on(Box::new(Workers::new(file).unwrap()));
    guest.driver.start();
    let bytes = pattern(4096, 2);
    assert_eq!(guest.write_disk(0, &bytes), OK);
    assert_eq!(guest.execute(VIRTIO_BLK_T_FLUSH, 0, &[]).0, OK);
    assert_eq!(guest.read_disk(0, 4096), (OK, bytes));
    drop(dir);
}

#[test]
fn scattered_and_unaligned_buffers_arrive_in_order() {
    let mut guest = Guest::started(|_| {});
    let bytes = pattern(2048, 3);
    // Odd lengths at odd addresses, which O_DIRECT cannot use directly.
    let area = guest.driver.buffer(&[0; 8192]);
    let pieces = [(3u64, 701usize), (1001, 11), (1503, 1336)];
    let mut done = 0;
    for (offset, len) in pieces {
        use vm_memory::Bytes;
        let at = vm_memory::GuestAddress(area + offset);
        guest.driver.memory.write_slice(&bytes[done..done + len], at).unwrap();
        done += len;
    }
    let buffers = pieces.map(|(offset, len)| Buffer::Out(area + offset, len as u32));
    assert_eq!(guest.execute(VIRTIO_BLK_T_OUT, 4, &buffers).0, OK);
    let back = guest.driver.buffer(&[0; 4096]);
    let into = [Buffer::In(back + 1, 2000), Buffer::In(back + 2501, 48)];
    assert_eq!(guest.execute(VIRTIO_BLK_T_IN, 4, &into), (OK, 2049));
    let mut read = guest.driver.bytes(back + 1, 2000);
    read.extend(guest.driver.bytes(back + 2501, 48));
    assert_eq!(read, bytes);
}

#[test]
fn pages_that_the_disk_wrote_are_dirty() {
    use vm_memory::bitmap::Bitmap;
    use vm_memory::{GuestAddress, GuestMemoryBackend, GuestMemoryRegion};
    let mut guest = Guest::started(|_| {});
    // A page that the driver has not written.
    let at = crate::virtio::testing::MEMORY_BYTES as u64 - 4096;
    let region = guest.driver.memory.find_region(GuestAddress(at)).unwrap();
    assert!(!region.bitmap().dirty_at(at as usize));
    let (status, _) = guest.execute(VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 4096)]);
    assert_eq!(status, OK);
    let region = guest.driver.memory.find_region(GuestAddress(at)).unwrap();
    assert!(region.bitmap().dirty_at(at as usize));
}

#[test]
fn a_read_only_disk_is_read_but_never_written() {
    let mut guest = Guest::started(|config| config.read_only = true);
    assert_ne!(guest.driver.device_features() & 1 << 5, 0, "VIRTIO_BLK_F_RO is offered");
    assert_eq!(guest.write_disk(0, &[7; 512]), IO_ERROR);
    assert_eq!(guest.read_disk(0, 512), (OK, vec![0; 512]));
}

#[test]
fn writes_past_the_end_fail() {
    let mut guest = Guest::started(|_| {});
    let last = DISK_BYTES / 512 - 1;
    assert_eq!(guest.write_disk(last, &[5; 512]), OK);
    assert_eq!(guest.write_disk(last, &[5; 1024]), IO_ERROR);
    assert_eq!(guest.write_disk(u64::MAX, &[5; 512]), IO_ERROR);
    assert_eq!(guest.handle.metrics().errors.get(), 2);
    assert_eq!(std::fs::metadata(&guest.path).unwrap().len(), DISK_BYTES);
}

#[test]
fn a_truncated_file_returns_errors_instead_of_zeros() {
    let mut guest = Guest::started(|_| {});
    File::options().write(true).open(&guest.path).unwrap().set_len(4096).unwrap();
    assert_eq!(guest.read_disk(64, 512).0, IO_ERROR);
    assert_eq!(guest.read_disk(0, 512).0, OK);
}

#[test]
fn the_serial_is_twenty_bytes() {
    let mut guest = Guest::started(|_| {});
    let at = guest.driver.buffer(&[0xff; 20]);
    let (status, used) = guest.execute(VIRTIO_BLK_T_GET_ID, 0, &[Buffer::In(at, 20)]);
    assert_eq!((status, used), (OK, 21));
    assert_eq!(&guest.driver.bytes(at, 20), b"disk-0001\0\0\0\0\0\0\0\0\0\0\0");
}

#[test]
fn a_longer_serial_is_truncated_to_twenty_bytes() {
    let mut guest = Guest::started(|config| config.serial = "0c1f6d52-8f0e-4b7a-9d55-3a6e1b2c4d5e".into());
    let at = guest.driver.buffer(&[0; 36]);
    assert_eq!(guest.execute(VIRTIO_BLK_T_GET_ID, 0, &[Buffer::In(at, 36)]), (OK, 21));
    assert_eq!(&guest.driver.bytes(at, 21), b"0c1f6d52-8f0e-4b7a-9\0");
}

#[test]
fn discard_and_zeros_leave_zeros() {
    let mut guest = Guest::started(|_| {});
    guest.write_disk(0, &[9; 16384]);
    for (kind, sector) in [(VIRTIO_BLK_T_DISCARD, 0u64), (VIRTIO_BLK_T_WRITE_ZEROES, 16)] {
        let mut range = [0; 16];
        range[..8].copy_from_slice(&sector.to_le_bytes());
        range[8..12].copy_from_slice(&8u32.to_le_bytes());
        let at = guest.driver.buffer(&range);
        let (status, _) = guest.execute(kind, 0, &[Buffer::Out(at, 16)]);
        // If the file system lacks the operation, the status is unsupported and the guest writes zeros itself.
        if status == UNSUPPORTED {
            continue;
        }
        assert_eq!(status, OK);
        assert_eq!(guest.read_disk(sector, 4096), (OK, vec![0; 4096]));
    }
    assert_eq!(guest.read_disk(8, 512), (OK, vec![9; 512]));
}

#[test]
fn discard_is_not_offered_when_disabled() {
    const DISCARD: u64 = 1 << 13;
    assert_ne!(
        Guest::started(|_| {}).driver.device_features() & DISCARD,
        0,
        "the file system of the tests can free space"
    );
    assert_eq!(Guest::started(|config| config.discard = Discard::Ignore).driver.device_features() & DISCARD, 0);
}

#[test]
fn a_disk_uses_the_configured_block_size() {
    let mut guest = Guest::started(|config| config.block_size = BlockSize::B4096);
    assert_eq!(guest.write_disk(8, &pattern(4096, 1)), OK);
    assert_eq!(guest.write_disk(8, &pattern(512, 1)), IO_ERROR);
    let mut guest = Guest::started(|config| config.block_size = BlockSize::Device);
    assert_eq!(guest.write_disk(8, &pattern(4096, 1)), OK);
}

#[test]
fn all_requests_in_a_full_ring_complete() {
    let mut guest = Guest::started(|_| {});
    let at = guest.driver.buffer(&pattern(512, 4));
    let mut heads: Vec<u16> =
        (0..80).map(|i| guest.submit_request(VIRTIO_BLK_T_OUT, i, &[Buffer::Out(at, 512)]).head).collect();
    let mut completed: Vec<u16> = (0..80).map(|_| guest.driver.used(0).0).collect();
    heads.sort_unstable();
    completed.sort_unstable();
    assert_eq!(completed, heads);
}

#[test]
fn a_hostile_chain_stops_the_disk_until_the_reset() {
    let mut guest = Guest::started(|_| {});
    // The header's address is outside guest memory.
    guest.driver.descriptor(0, 0, Descriptor { address: u64::MAX - 8, len: 16, flags: NEXT, next: 1 });
    guest.driver.offer(0, 0);
    guest.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);
    guest.driver.reset();
    guest.driver.start();
    assert_eq!(guest.write_disk(0, &[1; 512]), OK);
}

#[test]
fn a_chain_without_a_status_byte_stops_the_disk() {
    let mut guest = Guest::started(|_| {});
    let header = guest.driver.buffer(&[0; 16]);
    guest.driver.descriptor(0, 0, Descriptor { address: header, len: 16, flags: 0, next: 0 });
    guest.driver.offer(0, 0);
    guest.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);
}

#[test]
fn a_status_byte_of_length_zero_stops_the_disk() {
    let mut guest = Guest::started(|_| {});
    let header = guest.driver.buffer(&[0; 16]);
    for (i, (len, flags)) in [(16, NEXT), (0, WRITE)].into_iter().enumerate() {
        guest.driver.descriptor(0, i as u16, Descriptor { address: header, len, flags, next: 1 });
    }
    guest.driver.offer(0, 0);
    guest.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);
}

#[test]
fn a_missing_small_or_special_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let gate = DiskGate::new();
    let open = |config| Block::open(config, DiskFiles::by_path(), gate.clone(), Arc::new(Faults::default())).err();
    let missing = open(config(&dir.path().join("none")));
    assert!(matches!(missing, Some(BlockError::Open { .. })));
    let small = dir.path().join("small");
    std::fs::write(&small, b"tiny").unwrap();
    assert!(matches!(open(config(&small)), Some(BlockError::Empty { bytes: 4, .. })));
    let mut null = config("/dev/null".as_ref());
    null.read_only = true;
    assert!(matches!(open(null), Some(BlockError::UnsupportedFileType { .. })));
}
