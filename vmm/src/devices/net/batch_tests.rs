//! Tests batches of frames. The tests run the passes themselves, so each knows which frames form a batch.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};

use virtio_bindings::virtio_config::VIRTIO_F_VERSION_1;
use virtio_bindings::virtio_net::VIRTIO_NET_F_MRG_RXBUF;
use vm_memory::bitmap::Bitmap;
use vm_memory::{GuestAddress, GuestMemoryBackend, GuestMemoryRegion, MmapRegion};

use super::batch::BatchedTap;
use super::config::{FEATURES, MAX_BUFFERS, NegotiatedParameters, Offloads, QUEUE_SIZES, RECEIVE, TRANSMIT};
use super::engine::{Engine, WaitConditions};
use super::header::{FrameHeader, HEADER_BYTES};
use super::read_ahead::{ReadAhead, SMALL_FRAMES_AFTER_LARGE};
use super::tests::{PLAIN, RX, SEGMENTS, TX, frame, socket_tap};
use super::uring::Ring;
use super::{NetMetrics, Tap};
use crate::sandbox::{ThreadRole, filter_this_thread};
use crate::sync::locked;
use crate::virtio::testing::{Buffer, FakeDriver, activated};

const BUFFER_BYTES: usize = 1536;

/// What a [`RecordingTap`] has seen, and how it behaves.
#[derive(Default)]
struct Calls {
    /// The number of buffers of each plain read.
    reads: Vec<usize>,
    writes: usize,
    /// The next batch reports these error numbers, or success for zero, and writes nothing.
    scripted: Vec<i32>,
}

/// A socket that records the calls which bypass io_uring.
struct RecordingTap {
    socket: Box<dyn Tap>,
    calls: Arc<Mutex<Calls>>,
    mode: Mode,
}

enum Mode {
    Plain,
    Batched,
    /// io_uring gets this file instead of the socket.
    BatchedOn(File),
}

impl Tap for RecordingTap {
    unsafe fn read_frame(&self, buffers: &[libc::iovec]) -> io::Result<usize> {
        locked(&self.calls).reads.push(buffers.len());
        unsafe { self.socket.read_frame(buffers) }
    }
    unsafe fn write_frame(&self, _: &[libc::iovec]) -> io::Result<()> {
        unreachable!("the transmit path writes batches")
    }
    unsafe fn write_frames(&self, frames: &[&[libc::iovec]], results: &mut Vec<io::Result<()>>) {
        let mut calls = locked(&self.calls);
        calls.writes += frames.len();
        if calls.scripted.is_empty() {
            return unsafe { self.socket.write_frames(frames, results) };
        }
        let result = |errno| if errno == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(errno)) };
        results.extend(calls.scripted.drain(..).map(result));
    }
    fn allows_batching(&self) -> bool {
        !matches!(self.mode, Mode::Plain)
    }
    fn set_offloads(&self, _: Offloads) -> io::Result<()> {
        Ok(())
    }
    fn descriptor(&self) -> BorrowedFd<'_> {
        match &self.mode {
            Mode::BatchedOn(file) => file.as_fd(),
            _ => self.socket.descriptor(),
        }
    }
}

struct Nic {
    driver: FakeDriver,
    engine: Engine,
    wire: OwnedFd,
    calls: Arc<Mutex<Calls>>,
    metrics: Arc<NetMetrics>,
    /// The addresses of the receive buffers, by head.
    buffers: Vec<u64>,
}

fn message(header: FrameHeader, len: usize, seed: usize) -> Vec<u8> {
    [&header.encode()[..], &frame(len, seed as u8)].concat()
}

/// Small frames that differ in length and content.
fn small_messages(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|i| message(PLAIN, 60 + i, i)).collect()
}

fn payloads(messages: &[Vec<u8>]) -> Vec<&[u8]> {
    messages.iter().map(|message| &message[HEADER_BYTES..]).collect()
}

impl Nic {
    fn new(mode: Mode) -> Self {
        Self::with_features(mode, FEATURES | 1 << VIRTIO_F_VERSION_1)
    }

