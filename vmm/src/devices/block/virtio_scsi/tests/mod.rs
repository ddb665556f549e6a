//! Tests the virtio-scsi controller with a fake driver that behaves like Linux.

mod passthrough;
mod version_2;

use std::fs::File;
use std::os::unix::fs::FileExt;

use vmm_control::{DiskBus, OnError, RateLimit};

use super::super::config::BlockConfig;
use super::super::fault_tests::guest_with_injector;
use super::super::hung_disk_tests::hanging;
use super::super::migration_tests::Destination;
use super::super::tests::{Guest, guest_from_json, guest_on_with, pattern};
use super::response::RESPONSE_BYTES;
use super::{CONTROL_QUEUE, REQUEST_QUEUE};
use crate::lease::quiesce::Quiesce;
use crate::machine::build::StartMode;
use crate::pci::PciFunction;
use crate::virtio::testing::Buffer;

const CONTROL: usize = CONTROL_QUEUE as usize;
const REQUESTS: usize = REQUEST_QUEUE as usize;
const DISK: [u8; 8] = [1, 0, 0x40, 0, 0, 0, 0, 0];
const NO_STATUS: u8 = 0xee;

/// The decoded response.
#[derive(Debug, PartialEq, Eq)]
struct ScsiResponse {
    /// 0 if the command reached the disk.
    response: u8,
    status: u8,
    /// Sense key and additional sense code.
    sense: (u8, u8),
    residual: u32,
}

const GOOD: ScsiResponse = ScsiResponse { response: 0, status: 0, sense: (0, 0), residual: 0 };

fn check_condition(key: u8, code: u8, residual: u32) -> ScsiResponse {
    ScsiResponse { response: 0, status: 2, sense: (key, code), residual }
}

fn on_scsi(change: impl FnOnce(&mut BlockConfig)) -> impl FnOnce(&mut BlockConfig) {
    move |config| {
        config.bus = DiskBus::Scsi;
        change(config);
    }
}

impl Guest {
    /// Submits a command to a LUN. Returns the address of the response.
    fn send_to(&mut self, unit: [u8; 8], command: &[u8], data: &[Buffer]) -> u64 {
        self.send_on(REQUESTS, unit, command, data)
    }

    fn send_on(&mut self, queue: usize, unit: [u8; 8], command: &[u8], data: &[Buffer]) -> u64 {
        let mut header = [0; 51];
        header[..8].copy_from_slice(&unit);
        header[19..][..command.len()].copy_from_slice(command);
        let header_at = self.driver.buffer(&header);
        let response_at = self.driver.buffer(&[NO_STATUS; RESPONSE_BYTES]);
        let (out, back): (Vec<Buffer>, Vec<Buffer>) = data.iter().partition(|buffer| matches!(buffer, Buffer::Out(..)));
        let header = [Buffer::Out(header_at, 51)];
        let response = [Buffer::In(response_at, RESPONSE_BYTES as u32)];
        self.driver.submit(queue, &[&header[..], &out, &response, &back].concat());
        response_at
    }

    fn read_response(&self, response_at: u64) -> ScsiResponse {
        let bytes = self.driver.bytes(response_at, RESPONSE_BYTES);
        let residual = u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
        ScsiResponse { response: bytes[11], status: bytes[10], sense: (bytes[14], bytes[24]), residual }
    }

    fn scsi_to(&mut self, unit: [u8; 8], command: &[u8], data: &[Buffer]) -> ScsiResponse {
        let response_at = self.send_to(unit, command, data);
        self.driver.used(REQUESTS);
        self.read_response(response_at)
    }

    fn scsi(&mut self, command: &[u8], data: &[Buffer]) -> ScsiResponse {
        self.scsi_to(DISK, command, data)
    }

    fn write_10(&mut self, block: u8, bytes: &[u8]) -> ScsiResponse {
        let at = self.driver.buffer(bytes);
        self.scsi(&write_10(block, bytes.len()), &[Buffer::Out(at, bytes.len() as u32)])
    }

    fn read_10(&mut self, block: u8, len: usize) -> (ScsiResponse, Vec<u8>) {
        let at = self.driver.buffer(&vec![0; len]);
        let response = self.scsi(&[0x28, 0, 0, 0, 0, block, 0, 0, (len / 512) as u8, 0], &[Buffer::In(at, len as u32)]);
        (response, self.driver.bytes(at, len))
    }

