//! Tests the pair threads on a multiqueue tap, where the host kernel steers the frames.

use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestAddress, GuestMemoryBackend, GuestMemoryRegion, MmapRegion};

use super::*;
use crate::devices::net::tap::attached_interface;
use crate::interrupt::fake::{FakeIoEvents, FakeMsi};
use crate::virtio::VirtioPci;

const PAIRS: usize = 4;
const CONTROL_QUEUE: usize = 2 * PAIRS;
const MULTIQUEUE_MODE: c_int = TAP_MODE | libc::IFF_MULTI_QUEUE;
const BUFFER_BYTES: usize = 2048;
const PAYLOAD_START: usize = HEADER_BYTES + ETHERNET_HEADER_BYTES + 20 + 8;

/// Moves this thread into a new network namespace, and returns the queues of its tap.
fn tap_queues(count: usize) -> Vec<OwnedFd> {
    let first = tap_in_new_namespace(MULTIQUEUE_MODE);
    // Otherwise the host would send frames of its own. The file is missing if the kernel has no IPv6.
    let _ = std::fs::write("/proc/sys/net/ipv6/conf/lan0/disable_ipv6", "1");
    std::iter::once(first).chain((1..count).map(|_| open_tun(MULTIQUEUE_MODE).unwrap())).collect()
}

fn config() -> NetConfig {
    NetConfig { name: "lan".into(), mac: GUEST_MAC, mtu: 1500 }
}

struct Nic {
    driver: FakeDriver,
    handle: Arc<NetHandle>,
    gate: Arc<RunGate>,
    tap: KernelTap,
    host: Host,
    socket: UdpSocket,
}

impl Nic {
    /// A NIC whose driver has set up all queues, and has not enabled any further pair.
    fn started() -> Self {
        let tap = KernelTap::adopt_queues("lan", tap_queues(PAIRS)).unwrap();
        let gate = RunGate::new();
        let (net, handle) = Net::open_on_tap(config(), Some(PAIRS as u16), &tap, Arc::clone(&gate)).unwrap();
        let (host, socket) = (Host::up(), UdpSocket::bind((HOST_IP, 7)).unwrap());
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let mut nic = Self { driver: attach(net), handle, gate, tap, host, socket };
        nic.driver.start();
        nic.wait_attached(&[0]);
        nic.synchronize();
        nic
    }

    fn with_all_pairs() -> Self {
        let mut nic = Self::started();
        nic.set_pairs(PAIRS);
        nic.wait_attached(&[0, 1, 2, 3]);
        nic
    }

    /// Waits until the main thread has handled all earlier commands.
    fn synchronize(&self) {
        self.handle.link.positions().unwrap();
    }

    fn set_pairs(&mut self, pairs: usize) {
        let (request, response) = (self.driver.buffer(&[4, 0, pairs as u8, 0]), self.driver.buffer(&[0xff]));
        self.driver.submit(CONTROL_QUEUE, &[Buffer::Out(request, 4), Buffer::In(response, 1)]);
        self.driver.used(CONTROL_QUEUE);
        assert_eq!(self.driver.bytes(response, 1), [0]);
    }

    /// Waits until the kernel reports exactly these queues as attached.
    fn wait_attached(&self, expected: &[usize]) {
        let queues = self.tap.queues().unwrap();
        let is_attached =
            |queue: &usize| attached_interface(&queues.descriptors[*queue]).unwrap().1 & libc::IFF_DETACH_QUEUE == 0;
        self.driver.wait("the tap's queues", |_| (0..PAIRS).filter(is_attached).eq(expected.iter().copied()));
    }

    /// Submits a datagram of the pair's own flow.
    fn submit(&mut self, pair: usize) {
        let datagram = udp((1000 + pair as u16, 7), 0, b"request");
        let frame = packet((self.host.mac, HOST_IP), (GUEST_MAC, GUEST_IP), UDP, &datagram);
        let bytes = [&PLAIN.encode()[..], &frame].concat();
        let buffer_address = self.driver.buffer(&bytes);
        self.driver.submit(2 * pair + 1, &[Buffer::Out(buffer_address, bytes.len() as u32)]);
    }

    fn expect_at_host(&mut self, pair: usize) {
        self.driver.used(2 * pair + 1);
        assert_eq!(self.socket.recv_from(&mut [0; 16]).unwrap().1.port(), 1000 + pair as u16);
    }

    fn transmit(&mut self, pair: usize) {
        self.submit(pair);
        self.expect_at_host(pair);
    }

    fn send_to_flow(&self, pair: usize, payload: &[u8]) {
        self.socket.send_to(payload, (GUEST_IP, 1000 + pair as u16)).unwrap();
    }

    fn offer(&mut self, pair: usize) -> u64 {
        let buffer_address = self.driver.buffer(&[0; BUFFER_BYTES]);
        self.driver.submit(2 * pair, &[Buffer::In(buffer_address, BUFFER_BYTES as u32)]);
        buffer_address
    }

    fn received(&mut self, pair: usize, buffer_address: u64) -> Vec<u8> {
        let (_, len) = self.driver.used(2 * pair);
        self.driver.bytes(buffer_address, len as usize).split_off(PAYLOAD_START)
    }