    fn with_features(mode: Mode, features: u64) -> Self {
        let ((socket, wire), calls, metrics) = (socket_tap(), Arc::default(), Arc::default());
        let tap = BatchedTap::wrap("lan", Box::new(RecordingTap { socket, calls: Arc::clone(&calls), mode }));
        let mut engine = Engine::new(tap, Arc::clone(&metrics));
        let (driver, mut activation) = activated(FEATURES, QUEUE_SIZES);
        let [receive, transmit] = [RECEIVE, TRANSMIT].map(|index| activation.take(index, MAX_BUFFERS).unwrap().0);
        engine.activate(receive, transmit, NegotiatedParameters::new(features, 1500));
        Self { driver, engine, wire, calls, metrics, buffers: Vec::new() }
    }

    /// Runs passes until the NIC would sleep.
    fn serve(&mut self) -> WaitConditions {
        std::iter::repeat_with(|| self.engine.serve().unwrap()).take(100).find(|waits| !waits.has_more_work).unwrap()
    }

    fn transmit(&mut self, messages: &[Vec<u8>]) {
        for message in messages {
            let at = self.driver.buffer(message);
            self.driver.submit(TX, &[Buffer::Out(at, message.len() as u32)]);
        }
    }

    /// Takes the frames that have reached the host.
    fn transmitted(&self) -> Vec<Vec<u8>> {
        let mut buffer = vec![0; 1 << 17];
        let next = || rustix::io::read(&self.wire, &mut buffer[..]).ok().map(|len| buffer[..len].to_vec());
        std::iter::from_fn(next).collect()
    }

    fn completed_heads(&mut self) -> Vec<u16> {
        std::iter::from_fn(|| self.driver.try_used(TX)).map(|(head, _)| head).collect()
    }

    fn send(&self, messages: &[Vec<u8>]) {
        messages.iter().for_each(|message| assert_eq!(rustix::io::write(&self.wire, message), Ok(message.len())));
    }

    /// Offers receive buffers, each in a clean page of its own.
    fn offer(&mut self, count: usize) {
        for _ in 0..count {
            let at = self.driver.buffer(&[0; BUFFER_BYTES]);
            self.driver.submit(RX, &[Buffer::In(at, BUFFER_BYTES as u32)]);
            self.buffers.push(at);
            MmapRegion::bitmap(self.driver.memory.find_region(GuestAddress(at)).unwrap())
                .reset_addr_range(at as usize, 1);
        }
    }

    /// Takes the next filled receive buffer, and checks that its page is dirty.
    fn next_buffer(&mut self) -> Option<Vec<u8>> {
        let (head, len) = self.driver.try_used(RX)?;
        let at = self.buffers[usize::from(head)];
        assert!(self.driver.memory.find_region(GuestAddress(at)).unwrap().bitmap().dirty_at(at as usize));
        Some(self.driver.bytes(at, len as usize))
    }

    /// Takes the frames that have reached the guest.
    fn received(&mut self) -> Vec<Vec<u8>> {
        let next_message = || {
            let mut bytes = self.next_buffer()?;
            for _ in 1..FrameHeader::decode(bytes.first_chunk().unwrap()).num_buffers {
                bytes.extend(self.next_buffer().unwrap());
            }
            Some(bytes)
        };
        std::iter::from_fn(next_message).collect()
    }
}

#[test]
fn batches_keep_their_order_and_leave_out_invalid_frames_with_io_uring() {
    // Each frame has another header, so a header that is sent with the wrong frame shows.
    let header =
        |i: usize| FrameHeader { gso_size: 500 + i as u16, gso_type: if i % 10 == 3 { 3 } else { 1 }, ..SEGMENTS };
    let sent: Vec<_> = (0..100).map(|i| message(header(i), 100 + i, i)).collect();
    let valid: Vec<_> = sent.iter().filter(|message| message[1] == 1).cloned().collect();
    for (mode, plain_writes) in [(Mode::Batched, 0), (Mode::Plain, 90)] {
        let mut nic = Nic::new(mode);
        nic.transmit(&sent);
        nic.serve();
        assert!(nic.transmitted() == valid);
        assert_eq!(nic.completed_heads(), Vec::from_iter(0..100));
        let NetMetrics { tx_frames, tx_bytes, tx_dropped, tx_refused, .. } = &*nic.metrics;
        let bytes = payloads(&valid).concat().len() as u64;
        assert_eq!([tx_frames, tx_bytes, tx_dropped, tx_refused].map(|counter| counter.get()), [90, bytes, 10, 0]);
        assert_eq!(locked(&nic.calls).writes, plain_writes);
    }
}

