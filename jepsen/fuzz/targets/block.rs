//! Fuzzes virtio-blk with a hostile driver and failing storage: arbitrary requests, resets, drains and saves, on raw
//! and qcow2 disks.
#![no_main]

use std::sync::Arc;
use std::time::Duration;

use fuzz::disk::{ScriptedStorage, SharedScript, locked, memory_file};
use fuzz::guest::{self, Buffer, FIRST_DEVICE_TAG, Guest};
use fuzz::{Fields, Pieces, joined, qcow2, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::devices::block::config::{Geometry, MAX_CHAIN_BUFFERS, QUEUE_SIZE};
use vmm::devices::block::engine::Engine;
use vmm::devices::block::qcow2::exercise::open_bytes;
use vmm::devices::block::state::SavedBlock;
use vmm::devices::block::worker::BlockingIo;
use vmm::devices::block::{BlockConfig, BlockMetrics, BlockSize};
use vmm::lease::quiesce::DiskGate;
use vmm::virtio::device::QueuePosition;
use vmm_control::{Discard, DiskBus, DiskFormat, OnError, RateLimit};

/// A request: kind, sector, form, header address, status address, then data buffers.
const REQUEST: u8 = FIRST_DEVICE_TAG;
/// A request with a range: kind, sector, count, flags.
const RANGE: u8 = FIRST_DEVICE_TAG + 1;
/// Runs the disk thread: elapsed milliseconds.
const SERVE: u8 = FIRST_DEVICE_TAG + 2;
/// Outcomes of the next storage requests.
const SCRIPT: u8 = FIRST_DEVICE_TAG + 3;
const RESET: u8 = FIRST_DEVICE_TAG + 4;
/// The lease ends, or the guest is saved: the gate closes, the disk drains, its file is closed.
const CLOSE: u8 = FIRST_DEVICE_TAG + 5;
const OPEN: u8 = FIRST_DEVICE_TAG + 6;
const RETRY: u8 = FIRST_DEVICE_TAG + 7;
/// Migrates to a new engine.
const MIGRATE: u8 = FIRST_DEVICE_TAG + 8;
/// Restores arbitrary pending requests, given as JSON.
const STATE: u8 = FIRST_DEVICE_TAG + 9;
/// Truncates a raw disk's file: size in KiB.
const SHORTEN: u8 = FIRST_DEVICE_TAG + 10;
const TAG_COUNT: u8 = FIRST_DEVICE_TAG + 11;
const SHAPE_QCOW2: u8 = 1;
const SHAPE_READ_ONLY: u8 = 2;
const SHAPE_4K_BLOCKS: u8 = 4;
const SHAPE_DIRECT_IO: u8 = 32;
const SHAPE_EVENT_IDX: u8 = 64;
const SHAPE_WRITE_THROUGH: u8 = 128;
const VIRTIO_BLK_T_DISCARD: u32 = 11;
const VIRTIO_BLK_T_WRITE_ZEROES: u32 = 13;

const RAW_BYTES: u64 = 64 << 10;
const HEADER_BYTES: u32 = 16;
const REQUEST_TYPES: [u32; 8] = [0, 1, 4, 8, 11, 13, 2, u32::MAX];
/// More turns than any script can delay a request.
const MAX_REAP_ROUNDS: usize = 2000;

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let mut pieces = Pieces(data);
    let (shape, settings) = pieces.next().unwrap_or((0, &[]));
    let mut disk = Disk::new(shape, Fields(settings));
    for (tag, body) in pieces {
        disk.act(tag % TAG_COUNT, body);
    }
    disk.end();
});

struct Disk {
    guest: Guest,
    config: BlockConfig,
    geometry: Geometry,
    gate: Arc<DiskGate>,
    script: SharedScript,
    medium: Arc<dyn BlockingIo>,
    file: Option<Arc<std::fs::File>>,
    direct: Option<usize>,
    write_through: bool,
    engine: Engine,
    now: Duration,
    /// The driver broke the protocol, and has not reset the device.
    needs_reset: bool,
}

/// A raw file that can be truncated while in use.
struct SharedFile(Arc<std::fs::File>);

impl BlockingIo for SharedFile {
    fn name(&self) -> &'static str {
        "a file"
    }
    fn perform(&self, work: &vmm::devices::block::worker::Work) -> i64 {
        self.0.perform(work)
    }
}

