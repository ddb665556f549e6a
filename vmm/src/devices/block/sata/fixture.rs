//! A driver, and a disk whose engine runs step by step on the caller's thread. Shared by the tests and the fuzz target.
//!
//! Offsets and bits are written out from the AHCI specification, independently of the device's constants.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use vm_memory::{Bytes, GuestAddress};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::device::{Disk, Sata};
use crate::devices::block::BlockConfig;
use crate::devices::block::backend::{Backend, Completion, Io, RequestId};
use crate::devices::block::config::Geometry;
use crate::devices::block::engine::Engine;
use crate::devices::block::worker::{BlockingIo, Buffers, Work};
use crate::interrupt::fake::FakeMsi;
use crate::lease::quiesce::DiskGate;
use crate::memory::GuestMemory;
use crate::pci::PciFunction;
use crate::sync::locked;

pub(crate) const DISK_BYTES: u64 = 256 << 10;
pub(crate) const MEMORY_BYTES: usize = 1 << 20;

/// Guest addresses of the driver's structures.
pub(crate) const LIST: u64 = 0x1000;
pub(crate) const RECEIVED: u64 = 0x2000;
pub(crate) const TABLES: u64 = 0x4000;
pub(crate) const BUFFER: u64 = 0x1_0000;

pub(crate) const GHC: u64 = 0x04;
pub(crate) const PX_IS: u64 = 0x110;
pub(crate) const PX_CMD: u64 = 0x118;
pub(crate) const PX_TFD: u64 = 0x120;
pub(crate) const PX_SACT: u64 = 0x134;
pub(crate) const PX_CI: u64 = 0x138;

/// A command FIS with a 48-bit LBA.
pub(crate) fn command(opcode: u8, features: u16, lba: u64, count: u16) -> [u8; 16] {
    let ([f0, f1], [c0, c1], lba_bytes) = (features.to_le_bytes(), count.to_le_bytes(), lba.to_le_bytes());
    [
        0x27,
        0x80,
        opcode,
        f0,
        lba_bytes[0],
        lba_bytes[1],
        lba_bytes[2],
        0x40,
        lba_bytes[3],
        lba_bytes[4],
        lba_bytes[5],
        f1,
        c0,
        c1,
        0,
        0,
    ]
}

pub(crate) fn memory() -> GuestMemory {
    GuestMemory::from_ranges(&[(GuestAddress(0), MEMORY_BYTES)]).expect("anonymous memory is available")
}

pub(crate) struct Driver {
    pub sata: Sata,
    pub memory: GuestMemory,
}

impl Driver {
    pub(crate) fn read(&self, register: u64) -> u32 {
        let mut data = [0; 4];
        self.sata.bar_read(5, register, &mut data);
        u32::from_le_bytes(data)
    }

    pub(crate) fn write(&self, register: u64, value: u32) {
        self.sata.bar_write(5, register, &value.to_le_bytes());
    }

    /// Bytes outside guest memory are ignored.
    pub(crate) fn put(&self, address: u64, bytes: &[u8]) {
        let _ = self.memory.write_slice(bytes, GuestAddress(address));
    }

    pub(crate) fn get(&self, address: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.memory.read_slice(&mut bytes, GuestAddress(address)).expect("the range is guest memory");
        bytes
    }

    /// Enables bus mastering and interrupts, and restarts the port.
    pub(crate) fn start(&self) {
        self.sata.config_write(4, &[6, 0]);
        let addresses = [(0x100, LIST as u32), (0x104, 0), (0x108, RECEIVED as u32), (0x10c, 0)];
        let interrupts = [(PX_IS, u32::MAX), (0x114, u32::MAX), (GHC, 2)];
        for (register, value) in [&[(PX_CMD, 0)][..], &addresses, &interrupts, &[(PX_CMD, 0x11)]].concat() {
            self.write(register, value);
        }
    }

    pub(crate) fn issue(&self, slot: u8, fis: [u8; 16], buffers: &[(u64, u32)]) {
        let table = TABLES + u64::from(slot) * 0x100;
        let header = [5 | (buffers.len() as u32) << 16, 0, table as u32, 0];
        self.put(LIST + u64::from(slot) * 32, header.map(u32::to_le_bytes).as_flattened());
        self.put(table, &fis);
        for (entry_address, (address, len)) in (table + 0x80..).step_by(16).zip(buffers) {
            let entry = [*address as u32, (address >> 32) as u32, 0, len.wrapping_sub(1)];
            self.put(entry_address, entry.map(u32::to_le_bytes).as_flattened());
        }
        if matches!(fis[2], 0x60 | 0x61) {
            self.write(PX_SACT, 1 << slot);
        }
        self.write(PX_CI, 1 << slot);
    }
}

