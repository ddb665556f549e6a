//! A driver on a simulated disk, with a guest that checks every read against the [`History`].

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::process::Command;

use vmm_control::DiskFormat;

use super::super::open::open_on;
use super::super::{LIMITS, Limits, Qcow2};
use super::history::{History, Time, Update, content};
use super::simulated_disk::{InFlight, SECTOR, SimulatedDisk};
use crate::devices::block::backend::{Backend, Io, RequestId};
use crate::devices::block::disk::AlignedBuffer;
use crate::devices::block::qcow2::chain::{CheckedChain, Layer};
use crate::devices::block::qcow2::interop_tests::Images;

pub(crate) const TOP: &str = "top.qcow2";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    Read,
    Write,
    DurableWrite,
    Discard,
    Zero { unmap: bool },
    Flush,
    Settle,
}

struct Pending {
    request: Request,
    first_sector: usize,
    buffer: Option<AlignedBuffer>,
    began: Time,
    update: Option<usize>,
}

pub(crate) struct Guest {
    pub images: Images,
    pub disk: SimulatedDisk,
    pub backend: Qcow2<SimulatedDisk>,
    pub bytes: usize,
    pub results: BTreeMap<RequestId, i64>,
    history: History,
    pending: BTreeMap<RequestId, Pending>,
    now: Time,
    /// When the last successful flush began.
    flushed: Time,
}

pub(crate) fn qemu_img(images: &Images, arguments: &str) -> String {
    images.qemu_img(&arguments.split_whitespace().collect::<Vec<_>>())
}

/// What QEMU reads from an image.
pub(crate) fn read_with_qemu(images: &Images, options: &str, name: &str) -> Vec<u8> {
    qemu_img(images, &format!("convert -f qcow2 -O raw {options} {name} found.raw"));
    fs::read(images.path("found.raw")).unwrap()
}

impl Guest {
    pub(crate) fn on_new_image(options: &str, bytes: usize) -> Self {
        let images = Images::new();
        qemu_img(&images, &format!("create -f qcow2 -o {options} {TOP} {bytes}"));
        Self::open(images, &[], None, LIMITS)
    }

    /// Opens [`TOP`] with these backing images.
    pub(crate) fn open(images: Images, backing: &[&str], alignment: Option<usize>, limits: Limits) -> Self {
        let initial = read_with_qemu(&images, "", TOP);
        let names = || [TOP].into_iter().chain(backing.iter().copied());
        let layers = names().map(|name| {
            let format = if name.ends_with(".raw") { DiskFormat::Raw } else { DiskFormat::Qcow2 };
            let file = File::options().read(true).write(true).open(images.path(name)).unwrap();
            Layer::new(images.path(name), format, file, alignment)
        });
        let chain = CheckedChain::new(layers.collect(), false).unwrap();
        let disk = SimulatedDisk::new(names().map(|name| fs::read(images.path(name)).unwrap()).collect());
        disk.storage().alignment = alignment.unwrap_or(1);
        let backend = open_on(chain, disk.clone(), limits).unwrap();
        let (bytes, results, pending) = (initial.len(), BTreeMap::new(), BTreeMap::new());
        Self { images, disk, backend, bytes, results, history: History::new(initial), pending, now: 0, flushed: 0 }
    }

    pub(crate) fn pending(&self) -> Vec<RequestId> {
        self.pending.keys().copied().collect()
    }

