//! Tests virtio-blk with several request queues: fairness, the shared limits, migration and malicious drivers.

use proptest::prelude::*;
use serde_json::{Value, json};
use virtio_bindings::virtio_blk::{VIRTIO_BLK_T_FLUSH, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT};
use vmm_control::{DiskBus, OnError, RateLimit};

use super::Block;
use super::config::{MAX_CHAIN_BUFFERS, QUEUE_SIZE};
use super::engine::{ServeOutcome, Virtqueues};
use super::engine_fixture::EngineFixture;
use super::fault_tests::guest_with_policy;
use super::migration_tests::Destination;
use super::profile::DiskProfile;
use super::tests::{Guest, NO_STATUS, OK, Submitted, guest_with, pattern};
use crate::lease::quiesce::Quiesce;
use crate::pci::PciFunction;
use crate::virtio::testing::{Buffer, FakeDriver, activated, attach, hostile};

#[test]
fn a_disk_has_one_queue_per_vcpu_up_to_16() {
    let (version_1, version_2) = (DiskProfile::VERSION_1, DiskProfile::version_2);
    // The device's feature bits in question, `num_queues`, and the number of virtqueues.
    for (bus, profile, expected) in [
        (DiskBus::Virtio, version_1, (0, 1, 1)),
        (DiskBus::Virtio, version_2(1), (0, 1, 1)),
        (DiskBus::Virtio, version_2(3), (1 << 12, 3, 3)),
        (DiskBus::Virtio, version_2(254), (1 << 12, 16, 16)),
        (DiskBus::Scsi, version_1, (0, 1, 3)),
        (DiskBus::Scsi, version_2(1), (0b110, 1, 3)),
        (DiskBus::Scsi, version_2(254), (0b110, 16, 18)),
    ] {
        let driver = attach(Block::with_profile(&guest_with(|config| config.bus = bus).handle, profile));
        let (mask, offset) = if bus == DiskBus::Virtio { (1 << 12, 34) } else { (0xff_ffff, 0) };
        let found = (driver.device_features() & mask, driver.read(0x2000 + offset, 2), driver.read(18, 2));
        assert_eq!(found, expected, "{bus:?} {profile:?}");
    }
}

#[test]
fn a_request_completes_and_interrupts_on_its_own_queue() {
    let mut guest = Guest::started(|_| {}).on_version_2(16);
    for queue in (0..16).rev() {
        assert_eq!(guest.driver.interrupts(queue), 0);
        let request = write_on(&mut guest, queue, queue as u8);
        guest.driver.wait("the interrupt", |driver| driver.interrupts(queue) == 1);
        assert_eq!((guest.driver.used(queue), guest.status(request)), ((0, 1), OK));
    }
    assert_written(&guest, 0..16);
}

#[test]
fn a_driver_that_enables_only_the_first_queue_works_and_migrates() {
    let mut guest = Guest::started(|_| {}).on_version_2(4);
    guest.driver.reset();
    let FakeDriver { function, memory, vectors, .. } = &guest.driver;
    guest.driver = FakeDriver::new(function.clone(), memory.clone(), vectors.clone(), &[QUEUE_SIZE]);
    guest.driver.start_with(!(1 << 12));
    assert_eq!(guest.write_disk(1, &pattern(512, 1)), OK);
    guest.gate.hold_for_save();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    let saved = guest.driver.function.save().unwrap();
    Destination::with_profile(&guest, DiskProfile::version_2(4)).resume(&mut guest, saved);
    assert_eq!(guest.read_disk(1, 512), (OK, pattern(512, 1)));
}

fn write_on(guest: &mut Guest, queue: usize, sector: u8) -> Submitted {
    let at = guest.driver.buffer(&pattern(512, sector));
    guest.submit_on(queue, VIRTIO_BLK_T_OUT, sector.into(), &[Buffer::Out(at, 512)])
}

fn assert_written(guest: &Guest, sectors: std::ops::Range<u8>) {
    let file = std::fs::read(&guest.path).unwrap();
    for sector in sectors {
        assert_eq!(file[usize::from(sector) * 512..][..512], pattern(512, sector), "sector {sector}");
    }
}

