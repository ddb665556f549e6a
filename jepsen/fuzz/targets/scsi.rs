//! Fuzzes virtio-scsi with a hostile driver and failing storage: arbitrary commands, task management, resets and
//! migrations. The `block` target covers the layer below the commands.
#![no_main]

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use fuzz::disk::{ScriptedStorage, SharedScript, locked, memory_file};
use fuzz::guest::{self, Buffer, FIRST_DEVICE_TAG, Guest};
use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::devices::block::config::{Geometry, MAX_CHAIN_BUFFERS};
use vmm::devices::block::engine::Engine;
use vmm::devices::block::state::SavedBlock;
use vmm::devices::block::virtio_scsi::{CONTROL_QUEUE, CONTROL_QUEUE_SIZE, QUEUE_SIZES, REQUEST_QUEUE};
use vmm::devices::block::worker::{BlockingIo, Work};
use vmm::devices::block::{BlockConfig, BlockMetrics, BlockSize};
use vmm::lease::quiesce::DiskGate;
use vmm::virtio::device::QueuePosition;
use vmm_control::{Discard, DiskBus, DiskFormat, OnError};

const SHAPE_READ_ONLY: u8 = 1;
const SHAPE_4K_BLOCKS: u8 = 2;
const SHAPE_IGNORE_DISCARD: u8 = 4;
const SHAPE_STOP_ON_ERROR: u8 = 8;
const SHAPE_EVENT_IDX: u8 = 16;

/// A command: form of its chain, 16 bytes of the command, then data as of a chain.
const COMMAND: u8 = FIRST_DEVICE_TAG;
/// Task management: function.
const TASK_MANAGEMENT: u8 = FIRST_DEVICE_TAG + 1;
/// The disk's thread wakes.
const SERVE: u8 = FIRST_DEVICE_TAG + 2;
/// Outcomes of the next storage requests.
const SCRIPT: u8 = FIRST_DEVICE_TAG + 3;
const RETRY: u8 = FIRST_DEVICE_TAG + 4;
const RESET: u8 = FIRST_DEVICE_TAG + 5;
/// Migrates to a new engine.
const MIGRATE: u8 = FIRST_DEVICE_TAG + 6;
const TAG_COUNT: u8 = FIRST_DEVICE_TAG + 7;

const DISK_BYTES: u64 = 64 << 10;
const LUN_ADDRESS: [u8; 8] = [1, 0, 0x40, 0, 0, 0, 0, 0];
const HEADER: Buffer = Buffer { address: 0x1_0000, len: 51, write: false };
const RESPONSE: Buffer = Buffer { address: 0x2_0000, len: 108, write: true };
const TMF_REQUEST: Buffer = Buffer { address: 0x1_0100, len: 24, write: false };
const TMF_RESPONSE: Buffer = Buffer { address: 0x2_0100, len: 1, write: true };

fuzz::mutate_pieces!();

struct MemoryMedium(File);

impl BlockingIo for MemoryMedium {
    fn name(&self) -> &'static str {
        "a file"
    }
    fn perform(&self, work: &Work) -> i64 {
        self.0.perform(work)
    }
}

struct Disk {
    guest: Guest,
    config: BlockConfig,
    geometry: Geometry,
    medium: Arc<dyn BlockingIo>,
    script: SharedScript,
    engine: Engine,
}

impl Disk {
    fn new(shape: u8) -> Self {
        let config = BlockConfig {
            name: "sda".into(),
            path: "/disk".into(),
            read_only: shape & SHAPE_READ_ONLY != 0,
            serial: "disk-0001".into(),
            block_size: if shape & SHAPE_4K_BLOCKS != 0 { BlockSize::B4096 } else { BlockSize::B512 },
            discard: if shape & SHAPE_IGNORE_DISCARD != 0 { Discard::Ignore } else { Discard::Unmap },
            format: DiskFormat::Raw,
            backing: Vec::new(),
            on_error: if shape & SHAPE_STOP_ON_ERROR != 0 { OnError::Stop } else { OnError::Report },
            rate_limit: None,
            bus: DiskBus::Scsi,
        };
        let geometry = Geometry::new(&config, DISK_BYTES);
        let engine = engine(&config, &geometry);
        let guest = Guest::new(QUEUE_SIZES, shape & SHAPE_EVENT_IDX != 0);
        let medium = Arc::new(MemoryMedium(memory_file(DISK_BYTES)));
        let mut disk = Self { guest, config, geometry, medium, script: SharedScript::default(), engine };
        disk.begin(QueuePosition::default(), QueuePosition::default());
        disk
    }

