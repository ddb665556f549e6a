//! Tests disks with the [profiles](crate::virtio::driver_profiles) of Windows and FreeBSD drivers, and migration from
//! and to releases with lower request limits.

use std::fs::File;
use std::os::unix::fs::FileExt;

use serde_json::{Value, json};
use virtio_bindings::virtio_blk::{VIRTIO_BLK_F_DISCARD, VIRTIO_BLK_F_SIZE_MAX, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT};
use vmm_control::{Discard, DiskBus, RateLimit};

use super::migration_tests::Destination;
use super::state::SavedBlock;
use super::tests::{Guest, NO_STATUS, OK, config, guest_in, guest_with};
use crate::lease::quiesce::Quiesce;
use crate::machine::layout::Layout;
use crate::pci::PciFunction;
use crate::pci::topology::FIRST_SLOT_DEVICE;
use crate::saved::payload::{PayloadKind, Payloads};
use crate::saved::stream::{Item, SaveStreamReader};
use crate::sync::locked;
use crate::virtio::driver_profiles::{LargestRequest, Profile};
use crate::virtio::testing::{Buffer, test_data};

const SIZE_MAX: u64 = 1 << VIRTIO_BLK_F_SIZE_MAX;
/// Where the test requests start on the disk.
const SECTOR: u8 = 8;

/// After the first request, this limit keeps the next one pending for the rest of the test.
fn one_request_only() -> Option<RateLimit> {
    Some(RateLimit { bytes_per_second: Some(1), ..RateLimit::default() })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Read,
    Write,
}

struct Disk {
    guest: Guest,
    bus: DiskBus,
}

impl Disk {
    fn new(bus: DiskBus, rate_limit: Option<RateLimit>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk.raw");
        File::create(&path).unwrap().set_len(32 << 20).unwrap();
        Self { guest: guest_in(dir, super::BlockConfig { bus, rate_limit, ..config(&path) }), bus }
    }

    fn attached(profile: Profile, rate_limit: Option<RateLimit>) -> (Self, LargestRequest) {
        let bus = if profile == Profile::Vioscsi { DiskBus::Scsi } else { DiskBus::Virtio };
        let mut disk = Self::new(bus, rate_limit);
        let largest = profile.attach(&mut disk.guest.driver).expect("the driver must attach");
        (disk, largest)
    }

    fn queue(&self) -> usize {
        if self.bus == DiskBus::Scsi { 2 } else { 0 }
    }

    /// Submits a transfer in an indirect table. Returns the address and length of its status, which is zero on success.
    fn submit(&mut self, direction: Direction, segments: &[(u64, u32)]) -> (u64, usize) {
        let is_write = direction == Direction::Write;
        let (header, response_bytes, status) = match self.bus {
            DiskBus::Virtio => {
                let kind = if is_write { VIRTIO_BLK_T_OUT } else { VIRTIO_BLK_T_IN };
                ([u64::from(kind).to_le_bytes(), u64::from(SECTOR).to_le_bytes()].concat(), 1, 0..1)
            }
            DiskBus::Scsi | DiskBus::Sata => {
                let [high, low] = ((segments.iter().map(|(_, len)| len).sum::<u32>() / 512) as u16).to_be_bytes();
                let mut header = vec![0; 51];
                header[0] = 1;
                let opcode = if is_write { 0x2a } else { 0x28 };
                header[19..29].copy_from_slice(&[opcode, 0, 0, 0, 0, SECTOR, 0, high, low, 0]);
                // Sense length, residual, status qualifier, status and response.
                (header, 108, 0..12)
            }
        };
        let queue = self.queue();
        let driver = &mut self.guest.driver;
        let mut chain = vec![Buffer::Out(driver.buffer(&header), header.len() as u32)];
        let buffer = if is_write { Buffer::Out } else { Buffer::In };
        chain.extend(segments.iter().map(|(address, len)| buffer(*address, *len)));
        let response_at = driver.buffer(&vec![NO_STATUS; response_bytes]);
        let position = if self.bus == DiskBus::Scsi && !is_write { 1 } else { chain.len() };
        chain.insert(position, Buffer::In(response_at, response_bytes as u32));
        driver.submit_indirect(queue, &chain);
        (response_at, status.len())
    }

    fn expect_success(&mut self, (status_at, len): (u64, usize)) {
        let queue = self.queue();
        let driver = &mut self.guest.driver;
        driver.wait("the response", |driver| driver.needs_reset() || driver.bytes(status_at, 1) != [NO_STATUS]);
        assert!(!driver.needs_reset(), "the device set NEEDS_RESET");
        driver.used(queue);
        assert_eq!(driver.bytes(status_at, len), vec![0; len], "the status");
    }

