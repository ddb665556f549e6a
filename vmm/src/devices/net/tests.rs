//! Tests the NIC with a fake driver and a socket pair as the tap: both directions, buffer sizes, pauses, link state and
//! saved state.

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use pnet_base::MacAddr;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use virtio_bindings::virtio_net::{
    VIRTIO_NET_F_GUEST_CSUM, VIRTIO_NET_F_GUEST_TSO4, VIRTIO_NET_F_HOST_TSO4, VIRTIO_NET_F_MRG_RXBUF,
};

use super::config::{FEATURES, Offloads, RECEIVE, TRANSMIT};
use super::header::{FrameHeader, HEADER_BYTES};
use super::tap::{read_message, write_message};
use super::*;
use crate::cpu::gate::{RunGate, StopReason};
use crate::interrupt::fake::{FakeIoEvents, FakeMsi};
use crate::pci::PciFunction;
use crate::sync::locked;
use crate::virtio::VirtioPci;
use crate::virtio::driver_profiles::Profile;
use crate::virtio::registers::TRANSPORT_FEATURES;
use crate::virtio::testing::{Buffer, FakeDriver, TEST_TIMEOUT, attach, test_data};

pub(super) const RX: usize = RECEIVE as usize;
pub(super) const TX: usize = TRANSMIT as usize;
pub(super) const ALL: Offloads = Offloads { checksum: true, tso4: true, tso6: true, ecn: true };
/// The header with which the kernel passes a large TCP/IPv4 frame to a guest.
pub(super) const SEGMENTS: FrameHeader = FrameHeader {
    flags: 1,
    gso_type: 1,
    header_len: 54,
    gso_size: 1448,
    checksum_start: 34,
    checksum_offset: 16,
    num_buffers: 0,
};
pub(super) const PLAIN: FrameHeader = FrameHeader {
    flags: 0,
    gso_type: 0,
    header_len: 0,
    gso_size: 0,
    checksum_start: 0,
    checksum_offset: 0,
    num_buffers: 0,
};

/// A fake tap: one end of a socket pair that preserves message boundaries.
struct SocketTap {
    socket: OwnedFd,
    tap_state: Arc<TapState>,
}

/// The fake tap's state, which the test inspects and controls.
#[derive(Default)]
pub(super) struct TapState {
    pub(super) offloads: Mutex<Vec<Offloads>>,
    /// Writes fail with this error number, unless it is zero.
    write_errno: AtomicI32,
}