/// An engine whose three queues hold these numbers of reads, each with `segments` buffers.
fn with_reads(rate_limit: Option<RateLimit>, counts: [u16; 3], segments: usize) -> EngineFixture {
    let mut disk = EngineFixture::new(rate_limit);
    let (driver, mut activation) = activated(0, &[QUEUE_SIZE; 3]);
    let requests = (0..3).map(|index| Some(activation.take(index, MAX_CHAIN_BUFFERS)?.0)).collect();
    disk.engine.set_profile(DiskProfile::version_2(3));
    disk.engine.activate_queues(Virtqueues { requests, control: None, events: None }, false);
    disk.driver = driver;
    let header = Buffer::Out(disk.driver.buffer(&u128::from(VIRTIO_BLK_T_IN).to_le_bytes()), 16);
    let (data, status) = (Buffer::In(disk.driver.buffer(&[0; 512]), 512), Buffer::In(disk.driver.buffer(&[0]), 1));
    let chain = [vec![header], vec![data; segments], vec![status]].concat();
    for (queue, count) in counts.into_iter().enumerate() {
        for _ in 0..count {
            disk.driver.submit_indirect(queue, &chain);
        }
    }
    disk
}

/// The number of new completions on each queue.
fn completions(disk: &mut EngineFixture) -> [usize; 3] {
    [0, 1, 2].map(|queue| std::iter::from_fn(|| disk.driver.try_used(queue)).count())
}

#[test]
fn the_queues_share_256_requests_in_flight_evenly() {
    let mut disk = with_reads(None, [256, 6, 256], 1);
    for expected in [[125, 6, 125], [128, 0, 128], [3, 0, 3], [0, 0, 0]] {
        disk.step();
        assert_eq!(completions(&mut disk), expected);
    }
}

#[test]
fn the_queues_share_the_limit_on_pending_buffers() {
    let mut disk = with_reads(None, [20, 20, 0], 512);
    for expected in [[16, 16, 0], [4, 4, 0]] {
        disk.step();
        assert_eq!(completions(&mut disk), expected);
    }
}

#[test]
fn the_queues_share_the_rate_limit_in_turn() {
    let limit = serde_json::from_value(json!({"iops": 10, "burst_iops": 1})).unwrap();
    let mut disk = with_reads(Some(limit), [50, 50, 50], 1);
    let mut total = [0; 3];
    while disk.now.as_millis() < 3000 {
        let ServeOutcome::Throttled(delay) = disk.step() else { panic!("the requests exceed the rate limit") };
        disk.now += delay;
        total.iter_mut().zip(completions(&mut disk)).for_each(|(total, new)| *total += new);
        assert!(total[0] >= total[1] && total[1] >= total[2] && total[0] <= total[2] + 1, "{total:?}");
    }
    assert!((29..=32).contains(&total.iter().sum::<usize>()), "{total:?}");
}

/// The queue of each failed write. Three of them have the same head.
const FAILED: [usize; 4] = [3, 0, 2, 3];

/// Returns a guest with the failed writes and one more in the ring of queue 1, and its saved disk state.
fn with_failed_writes() -> (Guest, Vec<Submitted>, Value) {
    let (guest, injector) = guest_with_policy(OnError::Stop);
    let mut guest = guest.on_version_2(4);
    // The queues have different positions.
    guest.submit_on(1, VIRTIO_BLK_T_FLUSH, 0, &[]);
    guest.driver.used(1);
    injector.fail_with(libc::EIO);
    injector.hang();
    let mut requests: Vec<_> = (0..).zip(FAILED).map(|(sector, queue)| write_on(&mut guest, queue, sector)).collect();
    guest.driver.wait("the writes", |_| injector.requests() == 1 + FAILED.len());
    injector.recover();
    guest.driver.wait("the errors", |_| guest.handle.metrics().held.get() == FAILED.len() as u64);
    requests.push(write_on(&mut guest, 1, 4));
    guest.gate.hold_for_save();
    guest.handle.cancel_and_drain(guest.deadline()).unwrap();
    let saved = guest.driver.function.save().unwrap();
    assert!(requests.iter().all(|request| guest.status(*request) == NO_STATUS));
    (guest, requests, saved)
}

