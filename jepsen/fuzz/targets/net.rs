//! Fuzzes virtio-net with a hostile driver and a failing tap: frames in both directions, link changes, resets and
//! migrations.
#![no_main]

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fuzz::disk::memory_file;
use fuzz::guest::{self, Buffer, FIRST_DEVICE_TAG, Guest};
use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::devices::net::config::{
    FEATURES, MAX_BUFFERS, MAX_FRAME_BYTES, MIN_FRAME_BYTES, NegotiatedParameters, Offloads, QUEUE_SIZES, RECEIVE,
    TRANSMIT,
};
use vmm::devices::net::engine::Engine;
use vmm::devices::net::header::{FrameHeader, HEADER_BYTES};
use vmm::devices::net::{NetMetrics, Tap};
use vmm::virtio::device::QueuePosition;

const SHAPE_EVENT_IDX: u8 = 1;

/// The guest sends: header, form, then the frame's buffers.
const SEND: u8 = FIRST_DEVICE_TAG;
/// Posts receive chains: count, form, buffers.
const ADD_RECEIVE_BUFFERS: u8 = FIRST_DEVICE_TAG + 1;
/// A frame for the guest: how long, header, its first bytes.
const RECEIVE_FRAME: u8 = FIRST_DEVICE_TAG + 2;
/// Runs the NIC thread.
const SERVE: u8 = FIRST_DEVICE_TAG + 3;
/// Outcomes of the next tap operations.
const TAP_OUTCOMES: u8 = FIRST_DEVICE_TAG + 4;
/// Sets the link state.
const LINK: u8 = FIRST_DEVICE_TAG + 5;
/// Restarts the driver with these features.
const RESET: u8 = FIRST_DEVICE_TAG + 6;
/// Migrates to a new engine.
const MIGRATE: u8 = FIRST_DEVICE_TAG + 7;
const TAG_COUNT: u8 = FIRST_DEVICE_TAG + 8;

const RX: usize = RECEIVE as usize;
const TX: usize = TRANSMIT as usize;
/// Frames that a tap queues.
const MAX_QUEUED: usize = 64;
const MTU: u16 = 1500;

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut pieces = Pieces(data);
    let (shape, settings) = pieces.next().unwrap_or((0, &[]));
    let mut nic = Nic::new(shape, Fields(settings).u32());
    for (tag, body) in pieces {
        nic.act(tag % TAG_COUNT, body);
    }
});

mod tap_outcome {
    pub const FULL: u8 = 1;
    pub const INTERRUPTED: u8 = 2;
    pub const INVALID: u8 = 3;
    pub const GONE: u8 = 4;
    pub const COUNT: u8 = 8;
}

/// The host side of the tap, shared with the fuzz target.
#[derive(Default)]
struct TapState {
    to_guest: VecDeque<Vec<u8>>,
    outcomes: VecDeque<u8>,
    to_guest_offloads: Offloads,
    agreed: Option<NegotiatedParameters>,
    sent: u64,
}

struct FakeTap {
    wire: Arc<Mutex<TapState>>,
    descriptor: File,
}

fn locked(wire: &Mutex<TapState>) -> MutexGuard<'_, TapState> {
    wire.lock().unwrap_or_else(PoisonError::into_inner)
}

impl TapState {
    fn next_outcome(&mut self) -> io::Result<()> {
        let error = match self.outcomes.pop_front().unwrap_or(0) % tap_outcome::COUNT {
            tap_outcome::FULL => libc::EAGAIN,
            tap_outcome::INTERRUPTED => libc::EINTR,
            tap_outcome::INVALID => libc::EINVAL,
            tap_outcome::GONE => libc::EBADFD,
            _ => return Ok(()),
        };
        Err(io::Error::from_raw_os_error(error))
    }

    /// Checks that a frame sent to the host kernel uses only negotiated features.
    fn check_frame(&mut self, message: &[u8]) {
        let negotiated = self.agreed.expect("a driver that sends has agreed").from_guest;
        let (header, frame) = message.split_first_chunk::<HEADER_BYTES>().expect("a frame has a header");
        assert!((MIN_FRAME_BYTES..=MAX_FRAME_BYTES).contains(&frame.len()), "{} bytes", frame.len());
        let header = FrameHeader::decode(header);
        assert_eq!(header.validate_from_guest(negotiated, frame.len()), Ok(header), "the header was already validated");
        assert!(header.flags == 0 || negotiated.checksum);
        assert!(!header.is_segmented() || negotiated.has_tso());
        self.sent += 1;
    }
}