    /// Submits a task management request. Returns the address of the response.
    fn manage(&mut self, function: u32, unit: [u8; 8]) -> u64 {
        let request = [&0u32.to_le_bytes()[..], &function.to_le_bytes(), &unit, &[0; 8]].concat();
        let (request_at, response_at) = (self.driver.buffer(&request), self.driver.buffer(&[NO_STATUS]));
        self.driver.submit(CONTROL, &[Buffer::Out(request_at, 24), Buffer::In(response_at, 1)]);
        response_at
    }
}

fn write_10(block: u8, len: usize) -> [u8; 10] {
    [0x2a, 0, 0, 0, 0, block, 0, 0, (len / 512) as u8, 0]
}

#[test]
fn a_driver_finds_a_controller_with_one_disk() {
    let mut guest = Guest::started(on_scsi(|_| {}));
    let mut device = [0; 2];
    guest.driver.function.config_read(2, &mut device);
    assert_eq!(u16::from_le_bytes(device), 0x1048);
    let config = |at: u64, len| guest.driver.read(0x2000 + at, len);
    assert_eq!((config(0, 4), config(4, 4), config(20, 4), config(24, 4)), (1, 254, 96, 32));
    assert_eq!((config(28, 2), config(30, 2), config(32, 4)), (0, 1, 1));

    let inquiry = [0x12, 0, 0, 0, 36, 0];
    let at = guest.driver.buffer(&[0; 36]);
    let data = [Buffer::In(at, 36)];
    assert_eq!(guest.scsi(&inquiry, &data), GOOD);
    assert_eq!(guest.driver.bytes(at + 8, 12), b"Quorate DISK");
    let bad_target = ScsiResponse { response: 3, residual: 36, ..GOOD };
    for unit in [[1, 1, 0x40, 0, 0, 0, 0, 0], [1, 0, 0x40, 1, 0, 0, 0, 0], [0xc1, 1, 0, 0, 0, 0, 0, 0], [0; 8]] {
        assert_eq!(guest.scsi_to(unit, &inquiry, &data), bad_target, "{unit:x?}");
    }
}

/// The expected bytes follow QEMU's `hw/scsi/scsi-disk.c`, with the `serial` and `device_id` that libvirt passes.
#[test]
fn a_disk_with_qemu_identity_reports_its_whole_serial_as_qemu_does() {
    const SERIAL: &str = "0c1f6d52-8f0e-4b7a-9d55-3a6e1b2c4d5e";
    for beginning in [StartMode::Boot, StartMode::Incoming] {
        let disk = serde_json::json!({"id": "sda", "bus": "scsi", "serial": SERIAL, "qemu_identity": true});
        let mut guest = guest_from_json(disk, beginning);
        guest.driver.start();
        let mut inquire = |is_vpd: u8, page: u8, len: u8| {
            let at = guest.driver.buffer(&[0; 64]);
            assert_eq!(guest.scsi(&[0x12, is_vpd, page, 0, len, 0], &[Buffer::In(at, len.into())]), GOOD);
            guest.driver.bytes(at, len.into())
        };
        assert_eq!(&inquire(0, 0, 32)[8..], b"QEMU    QEMU HARDDISK   ");
        assert_eq!(inquire(1, 0x80, 40), [&[0, 0x80, 0, 36], SERIAL.as_bytes()].concat());
        assert_eq!(inquire(1, 0x83, 44), [&[0, 0x83, 0, 40, 2, 0, 0, 36], SERIAL.as_bytes()].concat());
    }
}

#[test]
fn written_data_reads_back_and_reaches_the_file() {
    let mut guest = Guest::started(on_scsi(|_| {}));
    let bytes = pattern(8192, 1);
    assert_eq!(guest.write_10(16, &bytes), GOOD);
    guest.driver.wait_interrupts(REQUESTS, 1);
    assert_eq!(guest.scsi(&[0x35], &[]), GOOD);
    guest.driver.wait_interrupts(REQUESTS, 2);
    assert_eq!(guest.read_10(16, 8192), (GOOD, bytes.clone()));
    let mut in_file = vec![0; 8192];
    File::open(&guest.path).unwrap().read_exact_at(&mut in_file, 16 * 512).unwrap();
    assert_eq!(in_file, bytes);
    let metrics = guest.handle.metrics();
    let counted = [&metrics.reads, &metrics.writes, &metrics.flushes, &metrics.bytes_read].map(|counter| counter.get());
    assert_eq!(counted, [1, 1, 1, 8192]);
    guest.driver.wait_interrupts(REQUESTS, 3);
}

