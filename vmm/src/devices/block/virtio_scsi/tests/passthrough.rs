//! Tests a passthrough disk. The test takes the place of hostd.

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use vmm_control::scsi::{SYNC_PATHS, ScsiResponse as LunResponse};

use super::*;
use crate::devices::block::fault_tests::{FaultInjector, faulty_backend};
use crate::devices::block::thread::Command;

const READ_KEYS: [u8; 10] = [0x5e, 0, 0, 0, 0, 0, 0, 0, 16, 0];
const PREEMPT: [u8; 10] = [0x5f, 4, 5, 0, 0, 0, 0, 0, 24, 0];
const CONFLICT: ScsiResponse = ScsiResponse { status: 0x18, ..GOOD };

struct Hostd(UnixStream);

impl Hostd {
    fn attach(guest: &Guest) -> Hostd {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let (own, passed) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None).unwrap();
        assert!(guest.handle.attach_scsi(passed.into()));
        Hostd(own.into())
    }

    fn receive(&mut self) -> Vec<u8> {
        self.0.set_nonblocking(false).unwrap();
        self.0.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let mut request = [0; 64];
        let bytes = self.0.read(&mut request).unwrap();
        request[..bytes].to_vec()
    }

    #[track_caller]
    fn assert_no_request(&mut self, guest: &Guest) {
        guest.handle.wait_for_pass();
        self.0.set_nonblocking(true).unwrap();
        assert_eq!(self.0.read(&mut [0; 64]).unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    fn respond(&mut self, status: u8, sense: &[u8], data: &[u8]) {
        self.0.write_all(&LunResponse { status, sense, data }.encode()).unwrap();
    }
}

fn guest(on_error: &str) -> Guest {
    let disk = serde_json::json!({"id": "sda", "bus": "scsi", "passthrough": true, "on_error": on_error});
    let mut guest = guest_from_json(disk, StartMode::Boot);
    guest.driver.start();
    guest
}

impl Guest {
    /// Returns the addresses of the response and of the data.
    fn read_keys(&mut self) -> (u64, u64) {
        let data_at = self.driver.buffer(&[0; 16]);
        (self.send_to(DISK, &READ_KEYS, &[Buffer::In(data_at, 16)]), data_at)
    }

    fn inject_conflicts(&self) -> FaultInjector {
        let (backend, injector) = faulty_backend();
        let (done, _opened) = std::sync::mpsc::channel();
        self.handle.link.send(Command::Open { backend, direct_alignment: Some(1), done }).unwrap();
        self.handle.wait_for_pass();
        injector.fail_with(libc::EBADE);
        injector
    }

    /// Returns the address of the response.
    fn start_write(&mut self) -> u64 {
        let at = self.driver.buffer(&[1; 512]);
        self.send_to(DISK, &write_10(0, 512), &[Buffer::Out(at, 512)])
    }

    fn completion(&mut self, response_at: u64) -> ScsiResponse {
        self.driver.used(REQUESTS);
        self.read_response(response_at)
    }
}

#[test]
fn the_status_sense_and_data_of_the_lun_reach_the_guest() {
    let mut guest = guest("stop");
    let mut hostd = Hostd::attach(&guest);
    let (response_at, data_at) = guest.read_keys();
    assert_eq!(hostd.receive(), READ_KEYS);
    hostd.respond(0, &[], &[7; 8]);
    assert_eq!(guest.completion(response_at), ScsiResponse { residual: 8, ..GOOD });
    assert_eq!(guest.driver.bytes(data_at, 16), [[7u8; 8], [0; 8]].concat());
    guest.driver.wait_interrupts(REQUESTS, 1);

    let list = guest.driver.buffer(&[9; 24]);
    let sense = [0x70, 0, 5, 0, 0, 0, 0, 10, 0, 0, 0, 0, 0x26, 0, 0, 0, 0, 0];
    for (status, sense, expected) in [(0x18, &[][..], CONFLICT), (2, &sense[..], check_condition(5, 0x26, 0))] {
        let response_at = guest.send_to(DISK, &PREEMPT, &[Buffer::Out(list, 24)]);
        assert_eq!(hostd.receive(), [&PREEMPT[..], &[9; 24][..]].concat());
        hostd.respond(status, sense, &[]);
        assert_eq!(guest.completion(response_at), expected);
    }

    let (response_at, _) = guest.read_keys();
    hostd.receive();
    hostd.respond(0, &[], &[7; 17]);
    assert_eq!(guest.completion(response_at), ScsiResponse { response: 1, residual: 16, ..GOOD }, "an overrun");
}

#[test]
fn only_the_identity_of_an_inquiry_is_forwarded() {
    let mut guest = guest("stop");
    let mut hostd = Hostd::attach(&guest);
    let data = [Buffer::In(guest.driver.buffer(&[0; 4]), 4)];
    for (is_vpd, page) in [(0, 0), (1, 0x80), (1, 0x83)] {
        let inquiry = [0x12, is_vpd, page, 0, 4, 0, 0, 0, 0, 0];
        let response_at = guest.send_to(DISK, &inquiry, &data);
        assert_eq!(hostd.receive(), inquiry);
        hostd.respond(0, &[], &[1; 4]);
        assert_eq!(guest.completion(response_at), GOOD);
    }
    assert_eq!(guest.scsi(&[0x12, 1, 0xb0, 0, 4, 0], &data), GOOD);
    assert_eq!(guest.scsi(&[0x04], &[]), check_condition(5, 0x20, 0), "FORMAT UNIT");
    assert_eq!(guest.scsi_to([1, 1, 0x40, 0, 0, 0, 0, 0], &READ_KEYS, &data).response, 3, "another target");
    hostd.assert_no_request(&guest);
}

#[test]
fn a_disk_without_passthrough_has_no_reservations() {
    let mut guest = Guest::started(on_scsi(|_| {}));
    let _hostd = Hostd::attach(&guest);
    let (response_at, _) = guest.read_keys();
    assert_eq!(guest.completion(response_at), check_condition(5, 0x20, 16));
}

#[test]
fn commands_wait_for_a_restart_of_hostd_and_writes_do_not() {
    let mut guest = guest("stop");
    let mut hostd = Hostd::attach(&guest);
    let (lost_at, _) = guest.read_keys();
    hostd.receive();
    let (waiting_at, _) = guest.read_keys();
    drop(hostd);
    assert_eq!(guest.completion(lost_at), check_condition(0x0b, 0x08, 16));
    assert_eq!(guest.write_10(0, &[1; 512]), GOOD);

    let mut hostd = Hostd::attach(&guest);
    assert_eq!(hostd.receive(), READ_KEYS);
    hostd.respond(0, &[], &[7; 16]);
    assert_eq!(guest.completion(waiting_at), GOOD);
}

#[test]
fn no_command_is_forwarded_while_the_lease_has_expired() {
    let mut guest = guest("stop");
    let (response_at, _) = guest.read_keys();
    guest.handle.wait_for_pass();
    guest.gate.close();
    guest.handle.drain_at_expiry(guest.deadline()).unwrap();
    let mut hostd = Hostd::attach(&guest);
    hostd.assert_no_request(&guest);

    guest.handle.reopen().unwrap();
    guest.gate.open();
    hostd.receive();
    hostd.respond(0, &[], &[7; 16]);
    assert_eq!(guest.completion(response_at), GOOD);
}

#[test]
fn a_reset_does_not_wait_for_hostd_and_discards_its_late_response() {
    for is_device_reset in [false, true] {
        let mut guest = guest("stop");
        let mut hostd = Hostd::attach(&guest);
        let (aborted_at, old_data_at) = guest.read_keys();
        hostd.receive();
        if is_device_reset {
            guest.driver.reset();
            guest.driver.start();
        } else {
            guest.manage(5, DISK);
            guest.driver.used(CONTROL);
            assert_eq!(guest.completion(aborted_at).response, 4);
        }
        let (response_at, data_at) = guest.read_keys();
        hostd.assert_no_request(&guest);
        hostd.respond(0, &[], &[1; 16]);
        hostd.receive();
        hostd.respond(0, &[], &[2; 16]);
        assert_eq!(guest.completion(response_at), GOOD);
        assert_eq!([old_data_at, data_at].map(|at| guest.driver.bytes(at, 16)), [[0u8; 16], [2; 16]]);
    }
}

#[test]
fn an_unplugged_disk_closes_its_socket_without_waiting_for_hostd() {
    let mut guest = guest("stop");
    let mut hostd = Hostd::attach(&guest);
    guest.read_keys();
    hostd.receive();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    assert!(guest.handle.shut_down());
    assert!(hostd.receive().is_empty());
}

#[test]
fn a_reservation_conflict_is_reported_under_every_error_policy() {
    for policy in ["stop", "report", "ignore"] {
        let mut guest = guest(policy);
        let injector = guest.inject_conflicts();
        assert_eq!(guest.write_10(0, &[1; 512]), ScsiResponse { residual: 512, ..CONFLICT });
        assert_eq!(guest.read_10(0, 512).0, ScsiResponse { residual: 512, ..CONFLICT });
        assert_eq!(guest.scsi(&[0x35], &[]), CONFLICT);
        assert!(guest.faults.0.lock().unwrap().is_empty(), "the guest was paused");

        guest.handle.drain_at_expiry(guest.deadline()).unwrap();
        guest.handle.reopen().unwrap();
        injector.recover();
        assert_eq!(guest.scsi(&[0x35], &[]), GOOD);
    }
}

#[test]
fn a_conflict_is_retried_once_after_hostd_has_synced_the_paths() {
    for is_fenced in [false, true] {
        let mut guest = guest("stop");
        let mut hostd = Hostd::attach(&guest);
        let injector = guest.inject_conflicts();
        let response_at = guest.start_write();
        assert_eq!(hostd.receive(), SYNC_PATHS);
        guest.handle.wait_for_pass();
        assert_eq!(injector.requests(), 1);
        if !is_fenced {
            injector.recover();
        }
        hostd.respond(0, &[], &[]);
        let expected = if is_fenced { ScsiResponse { residual: 512, ..CONFLICT } } else { GOOD };
        assert_eq!(guest.completion(response_at), expected);
        assert_eq!(injector.requests(), 2);
        hostd.assert_no_request(&guest);
    }
}

#[test]
fn a_hung_hostd_delays_a_conflict_only_until_the_timeout_and_a_drain_not_at_all() {
    let mut guest = guest("stop");
    let mut hostd = Hostd::attach(&guest);
    let injector = guest.inject_conflicts();
    let response_at = guest.start_write();
    assert_eq!(hostd.receive(), SYNC_PATHS);
    guest.gate.close();
    guest.handle.drain_at_expiry(guest.deadline()).unwrap();
    assert_eq!(injector.requests(), 1);

    guest.handle.reopen().unwrap();
    guest.gate.open();
    assert_eq!(guest.completion(response_at), ScsiResponse { residual: 512, ..CONFLICT });
}

#[test]
fn a_reset_discards_a_request_that_waits_for_its_retry() {
    let mut guest = guest("stop");
    let mut hostd = Hostd::attach(&guest);
    let injector = guest.inject_conflicts();
    guest.start_write();
    assert_eq!(hostd.receive(), SYNC_PATHS);
    guest.driver.reset();
    guest.driver.start();
    injector.recover();
    hostd.respond(0, &[], &[]);
    assert_eq!(guest.write_10(0, &[1; 512]), GOOD);
    assert_eq!(injector.requests(), 2);
}
