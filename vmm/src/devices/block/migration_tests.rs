//! Tests migrating a disk with pending requests to another process.

use std::sync::Arc;

use serde_json::{Value, json};
use virtio_bindings::virtio_blk::VIRTIO_BLK_T_OUT;

use super::fault_tests::guest_with_policy;
use super::profile::DiskProfile;
use super::tests::{DISK_BYTES, Faults, Guest, NO_STATUS, OK, pattern};
use super::*;
use crate::interrupt::fake::{FakeIoEvents, FakeMsi};
use crate::lease::quiesce::{DiskGate, Quiesce, QuiesceError};
use crate::pci::PciFunction;
use crate::virtio::VirtioPci;
use crate::virtio::testing::Buffer;
use vmm_control::OnError;

/// The disk on the destination: not yet open, with its gate held.
pub(super) struct Destination {
    pub(super) function: Arc<VirtioPci>,
    pub(super) handle: Arc<BlockHandle>,
    pub(super) gate: Arc<DiskGate>,
}

impl Destination {
    pub(super) fn new(guest: &Guest) -> Self {
        Self::with_profile(guest, DiskProfile::VERSION_1)
    }

    pub(super) fn with_profile(guest: &Guest, profile: DiskProfile) -> Self {
        let gate = DiskGate::new();
        gate.hold_for_save();
        let faults = Arc::new(Faults::default());
        let config = crate::sync::locked(&guest.handle.config_and_info).0.clone();
        let (_, handle) = Block::closed(config, DiskFiles::by_path(), gate.clone(), faults).unwrap();
        let block = Block::with_profile(&handle, profile);
        let function =
            VirtioPci::new(block, guest.driver.memory.clone(), &*FakeMsi::new(), FakeIoEvents::new()).unwrap();
        Self { function, handle, gate }
    }

    /// Restores the state, and lets the guest continue on this disk.
    pub(super) fn resume(self, guest: &mut Guest, saved: Value) {
        self.function.restore(saved).unwrap();
        self.handle.reopen().unwrap();
        self.gate.release_save_hold();
        self.handle.kick();
        (guest.driver.function, guest.handle, guest.gate) = (self.function, self.handle, self.gate);
    }
}

/// Returns a guest with two failed or waiting writes, and its saved disk state.
fn with_two_writes() -> (Guest, [super::tests::Submitted; 2], Value) {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    let requests = [8, 9].map(|sector| {
        let at = guest.driver.buffer(&pattern(512, sector as u8));
        guest.submit_request(VIRTIO_BLK_T_OUT, sector, &[Buffer::Out(at, 512)])
    });
    guest.wait_stops(1);
    guest.gate.hold_for_save();
    // The drain syncs what the failed write left in the page cache, so the storage must work.
    injector.recover();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    let saved = guest.driver.function.save().unwrap();
    (guest, requests, saved)
}

#[test]
fn failed_requests_are_retried_on_the_destination() {
    let (mut guest, requests, saved) = with_two_writes();
    let destination = Destination::new(&guest);
    destination.function.restore(saved).unwrap();
    assert_eq!(guest.driver.try_used(0), None);
    destination.handle.reopen().unwrap();
    destination.gate.release_save_hold();
    destination.handle.kick();
    guest.driver.function = destination.function.clone();
    let mut heads = [guest.driver.used(0).0, guest.driver.used(0).0];
    heads.sort_unstable();
    assert_eq!(requests.map(|requests| guest.status(requests)), [OK, OK]);
    let file = std::fs::read(&guest.path).unwrap();
    assert_eq!(file[8 * 512..9 * 512], pattern(512, 8));
    assert_eq!(file[9 * 512..10 * 512], pattern(512, 9));
    // The ring continues after the restored requests.
    assert_eq!(guest.write_disk(3, &pattern(512, 3)), OK);
}