    fn transfer(&mut self, direction: Direction, segments: &[(u64, u32)]) {
        let status = self.submit(direction, segments);
        self.expect_success(status);
    }

    fn file_contents(&self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        File::open(&self.guest.path).unwrap().read_exact_at(&mut bytes, u64::from(SECTOR) * 512).unwrap();
        bytes
    }

    fn save(&self) -> Value {
        self.guest.gate.hold_for_save();
        self.guest.handle.cancel_and_drain(self.guest.deadline()).unwrap();
        self.guest.driver.function.save().unwrap()
    }

    /// Continues on a new device without a rate limit.
    fn restore(&mut self, saved: Value) {
        locked(&self.guest.handle.config_and_info).0.rate_limit = None;
        let Destination { function, handle, gate } = Destination::new(&self.guest);
        function.restore(saved).unwrap();
        handle.reopen().unwrap();
        gate.release_save_hold();
        handle.kick();
        (self.guest.driver.function, self.guest.handle, self.guest.gate) = (function, handle, gate);
    }

    /// Migrates a rate-limited disk while a write is pending, and returns the state in which it was saved.
    fn migrate_with_pending_write(&mut self, segments: &[(u64, u32)]) -> Value {
        let first = self.guest.driver.buffer(&[0; 4096]);
        self.transfer(Direction::Write, &[(first, 4096)]);
        let status = self.submit(Direction::Write, segments);
        let metrics = self.guest.handle.metrics();
        self.guest.driver.wait("the write to be popped", |driver| {
            driver.needs_reset() || metrics.parked.get() + metrics.errors.get() > 0
        });
        let saved = self.save();
        assert_eq!(saved["device"]["pending"].as_array().unwrap().len(), 1, "pending requests");
        self.restore(saved.clone());
        self.expect_success(status);
        saved
    }
}

/// Releases 1ef92bf and 6b0a5d2 decode a disk's state as a `SavedBlock`, and reject the guest if that fails.
fn earlier_releases_accept(saved: &Value) -> bool {
    serde_json::from_value::<SavedBlock>(saved["device"].clone()).is_ok()
}

/// Writes and reads the driver's largest request, with buffers that O_DIRECT accepts and with buffers that it does not.
fn transfer_largest_request(profile: Profile) -> LargestRequest {
    let results = [512, 4].map(|first_offset| {
        let (mut disk, largest) = Disk::attached(profile, None);
        let data = test_data(largest.bytes);
        let source = disk.guest.driver.scatter(&data, first_offset);
        assert_eq!(source.len(), largest.segments);
        disk.transfer(Direction::Write, &source);
        assert!(disk.file_contents(data.len()) == data, "the file differs from the written data");
        let target = disk.guest.driver.scatter(&vec![0; data.len()], first_offset);
        disk.transfer(Direction::Read, &target);
        assert!(disk.guest.driver.gather(&target) == data, "the read data differs from the file");
        largest
    });
    results[0]
}

#[test]
fn vioscsi_transfers_its_largest_request() {
    assert_eq!(transfer_largest_request(Profile::Vioscsi), LargestRequest { segments: 513, bytes: 2 << 20 });
}

#[test]
fn viostor_transfers_its_largest_request() {
    assert_eq!(transfer_largest_request(Profile::Viostor), LargestRequest { segments: 254, bytes: 253 * 4096 });
}

#[test]
fn vtblk_attaches_and_transfers_its_largest_request() {
    assert_eq!(transfer_largest_request(Profile::Vtblk), LargestRequest { segments: 254, bytes: 253 * 4096 });
}

#[test]
fn the_largest_request_of_each_driver_migrates_while_pending() {
    for (profile, can_downgrade) in [(Profile::Viostor, true), (Profile::Vioscsi, false), (Profile::Vtblk, true)] {
        let (mut disk, largest) = Disk::attached(profile, one_request_only());
        let data = test_data(largest.bytes);
        let source = disk.guest.driver.scatter(&data, 512);
        let saved = disk.migrate_with_pending_write(&source);
        assert!(disk.file_contents(data.len()) == data, "{profile:?}: the file differs from the written data");
        assert_eq!(earlier_releases_accept(&saved), can_downgrade, "{profile:?}");
        assert_eq!(earlier_releases_accept(&disk.save()), can_downgrade, "{profile:?}, after one migration");
    }
}