/// An image in memory. A request is executed when the engine reaps it, and cannot be canceled.
pub(crate) struct Storage {
    pub file: File,
    pub is_hung: bool,
    /// The number of upcoming requests that fail.
    pub failures: u8,
    /// The kinds of the executed requests.
    pub log: Vec<&'static str>,
    in_flight: Vec<(RequestId, &'static str, Work)>,
}

struct StorageBackend(Arc<Mutex<Storage>>, EventFd);

pub(crate) fn backend(storage: &Arc<Mutex<Storage>>) -> Box<dyn Backend> {
    Box::new(StorageBackend(Arc::clone(storage), EventFd::new(EFD_NONBLOCK).expect("an eventfd is available")))
}

impl Backend for StorageBackend {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn completions(&self) -> &EventFd {
        &self.1
    }

    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        let assert_in_bounds = |offset: u64, len: u64| assert!(offset + len <= DISK_BYTES, "{io:?} leaves the disk");
        let checked_buffers = |offset: u64, list: &[libc::iovec]| {
            assert_in_bounds(offset, list.iter().map(|buffer| buffer.iov_len as u64).sum());
            Buffers(list.to_vec())
        };
        let (kind, work) = match io {
            Io::Read { offset, buffers } => ("read", Work::Read { offset, buffers: checked_buffers(offset, buffers) }),
            Io::Write { offset, buffers, durable } => {
                let kind = if durable { "durable write" } else { "write" };
                (kind, Work::Write { offset, buffers: checked_buffers(offset, buffers), durable })
            }
            Io::Flush | Io::Drain => ("flush", Work::Flush),
            Io::Discard { offset, len } | Io::Zero { offset, len, .. } => {
                assert_in_bounds(offset, len);
                ("discard", Work::Discard { offset, len })
            }
        };
        locked(&self.0).in_flight.push((token, kind, work));
        Ok(())
    }

    fn submit(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn cancel(&mut self, _tokens: &[RequestId]) -> io::Result<()> {
        Ok(())
    }

    fn reap(&mut self, ended: &mut Vec<Completion>) {
        let mut storage = locked(&self.0);
        if storage.is_hung {
            return;
        }
        for (token, kind, work) in std::mem::take(&mut storage.in_flight) {
            let result = if storage.failures > 0 { -i64::from(libc::EIO) } else { storage.file.perform(&work) };
            storage.failures = storage.failures.saturating_sub(1);
            storage.log.push(kind);
            ended.push(Completion { token, result });
        }
    }
}

impl Disk for Geometry {
    fn geometry(&self) -> Geometry {
        self.clone()
    }

    fn wake(&self) {}
}

pub(crate) struct Guest {
    pub driver: Driver,
    pub engine: Engine,
    pub gate: Arc<DiskGate>,
    pub storage: Arc<Mutex<Storage>>,
    pub config: BlockConfig,
}

impl Guest {
    /// A guest with a started port. `settings` are the fields of a [`BlockConfig`] that differ from the default.
    pub(crate) fn new(mut settings: serde_json::Value) -> Self {
        for (field, value) in [("name", "sda"), ("path", "/disk"), ("bus", "sata"), ("serial", "QM00001")] {
            settings[field] = value.into();
        }
        let file = File::from(memfd_create("disk", MemfdFlags::CLOEXEC).expect("a memfd is available"));
        let content: Vec<u8> = (0..DISK_BYTES as u32 / 4).flat_map(u32::to_le_bytes).collect();
        file.write_all_at(&content, 0).expect("the memfd is writable");
        let storage = Storage { file, is_hung: false, failures: 0, log: Vec::new(), in_flight: Vec::new() };
        let config = serde_json::from_value(settings).expect("the settings are valid");
        let guest = Self::with_storage(config, memory(), Arc::new(Mutex::new(storage)));
        guest.driver.start();
        guest
    }

    fn with_storage(config: BlockConfig, memory: GuestMemory, storage: Arc<Mutex<Storage>>) -> Self {
        let (geometry, gate) = (Geometry::new(&config, DISK_BYTES), DiskGate::new());
        let mut engine = Engine::new(&config, geometry.clone(), Arc::clone(&gate), Arc::default());
        engine.open(backend(&storage), Some(512));
        let sata = Sata::new(Arc::new(geometry), false, memory.clone(), &*FakeMsi::new(), None);
        let sata = sata.expect("the capabilities fit");
        engine.attach_sata(Arc::clone(&sata.controller));
        Self { driver: Driver { sata, memory }, engine, gate, storage, config }
    }

    /// One iteration of the disk thread.
    pub(crate) fn step(&mut self) {
        self.engine.reap(Duration::ZERO).and_then(|()| self.engine.serve(Duration::ZERO)).expect("there is no queue");
    }

    /// Runs until no request is in flight.
    pub(crate) fn run_until_idle(&mut self) {
        locked(&self.storage).is_hung = false;
        self.step();
        while self.engine.in_flight() > 0 {
            self.step();
        }
    }

    /// Drains the disk, and continues on a new controller and engine.
    pub(crate) fn migrate(&mut self) {
        self.gate.hold_for_save();
        self.run_until_idle();
        let saved = self.driver.sata.save().expect("the state is JSON");
        *self = Self::with_storage(self.config.clone(), self.driver.memory.clone(), Arc::clone(&self.storage));
        self.driver.sata.restore(saved.clone()).expect("the disk is the same");
        assert_eq!(self.driver.sata.save().expect("the state is JSON"), saved);
    }

    /// Executes a command in slot 0, and returns the status and error registers.
    pub(crate) fn run(&mut self, fis: [u8; 16], buffers: &[(u64, u32)]) -> u32 {
        self.driver.issue(0, fis, buffers);
        self.run_until_idle();
        self.driver.read(PX_TFD)
    }

    pub(crate) fn image(&self, offset: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        locked(&self.storage).file.read_exact_at(&mut bytes, offset).expect("the range is in the image");
        bytes
    }
}