#[test]
fn frames_that_find_the_tap_full_stay_in_the_ring_with_io_uring() {
    let sent: Vec<_> = (0..60).map(|i| message(PLAIN, 9000, i)).collect();
    for mode in [Mode::Batched, Mode::Plain] {
        let mut nic = Nic::new(mode);
        rustix::net::sockopt::set_socket_send_buffer_size(nic.engine.tap().descriptor(), 64 << 10).unwrap();
        nic.transmit(&sent);
        assert!(nic.serve().tap_writable);
        // This makes room, so a write that the kernel had kept for later would be sent too.
        let mut arrived = nic.transmitted();
        let position = nic.engine.positions().unwrap()[TX];
        assert_eq!([position.next_avail, position.next_used], [arrived.len() as u16; 2]);
        while nic.serve().tap_writable {
            arrived.extend(nic.transmitted());
        }
        arrived.extend(nic.transmitted());
        assert!(arrived == sent);
        assert_eq!(nic.completed_heads(), Vec::from_iter(0..60));
    }
}

#[test]
fn an_unsent_frame_is_dropped_only_if_a_later_one_was_sent() {
    let mut nic = Nic::new(Mode::Plain);
    let sent = small_messages(6);
    nic.transmit(&sent);
    locked(&nic.calls).scripted = vec![0, libc::EAGAIN, 0, libc::EINVAL, libc::EAGAIN, libc::EAGAIN];
    assert!(nic.serve().tap_writable);
    assert_eq!(nic.completed_heads(), [0, 1, 2, 3]);
    assert_eq!((nic.metrics.tx_frames.get(), nic.metrics.tx_refused.get()), (2, 2));
    nic.serve();
    assert_eq!(nic.transmitted(), sent[4..]);
}

#[test]
fn a_backlog_is_received_in_order_and_in_batches_with_io_uring() {
    let mut nic = Nic::new(Mode::Batched);
    let mut sent = small_messages(100);
    sent.insert(95, message(SEGMENTS, 65_000, 1));
    nic.send(&sent);
    // The buffers run out in the middle of a batch.
    nic.offer(50);
    assert!(!nic.serve().tap_readable);
    let mut received = nic.received();
    assert_eq!(received.len(), 50);
    nic.offer(100);
    assert!(nic.serve().tap_readable);
    received.extend(nic.received());
    assert!(payloads(&received) == payloads(&sent));
    let plain_reads = locked(&nic.calls).reads.len();
    assert!(plain_reads < 20, "{plain_reads} plain reads");
}

#[test]
fn the_guest_receives_the_same_bytes_with_and_without_batches_with_io_uring() {
    let unknown_flags = FrameHeader { flags: 0xf2, num_buffers: 7, ..PLAIN };
    let unnegotiated = FrameHeader { gso_type: 3, ..SEGMENTS };
    // Among others: too short, longer than the MTU, and the lengths around a full buffer for both header sizes.
    let odd = [(unknown_flags, 60), (unnegotiated, 100), (PLAIN, 5), (PLAIN, 1519), (SEGMENTS, 2000)];
    let odd = odd.into_iter().chain((1524..1528).map(|len| (SEGMENTS, len)));
    let mut sent = small_messages(20);
    for (seed, (header, len)) in odd.enumerate() {
        sent.push(message(header, len, seed));
        sent.extend(small_messages(4));
    }
    let legacy = FEATURES & !(1 << VIRTIO_NET_F_MRG_RXBUF | 1 << VIRTIO_F_VERSION_1);
    for (features, dropped) in [(FEATURES, 3), (legacy | 1 << VIRTIO_F_VERSION_1, 7), (legacy, 5)] {
        let [plain, batched] = [Mode::Plain, Mode::Batched].map(|mode| {
            let mut nic = Nic::with_features(mode, features);
            nic.send(&sent);
            // The buffers run out again and again, also in the middle of a frame.
            for _ in 0..sent.len() + 4 {
                nic.offer(1);
                nic.serve();
            }
            let NetMetrics { rx_frames, rx_bytes, rx_dropped, .. } = &*nic.metrics;
            let counters = [rx_frames, rx_dropped, rx_bytes].map(|counter| counter.get());
            (Vec::from_iter(std::iter::from_fn(|| nic.next_buffer())), counters)
        });
        assert_eq!(batched.1[..2], [sent.len() as u64 - dropped, dropped], "features {features:#x}");
        assert!(plain == batched, "features {features:#x}");
    }
}