/// Without SIZE_MAX, Linux sends requests up to `max_sectors_kb`, which an administrator can raise.
#[test]
fn a_request_of_17_mib_migrates_while_pending_but_not_to_earlier_releases() {
    let mut disk = Disk::new(DiskBus::Virtio, one_request_only());
    disk.guest.driver.start();
    let data = test_data(1 << 20);
    let address = disk.guest.driver.buffer(&data);
    let saved = disk.migrate_with_pending_write(&[(address, 1 << 20); 17]);
    assert!(disk.file_contents(17 << 20) == data.repeat(17), "the file differs from the written data");
    assert!(!earlier_releases_accept(&saved));
}

#[test]
fn a_chain_may_have_1024_buffers_like_in_qemu_and_no_more() {
    let mut disk = Disk::new(DiskBus::Virtio, one_request_only());
    disk.guest.driver.start();
    let data = test_data(512);
    let sector = (disk.guest.driver.buffer(&data), 512);
    disk.migrate_with_pending_write(&[sector; 1022]);
    assert!(disk.file_contents(1022 * 512) == data.repeat(1022), "the file differs from the written data");
    disk.submit(Direction::Write, &[sector; 1023]);
    disk.guest.driver.wait("NEEDS_RESET", |driver| driver.needs_reset());
}

#[test]
fn a_guest_from_an_earlier_release_keeps_size_max() {
    let (mut disk, _) = Disk::attached(Profile::Viostor, None);
    let mut saved = disk.save();
    for field in ["device_features", "driver_features"] {
        saved["registers"][field] = json!(saved["registers"][field].as_u64().unwrap() | SIZE_MAX);
    }
    disk.restore(saved.clone());
    let data = test_data(4096);
    let source = disk.guest.driver.scatter(&data, 0);
    disk.transfer(Direction::Write, &source);
    assert_eq!(disk.file_contents(4096), data);
    assert_eq!(
        (disk.guest.driver.device_features() & SIZE_MAX, disk.guest.driver.read(0x2008, 4)),
        (SIZE_MAX, 64 << 10)
    );
    let saved_again = disk.save();
    assert_eq!(saved_again["registers"], saved["registers"]);
    assert!(earlier_releases_accept(&saved_again));
}

/// Hosts of earlier releases enable discard for a preallocated disk, and current ones do not.
#[test]
fn a_guest_keeps_its_features_on_a_host_with_another_discard_setting() {
    for (source, target) in [(Discard::Unmap, Discard::Ignore), (Discard::Ignore, Discard::Unmap)] {
        let mut disk = Disk { guest: Guest::started(|config| config.discard = source), bus: DiskBus::Virtio };
        let saved = disk.save();
        locked(&disk.guest.handle.config_and_info).0.discard = target;
        disk.restore(saved);
        assert_eq!(disk.guest.driver.device_features() & (1 << VIRTIO_BLK_F_DISCARD) != 0, source == Discard::Unmap);
        assert_eq!(disk.guest.write_disk(SECTOR.into(), &[7; 512]), OK);
        assert_eq!(disk.file_contents(512), [7; 512]);
    }
}

/// A host with another CPU rejects the fixtures before it reaches their devices, so this test restores only a disk.
#[test]
fn the_disk_of_a_guest_that_a_release_saved_is_restored_with_size_max() {
    let fixture = include_bytes!("../../../tests/fixtures/saved/format-2.saved");
    let (header, mut reader) = SaveStreamReader::start(&fixture[..]).unwrap();
    reader.accept(&Layout::new(header.shape.memory_bytes, header.shape.max_memory_bytes));
    let mut payloads = Payloads::default();
    loop {
        match reader.next_item().unwrap() {
            Item::Pages { .. } | Item::Zeros { .. } => {}
            Item::State(payload) => payloads.add(payload).unwrap(),
            Item::End => break,
        }
    }
    let pci: Value = payloads.take(PayloadKind::Pci, 0).unwrap();
    let mut disk = Disk { guest: guest_with(|config| config.serial = "first".into()), bus: DiskBus::Virtio };
    assert_eq!(disk.guest.driver.device_features() & SIZE_MAX, 0);
    disk.restore(pci[format!("00:{:02x}.0", FIRST_SLOT_DEVICE + 1)]["child"].clone());
    assert_eq!(disk.guest.driver.device_features() & SIZE_MAX, SIZE_MAX);
}