    /// Activates the device with its queues at these positions.
    fn begin(&mut self, requests: QueuePosition, control: QueuePosition) {
        let storage = ScriptedStorage::new(Arc::clone(&self.medium), DISK_BYTES, Arc::clone(&self.script));
        self.engine.open(Box::new(storage), None);
        let queue = self.guest.device_queue(REQUEST_QUEUE.into(), requests, MAX_CHAIN_BUFFERS);
        let control = self.guest.device_queue(CONTROL_QUEUE.into(), control, CONTROL_QUEUE_SIZE.into());
        self.engine.activate(queue, Some(control), false);
    }

    fn act(&mut self, tag: u8, body: &[u8]) {
        if self.guest.act(tag, body) {
            return;
        }
        let mut fields = Fields(body);
        match tag {
            COMMAND => {
                let (chain_flags, command) = (fields.u8(), fields.bytes(16));
                self.guest.poke(HEADER.address, &[&LUN_ADDRESS[..], &[0; 11], command].concat());
                let (writable, readable): (Vec<Buffer>, Vec<Buffer>) =
                    guest::decode_repeated_buffers(&mut fields).into_iter().partition(|buffer| buffer.write);
                let chain = [&[HEADER][..], &readable, &[RESPONSE], &writable].concat();
                self.guest.chain(REQUEST_QUEUE.into(), None, chain_flags, &chain);
            }
            TASK_MANAGEMENT => {
                let function = u32::from(fields.u8()).to_le_bytes();
                self.guest.poke(TMF_REQUEST.address, &[&[0; 4][..], &function, &LUN_ADDRESS, &[0; 8]].concat());
                self.guest.chain(CONTROL_QUEUE.into(), None, 0, &[TMF_REQUEST, TMF_RESPONSE]);
            }
            SERVE => self.wake(),
            SCRIPT => locked(&self.script).extend(body),
            RETRY => self.engine.retry_failed(),
            RESET => self.reset(),
            _ => self.migrate(),
        }
    }

    /// One iteration of the disk thread.
    fn wake(&mut self) {
        let Self { guest, engine, .. } = self;
        let result = guest.step(|| engine.reap(Duration::ZERO).and_then(|()| engine.serve(Duration::ZERO)));
        if result.is_err() {
            engine.stop_serving();
        }
        engine.take_fault();
    }

    fn reset(&mut self) {
        self.engine.reset();
        self.drain_io();
        self.guest.restart();
        self.begin(QueuePosition::default(), QueuePosition::default());
    }

    /// Completes all in-flight I/O.
    fn drain_io(&mut self) {
        locked(&self.script).forget();
        let _ = self.engine.reap(Duration::ZERO);
        assert_eq!(self.engine.in_flight(), 0, "no I/O remains in flight");
    }

    fn migrate(&mut self) {
        let Some(snapshot) = self.engine.queue_snapshot() else { return };
        let (Some(requests), Some(control)) = (snapshot.position, snapshot.control) else { return };
        let saved = SavedBlock::new(&self.geometry, &snapshot.pending);
        let value = serde_json::to_value(&saved).expect("a state is JSON");
        let migrated: SavedBlock = serde_json::from_value(value).expect("it was written a moment ago");
        assert_eq!(migrated, saved);
        let pending = migrated.requests();
        assert!(pending.iter().all(|request| request.is_valid_for(&self.geometry, &self.guest.memory)), "{pending:?}");
        self.engine = engine(&self.config, &self.geometry);
        self.begin(requests, control);
        self.engine.adopt(pending);
    }
}