impl Tap for SocketTap {
    unsafe fn read_frame(&self, buffers: &[libc::iovec]) -> std::io::Result<usize> {
        unsafe { read_message(self.socket.as_fd(), buffers) }
    }
    unsafe fn write_frame(&self, buffers: &[libc::iovec]) -> std::io::Result<()> {
        match self.tap_state.write_errno.load(Ordering::SeqCst) {
            0 => unsafe { write_message(self.socket.as_fd(), buffers) },
            error => Err(std::io::Error::from_raw_os_error(error)),
        }
    }
    fn set_offloads(&self, to_guest: Offloads) -> std::io::Result<()> {
        locked(&self.tap_state.offloads).push(to_guest);
        Ok(())
    }
    fn descriptor(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// A driver with a NIC, and the host end of its link.
pub(super) struct Guest {
    pub(super) driver: FakeDriver,
    pub(super) handle: Arc<NetHandle>,
    gate: Arc<RunGate>,
    wire: OwnedFd,
    pub(super) tap_state: Arc<TapState>,
}

fn config() -> NetConfig {
    NetConfig { name: "lan".into(), mac: MacAddr::new(0x52, 0x54, 0, 1, 2, 3), mtu: 1500 }
}

/// Creates a fake tap and the host's end of it.
pub(super) fn socket_tap() -> (Box<dyn Tap>, OwnedFd) {
    let (tap, wire, _) = inspectable_tap();
    (tap, wire)
}

fn inspectable_tap() -> (Box<dyn Tap>, OwnedFd, Arc<TapState>) {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let (socket, wire) = rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None).unwrap();
    let tap_state = Arc::new(TapState::default());
    (Box::new(SocketTap { socket, tap_state: Arc::clone(&tap_state) }), wire, tap_state)
}

/// Creates a NIC on a new socket pair.
fn open_nic(config: NetConfig, gate: &Arc<RunGate>) -> (Arc<Net>, Arc<NetHandle>, OwnedFd, Arc<TapState>) {
    let (tap, wire, tap_state) = inspectable_tap();
    let (net, handle) = Net::open(config, tap, Arc::clone(gate)).unwrap();
    (net, handle, wire, tap_state)
}

pub(super) fn guest() -> Guest {
    let gate = RunGate::new();
    let (net, handle, wire, tap_state) = open_nic(config(), &gate);
    Guest { driver: attach(net), handle, gate, wire, tap_state }
}

/// A guest whose NIC has a control queue, and that NIC.
pub(super) fn multiqueue_guest(pairs: u16) -> (Guest, Arc<Net>) {
    let gate = RunGate::new();
    let (tap, wire, tap_state) = inspectable_tap();
    let (net, handle) = Net::open_with_pairs(config(), Some(pairs), tap, Arc::clone(&gate)).unwrap();
    (Guest { driver: attach(net.clone()), handle, gate, wire, tap_state }, net)
}

/// Pauses a [`multiqueue_guest`] and migrates it to a new NIC.
pub(super) fn migrated_multiqueue(source: Guest, pairs: u16) -> Guest {
    source.pause();
    let saved = source.driver.function.save().unwrap();
    let (mut target, net) = multiqueue_guest(pairs);
    let msi = FakeMsi::new();
    target.driver = source.driver;
    target.driver.function = VirtioPci::new(net, target.driver.memory.clone(), &*msi, FakeIoEvents::new()).unwrap();
    target.driver.vectors = msi.function(0).unwrap();
    target.driver.function.restore(saved).unwrap();
    target
}

pub(super) fn frame(len: usize, seed: u8) -> Vec<u8> {
    (0..len).map(|i| (i as u8).wrapping_mul(29).wrapping_add(seed)).collect()
}

impl Guest {
    pub(super) fn started() -> Self {
        Self::started_with(u64::MAX)
    }

    pub(super) fn started_with(features: u64) -> Self {
        let mut guest = guest();
        guest.driver.start_with(features);
        guest.wait_served();
        guest
    }

    /// Waits until the thread has handled the activation, which discards the frames queued in the tap.
    pub(super) fn wait_served(&self) {
        self.driver.wait("the NIC to be activated", |driver| {
            driver.function.save().is_ok_and(|saved| saved["positions"].as_array().is_some_and(|p| p.len() >= 2))
        });
    }

    pub(super) fn pause(&self) {
        self.gate.close(StopReason::Requested);
        assert!(self.gate.wait_parked(Instant::now() + TEST_TIMEOUT));
    }

    /// Submits a control request with a descriptor for each part. Returns the address of the response.
    pub(super) fn submit_control(&mut self, queue: usize, parts: &[&[u8]]) -> u64 {
        let mut chain: Vec<Buffer> =
            parts.iter().map(|part| Buffer::Out(self.driver.buffer(part), part.len() as u32)).collect();
        let response = self.driver.buffer(&[0xff]);
        chain.push(Buffer::In(response, 1));
        self.driver.submit(queue, &chain);
        response
    }

    /// Sends a control request and returns the response.
    pub(super) fn control(&mut self, queue: usize, parts: &[&[u8]]) -> u8 {
        let response = self.submit_control(queue, parts);
        assert_eq!(self.driver.used(queue).1, 1, "NetKVM rejects any other response length");
        self.driver.bytes(response, 1)[0]
    }

    /// The MAC address and the low byte of the status, as the driver reads them.
    pub(super) fn mac_and_status(&self) -> [u8; 7] {
        std::array::from_fn(|i| self.driver.read(0x2000 + i as u64, 1) as u8)
    }

    /// Waits for the thread, and returns the offloads of the tap.
    pub(super) fn current_offloads(&self) -> Offloads {
        self.wait_served();
        *self.offloads().last().unwrap()
    }

    /// Sends a frame from the host.
    pub(super) fn send(&self, header: FrameHeader, frame: &[u8]) {
        let parts = [header.encode().to_vec(), frame.to_vec()].concat();
        let sent =
            rustix::net::sendmsg(&self.wire, &[IoSlice::new(&parts)], &mut Default::default(), SendFlags::empty());
        assert_eq!(sent.unwrap(), parts.len());
    }

