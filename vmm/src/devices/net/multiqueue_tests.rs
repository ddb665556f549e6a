//! Tests the control queue and receive steering. Numbers are from virtio 1.2, 5.1.

use vm_memory::{Bytes, GuestAddress};

use super::Net;
use super::config::Offloads;
use super::tests::{ALL, Guest, PLAIN, migrated_multiqueue, multiqueue_guest};
use crate::sync::locked;
use crate::virtio::VirtioDevice;
use crate::virtio::testing::{Buffer, FakeDriver};

const MQ: u64 = 1 << 22;

fn started(pairs: u16, features: u64) -> (Guest, std::sync::Arc<Net>) {
    let (mut guest, net) = multiqueue_guest(pairs);
    guest.driver.start_with(features);
    guest.wait_served();
    (guest, net)
}

fn command(guest: &mut Guest, queue: usize, request: &[u8]) -> u8 {
    guest.control(queue, &[request])
}

fn config(net: &Net) -> [u8; 10] {
    let mut bytes = [0; 10];
    net.read_config(0, &mut bytes);
    bytes
}

/// A UDP frame between two hosts, each of which uses its number as its port.
pub(super) fn udp(from: u8, to: u8) -> Vec<u8> {
    let ip = [8, 0, 0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 0, from, 10, 0, 0, to];
    [&[2; 12][..], &ip, &[0, from, 0, to, 0, 8, 0, 0]].concat()
}

#[test]
fn the_control_queue_index_depends_on_mq() {
    for (pairs, features, queue) in [(1, u64::MAX, 2), (4, !MQ, 2), (4, u64::MAX, 8), (64, u64::MAX, 16)] {
        let (mut guest, net) = started(pairs, features);
        assert_eq!(net.features() & MQ != 0, pairs > 1);
        assert_eq!(command(&mut guest, queue, &[0, 0, 1]), 0);
        guest.assert_both_directions_work();
    }
}

#[test]
fn invalid_control_requests_fail() {
    let (mut guest, _) = started(2, u64::MAX);
    let ufo = [5, 0, 0, 4, 0, 0, 0, 0, 0, 0];
    let huge_table = [1, 0, 255, 255, 255, 255];
    for request in [&[0][..], &[9, 0], &[4, 0, 0, 0], &[4, 0, 3, 0], &[2, 0, 0, 16], &ufo, &huge_table, &[0; 70_000]] {
        assert_eq!(command(&mut guest, 4, request), 1);
    }
    assert_eq!(command(&mut guest, 4, &[1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0x5e, 0, 0, 1]), 0);
}

#[test]
fn replies_follow_the_transmit_queue_and_a_full_queue_blocks_no_other() {
    let (mut guest, _) = started(4, u64::MAX);
    assert_eq!(command(&mut guest, 8, &[4, 0, 4, 0]), 0);
    for pair in 0..4 {
        let bytes = [&PLAIN.encode()[..], &udp(1, 10 + pair)].concat();
        let (at, queue) = (guest.driver.buffer(&bytes), usize::from(2 * pair + 1));
        guest.driver.submit(queue, &[Buffer::Out(at, bytes.len() as u32)]);
        guest.driver.used(queue);
    }
    // The first pair has no buffers.
    guest.send(PLAIN, &udp(10, 1));
    for pair in 1..4 {
        let (at, queue) = (guest.driver.buffer(&[0; 2048]), usize::from(2 * pair));
        guest.driver.submit(queue, &[Buffer::In(at, 2048)]);
        guest.send(PLAIN, &udp(10 + pair, 1));
        assert_eq!(guest.driver.used(queue).1, 54);
        assert_eq!(guest.driver.bytes(at + 12, 42), udp(10 + pair, 1));
    }
    assert_eq!(guest.handle.metrics().rx_dropped.get(), 1);
}

#[test]
fn settings_survive_a_restore_which_requests_an_announcement() {
    let (mut guest, net) = started(2, u64::MAX);
    let checksum_only = Offloads { checksum: true, ..Offloads::NONE };
    for request in [&[1, 1, 2, 3, 4, 5, 6, 7][..], &[4, 0, 2, 0], &[5, 0, 2, 0, 0, 0, 0, 0, 0, 0]] {
        assert_eq!(command(&mut guest, 4, request), 0);
    }
    let saved = net.save().unwrap();
    assert_eq!(locked(&guest.tap_state.offloads).last(), Some(&checksum_only));
    assert_eq!(config(&net), [2, 3, 4, 5, 6, 7, 1, 0, 2, 0]);

    net.restore(saved.clone()).unwrap();
    guest.driver.wait("the announcement request", |_| config(&net)[6] == 3);
    assert_eq!(net.save().unwrap()["control"]["active_pairs"], 2);
    guest.driver.wait("the last round", |_| locked(&guest.handle.link.control).announce_rounds == 0);
    assert_eq!(command(&mut guest, 4, &[3, 0]), 0);
    assert_eq!(net.save().unwrap(), saved);

    guest.driver.reset();
    assert_eq!(config(&net), [0x52, 0x54, 0, 1, 2, 3, 1, 0, 2, 0]);
}

#[test]
fn a_pending_control_request_is_executed_once_after_migration() {
    let (mut guest, _) = started(2, u64::MAX);
    let completed = guest.submit_control(4, &[&[1, 1, 2, 3, 4, 5, 6, 7]]);
    guest.driver.used(4);
    guest.driver.memory.write_obj(0xffu8, GuestAddress(completed)).unwrap();
    guest.pause();
    let pending = guest.submit_control(4, &[&[5, 0], &[0; 8]]);
    guest.wait_served();
    assert_eq!(guest.driver.try_used(4), None);

    let mut guest = migrated_multiqueue(guest, 2);
    assert_eq!(guest.driver.used(4), (2, 1));
    assert_eq!([completed, pending].map(|at| guest.driver.bytes(at, 1)[0]), [0xff, 0]);
    assert_eq!(guest.current_offloads(), Offloads::NONE);
    assert_eq!(guest.mac_and_status(), [2, 3, 4, 5, 6, 7, 3]);
    assert_ne!(guest.driver.vectors.vector(0).unwrap().delivered, 0, "the announcement interrupts the driver");
    guest.assert_both_directions_work();
}

#[test]
fn a_reset_clears_the_settings_of_a_nic_that_was_migrated_in_the_failed_state() {
    let (mut guest, _) = started(2, u64::MAX);
    for request in [&[1, 1, 2, 3, 4, 5, 6, 7][..], &[5, 0, 0, 0, 0, 0, 0, 0, 0, 0]] {
        assert_eq!(command(&mut guest, 4, request), 0);
    }
    guest.driver.set_avail_index(4, 300);
    guest.driver.kick(4);
    guest.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);

    let mut guest = migrated_multiqueue(guest, 2);
    guest.driver.reset();
    guest.driver.start();
    assert_eq!(command(&mut guest, 4, &[0, 0, 1]), 0);
    assert_eq!((guest.current_offloads(), guest.mac_and_status()), (ALL, [0x52, 0x54, 0, 1, 2, 3, 1]));
}