impl Disk {
    fn new(shape: u8, mut settings: Fields) -> Self {
        let is_image = shape & SHAPE_QCOW2 != 0;
        let on_error = [OnError::Stop, OnError::Report, OnError::Ignore, OnError::Enospc];
        let limit = settings.u8();
        let rate_limit = (limit != 0).then(|| RateLimit {
            iops: Some(u64::from(limit)),
            bytes_per_second: (limit & 1 != 0).then_some(u64::from(limit) << 10),
            ..RateLimit::default()
        });
        let config = BlockConfig {
            name: "vda".into(),
            path: "/disk".into(),
            read_only: shape & SHAPE_READ_ONLY != 0,
            serial: "disk-0001".into(),
            block_size: if shape & SHAPE_4K_BLOCKS != 0 { BlockSize::B4096 } else { BlockSize::B512 },
            discard: Discard::Unmap,
            format: if is_image { DiskFormat::Qcow2 } else { DiskFormat::Raw },
            backing: Vec::new(),
            on_error: on_error[usize::from(shape >> 3 & 3)],
            rate_limit,
            bus: DiskBus::Virtio,
        };
        let (medium, bytes, file): (Arc<dyn BlockingIo>, _, _) = if is_image {
            let image = open_bytes(&qcow2::image()).expect("an image that is right");
            (Arc::new(image), qcow2::DISK_BYTES, None)
        } else {
            let file = Arc::new(memory_file(RAW_BYTES));
            (Arc::new(SharedFile(Arc::clone(&file))), RAW_BYTES, Some(file))
        };
        let geometry = Geometry::new(&config, bytes);
        let direct = (shape & SHAPE_DIRECT_IO != 0 && !is_image).then_some(512);
        let (gate, script) = (DiskGate::new(), SharedScript::default());
        let engine = Engine::new(&config, geometry.clone(), Arc::clone(&gate), Arc::new(BlockMetrics::default()));
        let guest = Guest::new(&[QUEUE_SIZE], shape & SHAPE_EVENT_IDX != 0);
        let write_through = shape & SHAPE_WRITE_THROUGH != 0;
        let (now, needs_reset) = (Duration::ZERO, false);
        let mut disk = Self {
            guest,
            config,
            geometry,
            gate,
            script,
            medium,
            file,
            direct,
            write_through,
            engine,
            now,
            needs_reset,
        };
        disk.open();
        disk.activate(QueuePosition::default());
        disk
    }

    fn open(&mut self) {
        let bytes = self.geometry.capacity_sectors * 512;
        let storage = ScriptedStorage::new(Arc::clone(&self.medium), bytes, Arc::clone(&self.script));
        self.engine.open(Box::new(storage), self.direct);
    }

    fn activate(&mut self, position: QueuePosition) {
        let queue = self.guest.device_queue(0, position, MAX_CHAIN_BUFFERS);
        self.engine.activate(queue, None, self.write_through);
        self.needs_reset = false;
    }

    fn act(&mut self, tag: u8, body: &[u8]) {
        if self.guest.act(tag, body) {
            return;
        }
        let mut fields = Fields(body);
        match tag {
            REQUEST => self.submit_request(fields),
            RANGE => self.range(fields),
            SERVE => {
                self.now += Duration::from_millis(fields.u16().into());
                self.reap_and_serve();
            }
            SCRIPT => locked(&self.script).extend(body),
            RESET => self.reset(),
            CLOSE => {
                self.gate.close();
                self.engine.begin_drain();
                self.drain_in_flight();
                assert_eq!(self.engine.try_close(), self.engine.in_flight() == 0);
            }
            OPEN => {
                self.gate.open();
                if self.engine.backend().is_none() {
                    self.open();
                }
            }
            RETRY => self.engine.retry_failed(),
            MIGRATE => self.migrate(|saved| saved),
            STATE => {
                let Ok(pending) = serde_json::from_slice::<serde_json::Value>(body) else { return };
                self.migrate(|mut saved| {
                    saved["pending"] = pending;
                    saved
                });
            }
            _ => {
                if let Some(file) = &self.file {
                    let _ = file.set_len(u64::from(fields.u8()) << 10);
                }
            }
        }
    }

    /// One iteration of the disk thread.
    fn reap_and_serve(&mut self) {
        let Self { guest, engine, now, .. } = self;
        let reaped = guest.step(|| engine.reap(*now));
        self.handle_result(reaped);
        let Self { guest, engine, now, .. } = self;
        let served = guest.step(|| engine.serve(*now));
        self.handle_result(served.map(drop));
        self.engine.take_fault();
        if let Some(position) = self.engine.queue_snapshot().and_then(|snapshot| snapshot.position) {
            self.guest.check_position(0, position);
        }
    }

    fn handle_result<E>(&mut self, result: Result<(), E>) {
        if result.is_err() {
            self.engine.stop_serving();
            self.needs_reset = true;
        }
    }

    fn reset(&mut self) {
        self.engine.reset();
        self.drain_in_flight();
        self.guest.restart();
        self.activate(QueuePosition::default());
    }