    /// Starts a request whose data is in several buffers.
    pub(crate) fn start(&mut self, request: Request, range: Range<usize>) -> RequestId {
        self.now += 1;
        let (token, sectors) = (self.now as RequestId, range.start / SECTOR..range.end / SECTOR);
        let is_write = matches!(request, Request::Write | Request::DurableWrite);
        let value = if is_write { token as u32 } else { 0 };
        let mut buffer = AlignedBuffer::new(if is_write || request == Request::Read { range.len() } else { 0 });
        let mut buffers = Vec::new();
        if let Some(buffer) = &mut buffer {
            let data: Vec<_> = sectors.clone().map(|sector| content(token as u32, sector)).collect();
            buffer.bytes_mut().copy_from_slice(&data.concat());
            let parts = buffer.bytes_mut().chunks_mut(12 << 10);
            buffers.extend(parts.map(|part| libc::iovec { iov_base: part.as_mut_ptr().cast(), iov_len: part.len() }));
        }
        let (offset, len, is_durable) = (range.start as u64, range.len() as u64, request == Request::DurableWrite);
        let io = match request {
            Request::Read => Io::Read { offset, buffers: &buffers },
            Request::Write | Request::DurableWrite => Io::Write { offset, buffers: &buffers, durable: is_durable },
            Request::Discard => Io::Discard { offset, len },
            Request::Zero { unmap } => Io::Zero { offset, len, unmap },
            Request::Flush => Io::Flush,
            Request::Settle => Io::Drain,
        };
        let update = Update { value, began: self.now, ended: None, is_certain: false, is_durable };
        let changes = !matches!(request, Request::Read | Request::Flush | Request::Settle);
        let update = changes.then(|| self.history.begin(sectors.clone(), update));
        // SAFETY: `pending` keeps the buffer until the completion.
        unsafe { self.backend.start(token, io) }.unwrap();
        self.pending.insert(token, Pending { request, first_sector: sectors.start, buffer, began: self.now, update });
        self.backend.submit().unwrap();
        self.reap();
        token
    }

    pub(crate) fn reap(&mut self) {
        let mut ended = Vec::new();
        self.backend.reap(&mut ended);
        while self.backend.completions().read().is_ok() {
            self.backend.reap(&mut ended);
        }
        for completion in ended {
            self.now += 1;
            let Pending { request, first_sector, buffer, began, update } =
                self.pending.remove(&completion.token).unwrap();
            self.results.insert(completion.token, completion.result);
            let is_ok = completion.result >= 0;
            if let Some(update) = update.map(|index| &mut self.history.updates[index]) {
                (update.ended, update.is_certain) = (Some(self.now), is_ok && request != Request::Discard);
            }
            match (request, buffer) {
                _ if !is_ok => {}
                (Request::Flush | Request::Settle, _) => self.flushed = self.flushed.max(began),
                (Request::Read, Some(found)) => {
                    let wrong = self.history.first_wrong(first_sector, found.bytes(), |it| it.ended < Some(began));
                    assert_eq!(wrong, None, "the first wrong sector of the read that began at {began}");
                }
                (_, buffer) => assert_eq!(completion.result as usize, buffer.map_or(0, |buffer| buffer.len())),
            }
        }
    }

    /// Completes operations until only those that `holds` accepts are in flight.
    pub(crate) fn run_except(&mut self, holds: impl Fn(&InFlight) -> bool) {
        loop {
            let Some(position) = self.disk.storage().in_flight.iter().position(|it| !holds(it)) else { return };
            self.disk.storage().complete(position, usize::MAX, None);
            self.reap();
        }
    }

    pub(crate) fn run(&mut self) {
        self.run_except(|_| false);
        assert_eq!(self.pending(), [] as [RequestId; 0], "these requests are stuck");
    }

    pub(crate) fn execute(&mut self, request: Request, range: Range<usize>) -> i64 {
        let token = self.start(request, range);
        self.run();
        self.results[&token]
    }

    /// QEMU must find no error in this copy of the top, and all data that was flushed.
    pub(crate) fn assert_recoverable(&self, top: &[u8], may_leak: bool) {
        fs::write(self.images.path("copy.qcow2"), top).unwrap();
        let path = self.images.path("copy.qcow2");
        let check = Command::new("qemu-img").args(["check", "-f", "qcow2"]).arg(path).output().unwrap();
        // The exit code 3 means leaks without errors.
        assert!(check.status.success() || may_leak && check.status.code() == Some(3), "{check:?}");
        let found = read_with_qemu(&self.images, "", "copy.qcow2");
        let is_durable = |update: &Update| update.is_durable || update.ended < Some(self.flushed);
        assert_eq!(self.history.first_wrong(0, &found, is_durable), None, "the first wrong sector at {}", self.now);
    }

    /// Drains the disk, which must leave a durable image without leaks.
    pub(crate) fn close(&mut self) {
        self.run();
        assert_eq!(self.execute(Request::Read, 0..self.bytes), self.bytes as i64);
        assert_eq!(self.execute(Request::Settle, 0..0), 0);
        assert!(self.disk.storage().is_synced());
        let top = self.disk.storage().files[0].clone();
        self.assert_recoverable(&top, false);
    }
}