    fn assert_pair_works(&mut self, pair: usize) {
        self.transmit(pair);
        let buffer_address = self.offer(pair);
        self.send_to_flow(pair, b"response");
        assert_eq!(self.received(pair, buffer_address), b"response");
    }

    fn pause(&self) {
        self.gate.close(StopReason::Requested);
        assert!(self.gate.wait_parked(Instant::now() + TEST_TIMEOUT));
    }
}

#[test]
fn each_pair_receives_its_flows_and_a_full_queue_loses_no_frame() {
    let mut nic = Nic::with_all_pairs();
    nic.transmit(1);
    nic.send_to_flow(1, b"waits for a buffer");
    [0, 2, 3].into_iter().for_each(|pair| nic.assert_pair_works(pair));
    let buffer_address = nic.offer(1);
    assert_eq!(nic.received(1, buffer_address), b"waits for a buffer");
    let metrics = nic.handle.metrics();
    assert_eq!((metrics.tx_frames.get(), metrics.rx_frames.get(), metrics.rx_dropped.get()), (4, 4, 0));
}

#[test]
fn a_pair_thread_marks_received_pages_dirty() {
    let mut nic = Nic::with_all_pairs();
    nic.transmit(2);
    let (buffer_address, memory) = (nic.offer(2), nic.driver.memory.clone());
    let region = memory.find_region(GuestAddress(buffer_address)).unwrap();
    MmapRegion::bitmap(region).reset();
    assert!(!region.bitmap().dirty_at(buffer_address as usize));
    nic.send_to_flow(2, b"dirty");
    assert_eq!(nic.received(2, buffer_address), b"dirty");
    assert!(region.bitmap().dirty_at(buffer_address as usize));
}

#[test]
fn a_disabled_pair_transmits_but_its_flows_are_received_on_another() {
    let mut nic = Nic::with_all_pairs();
    nic.transmit(3);
    nic.set_pairs(1);
    let stale = nic.offer(3);
    nic.wait_attached(&[0]);
    nic.transmit(3);
    let buffer_address = nic.offer(0);
    nic.send_to_flow(3, b"moved");
    assert_eq!(nic.received(0, buffer_address), b"moved");

    nic.set_pairs(PAIRS);
    nic.wait_attached(&[0, 1, 2, 3]);
    nic.transmit(3);
    nic.send_to_flow(3, b"back");
    assert_eq!(nic.received(3, stale), b"back");
}

/// The kernel records the former index of a detached queue in its frames, and RPS warns of an index that is out of range.
#[test]
fn a_detached_pair_transmits_on_the_first_queue() {
    let mut nic = Nic::with_all_pairs();
    nic.set_pairs(1);
    nic.wait_attached(&[0]);
    let instruction = |code: u32, jt, k: u32| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    // A frame's queue mapping is its receive queue plus one.
    let mut only_first_queue = [
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, (libc::SKF_AD_OFF + libc::SKF_AD_QUEUE) as u32),
        instruction(libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K, 1, 1),
        instruction(libc::BPF_RET | libc::BPF_K, 0, u32::MAX),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0),
    ];
    let program = libc::sock_fprog { len: 4, filter: only_first_queue.as_mut_ptr() };
    let (socket, bytes) = (std::os::fd::AsRawFd::as_raw_fd(&nic.socket), size_of_val(&program) as u32);
    // SAFETY: the kernel copies the program and its instructions.
    let result = unsafe {
        libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, (&raw const program).cast(), bytes)
    };
    assert_eq!(result, 0);
    nic.transmit(3);
}

#[test]
fn a_disabled_pair_receives_nothing_while_its_detach_is_pending() {
    let mut nic = Nic::with_all_pairs();
    nic.transmit(1);
    nic.send_to_flow(1, b"stale");
    nic.tap.queues().unwrap().exhaust_rate_limit();
    nic.set_pairs(1);
    let buffer_address = nic.offer(1);
    // The pass that completes this frame also finds the receive buffer.
    nic.transmit(1);
    nic.pause();
    assert_eq!(nic.driver.try_used(2), None);
    nic.wait_attached(&[0, 1, 2, 3]);

    nic.gate.open(StopReason::Requested);
    nic.set_pairs(2);
    nic.transmit(1);
    nic.send_to_flow(1, b"current");
    assert_eq!(nic.received(1, buffer_address), b"current");
}

#[test]
fn a_pair_without_a_receive_queue_stays_detached() {
    let mut nic = Nic::started();
    nic.driver.reset();
    nic.driver.start_queues(u64::MAX, (0..=CONTROL_QUEUE).filter(|queue| *queue != 2));
    nic.set_pairs(PAIRS);
    nic.wait_attached(&[0, 2, 3]);
    nic.assert_pair_works(3);
}

#[test]
fn a_reset_detaches_the_queues_and_the_next_driver_may_decline_multiqueue() {
    let mut nic = Nic::with_all_pairs();
    nic.assert_pair_works(1);
    nic.driver.reset();
    nic.wait_attached(&[0]);
    nic.driver.start_queues(!(1 << 22), 0..3);
    assert_eq!(nic.handle.link.positions().unwrap().unwrap().len(), 3);
    nic.assert_pair_works(0);
}