    /// Reaps until no I/O is in flight, which the script can delay.
    fn drain_in_flight(&mut self) {
        for _ in 0..MAX_REAP_ROUNDS {
            if self.engine.in_flight() == 0 {
                return;
            }
            let Self { guest, engine, now, .. } = self;
            let reaped = guest.step(|| engine.reap(*now));
            self.handle_result(reaped);
        }
        locked(&self.script).forget();
        let reaped = self.engine.reap(self.now);
        self.handle_result(reaped);
        let reaped = self.engine.reap(self.now);
        self.handle_result(reaped);
        assert_eq!(self.engine.in_flight(), 0, "no I/O remains in flight");
    }

    fn submit_request(&mut self, mut fields: Fields) {
        let kind = fields.u8();
        let kind = if kind < 250 { REQUEST_TYPES[usize::from(kind) % REQUEST_TYPES.len()] } else { fields.u32() };
        let sector = match fields.u8() {
            255 => fields.u64(),
            small_sector => u64::from(small_sector),
        };
        let (chain_flags, header_at, status_at) = (fields.u8(), fields.u16(), fields.u16());
        let data = guest::decode_repeated_buffers(&mut fields);
        self.submit(kind, sector, chain_flags, (header_at, status_at), &data, &[]);
    }

    fn range(&mut self, mut fields: Fields) {
        let kind = if fields.u8() & 1 == 0 { VIRTIO_BLK_T_DISCARD } else { VIRTIO_BLK_T_WRITE_ZEROES };
        let (sector, count, flags) = (u64::from(fields.u16()), u32::from(fields.u16()), u32::from(fields.u8()));
        let mut range = Vec::new();
        range.extend(sector.to_le_bytes());
        range.extend(count.to_le_bytes());
        range.extend(flags.to_le_bytes());
        let range_buffer = Buffer { address: 0x1_0200, len: 16, write: false };
        self.submit(kind, 0, fields.u8(), (0, 0), &[range_buffer], &range);
    }

    fn submit(
        &mut self,
        kind: u32,
        sector: u64,
        chain_flags: u8,
        (header_at, status_at): (u16, u16),
        data: &[Buffer],
        payload: &[u8],
    ) {
        let (header_at, status_at) =
            (0x1_0000 + u64::from(header_at % 0x7ff0), 0x2_0000 + u64::from(status_at % 0x7fff));
        let mut header = Vec::new();
        header.extend(kind.to_le_bytes());
        header.extend([0; 4]);
        header.extend(sector.to_le_bytes());
        self.guest.poke(header_at, &header);
        if let Some(first) = data.first() {
            self.guest.poke(first.address, payload);
        }
        let mut chain = vec![Buffer { address: header_at, len: HEADER_BYTES, write: false }];
        chain.extend(data);
        chain.push(Buffer { address: status_at, len: 1, write: true });
        self.guest.chain(0, None, chain_flags, &chain);
    }

    /// Saves the disk and continues in a new engine, if that accepts the state.
    fn migrate(&mut self, change: impl FnOnce(serde_json::Value) -> serde_json::Value) {
        let Some(snapshot) = self.engine.queue_snapshot() else { return };
        let saved = SavedBlock::new(&self.geometry, &snapshot.pending);
        let value = serde_json::to_value(&saved).expect("a state is JSON");
        let Ok(migrated) = serde_json::from_value::<SavedBlock>(change(value.clone())) else { return };
        let is_same = migrated == saved;
        assert!(migrated.check(&self.geometry).is_ok(), "the disk is the same one");
        let pending = migrated.clone().requests();
        let memory = &self.guest.memory;
        let fits = |request: &vmm::devices::block::request::Request| {
            request.head < QUEUE_SIZE && request.is_valid_for(&self.geometry, memory)
        };
        let can_restore = pending.len() <= usize::from(QUEUE_SIZE) && pending.iter().all(fits);
        assert!(can_restore || !is_same, "a saved state can be restored: {migrated:?}");
        if !can_restore {
            return;
        }
        let metrics = Arc::new(BlockMetrics::default());
        let new_engine = Engine::new(&self.config, self.geometry.clone(), Arc::clone(&self.gate), metrics);
        std::mem::replace(&mut self.engine, new_engine).drop_or_leak();
        if let Some(position) = snapshot.position {
            self.activate(position);
            self.engine.adopt(pending);
            let restored = self.engine.queue_snapshot().expect("nothing is in storage");
            assert_eq!(restored.position, Some(position));
            assert_eq!(
                SavedBlock::new(&self.geometry, &restored.pending),
                migrated,
                "a restored state is saved unchanged"
            );
            if !is_same {
                // The requests did not come from the driver, so their buffers are not tracked.
                self.guest.disable_write_checks();
            }
        } else {
            self.needs_reset = true;
        }
        if self.gate.is_open() {
            self.open();
        }
    }

    fn end(mut self) {
        self.gate.open();
        if self.engine.backend().is_none() {
            self.open();
        }
        self.engine.reset();
        self.drain_in_flight();
        self.gate.close();
        self.engine.begin_drain();
        self.drain_in_flight();
        assert!(self.engine.try_close(), "nothing is in storage");
    }
}