#[test]
fn the_residual_count_is_reported() {
    let mut guest = Guest::started(on_scsi(|_| {}));
    let at = guest.driver.buffer(&[7; 4096]);
    assert_eq!(guest.scsi(&write_10(0, 512), &[Buffer::Out(at, 4096)]), ScsiResponse { residual: 3584, ..GOOD });
    assert_eq!(guest.scsi(&[0x12, 0, 0, 0, 96, 0], &[Buffer::In(at, 96)]), ScsiResponse { residual: 60, ..GOOD });
    let overrun = |residual| ScsiResponse { response: 1, residual, ..GOOD };
    assert_eq!(guest.scsi(&write_10(0, 1024), &[Buffer::Out(at, 512)]), overrun(512));
    assert_eq!(guest.scsi(&[0x12, 0, 0, 0, 36, 0], &[Buffer::In(at, 35)]), overrun(35));
    // Data in the wrong direction, or in both.
    assert_eq!(guest.scsi(&write_10(0, 512), &[Buffer::In(at, 512)]), overrun(512));
    let both = guest.scsi(&write_10(0, 512), &[Buffer::Out(at, 512), Buffer::In(at, 512)]);
    assert_eq!(both, ScsiResponse { response: 9, residual: 1024, ..GOOD });
}

#[test]
fn space_is_freed_and_zeros_are_written() {
    let mut guest = Guest::started(on_scsi(|_| {}));
    guest.write_10(0, &[9; 16384]);
    let range = [&[0, 22, 0, 16, 0, 0, 0, 0][..], &0u64.to_be_bytes(), &8u32.to_be_bytes(), &[0; 4]].concat();
    let (list, zeros) = (guest.driver.buffer(&range), guest.driver.buffer(&[0; 512]));
    assert_eq!(guest.scsi(&[0x42, 0, 0, 0, 0, 0, 0, 0, 24, 0], &[Buffer::Out(list, 24)]), GOOD);
    assert_eq!(guest.scsi(&[0x41, 0, 0, 0, 0, 16, 0, 0, 8, 0], &[Buffer::Out(zeros, 512)]), GOOD);
    for (block, byte) in [(0, 0), (8, 9), (16, 0)] {
        assert_eq!(guest.read_10(block, 4096), (GOOD, vec![byte; 4096]), "{block}");
    }
}

#[test]
fn storage_and_driver_errors_are_reported_in_sense_data() {
    let mut guest = Guest::started(on_scsi(|config| config.read_only = true));
    assert_eq!(guest.write_10(0, &[1; 512]), check_condition(7, 0x27, 512));
    let beyond = guest.scsi(&[0x28, 0, 0, 0, 8, 0, 0, 0, 1, 0], &[]);
    assert_eq!(beyond, check_condition(5, 0x21, 0));

    let (mut guest, injector) = guest_with_injector(on_scsi(|config| config.on_error = OnError::Report));
    injector.fail_with(libc::EIO);
    assert_eq!(guest.write_10(0, &[1; 512]), check_condition(3, 0x0c, 0));
    assert_eq!(guest.read_10(0, 512).0, check_condition(3, 0x11, 0));
    injector.fail_with(libc::EOPNOTSUPP);
    let zeros = guest.driver.buffer(&[0; 512]);
    let response = guest.scsi(&[0x41, 0, 0, 0, 0, 0, 0, 0, 8, 0], &[Buffer::Out(zeros, 512)]);
    assert_eq!(response, check_condition(3, 0x0c, 0), "writing the zeros has failed too");
    let range = [&[0, 22, 0, 16, 0, 0, 0, 0][..], &0u64.to_be_bytes(), &8u32.to_be_bytes(), &[0; 4]].concat();
    let list = guest.driver.buffer(&range);
    let response = guest.scsi(&[0x42, 0, 0, 0, 0, 0, 0, 0, 24, 0], &[Buffer::Out(list, 24)]);
    assert_eq!(response, check_condition(5, 0x20, 0), "the driver stops using UNMAP");
}

#[test]
fn a_fua_write_is_durable_at_completion() {
    let (backend, remote) = hanging();
    let mut guest = guest_on_with(backend, on_scsi(|_| {}));
    guest.driver.start();
    let at = guest.driver.buffer(&[1; 512]);
    for (flags, is_durable) in [(8, true), (0, false)] {
        let mut command = write_10(0, 512);
        command[1] = flags;
        guest.send_to(DISK, &command, &[Buffer::Out(at, 512)]);
        remote.wait_held(1);
        assert_eq!(remote.all_durable(), is_durable);
        remote.finish();
        guest.driver.used(REQUESTS);
    }
}