impl Tap for FakeTap {
    unsafe fn read_frame(&self, buffers: &[libc::iovec]) -> io::Result<usize> {
        assert!(buffers.len() <= libc::UIO_MAXIOV as usize);
        let mut wire = locked(&self.wire);
        wire.next_outcome()?;
        let Some(message) = wire.to_guest.pop_front() else {
            return Err(io::ErrorKind::WouldBlock.into());
        };
        let mut rest = &message[..];
        for buffer in buffers {
            let (chunk, remainder) = rest.split_at(rest.len().min(buffer.iov_len));
            // SAFETY: the caller's buffers may be written to.
            unsafe { std::ptr::copy_nonoverlapping(chunk.as_ptr(), buffer.iov_base.cast(), chunk.len()) };
            rest = remainder;
        }
        Ok(message.len() - rest.len())
    }

    unsafe fn write_frame(&self, buffers: &[libc::iovec]) -> io::Result<()> {
        assert!(buffers.len() <= libc::UIO_MAXIOV as usize);
        let mut wire = locked(&self.wire);
        wire.next_outcome()?;
        let mut message = Vec::new();
        for buffer in buffers {
            // SAFETY: the caller's buffers may be read.
            message.extend(unsafe { std::slice::from_raw_parts(buffer.iov_base.cast::<u8>(), buffer.iov_len) });
        }
        wire.check_frame(&message);
        Ok(())
    }

    fn set_offloads(&self, to_guest: Offloads) -> io::Result<()> {
        locked(&self.wire).to_guest_offloads = to_guest;
        Ok(())
    }

    fn descriptor(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }
}

struct Nic {
    guest: Guest,
    engine: Engine,
    metrics: Arc<NetMetrics>,
    wire: Arc<Mutex<TapState>>,
    features: u64,
    needs_reset: bool,
}

fn engine(wire: &Arc<Mutex<TapState>>, metrics: &Arc<NetMetrics>) -> Engine {
    let tap = FakeTap { wire: Arc::clone(wire), descriptor: memory_file(0) };
    Engine::new(Box::new(tap), Arc::clone(metrics))
}

impl Nic {
    fn new(shape: u8, features: u32) -> Self {
        let (wire, metrics) = (Arc::default(), Arc::default());
        let guest = Guest::new(QUEUE_SIZES, shape & SHAPE_EVENT_IDX != 0);
        let engine = engine(&wire, &metrics);
        let mut nic = Self { guest, engine, metrics, wire, features: 0, needs_reset: false };
        // Negotiate all features except those that the input masks out.
        nic.activate(FEATURES & !u64::from(features), [QueuePosition::default(); 2]);
        nic
    }

    fn activate(&mut self, features: u64, positions: [QueuePosition; 2]) {
        let negotiated = NegotiatedParameters::new(features, MTU);
        locked(&self.wire).agreed = Some(negotiated);
        let [receive, transmit] = [RX, TX].map(|queue| self.guest.device_queue(queue, positions[queue], MAX_BUFFERS));
        self.engine.activate(receive, transmit, negotiated);
        assert_eq!(locked(&self.wire).to_guest_offloads, negotiated.to_guest);
        (self.features, self.needs_reset) = (features, false);
    }

