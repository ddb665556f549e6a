//! Tests what version 2 machine types add: several request queues, and reports of a new capacity.

use super::*;
use crate::devices::block::profile::DiskProfile;
use crate::devices::block::tests::DISK_BYTES;
use crate::virtio::testing::FakeDriver;

const EVENTS: usize = 1;
const TEST_UNIT_READY: [u8; 6] = [0; 6];
/// PARAM_CHANGE for LUN 0 of target 0, with the reason CAPACITY DATA HAS CHANGED.
const EVENT: [u8; 16] = [3, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0x2a, 9, 0, 0];

fn guest() -> Guest {
    Guest::started(on_scsi(|_| {})).on_version_2(3)
}

impl Guest {
    /// Reopens the disk with a new size, and leaves the gate held.
    fn resize(&self, bytes: u64) {
        self.gate.hold_for_save();
        self.handle.cancel_and_drain(self.deadline()).unwrap();
        self.handle.close();
        File::options().write(true).open(&self.path).unwrap().set_len(bytes).unwrap();
        let config = serde_json::from_value(serde_json::json!({"id": "vda", "path": self.path})).unwrap();
        self.handle.open_as(&config).unwrap();
    }

    fn release_gate(&self) {
        self.gate.release_save_hold();
        self.handle.kick();
    }

    fn supply_event_buffer(&mut self, len: u32) -> u64 {
        let at = self.driver.buffer(&[NO_STATUS; 16]);
        self.driver.submit(EVENTS, &[Buffer::In(at, len)]);
        at
    }

    fn query(&mut self, command: &[u8], len: u32) -> Vec<u8> {
        let at = self.driver.buffer(&vec![0; len as usize]);
        assert_eq!(self.scsi(command, &[Buffer::In(at, len)]), GOOD);
        self.driver.bytes(at, len as usize)
    }

    fn migrate(&mut self) {
        self.gate.hold_for_save();
        self.handle.cancel_and_drain(self.deadline()).unwrap();
        let saved = self.driver.function.save().unwrap();
        Destination::with_profile(self, DiskProfile::version_2(3)).resume(self, saved);
    }
}

#[test]
fn a_disk_that_grows_sends_an_event_and_one_unit_attention() {
    let mut guest = guest();
    let event_at = guest.supply_event_buffer(16);
    guest.resize(2 * DISK_BYTES);
    guest.driver.function.save().unwrap();
    assert_eq!(guest.driver.try_used(EVENTS), None, "guest memory must not change while the gate is held");
    guest.release_gate();
    assert_eq!((guest.driver.used(EVENTS), guest.driver.bytes(event_at, 16)), ((0, 16), EVENT.to_vec()));
    guest.query(&[0x12, 0, 0, 0, 36, 0], 36);
    assert_eq!(guest.driver.interrupts(EVENTS), 1);
    assert_eq!(guest.scsi_to([1, 1, 0x40, 0, 0, 0, 0, 0], &TEST_UNIT_READY, &[]).response, 3);
    // The write that reports the condition is not executed.
    assert_eq!(guest.write_10(1, &[7; 512]), check_condition(6, 0x2a, 512));
    assert_eq!(guest.read_10(1, 512), (GOOD, vec![0; 512]));
    assert_eq!(guest.query(&[0x25], 8), [0, 0, 0x0f, 0xff, 0, 0, 2, 0]);
}

#[test]
fn a_pending_capacity_change_migrates_and_is_reported_once() {
    let mut guest = guest();
    for (head, factor) in [(0, 2), (1, 3)] {
        guest.resize(factor * DISK_BYTES);
        guest.release_gate();
        guest.migrate();
        let sense = guest.query(&[0x03, 0, 0, 0, 18, 0], 18);
        assert_eq!((sense[2], sense[12], sense[13]), (6, 0x2a, 9));
        let event_at = guest.supply_event_buffer(16);
        assert_eq!((guest.driver.used(EVENTS), guest.driver.bytes(event_at, 16)), ((head, 16), EVENT.to_vec()));
    }
    guest.migrate();
    guest.supply_event_buffer(16);
    assert_eq!((guest.scsi(&TEST_UNIT_READY, &[]), guest.driver.try_used(EVENTS)), (GOOD, None));
}

#[test]
fn nothing_is_reported_on_version_1_or_if_the_size_is_unchanged() {
    for (mut guest, bytes) in [(Guest::started(on_scsi(|_| {})), 2 * DISK_BYTES), (guest(), DISK_BYTES)] {
        guest.supply_event_buffer(16);
        guest.resize(bytes);
        guest.release_gate();
        assert_eq!((guest.scsi(&TEST_UNIT_READY, &[]), guest.driver.try_used(EVENTS)), (GOOD, None));
    }
}

#[test]
fn a_driver_without_the_change_feature_gets_only_the_unit_attention() {
    let mut guest = guest();
    guest.driver.reset();
    guest.driver.start_with(!(1 << 2));
    guest.supply_event_buffer(16);
    guest.resize(2 * DISK_BYTES);
    guest.release_gate();
    assert_eq!((guest.scsi(&TEST_UNIT_READY, &[]), guest.driver.try_used(EVENTS)), (check_condition(6, 0x2a, 0), None));
}

#[test]
fn a_short_event_buffer_stops_the_disk_until_the_reset() {
    let mut guest = guest();
    guest.supply_event_buffer(15);
    guest.resize(2 * DISK_BYTES);
    guest.release_gate();
    guest.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);
    guest.driver.reset();
    guest.driver.start();
    assert_eq!(guest.scsi(&TEST_UNIT_READY, &[]), GOOD);
}

#[test]
fn task_management_waits_for_and_returns_the_requests_of_every_queue() {
    let (guest, injector) = guest_with_injector(on_scsi(|_| {}));
    let mut guest = guest.on_version_2(3);
    injector.hang();
    let started_at = guest.send_on(REQUESTS + 2, DISK, &[0x35], &[]);
    guest.driver.wait("the flush", |_| injector.requests() == 1);
    guest.gate.hold_for_save();
    guest.driver.wait("the end of the batch", |_| guest.gate.submitters() == 0);
    // LOGICAL UNIT RESET.
    let reset_at = guest.manage(5, DISK);
    let unstarted = [0, 1, 2].map(|number| guest.send_on(REQUESTS + number, DISK, &[0x35], &[]));
    guest.release_gate();
    injector.recover();
    guest.driver.used(CONTROL);
    assert_eq!((guest.driver.bytes(reset_at, 1), guest.read_response(started_at)), (vec![0], GOOD));
    assert_eq!((unstarted.map(|at| guest.read_response(at).response), injector.requests()), ([4; 3], 1));
}
