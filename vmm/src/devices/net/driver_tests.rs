//! Replays the initialization of real drivers on a NIC with a control queue. Each test names the functions it follows.

use std::sync::Arc;

use vm_memory::{Bytes, GuestAddress};

use super::config::Offloads;
use super::multiqueue_tests::udp;
use super::tests::{ALL, Guest, PLAIN, frame, migrated_multiqueue, multiqueue_guest};
use crate::interrupt::fake::{FakeIoEvents, FakeLine, FakeMsi};
use crate::pci::intx::IntxLines;
use crate::virtio::driver_profiles::Profile;
use crate::virtio::testing::{Buffer, Descriptor, FakeDriver, NEXT, WRITE};
use crate::virtio::{PciAttachment, VirtioPci};

const CHECKSUM_ONLY: Offloads = Offloads { checksum: true, ..Offloads::NONE };
const MAC: [u8; 6] = [2, 3, 4, 5, 6, 7];
const EMPTY_TABLE: [u8; 4] = [0; 4];
const MULTICAST_TABLE: [u8; 10] = [1, 0, 0, 0, 1, 0, 0x5e, 0, 0, 1];

/// Sends requests as the drivers do, with the header and each part of the data in its own descriptor.
fn assert_accepted(guest: &mut Guest, queue: usize, requests: &[&[&[u8]]]) {
    for parts in requests {
        assert_eq!(guest.control(queue, parts), 0, "{parts:?}");
    }
}

/// Transmits on each pair, and checks that the reply arrives on the same pair.
fn assert_pairs_work(guest: &mut Guest, pairs: u8) {
    for pair in 0..pairs {
        let (receive, peer) = (usize::from(2 * pair), 10 + pair);
        let bytes = [&PLAIN.encode()[..], &udp(1, peer)].concat();
        let (out, into) = (guest.driver.buffer(&bytes), guest.driver.buffer(&[0; 2048]));
        guest.driver.submit(receive, &[Buffer::In(into, 2048)]);
        guest.driver.submit(receive + 1, &[Buffer::Out(out, bytes.len() as u32)]);
        assert_eq!(guest.receive().1, udp(1, peer));
        guest.send(PLAIN, &udp(peer, 1));
        assert_eq!(guest.driver.used(receive).1, 54);
        assert_eq!(guest.driver.bytes(into + 12, 42), udp(peer, 1));
    }
}

/// `DetermineQueueNumber`, `ParaNdis_DeviceEnterD0`, `ParaNdis_UpdateDeviceFilters` and `ParaNdis_CXDPCWorkBody`.
#[test]
fn netkvm_starts_with_one_pair_per_cpu_and_acknowledges_an_announcement() {
    for cpus in [3u8, 8] {
        let (mut guest, _) = multiqueue_guest(8);
        let mut msix_control = [0; 2];
        guest.driver.function.config_read(0x42, &mut msix_control);
        let vectors = (u16::from_le_bytes(msix_control) & 0x7ff) + 1;
        assert_eq!(((vectors - 1) / 2, guest.driver.read(0x2008, 2)), (8, 8), "the vectors suffice for all pairs");
        // The driver does not enable the pairs for which it has no CPU.
        guest.driver.start_queues(Profile::NetKvm.features(), (0..usize::from(2 * cpus)).chain([16]));
        assert_accepted(
            &mut guest,
            16,
            &[
                &[&[4, 0], &[cpus, 0]],
                &[&[5, 0], &0x182u64.to_le_bytes()],
                &[&[1, 1], &MAC],
                &[&[0, 0], &[0]],
                &[&[0, 1], &[0]],
                &[&[1, 0], &EMPTY_TABLE, &MULTICAST_TABLE],
                // The first and last of the 4096 VLANs that the driver adds.
                &[&[2, 0], &[0, 0]],
                &[&[2, 0], &[0xff, 0x0f]],
            ],
        );
        assert_eq!(guest.current_offloads(), Offloads { ecn: false, ..ALL });
        assert_pairs_work(&mut guest, cpus);

        let mut guest = migrated_multiqueue(guest, 8);
        guest.driver.wait("the announcement request", |driver| driver.read(0x2006, 2) == 3);
        assert_accepted(&mut guest, 16, &[&[&[3, 0]]]);
        assert_pairs_work(&mut guest, cpus);
    }
}

/// `vtnet_reinit` and `vtnet_update_rx_offloads` of FreeBSD 13, which sets DRIVER_OK before the first request.
#[test]
fn vtnet_starts_again_after_each_reset_and_disables_lro() {
    let (mut guest, _) = multiqueue_guest(4);
    for _ in 0..2 {
        guest.driver.reset();
        Profile::Vtnet.attach(&mut guest.driver).unwrap();
        assert_eq!(guest.current_offloads(), ALL);
        assert_accepted(
            &mut guest,
            8,
            &[
                &[&[1, 1], &MAC],
                &[&[4, 0], &[4, 0]],
                &[&[0, 0], &[0]],
                &[&[0, 1], &[0]],
                &[&[1, 0], &EMPTY_TABLE, &MULTICAST_TABLE],
                &[&[5, 0], &2u64.to_le_bytes()],
            ],
        );
        assert_eq!(guest.current_offloads(), CHECKSUM_ONLY);
        assert_pairs_work(&mut guest, 4);
    }
}