fn samples() -> Vec<Vec<u8>> {
    let request = |kind: u8, sector: u8, chain_flags: u8, data: &[Vec<u8>]| {
        let body = [&[kind, sector, chain_flags, 0, 1, 0, 2], data.concat().as_slice()].concat();
        (REQUEST, body)
    };
    let (readable_buffer, writable_buffer) =
        (guest::buffer_bytes(0, 0x1000, 512), guest::buffer_bytes(guest::WRITE, 0x2000, 512));
    let large = guest::buffer_bytes(guest::HIGH_RAM_ADDRESS | guest::WRITE, 0x1001, 4096);
    let serve = || (SERVE, vec![1, 0]);
    let workload = || {
        vec![
            request(1, 2, 0, std::slice::from_ref(&readable_buffer)),
            serve(),
            serve(),
            request(0, 2, 0, &[writable_buffer.clone(), writable_buffer.clone()]),
            request(0, 8, guest::INDIRECT, std::slice::from_ref(&large)),
            // The last sectors of a raw disk.
            request(0, 126, 0, &[writable_buffer.clone(), writable_buffer.clone()]),
            request(2, 0, 0, &[]),
            request(3, 0, 0, std::slice::from_ref(&writable_buffer)),
            (RANGE, vec![0, 8, 0, 8, 0, 0, 0]),
            (RANGE, vec![1, 8, 0, 8, 0, 1, 0]),
            serve(),
            serve(),
        ]
    };
    let sample = |shape: u8, settings: &[u8], script: &[u8], extra_steps: Vec<(u8, Vec<u8>)>| {
        let mut pieces = vec![(shape, settings.to_vec()), (SCRIPT, script.to_vec())];
        pieces.extend(workload());
        pieces.extend(extra_steps);
        pieces.extend(workload());
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    let empty_steps = |tags: &[u8]| tags.iter().map(|tag| (*tag, vec![])).collect::<Vec<_>>();
    // A write that uses every descriptor of the ring, the first of which includes the header. Storage fails it, so it
    // stays pending.
    let longest_chain = || {
        let mut header = [0; HEADER_BYTES as usize + 3];
        header[3] = 1;
        let mut chain = vec![0, 0, 0];
        chain.extend(guest::buffer_bytes(0, 0, HEADER_BYTES as u16 + 4));
        (0..254).for_each(|_| chain.extend(guest::buffer_bytes(0, 0x100, 2)));
        chain.extend(guest::buffer_bytes(guest::HIGH_RAM_ADDRESS | guest::WRITE, 0, 1));
        vec![(guest::POKE, header.to_vec()), (guest::CHAIN, chain)]
    };
    let pieces = [
        vec![(0, vec![]), (SCRIPT, vec![5])],
        longest_chain(),
        empty_steps(&[SERVE, SERVE, MIGRATE, OPEN, RETRY, SERVE]),
    ]
    .concat();
    let longest_chain = joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())));
    // The longest chain, which is migrated while it is pending, and one that is too long.
    let indirect_write = |count: u16| {
        let data = [guest::buffer_bytes(0, 0x1000, 3), guest::repeated_buffer_bytes(0, 0x1000, 1, count - 3)];
        let mut pieces = vec![(0, vec![]), (SCRIPT, vec![5]), request(1, 0, guest::INDIRECT, &data)];
        pieces.extend(empty_steps(&[SERVE, SERVE, MIGRATE, OPEN, RETRY, SERVE, SERVE]));
        joined(pieces.iter().map(|(tag, body)| (*tag, body.as_slice())))
    };
    vec![
        longest_chain,
        indirect_write(MAX_CHAIN_BUFFERS as u16),
        indirect_write(MAX_CHAIN_BUFFERS as u16 + 1),
        sample(64, &[], &[], empty_steps(&[CLOSE, MIGRATE, OPEN])),
        sample(65, &[], &[], empty_steps(&[RESET])),
        sample(32 | 8, &[], &[1, 2, 3, 4, 5, 6, 7], empty_steps(&[RESET, SERVE])),
        sample(2, &[9], &[0, 5], empty_steps(&[RETRY, SERVE, MIGRATE, OPEN, SERVE])),
        sample(0, &[], &[5, 5, 5], empty_steps(&[MIGRATE, SERVE, RETRY, SERVE])),
        sample(4 | 16, &[], &[], vec![(SHORTEN, vec![1])]),
        sample(
            8,
            &[],
            &[],
            vec![(
                STATE,
                br#"[{"head":3,"operation":{"read":{"offset":0}},"data":[[65536,512]],"status":[[66000,1]]}]"#.to_vec(),
            )],
        ),
    ]
}