    /// Returns the next frame to the host, if any.
    pub(super) fn try_receive(&self) -> Option<(FrameHeader, Vec<u8>)> {
        let mut bytes = vec![0; 1 << 17];
        let got = rustix::net::recvmsg(
            &self.wire,
            &mut [IoSliceMut::new(&mut bytes)],
            &mut Default::default(),
            RecvFlags::empty(),
        );
        // A zero-length read means that the peer has closed.
        let got = got.ok()?.bytes.checked_sub(HEADER_BYTES)? + HEADER_BYTES;
        let header = bytes[..HEADER_BYTES].try_into().unwrap();
        Some((FrameHeader::decode(&header), bytes[HEADER_BYTES..got].to_vec()))
    }

    pub(super) fn receive(&self) -> (FrameHeader, Vec<u8>) {
        let until = Instant::now() + TEST_TIMEOUT;
        loop {
            if let Some(received) = self.try_receive() {
                return received;
            }
            assert!(Instant::now() < until, "no frame arrived");
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }

    /// Sends a frame from the guest. Returns the chain's head.
    pub(super) fn transmit(&mut self, header: FrameHeader, frame: &[u8]) -> u16 {
        let bytes = [header.encode().to_vec(), frame.to_vec()].concat();
        let at = self.driver.buffer(&bytes);
        self.driver.submit(TX, &[Buffer::Out(at, bytes.len() as u32)])
    }

    /// Submits a receive buffer. Returns its address.
    pub(super) fn offer(&mut self, len: u32) -> u64 {
        let at = self.driver.buffer(&vec![0; len as usize]);
        self.driver.submit(RX, &[Buffer::In(at, len)]);
        at
    }

    /// Reassembles a frame from the equally sized buffers at these addresses.
    fn take(&mut self, addresses: &[u64]) -> (FrameHeader, Vec<u8>) {
        let mut bytes = Vec::new();
        for at in addresses {
            let (_, len) = self.driver.used(RX);
            bytes.extend(self.driver.bytes(*at, len as usize));
        }
        let header = FrameHeader::decode(bytes[..HEADER_BYTES].try_into().unwrap());
        (header, bytes.split_off(HEADER_BYTES))
    }

    fn offloads(&self) -> Vec<Offloads> {
        locked(&self.tap_state.offloads).clone()
    }

    /// Checks that the NIC works by sending a frame each way.
    pub(super) fn assert_both_directions_work(&mut self) {
        let out = frame(60, 7);
        self.transmit(PLAIN, &out);
        assert_eq!(self.receive(), (PLAIN, out));
        self.driver.used(TX);
        let at = self.offer(2048);
        let into = frame(77, 9);
        self.send(PLAIN, &into);
        assert_eq!(self.take(&[at]), (FrameHeader { num_buffers: 1, ..PLAIN }, into));
    }
}

#[test]
fn a_guest_frame_reaches_the_tap() {
    let mut guest = Guest::started();
    let sent = frame(1514, 1);
    let head = guest.transmit(PLAIN, &sent);
    assert_eq!(guest.receive(), (PLAIN, sent));
    assert_eq!(guest.driver.used(TX), (head, 0));
    let metrics = guest.handle.metrics();
    assert_eq!((metrics.tx_frames.get(), metrics.tx_bytes.get(), metrics.tx_dropped.get()), (1, 1514, 0));
    guest.driver.wait("the interrupt", |driver| driver.interrupts(TX) == 1);
}

#[test]
fn a_frame_in_many_pieces_is_sent_as_one() {
    let mut guest = Guest::started();
    let sent = frame(3000, 2);
    let header = FrameHeader { gso_size: 1000, ..SEGMENTS };
    let bytes = [header.encode().to_vec(), sent.clone()].concat();
    let at = guest.driver.buffer(&bytes);
    // The header ends in the second piece.
    let cuts = [0usize, 5, 19, 20, 1999, bytes.len()];
    let pieces: Vec<Buffer> =
        cuts.windows(2).map(|cut| Buffer::Out(at + cut[0] as u64, (cut[1] - cut[0]) as u32)).collect();
    guest.driver.submit(TX, &pieces);
    assert_eq!(guest.receive(), (header, sent));
}

#[test]
fn a_frame_for_the_guest_arrives_in_its_buffer() {
    let mut guest = Guest::started();
    let at = guest.offer(1536);
    let sent = frame(1400, 3);
    guest.send(PLAIN, &sent);
    assert_eq!(guest.take(&[at]), (FrameHeader { num_buffers: 1, ..PLAIN }, sent));
    let metrics = guest.handle.metrics();
    assert_eq!((metrics.rx_frames.get(), metrics.rx_bytes.get(), metrics.rx_dropped.get()), (1, 1400, 0));
    guest.driver.wait("the interrupt", |driver| driver.interrupts(RX) == 1);
}

#[test]
fn a_long_frame_fills_several_buffers() {
    let mut guest = Guest::started();
    let buffers: Vec<u64> = (0..50).map(|_| guest.offer(1536)).collect();
    let sent = frame(65000, 4);
    guest.send(SEGMENTS, &sent);
    let (header, received) = guest.take(&buffers[..43]);
    assert_eq!(header, FrameHeader { num_buffers: 43, ..SEGMENTS });
    assert_eq!(received, sent);
    // The unused buffers receive the next frame.
    let next = frame(100, 5);
    guest.send(PLAIN, &next);
    assert_eq!(guest.take(&buffers[43..44]).1, next);
}

#[test]
fn a_frame_waits_in_the_tap_for_a_buffer() {
    let mut guest = Guest::started();
    let (first, second) = (frame(200, 6), frame(300, 7));
    guest.send(PLAIN, &first);
    guest.send(PLAIN, &second);
    // Each transmitted frame triggers a pass, which finds the received frames but no buffer.
    for _ in 0..3 {
        guest.transmit(PLAIN, &frame(60, 0));
        guest.driver.used(TX);
    }
    let at = [guest.offer(512), guest.offer(512)];
    assert_eq!(guest.take(&at[..1]).1, first);
    assert_eq!(guest.take(&at[1..]).1, second);
    assert_eq!(guest.handle.metrics().rx_dropped.get(), 0);
}

#[test]
fn a_frame_that_finds_too_few_buffers_waits_for_more_and_is_whole() {
    let mut guest = Guest::started();
    let mut at = vec![guest.offer(1536)];
    let sent = frame(4000, 8);
    guest.send(SEGMENTS, &sent);
    at.push(guest.offer(1536));
    // The frame needs three buffers, and the driver must not see a partial frame in two.
    guest.wait_served();
    assert!(guest.driver.try_used(RX).is_none());
    at.push(guest.offer(1536));
    let (header, received) = guest.take(&at);
    assert_eq!((header.num_buffers, received), (3, sent));
}

#[test]
fn without_mergeable_buffers_a_frame_has_one_or_is_dropped() {
    let mut guest = Guest::started_with(!(1 << VIRTIO_NET_F_MRG_RXBUF));
    let at = [guest.offer(1000), guest.offer(1000)];
    guest.send(PLAIN, &frame(1200, 9));
    let short = frame(900, 10);
    guest.send(PLAIN, &short);
    let (header, received) = guest.take(&at[..1]);
    assert_eq!((header.num_buffers, received), (1, short));
    assert_eq!(guest.handle.metrics().rx_dropped.get(), 1);
}

#[test]
fn a_paused_guest_neither_sends_nor_receives() {
    let mut guest = Guest::started();
    let at = guest.offer(1536);
    guest.gate.close(StopReason::Requested);
    assert!(guest.gate.wait_parked(Instant::now() + TEST_TIMEOUT));
    let sent = frame(500, 11);
    guest.send(PLAIN, &sent);
    guest.transmit(PLAIN, &sent);
    // The thread has responded, so it has had the chance to process the frames.
    guest.wait_served();
    assert!(guest.driver.try_used(RX).is_none() && guest.driver.try_used(TX).is_none());
    assert_eq!(guest.driver.bytes(at, 1536), vec![0; 1536], "guest memory is unchanged");
    assert!(guest.try_receive().is_none());
    guest.gate.open(StopReason::Requested);
    assert_eq!(guest.take(&[at]).1, sent);
    assert_eq!(guest.receive().1, sent);
}

#[test]
fn the_guest_sees_link_state_changes() {
    let mut guest = Guest::started();
    let status = |driver: &FakeDriver| driver.read(0x2006, 2);
    let config_interrupts = |driver: &FakeDriver| driver.vectors.vector(0).unwrap().delivered;
    assert_eq!(status(&guest.driver), 1);
    guest.handle.set_link(false).unwrap();
    guest.driver.wait("the link-down interrupt", |driver| config_interrupts(driver) == 1);
    assert_eq!(status(&guest.driver), 0);
    assert_eq!(guest.driver.read(21, 1), 1, "the configuration generation has changed");
    // No frame passes in either direction, and transmitted chains are still completed.
    let at = guest.offer(1536);
    guest.send(PLAIN, &frame(100, 12));
    guest.transmit(PLAIN, &frame(100, 13));
    guest.driver.used(TX);
    assert!(guest.try_receive().is_none());
    assert_eq!(guest.handle.metrics().tx_dropped.get(), 1);
    guest.handle.set_link(true).unwrap();
    guest.driver.wait("the link-up interrupt", |driver| config_interrupts(driver) == 2);
    assert_eq!(status(&guest.driver), 1);
    let late = frame(100, 14);
    guest.send(PLAIN, &late);
    assert_eq!(guest.take(&[at]).1, late);
}

#[test]
fn the_tap_gets_the_negotiated_offloads() {
    let mut guest = Guest::started();
    assert_eq!(guest.offloads(), [ALL]);
    guest.driver.reset();
    guest.driver.start_with(!(1 << VIRTIO_NET_F_GUEST_TSO4));
    guest.wait_served();
    assert_eq!(guest.offloads(), [ALL, Offloads::NONE, Offloads { tso4: false, ..ALL }]);
}

#[test]
fn frames_that_violate_the_negotiated_features_are_dropped() {
    let unwanted = 1 << VIRTIO_NET_F_GUEST_CSUM | 1 << VIRTIO_NET_F_HOST_TSO4;
    let mut guest = Guest::started_with(!unwanted);
    let at = guest.offer(4096);
    guest.send(SEGMENTS, &frame(3000, 15));
    // Longer than the MTU and not segmented.
    guest.send(PLAIN, &frame(1519, 16));
    let good = frame(1518, 17);
    guest.send(PLAIN, &good);
    assert_eq!(guest.take(&[at]).1, good);
    guest.transmit(SEGMENTS, &frame(3000, 18));
    guest.transmit(PLAIN, &good);
    assert_eq!(guest.receive().1, good);
    // The thread counts a batch after it has written the frames.
    guest.wait_served();
    let metrics = guest.handle.metrics();
    assert_eq!((metrics.rx_dropped.get(), metrics.tx_dropped.get()), (2, 1));
}

#[test]
fn frames_from_before_activation_are_discarded() {
    let mut guest = guest();
    guest.send(SEGMENTS, &frame(3000, 19));
    guest.send(PLAIN, &frame(60, 20));
    guest.driver.start();
    guest.wait_served();
    let at = guest.offer(1536);
    let now = frame(60, 21);
    guest.send(PLAIN, &now);
    assert_eq!(guest.take(&[at]).1, now);
}

#[test]
fn pages_that_a_frame_was_read_into_are_dirty() {
    use vm_memory::bitmap::Bitmap;
    use vm_memory::{GuestAddress, GuestMemoryBackend, GuestMemoryRegion};
    let mut guest = Guest::started();
    // Two pages that the driver has not written.
    let at = crate::virtio::testing::MEMORY_BYTES as u64 - 8192;
    let is_dirty = |guest: &Guest, page: u64| {
        let region = guest.driver.memory.find_region(GuestAddress(page)).unwrap();
        region.bitmap().dirty_at(page as usize)
    };
    guest.driver.submit(RX, &[Buffer::In(at, 4096), Buffer::In(at + 4096, 4096)]);
    guest.send(PLAIN, &frame(1000, 22));
    guest.driver.used(RX);
    assert!(is_dirty(&guest, at));
    assert!(!is_dirty(&guest, at + 4096), "the second page was not reached");
    guest.driver.submit(RX, &[Buffer::In(at, 64), Buffer::In(at + 4096, 4096)]);
    guest.send(PLAIN, &frame(1000, 23));
    guest.driver.used(RX);
    assert!(is_dirty(&guest, at + 4096));
}

#[test]
fn a_frame_is_sent_later_if_the_tap_is_full() {
    let mut guest = Guest::started();
    let count = 200;
    let sent: Vec<Vec<u8>> = (0..count).map(|i| frame(9000, i)).collect();
    for sent in &sent {
        // One address for all: the driver's memory would not hold them.
        guest.transmit(PLAIN, sent);
        while guest.driver.try_used(TX).is_some() {}
    }
    for sent in &sent {
        assert_eq!(&guest.receive().1, sent);
    }
    // The thread counts a batch after it has written the frames.
    guest.wait_served();
    let metrics = guest.handle.metrics();
    assert_eq!((metrics.tx_frames.get(), metrics.tx_refused.get()), (u64::from(count), 0));
}

#[test]
fn frames_rejected_by_the_kernel_are_counted() {
    let mut guest = Guest::started();
    guest.tap_state.write_errno.store(libc::EINVAL, Ordering::SeqCst);
    let head = guest.transmit(PLAIN, &frame(60, 24));
    assert_eq!(guest.driver.used(TX).0, head);
    assert_eq!(guest.handle.metrics().tx_refused.get(), 1);
    guest.tap_state.write_errno.store(0, Ordering::SeqCst);
    guest.assert_both_directions_work();
}

#[test]
fn a_failed_tap_takes_the_link_down() {
    let mut guest = Guest::started();
    guest.tap_state.write_errno.store(libc::EBADFD, Ordering::SeqCst);
    guest.transmit(PLAIN, &frame(60, 25));
    guest.transmit(PLAIN, &frame(60, 26));
    guest.driver.used(TX);
    guest.driver.used(TX);
    assert!(!guest.handle.is_link_up());
    assert_eq!(guest.driver.read(0x2006, 2), 0);
    assert_eq!(guest.handle.metrics().tx_dropped.get(), 2);
}

/// Migrates the guest to another NIC, whose tap has already queued the frame `early`.
fn migrated(guest: Guest, config: NetConfig, early: &[u8]) -> Result<Guest, crate::pci::PciError> {
    guest.pause();
    let saved = guest.driver.function.save().unwrap();
    let gate = RunGate::new();
    let (net, handle, wire, tap_state) = open_nic(config, &gate);
    let msi = FakeMsi::new();
    let function = VirtioPci::new(net, guest.driver.memory.clone(), &*msi, FakeIoEvents::new()).unwrap();
    let mut migrated = Guest { driver: guest.driver, handle, gate, wire, tap_state };
    migrated.send(PLAIN, early);
    function.restore(saved)?;
    migrated.driver.function = function;
    Ok(migrated)
}

#[test]
fn unfilled_buffers_migrate_with_the_guest() {
    let mut guest = Guest::started();
    let at: Vec<u64> = (0..6).map(|_| guest.offer(600)).collect();
    // The first frame leaves five chains in the pool; the migration interrupts the second.
    guest.send(PLAIN, &frame(60, 27));
    guest.take(&at[..1]);
    guest.send(SEGMENTS, &frame(9000, 28));
    guest.handle.set_link(true).unwrap();
    guest.wait_served();
    let early = frame(80, 30);
    let mut guest = migrated(guest, config(), &early).unwrap();
    guest.wait_served();
    // A frame that arrived during the migration is delivered.
    assert_eq!(guest.take(&at[1..2]), (FrameHeader { num_buffers: 1, ..PLAIN }, early));
    for (i, at) in at[2..].iter().enumerate() {
        let sent = frame(80, 31 + i as u8);
        guest.send(PLAIN, &sent);
        assert_eq!(guest.take(&[*at]), (FrameHeader { num_buffers: 1, ..PLAIN }, sent));
    }
    guest.assert_both_directions_work();
    assert_eq!(guest.offloads(), [ALL], "the offloads negotiated before the migration");
}

#[test]
fn netkvm_transfers_its_largest_frames_before_and_after_migration() {
    let mut guest = guest();
    let largest = Profile::NetKvm.attach(&mut guest.driver).unwrap();
    guest.wait_served();
    let sent = test_data(largest.bytes);
    // Without mergeable buffers, each receive chain has pages for the header and a whole frame.
    let mut offer_chain = || {
        let segments = guest.driver.scatter(&vec![0; HEADER_BYTES + sent.len()], 0);
        let buffers: Vec<Buffer> = segments.iter().map(|(address, len)| Buffer::In(*address, *len)).collect();
        guest.driver.submit_indirect(RX, &buffers);
        segments
    };
    let (before, after) = (offer_chain(), offer_chain());
    // The driver copies the protocol headers behind the virtio header, and passes the payload in place.
    let (protocol_headers, payload) = sent.split_at(SEGMENTS.header_len.into());
    let headers = [&SEGMENTS.encode()[..], protocol_headers].concat();
    let mut chain = vec![Buffer::Out(guest.driver.buffer(&headers), headers.len() as u32)];
    let fragments = payload.chunks(payload.len().div_ceil(largest.segments));
    chain.extend(fragments.map(|fragment| Buffer::Out(guest.driver.buffer(fragment), fragment.len() as u32)));
    assert_eq!(chain.len(), 256);
    let assert_transmits = |guest: &mut Guest| {
        guest.driver.submit_indirect(TX, &chain);
        assert!(guest.receive().1 == sent, "the transmitted frame differs");
        guest.driver.used(TX);
    };
    let assert_received = |guest: &mut Guest, segments: &[(u64, u32)]| {
        assert_eq!(guest.driver.used(RX).1 as usize, HEADER_BYTES + sent.len());
        assert!(guest.driver.gather(segments)[HEADER_BYTES..] == sent, "the received frame differs");
    };

    assert_transmits(&mut guest);
    guest.send(SEGMENTS, &sent);
    assert_received(&mut guest, &before);
    // A frame that is too short is dropped, and uses no chain.
    let mut guest = migrated(guest, config(), &[]).unwrap();
    guest.wait_served();
    assert_transmits(&mut guest);
    guest.send(SEGMENTS, &sent);
    assert_received(&mut guest, &after);
}

#[test]
fn the_link_stays_down_after_migration() {
    let guest = Guest::started();
    guest.handle.set_link(false).unwrap();
    guest.driver.wait("the link", |_| !guest.handle.is_link_up());
    let guest = migrated(guest, config(), &frame(60, 29)).unwrap();
    assert_eq!(guest.driver.read(0x2006, 2), 0);
}

#[test]
fn migration_to_a_different_nic_is_rejected() {
    for other in [NetConfig { mtu: 9000, ..config() }, NetConfig { mac: MacAddr::new(2, 0, 0, 0, 0, 9), ..config() }] {
        let error = migrated(Guest::started(), other, &frame(60, 29)).err().unwrap().to_string();
        assert!(error.contains("is incompatible"), "{error}");
    }
}

#[test]
fn the_offered_features_are_fixed_by_the_machine_type() {
    let guest = guest();
    assert_eq!(guest.driver.device_features(), FEATURES | TRANSPORT_FEATURES);
    // MAC, MTU, status, checksums and segments both ways, mergeable buffers: no queue pairs, no control queue, no UFO, no USO.
    assert_eq!(FEATURES, 0x1_bbab);
    let mac: Vec<u8> = (0..6).map(|i| guest.driver.read(0x2000 + i, 1) as u8).collect();
    assert_eq!(mac, config().mac.octets());
    assert_eq!(guest.driver.read(0x200a, 2), 1500);
    assert_eq!(guest.driver.read(0x2f00, 8), 0, "reads beyond the configuration return zero");
}

#[test]
fn a_reset_nic_does_not_write_guest_memory() {
    let mut guest = Guest::started();
    let at = guest.offer(1536);
    guest.driver.reset();
    // From now on the driver owns the buffer again.
    for _ in 0..50 {
        guest.send(PLAIN, &frame(100, 41));
        std::thread::yield_now();
    }
    guest.driver.start();
    guest.wait_served();
    assert_eq!(guest.driver.bytes(at, 1536), vec![0; 1536]);
    assert_eq!(guest.handle.metrics().rx_frames.get(), 0);
    guest.assert_both_directions_work();
}

#[test]
fn a_stopped_nic_closes_its_tap() {
    let mut guest = Guest::started();
    guest.handle.stop().unwrap();
    guest.transmit(PLAIN, &frame(60, 40));
    assert_eq!(guest.offloads().last(), Some(&Offloads::NONE));
    guest.driver.reset();
    assert!(guest.try_receive().is_none());
    guest.handle.stop().unwrap();
    let closed = rustix::net::send(&guest.wire, b"anybody?", SendFlags::NOSIGNAL);
    assert_eq!(closed, Err(rustix::io::Errno::PIPE));
}