/// Linux's `virtnet_set_features` (`ethtool -K`), `virtnet_clear_guest_offloads` (XDP) and their reversal.
#[test]
fn linux_switches_the_receive_offloads() {
    let (mut guest, _) = multiqueue_guest(1);
    guest.driver.start();
    for (bits, offloads) in [(2u64, CHECKSUM_ONLY), (0, Offloads::NONE), (0x382, ALL)] {
        assert_accepted(&mut guest, 2, &[&[&[5, 0], &bits.to_le_bytes()]]);
        assert_eq!(guest.current_offloads(), offloads);
        guest.assert_both_directions_work();
    }
}

/// iPXE's `virtnet_open_modern` and edk2's `VirtioNetInitialize`.
#[test]
fn firmware_uses_two_queues_and_is_not_asked_to_announce() {
    let (mut guest, _) = multiqueue_guest(4);
    // MAC, STATUS and VERSION_1.
    guest.driver.start_queues(1 << 5 | 1 << 16 | 1 << 32, [0, 1]);
    assert_eq!(guest.current_offloads(), Offloads::NONE);
    guest.assert_both_directions_work();
    let mut guest = migrated_multiqueue(guest, 4);
    guest.assert_both_directions_work();
    assert_eq!(guest.driver.read(0x2006, 2), 1);
}

/// A transitional NIC with two pairs, whose legacy driver has accepted all features.
fn legacy_guest() -> Guest {
    let (mut guest, net) = multiqueue_guest(2);
    let line = Arc::<FakeLine>::default();
    let place = PciAttachment { is_integrated: false, pin: Some(IntxLines::new(|_| line.clone()).pin(3)) };
    let memory = guest.driver.memory.clone();
    guest.driver.function =
        VirtioPci::with_attachment(place, net, memory, &*FakeMsi::new(), FakeIoEvents::new()).unwrap();
    guest.driver.write(18, 1, 3);
    guest.driver.write(4, 4, guest.driver.read(0, 4));
    guest
}

/// The address of a legacy queue: one page each for the descriptors, the available ring and the used ring.
fn legacy_ring(queue: u64) -> u64 {
    0x10_0000 + queue * 0x3000
}

fn legacy_enable(driver: &FakeDriver, queue: u64) {
    driver.write(14, 2, queue);
    driver.write(8, 4, legacy_ring(queue) >> 12);
}

/// Submits the first chain of a queue, as addresses, lengths and flags.
fn legacy_submit(driver: &FakeDriver, queue: u64, chain: &[(u64, u32, u16)]) {
    for (next, &(address, len, flags)) in (1u16..).zip(chain) {
        driver.descriptor_at(legacy_ring(queue) + u64::from(next - 1) * 16, Descriptor { address, len, flags, next });
    }
    driver.memory.write_obj(1u16, GuestAddress(legacy_ring(queue) + 0x1002)).unwrap();
    driver.write(16, 2, queue);
}

fn legacy_wait(driver: &FakeDriver, queue: u64) {
    driver.wait("the used chain", |driver| driver.bytes(legacy_ring(queue) + 0x2002, 2) == [1, 0]);
}

/// `vtnet_init_locked` of FreeBSD 12, which calls `virtio_reinit_complete` last.
#[test]
fn legacy_vtnet_gets_control_responses_before_driver_ok() {
    let mut guest = legacy_guest();
    let driver = &mut guest.driver;
    (0..5).for_each(|queue| legacy_enable(driver, queue));
    let (request, response) = (driver.buffer(&[4, 0, 2, 0]), driver.buffer(&[0xff]));
    legacy_submit(driver, 4, &[(request, 4, NEXT), (response, 1, WRITE)]);
    legacy_wait(driver, 4);
    assert_eq!(driver.bytes(response, 1), [0]);
}

/// `CParaNdisRX::PrepareReceiveBuffers` of the releases that end it with a notification.
#[test]
fn legacy_netkvm_notifies_the_receive_queue_before_it_enables_the_others() {
    let mut guest = legacy_guest();
    let sent = frame(60, 1);
    let (into, out) = (guest.driver.buffer(&[0; 2048]), guest.driver.buffer(&[&PLAIN.encode()[..], &sent].concat()));
    legacy_enable(&guest.driver, 0);
    legacy_submit(&guest.driver, 0, &[(into, 2048, WRITE)]);
    (1..5).for_each(|queue| legacy_enable(&guest.driver, queue));
    guest.driver.write(18, 1, 7);
    legacy_submit(&guest.driver, 1, &[(out, 72, 0)]);
    assert_eq!(guest.receive().1, sent);
    guest.send(PLAIN, &sent);
    legacy_wait(&guest.driver, 0);
    assert_eq!(guest.driver.bytes(into + 12, 60), sent);
}