    fn act(&mut self, tag: u8, body: &[u8]) {
        if self.guest.act(tag, body) {
            return;
        }
        let mut fields = Fields(body);
        match tag {
            SEND => {
                let header = fields.bytes(HEADER_BYTES);
                let chain_flags = fields.u8();
                let at = 0x1_0000;
                self.guest.poke(at, header);
                let mut chain = vec![Buffer { address: at, len: HEADER_BYTES as u32, write: false }];
                chain.extend(guest::buffers(&mut fields));
                self.guest.chain(TX, None, chain_flags, &chain);
            }
            ADD_RECEIVE_BUFFERS => {
                let (count, chain_flags) = (fields.u8(), fields.u8());
                let chain = guest::buffers(&mut fields);
                let chain: Vec<_> = chain.into_iter().map(|buffer| Buffer { write: true, ..buffer }).collect();
                for _ in 0..=count {
                    self.guest.chain(RX, None, chain_flags, &chain);
                }
            }
            RECEIVE_FRAME => {
                let len = usize::from(fields.u16()) * if fields.u8() & 1 == 0 { 1 } else { 2 };
                let mut message = fields.rest().to_vec();
                message.resize(len.max(message.len()).min(HEADER_BYTES + MAX_FRAME_BYTES), 0x5a);
                let mut wire = locked(&self.wire);
                // The tap never delivers a frame without a header.
                if message.len() > HEADER_BYTES && wire.to_guest.len() < MAX_QUEUED {
                    wire.to_guest.push_back(message);
                }
            }
            SERVE => self.serve(),
            TAP_OUTCOMES => locked(&self.wire).outcomes.extend(body.iter().take(MAX_QUEUED)),
            LINK => self.engine.set_link(fields.u8() & 1 != 0),
            RESET => {
                self.engine.stop_serving();
                self.engine.disable_offloads();
                self.guest.restart();
                self.activate(FEATURES & !u64::from(fields.u32()), [QueuePosition::default(); 2]);
            }
            _ => {
                let Some(at) = self.engine.positions() else { return };
                let link_up = fields.u8() & 1 == 0;
                self.engine = engine(&self.wire, &self.metrics);
                self.engine.restore(link_up);
                self.activate(self.features, at);
                assert_eq!(self.engine.positions(), Some(at));
            }
        }
    }

    fn serve(&mut self) {
        let (engine, sent_before) = (&mut self.engine, locked(&self.wire).sent);
        let counted_before = self.metrics.tx_frames.get();
        if self.guest.step(|| engine.serve()).is_err() {
            engine.count_driver_error();
            engine.stop_serving();
            self.needs_reset = true;
            assert!(engine.positions().is_none());
            return;
        }
        assert_eq!(locked(&self.wire).sent - sent_before, self.metrics.tx_frames.get() - counted_before);
        if let Some(positions) = self.engine.positions() {
            for queue in [RX, TX] {
                self.guest.check_position(queue, positions[queue]);
            }
        }
    }
}

fn samples() -> Vec<Vec<u8>> {
    let plain = FrameHeader::default();
    let segments = FrameHeader {
        flags: 1,
        gso_type: 1,
        header_len: 54,
        gso_size: 1448,
        checksum_start: 34,
        checksum_offset: 16,
        num_buffers: 0,
    };
    let send = |header: FrameHeader, chain_flags: u8, len: u16| {
        let buffer = guest::buffer_bytes(0, 0x100, len);
        (SEND, [&header.encode()[..], &[chain_flags], &buffer, &buffer].concat())
    };
    let add_receive_buffers = |count: u8, chain_flags: u8, len: u16| {
        (ADD_RECEIVE_BUFFERS, [&[count, chain_flags][..], &guest::buffer_bytes(0, 0x2000, len)].concat())
    };
    let receive_frame =
        |header: FrameHeader, len: u16| (RECEIVE_FRAME, [&len.to_le_bytes()[..], &[0], &header.encode()].concat());
    let serve = || (SERVE, vec![]);
    let traffic = || {
        vec![
            send(plain, 0, 60),
            send(segments, guest::INDIRECT, 4000),
            serve(),
            add_receive_buffers(3, 0, 2000),
            receive_frame(plain, 1000),
            receive_frame(segments, 5000),
            serve(),
            receive_frame(segments, 30_000),
            serve(),
            add_receive_buffers(8, guest::INDIRECT, 4096),
            serve(),
        ]
    };
    let sample = |shape: u8, disabled_features: u32, extra_steps: Vec<(u8, Vec<u8>)>| {
        let mut pieces = vec![(shape, disabled_features.to_le_bytes().to_vec())];
        pieces.extend(traffic());
        pieces.extend(extra_steps);
        pieces.extend(traffic());
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    vec![
        sample(1, 0, vec![(MIGRATE, vec![0])]),
        sample(0, 0, vec![(LINK, vec![0]), serve(), (LINK, vec![1])]),
        sample(1, 1 << 15, vec![(RESET, vec![])]),
        sample(0, u32::MAX, vec![(TAP_OUTCOMES, vec![1, 2, 3, 0]), serve(), serve()]),
        sample(1, 3, vec![(TAP_OUTCOMES, vec![2, 4]), serve()]),
    ]
}