fn assert_completed_once(guest: &mut Guest, requests: &[Submitted]) {
    for (queue, expected) in [&[0][..], &[2], &[0], &[0, 3]].into_iter().enumerate() {
        let mut heads: Vec<u16> = expected.iter().map(|_| guest.driver.used(queue).0).collect();
        heads.sort_unstable();
        assert_eq!(heads, expected, "queue {queue}");
    }
    assert!(requests.iter().all(|request| guest.status(*request) == OK));
    for queue in 0..4 {
        guest.submit_on(queue, VIRTIO_BLK_T_FLUSH, 0, &[]);
        assert_eq!(guest.driver.used(queue).0, [3, 5, 3, 6][queue], "queue {queue}");
    }
}

#[test]
fn failed_requests_of_several_queues_are_retried_on_the_destination() {
    let (mut guest, requests, saved) = with_failed_writes();
    Destination::with_profile(&guest, DiskProfile::version_2(4)).resume(&mut guest, saved);
    assert_completed_once(&mut guest, &requests);
    assert_written(&guest, 0..5);
}

#[test]
fn failed_requests_of_several_queues_are_retried_on_the_source() {
    let (mut guest, requests, _) = with_failed_writes();
    guest.gate.release_save_hold();
    guest.handle.retry();
    assert_completed_once(&mut guest, &requests);
}

#[test]
fn saved_requests_that_do_not_match_their_queues_are_rejected() {
    let (guest, _, saved) = with_failed_writes();
    let request = |queue: u16, head: u16| {
        let mut request = saved["device"]["pending"][0].clone();
        (request["queue"], request["head"]) = (json!(queue), json!(head));
        request
    };
    let restore = |pending: Vec<Value>, vcpus| {
        let mut state = saved.clone();
        state["device"]["pending"] = pending.into();
        for queue in [0, 2] {
            state["positions"][queue]["next_avail"] = json!(200);
        }
        Destination::with_profile(&guest, DiskProfile::version_2(vcpus)).function.restore(state)
    };
    let many = |count: u16| -> Vec<Value> { (0..count).map(|nth| request(nth % 2 * 2, nth / 2)).collect() };
    restore(many(256), 4).unwrap();
    // No such queue, nothing popped from the queue, a duplicate, and more than the disk has slots for.
    for pending in [vec![request(4, 0)], vec![request(1, 0)], vec![request(3, 0); 2], many(257)] {
        let message = restore(pending, 4).unwrap_err().to_string();
        assert!(message.contains("invalid for this disk"), "{message}");
    }
    assert!(restore(Vec::new(), 5).unwrap_err().to_string().contains("queues differ"));
}

#[test]
fn a_version_1_state_has_no_new_fields() {
    let (mut guest, injector) = guest_with_policy(OnError::Stop);
    injector.fail_with(libc::EIO);
    guest.submit_request(VIRTIO_BLK_T_FLUSH, 0, &[]);
    guest.driver.wait("the error", |_| guest.handle.metrics().held.get() == 1);
    let saved = guest.driver.function.save().unwrap();
    let request = json!({"head": 0, "operation": "flush", "data": [], "status": [[0x20_1000, 1]]});
    assert_eq!((&saved["device"]["pending"], saved["device"].get("capacity_change")), (&json!([request]), None));
    assert_eq!(saved["positions"], json!([{"next_avail": 1, "next_used": 0}]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn all_queues_work_again_after_any_driver(offers in prop::collection::vec(hostile::offer(4), 1..20)) {
        let mut guest = Guest::started(|_| {}).on_version_2(4);
        for offer in &offers {
            offer.submit(&mut guest.driver);
        }
        guest.driver.reset();
        guest.driver.start();
        for queue in 0..4 {
            let request = write_on(&mut guest, queue, queue as u8);
            prop_assert_eq!((guest.driver.used(queue), guest.status(request)), ((0, 1), OK));
        }
    }
}