#[test]
fn a_lun_reset_completes_after_the_requests_in_flight() {
    const RESET: u32 = 5;
    let (backend, remote) = hanging();
    let mut guest = guest_on_with(backend, on_scsi(|_| {}));
    guest.driver.start();
    let at = guest.driver.buffer(&[1; 512]);
    let hangs = guest.send_to(DISK, &write_10(0, 512), &[Buffer::Out(at, 512)]);
    remote.wait_held(1);
    let reset = guest.manage(RESET, DISK);
    // A save waits for the current batch, which may have checked the control queue too early to find the reset.
    guest.driver.function.save().unwrap_err();
    // This request does not start before the reset completes, because the reset could apply to it.
    let later = guest.send_to(DISK, &[0], &[]);
    // The disk thread responds after it has checked the queues.
    guest.driver.function.save().unwrap_err();
    guest.driver.function.save().unwrap_err();
    assert_eq!((guest.driver.try_used(CONTROL), guest.driver.try_used(REQUESTS)), (None, None));
    assert_eq!(guest.reset_pauses(), [true], "Windows' vioscsi releases the buffers without waiting for the response");
    remote.finish();
    guest.driver.used(CONTROL);
    assert_eq!(guest.reset_pauses(), [true, false]);
    for _ in 0..2 {
        guest.driver.used(REQUESTS);
    }
    let sent_back = ScsiResponse { response: 4, ..GOOD };
    assert_eq!(
        (guest.read_response(hangs), guest.read_response(later), guest.driver.bytes(reset, 1)),
        (GOOD, sent_back, vec![0])
    );

    for (function, unit, response) in [(0, DISK, 0), (6, DISK, 0), (2, DISK, 11), (99, DISK, 11), (RESET, [0; 8], 3)] {
        let response_at = guest.manage(function, unit);
        assert_eq!(guest.driver.used(CONTROL).1, 1);
        assert_eq!(guest.driver.bytes(response_at, 1), [response], "{function}");
    }
}

/// After the reset completes, the driver reuses the memory of those requests.
#[test]
fn no_request_from_before_a_reset_starts_after_it() {
    let limit = RateLimit { iops: Some(1), ..RateLimit::default() };
    let mut guest = Guest::started(on_scsi(|config| config.rate_limit = Some(limit)));
    let at = guest.driver.buffer(&[1; 512]);
    let writes: Vec<u64> =
        (0..6).map(|block| guest.send_to(DISK, &write_10(block, 512), &[Buffer::Out(at, 512)])).collect();
    let reset = guest.manage(5, DISK);
    guest.driver.used(CONTROL);
    assert_eq!(guest.driver.bytes(reset, 1), [0]);
    writes.iter().for_each(|_| _ = guest.driver.used(REQUESTS));
    let sent_back = writes.iter().filter(|write| guest.read_response(**write).response == 4).count();
    assert!(sent_back > 0, "all were quicker than the reset");
    let in_file = std::fs::read(&guest.path).unwrap();
    let written = (0..6).filter(|block| in_file[block * 512] == 1).count();
    assert_eq!(written + sent_back, writes.len());
}

#[test]
fn pending_requests_migrate_with_the_guest() {
    let (mut guest, injector) = guest_with_injector(on_scsi(|config| config.on_error = OnError::Stop));
    // Gives the two queues different positions.
    guest.manage(0, DISK);
    guest.driver.used(CONTROL);
    injector.fail_with(libc::EIO);
    let at = guest.driver.buffer(&pattern(1024, 8));
    let waits = guest.send_to(DISK, &write_10(8, 512), &[Buffer::Out(at, 1024)]);
    guest.wait_stops(1);
    guest.gate.hold_for_save();
    injector.recover();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    let saved = guest.driver.function.save().unwrap();

    let on_virtio = Guest::started(|_| {});
    let result = Destination::new(&on_virtio).function.restore(saved.clone());
    assert!(result.is_err(), "another device");

    let destination = Destination::new(&guest);
    destination.function.restore(saved).unwrap();
    destination.handle.reopen().unwrap();
    destination.gate.release_save_hold();
    destination.handle.kick();
    guest.driver.function = destination.function.clone();
    guest.driver.used(REQUESTS);
    assert_eq!(guest.read_response(waits), ScsiResponse { residual: 512, ..GOOD });
    assert_eq!(std::fs::read(&guest.path).unwrap()[8 * 512..9 * 512], pattern(1024, 8)[..512]);
    // Both queues continue from their restored positions.
    guest.manage(0, DISK);
    guest.driver.used(CONTROL);
    assert_eq!(guest.read_10(8, 512), (GOOD, pattern(512, 8)));
}