#[test]
fn failed_requests_are_retried_on_the_source_if_migration_is_canceled() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    let at = guest.driver.buffer(&pattern(512, 1));
    let requests = guest.submit_request(VIRTIO_BLK_T_OUT, 8, &[Buffer::Out(at, 512)]);
    guest.wait_stops(1);
    guest.gate.hold_for_save();
    injector.recover();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    guest.driver.function.save().unwrap();
    assert_eq!(guest.status(requests), NO_STATUS);
    guest.gate.release_save_hold();
    guest.handle.retry();
    guest.driver.used(0);
    assert_eq!(guest.status(requests), OK);
}

#[test]
fn invalid_saved_requests_are_rejected() {
    let (guest, _, saved) = with_two_writes();
    let pending = &saved["device"]["pending"];
    assert!(!pending.as_array().unwrap().is_empty());
    let restore_error = |change: fn(&mut Value)| {
        let mut hostile = saved.clone();
        change(&mut hostile["device"]["pending"]);
        let destination = Destination::new(&guest);
        destination.function.restore(hostile).unwrap_err().to_string()
    };
    let changes: [fn(&mut Value); 9] = [
        |pending| pending[0]["head"] = json!(0xffff),
        |pending| pending[0]["operation"] = json!({"write": {"offset": 1u64 << 40}}),
        |pending| pending[0]["operation"] = json!({"write": {"offset": u64::MAX}}),
        |pending| pending[0]["operation"] = json!({"read": {"offset": 511}}),
        |pending| pending[0]["operation"] = json!({"discard": {"offset": 0, "len": 512}}),
        |pending| pending[0]["data"] = json!([[u64::MAX, 512]]),
        |pending| pending[0]["status"] = json!([]),
        |pending| pending[0]["status"] = json!([[u64::MAX - 1, 1]]),
        |pending| {
            let one = pending[0].clone();
            *pending = Value::Array(vec![one; 70_000]);
        },
    ];
    for change in changes {
        let message = restore_error(change);
        assert!(message.contains("invalid for this disk"), "{message}");
    }
    // A duplicate request, and one more request than was popped from the ring (possibly only one of the two writes).
    let twice = restore_error(|pending| {
        let another = pending[0].clone();
        pending.as_array_mut().unwrap().push(another);
    });
    let more = restore_error(|pending| {
        let mut another = pending[0].clone();
        another["head"] = json!(200);
        pending.as_array_mut().unwrap().push(another);
    });
    for message in [twice, more] {
        assert!(message.contains("invalid for this disk"), "{message}");
    }
    let message = restore_error(|pending| pending[0]["operation"] = json!({"format": {}}));
    assert!(message.contains("cannot be read"), "{message}");
}

#[test]
fn a_disk_that_changed_during_migration_is_not_opened() {
    let (guest, _, saved) = with_two_writes();
    let destination = Destination::new(&guest);
    destination.function.restore(saved).unwrap();
    std::fs::File::options().write(true).open(&guest.path).unwrap().set_len(4096).unwrap();
    let result = destination.handle.reopen();
    assert!(matches!(result, Err(QuiesceError::Changed { .. })), "{result:?}");
}

/// KVM's dirty log does not see what a disk writes to guest memory.
#[test]
fn a_disk_read_between_precopy_rounds_is_sent_in_the_next_round_with_kvm() {
    use crate::machine::kvm::{self, KvmVm};
    use crate::saved::dirty::DirtyLog;

    let kvm = kvm::open().unwrap();
    let mut guest = Guest::started(|_| {});
    std::fs::write(&guest.path, vec![7; DISK_BYTES as usize]).unwrap();
    let memory = guest.driver.memory.clone();
    let vm = KvmVm::new(&kvm, &memory).unwrap();
    let mut log = DirtyLog::start(&vm, &memory).unwrap();
    let at = crate::virtio::testing::MEMORY_BYTES as u64 - 4096;
    assert_eq!(guest.execute(virtio_bindings::virtio_blk::VIRTIO_BLK_T_IN, 0, &[Buffer::In(at, 4096)]).0, OK);
    log.collect().unwrap();
    let sent_again = log.take(1).any(|run| run.address == at);
    assert!(sent_again && guest.driver.bytes(at, 4096) == [7; 4096]);
}