fn engine(config: &BlockConfig, geometry: &Geometry) -> Engine {
    Engine::new(config, geometry.clone(), DiskGate::new(), Arc::new(BlockMetrics::default()))
}

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut pieces = Pieces(data);
    let (shape, _) = pieces.next().unwrap_or((0, &[]));
    let mut disk = Disk::new(shape);
    for (tag, body) in pieces {
        disk.act(tag % TAG_COUNT, body);
    }
    disk.reset();
    // A driver must be able to reinitialize the device from any state.
    disk.act(COMMAND, &[0; 17]);
    disk.wake();
    let position = disk.engine.queue_snapshot().and_then(|standing| standing.position);
    assert_eq!(position, Some(QueuePosition { next_avail: 1, next_used: 1 }));
});

fn samples() -> Vec<Vec<u8>> {
    let command = |command: &[u8], data: &[Vec<u8>]| {
        let mut body = vec![0; 17];
        body[1..][..command.len()].copy_from_slice(command);
        body.extend(data.concat());
        (COMMAND, body)
    };
    let (readable_buffer, writable_buffer) =
        (guest::buffer_bytes(0, 0x1000, 512), guest::buffer_bytes(guest::WRITE, 0x2000, 512));
    let serve = || (SERVE, Vec::new());
    let workload = vec![
        command(&[0x12, 0, 0, 0, 36, 0], std::slice::from_ref(&writable_buffer)),
        command(&[0x12, 1, 0xb0, 0, 64, 0], std::slice::from_ref(&writable_buffer)),
        command(&[0x9e, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 32], std::slice::from_ref(&writable_buffer)),
        command(&[0x1a, 0, 0x3f, 0, 192, 0], std::slice::from_ref(&writable_buffer)),
        command(&[0x2a, 8, 0, 0, 0, 3, 0, 0, 1, 0], std::slice::from_ref(&readable_buffer)),
        command(&[0x41, 8, 0, 0, 0, 3, 0, 0, 8, 0], std::slice::from_ref(&readable_buffer)),
        command(&[0x42, 0, 0, 0, 0, 0, 0, 0, 24, 0], std::slice::from_ref(&readable_buffer)),
        serve(),
        (TASK_MANAGEMENT, vec![5]),
        command(&[0x28, 0, 0, 0, 0, 3, 0, 0, 1, 0], std::slice::from_ref(&writable_buffer)),
        command(&[0x35, 0], &[]),
        serve(),
        serve(),
    ];
    let sample = |shape: u8, script: &[u8], final_tag: u8| {
        let mut pieces = vec![(shape, Vec::new()), (SCRIPT, script.to_vec())];
        pieces.extend(workload.clone());
        pieces.extend([(final_tag, Vec::new()), serve(), (RETRY, Vec::new()), serve(), serve()]);
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    // The longest chain, which is migrated while it is pending, and one that is too long.
    let indirect_write = |count: u16| {
        let data = [guest::buffer_bytes(0, 0x1000, 3), guest::repeated_buffer_bytes(0, 0x1000, 1, count - 3)];
        let (tag, mut write) = command(&[0x2a, 0, 0, 0, 0, 3, 0, 0, 2, 0], &data);
        write[0] = guest::INDIRECT;
        let mut pieces = vec![(8, Vec::new()), (SCRIPT, vec![5]), (tag, write)];
        pieces.extend([serve(), serve(), (MIGRATE, Vec::new()), serve(), serve()]);
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    vec![
        indirect_write(MAX_CHAIN_BUFFERS as u16),
        indirect_write(MAX_CHAIN_BUFFERS as u16 + 1),
        sample(0, &[], MIGRATE),
        sample(16 | 8, &[5, 5, 1, 2], MIGRATE),
        sample(1, &[], RESET),
        sample(2 | 4, &[3, 4], RESET),
    ]
}