#[test]
fn the_link_state_applies_to_all_pairs() {
    let mut nic = Nic::with_all_pairs();
    nic.transmit(2);
    nic.handle.set_link(false).unwrap();
    nic.synchronize();
    let buffer_address = nic.offer(2);
    nic.send_to_flow(2, b"lost");
    nic.submit(2);
    nic.driver.used(5);
    assert_eq!(nic.handle.metrics().tx_dropped.get(), 1);
    nic.handle.set_link(true).unwrap();
    nic.synchronize();
    nic.transmit(2);
    nic.send_to_flow(2, b"delivered");
    assert_eq!(nic.received(2, buffer_address), b"delivered");
}

#[test]
fn a_paused_guest_migrates_between_a_multiqueue_tap_and_a_single_descriptor() {
    let mut nic = Nic::with_all_pairs();
    // Each pair gets another position.
    (0..PAIRS).for_each(|pair| (0..=pair).for_each(|_| nic.assert_pair_works(pair)));
    nic.pause();
    nic.submit(3);
    let saved = nic.driver.function.save().unwrap();
    assert_eq!(nic.driver.try_used(7), None);

    let restore = |nic: &mut Nic, (net, handle): (Arc<Net>, Arc<NetHandle>), saved| {
        nic.handle.stop().unwrap();
        let msi = FakeMsi::new();
        nic.driver.function = VirtioPci::new(net, nic.driver.memory.clone(), &*msi, FakeIoEvents::new()).unwrap();
        nic.driver.vectors = msi.function(0).unwrap();
        nic.driver.function.restore(saved).unwrap();
        nic.handle = handle;
        nic.driver.function.save().unwrap()
    };
    let (tap, _wire) = crate::devices::net::tests::socket_tap();
    let single = Net::open_with_pairs(config(), Some(PAIRS as u16), tap, Arc::clone(&nic.gate)).unwrap();
    assert_eq!(restore(&mut nic, single, saved.clone()), saved);

    let threaded = Net::open_on_tap(config(), Some(PAIRS as u16), &nic.tap, Arc::clone(&nic.gate)).unwrap();
    nic.wait_attached(&[0]);
    assert_eq!(restore(&mut nic, threaded, saved.clone()), saved);
    nic.wait_attached(&[0, 1, 2, 3]);
    nic.gate.open(StopReason::Requested);
    nic.expect_at_host(3);
    (0..PAIRS).for_each(|pair| nic.assert_pair_works(pair));
}

#[test]
fn a_protocol_violation_on_one_pair_stops_all_until_a_reset() {
    let mut nic = Nic::with_all_pairs();
    nic.driver.set_avail_index(5, 300);
    nic.driver.kick(5);
    nic.driver.wait("NEEDS_RESET", FakeDriver::needs_reset);
    assert_eq!((nic.handle.link.positions().unwrap(), nic.handle.metrics().driver_errors.get()), (None, 1));
    nic.wait_attached(&[0]);
    nic.driver.reset();
    nic.driver.start();
    nic.set_pairs(PAIRS);
    nic.wait_attached(&[0, 1, 2, 3]);
    nic.assert_pair_works(2);
}

#[test]
fn a_pair_thread_reports_a_deleted_tap() {
    let mut nic = Nic::with_all_pairs();
    // Only this pair has a buffer, so the main thread does not poll the tap.
    nic.offer(3);
    nic.host.delete_tap();
    nic.driver.wait("the link", |_| !nic.handle.is_link_up());
    nic.submit(1);
    nic.driver.used(3);
    assert!(!nic.driver.needs_reset());
}

#[test]
fn stopping_the_nic_closes_every_queue() {
    let Nic { handle, tap, driver: _driver, .. } = Nic::with_all_pairs();
    drop(tap);
    nix::net::if_::if_nametoindex("lan0").unwrap();
    handle.stop().unwrap();
    assert_eq!(nix::net::if_::if_nametoindex("lan0"), Err(nix::errno::Errno::ENODEV));
}

#[test]
fn descriptors_that_do_not_fit_the_nic_are_rejected() {
    let tap = KernelTap::adopt_queues("lan", tap_queues(2)).unwrap();
    for pairs in [None, Some(1), Some(3)] {
        let error = Net::open_on_tap(config(), pairs, &tap, RunGate::new()).err().unwrap();
        assert!(matches!(error, NetError::Tap(TapError::QueueCount { queues: 2, .. })), "{error}");
    }
    let error = KernelTap::adopt_queues("lan", tap_queues(9)).unwrap_err();
    assert!(matches!(error, TapError::QueueCount { queues: 9, .. }), "{error}");
    let single = tap_in_new_namespace(TAP_MODE);
    let error = KernelTap::adopt_queues("lan", vec![single.try_clone().unwrap(), single]).unwrap_err();
    assert!(matches!(error, TapError::MixedTaps { .. }), "{error}");
}