#[test]
fn no_read_outlasts_its_pass_with_io_uring() {
    let mut nic = Nic::new(Mode::Batched);
    let sent = small_messages(15);
    nic.offer(20);
    // The second batch finds fewer frames than it has reads.
    nic.send(&sent[..14]);
    assert!(nic.serve().tap_readable);
    assert_eq!(nic.received().len(), 14);
    nic.send(&sent[14..]);
    assert_eq!(rustix::io::ioctl_fionread(nic.engine.tap().descriptor()), Ok(sent[14].len() as u64));
    nic.serve();
    assert_eq!(payloads(&nic.received()), payloads(&sent[14..]));
}

#[test]
fn frames_that_were_read_ahead_are_discarded_with_the_taps_queue_with_io_uring() {
    let mut nic = Nic::new(Mode::Batched);
    let sent = small_messages(31);
    nic.offer(9);
    nic.send(&sent[..30]);
    nic.serve();
    assert_eq!(nic.received().len(), 9);
    nic.engine.set_link(false);
    nic.engine.set_link(true);
    nic.offer(9);
    nic.send(&sent[30..]);
    nic.serve();
    assert_eq!(payloads(&nic.received()), payloads(&sent[30..]));
}

#[test]
fn a_tap_without_rwf_nowait_uses_plain_calls() {
    for receives_first in [false, true] {
        // Like a tap of Linux 6.1, this file rejects RWF_NOWAIT.
        let mut nic = Nic::new(Mode::BatchedOn(File::options().read(true).write(true).open("/dev/full").unwrap()));
        let sent = small_messages(40);
        nic.offer(40);
        nic.send(&sent);
        if receives_first {
            nic.serve();
        }
        nic.transmit(&sent);
        nic.serve();
        assert!(nic.transmitted() == sent);
        assert!(payloads(&nic.received()) == payloads(&sent));
    }
}

#[test]
fn small_frames_are_read_into_one_buffer_until_a_large_one_arrives() {
    let mut nic = Nic::new(Mode::Plain);
    let mut sent = small_messages(20);
    sent.extend([message(SEGMENTS, 65_000, 1), message(SEGMENTS, 65_000, 2)]);
    nic.offer(200);
    nic.send(&sent);
    nic.serve();
    assert!(payloads(&nic.received()) == payloads(&sent));
    // The first read is that of the activation. A list also has the header and the overflow buffer.
    assert_eq!(locked(&nic.calls).reads[20..23], [3, 3, 45]);
}

#[test]
fn a_large_frame_releases_the_read_ahead_memory_and_pauses_batching_with_io_uring() {
    let (tap, wire) = socket_tap();
    let (mut ring, mut read_ahead) = (Ring::new().unwrap(), ReadAhead::default());
    let mut read_one = |observed_before: usize, len: usize| {
        (0..observed_before).for_each(|_| read_ahead.record_read(Some(60)));
        rustix::io::write(&wire, &vec![0; len]).unwrap();
        read_ahead.refill(&mut ring, tap.descriptor());
        (unsafe { read_ahead.take(&[]) }.is_some(), read_ahead.is_mapped())
    };
    assert_eq!(read_one(8, 1500), (true, true));
    assert_eq!(read_one(8, 9000), (true, false));
    assert_eq!(read_one(SMALL_FRAMES_AFTER_LARGE - 1, 60), (false, false));
    assert_eq!(read_one(1, 60), (true, true));
}

#[test]
fn the_nic_threads_seccomp_filter_allows_batches_with_io_uring() {
    // Trimming a thread's own arena opens a file in /proc. The VMM has only the main arena.
    // SAFETY: this only sets a parameter of the allocator.
    unsafe { libc::mallopt(libc::M_TRIM_THRESHOLD, libc::c_int::MAX) };
    let mut nic = Nic::new(Mode::Batched);
    let mut sent = small_messages(20);
    sent.insert(10, message(SEGMENTS, 9000, 1));
    nic.offer(100);
    nic.send(&sent);
    nic.transmit(&sent[..5]);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            filter_this_thread(ThreadRole::Nic);
            nic.serve();
        });
    });
    assert!(nic.transmitted() == sent[..5]);
    assert!(payloads(&nic.received()) == payloads(&sent));
    assert_eq!(locked(&nic.calls).writes, 0);
}
