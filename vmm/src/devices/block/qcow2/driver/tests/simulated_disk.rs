//! A [`KernelIo`] on files in memory. An operation stays in flight until the test completes it, and a write is durable
//! only after a sync that started later than its completion.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use rand::RngExt;
use rand::rngs::StdRng;
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::super::kernel::{KernelIo, Operation};
use crate::devices::block::backend::{Completion, RequestId};

pub(crate) const SECTOR: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    Sync,
    Preallocate,
    Punch,
}

#[derive(Debug, Clone)]
pub(crate) struct InFlight {
    token: RequestId,
    pub kind: Kind,
    layer: usize,
    pub offset: usize,
    pub len: usize,
    /// The addresses and lengths of the buffers.
    pub buffers: Vec<(usize, usize)>,
    /// The number of changes that had completed when the operation started.
    changes_before: usize,
    pub is_canceled: bool,
}

struct Change {
    offset: usize,
    bytes: Vec<u8>,
    /// A punched hole does not extend the file.
    min_file_len: usize,
}

#[derive(Default)]
pub(crate) struct Storage {
    /// The top comes first.
    pub files: Vec<Vec<u8>>,
    durable: Vec<u8>,
    /// The changes of the top after the first `synced_changes`.
    unsynced: Vec<Change>,
    synced_changes: usize,
    pub in_flight: Vec<InFlight>,
    pub history: Vec<InFlight>,
    completed: Vec<Completion>,
    /// Every offset, length and address must be a multiple of this, as with O_DIRECT.
    pub alignment: usize,
    /// The error of every `fallocate`.
    pub fallocate_errno: Option<i32>,
    /// The top cannot grow beyond this size.
    pub capacity: Option<usize>,
    /// A failed sync drops the changes that are not durable yet, as Linux does without O_DIRECT.
    pub uses_page_cache: bool,
}

fn apply(file: &mut Vec<u8>, offset: usize, bytes: &[u8], min_file_len: usize) {
    file.resize(file.len().max(min_file_len), 0);
    let end = file.len().min(offset + bytes.len());
    if offset < end {
        file[offset..end].copy_from_slice(&bytes[..end - offset]);
    }
}

impl Storage {
    /// Completes the operation at this position of `in_flight`, with at most `limit` bytes. With `errno` it then fails.
    pub(crate) fn complete(&mut self, position: usize, limit: usize, errno: Option<i32>) {
        let operation = self.in_flight.remove(position);
        let result = self.execute(&operation, operation.len.min(limit), errno.is_some());
        let result = errno.map_or(result, Err).map_or_else(|errno| -i64::from(errno), |len| len as i64);
        self.completed.push(Completion { token: operation.token, result });
    }

    fn execute(&mut self, operation: &InFlight, len: usize, fails: bool) -> Result<usize, i32> {
        let offset = operation.offset;
        // SAFETY: the driver keeps the buffers valid until the completion is reaped.
        let buffer =
            |(address, len): &(usize, usize)| unsafe { std::slice::from_raw_parts_mut(*address as *mut u8, *len) };
        match operation.kind {
            Kind::Read => {
                let mut source = self.files[operation.layer].get(offset..).unwrap_or_default();
                source = &source[..source.len().min(len)];
                let read = operation.buffers.iter().map(|part| io::Read::read(&mut source, buffer(part)).unwrap());
                Ok(read.sum())
            }
            Kind::Write | Kind::Preallocate if self.capacity.is_some_and(|capacity| offset + len > capacity) => {
                Err(libc::ENOSPC)
            }
            Kind::Write => {
                let mut bytes = operation.buffers.iter().map(|part| &*buffer(part)).collect::<Vec<_>>().concat();
                bytes.truncate(len);
                self.change(Change { offset, bytes, min_file_len: if len > 0 { offset + len } else { 0 } });
                Ok(len)
            }
            Kind::Sync if fails && self.uses_page_cache => {
                self.synced_changes += std::mem::take(&mut self.unsynced).len();
                Ok(0)
            }
            Kind::Sync if fails => Ok(0),
            Kind::Sync => {
                let count = operation.changes_before.saturating_sub(self.synced_changes);
                for change in self.unsynced.drain(..count) {
                    apply(&mut self.durable, change.offset, &change.bytes, change.min_file_len);
                }
                self.synced_changes += count;
                Ok(0)
            }
            Kind::Preallocate | Kind::Punch if let Some(errno) = self.fallocate_errno => Err(errno),
            Kind::Preallocate => {
                self.change(Change { offset, bytes: Vec::new(), min_file_len: offset + operation.len });
                Ok(0)
            }
            Kind::Punch => {
                self.change(Change { offset, bytes: vec![0; operation.len], min_file_len: 0 });
                Ok(0)
            }
        }
    }

    fn change(&mut self, change: Change) {
        apply(&mut self.files[0], change.offset, &change.bytes, change.min_file_len);
        self.unsynced.push(change);
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// The top after a power loss: each change that is not durable has persisted completely, in part, or not at all.
    pub(crate) fn after_power_loss(&self, rng: &mut StdRng) -> Vec<u8> {
        let mut file = self.durable.clone();
        for change in &self.unsynced {
            let percent = [0, 50, 100][rng.random_range(0..3)];
            if change.bytes.is_empty() && percent > 0 {
                apply(&mut file, 0, &[], change.min_file_len);
            }
            for (offset, sector) in (change.offset..).step_by(SECTOR).zip(change.bytes.chunks(SECTOR)) {
                if rng.random_ratio(percent, 100) {
                    apply(&mut file, offset, sector, change.min_file_len.min(offset + sector.len()));
                }
            }
        }
        file
    }
}

#[derive(Clone)]
pub(crate) struct SimulatedDisk(Arc<(Mutex<Storage>, EventFd)>);

impl SimulatedDisk {
    pub(crate) fn new(files: Vec<Vec<u8>>) -> Self {
        let storage = Storage { durable: files[0].clone(), files, alignment: 1, ..Storage::default() };
        Self(Arc::new((Mutex::new(storage), EventFd::new(EFD_NONBLOCK).unwrap())))
    }

    pub(crate) fn storage(&self) -> MutexGuard<'_, Storage> {
        self.0.0.lock().unwrap()
    }
}

impl KernelIo for SimulatedDisk {
    const NAME: &'static str = "qcow2 on a simulated disk";

    fn completions(&self) -> &EventFd {
        &self.0.1
    }

    fn uses_page_cache(&self) -> bool {
        self.storage().uses_page_cache
    }

    unsafe fn start(&mut self, token: RequestId, operation: &Operation<'_>) -> io::Result<()> {
        let (kind, layer, offset, len, list) = match operation {
            Operation::Read { layer, offset, buffers } => {
                (Kind::Read, *layer, *offset, buffers.len(), buffers.iovecs())
            }
            Operation::Write { offset, buffers } => (Kind::Write, 0, *offset, buffers.len(), buffers.iovecs()),
            Operation::Sync => (Kind::Sync, 0, 0, 0, &[][..]),
            Operation::Preallocate { offset, len } => (Kind::Preallocate, 0, *offset, *len, &[][..]),
            Operation::Punch { offset, len } => (Kind::Punch, 0, *offset, *len, &[][..]),
        };
        let mut storage = self.storage();
        let (offset, len, changes_before) =
            (offset as usize, len as usize, storage.synced_changes + storage.unsynced.len());
        let buffers: Vec<_> = list.iter().map(|part| (part.iov_base as usize, part.iov_len)).collect();
        let started = InFlight { token, kind, layer, offset, len, buffers, changes_before, is_canceled: false };
        let bits = started.buffers.iter().fold(offset | len, |bits, (address, len)| bits | address | len);
        assert!(bits.is_multiple_of(storage.alignment), "unaligned: {started:?}");
        assert!(len > 0 || kind == Kind::Sync, "empty: {started:?}");
        storage.history.push(started.clone());
        storage.in_flight.push(started);
        Ok(())
    }

    fn submit(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        self.storage()
            .in_flight
            .iter_mut()
            .for_each(|operation| operation.is_canceled |= tokens.contains(&operation.token));
        Ok(())
    }

    fn reap(&mut self, ended: &mut Vec<Completion>) {
        ended.append(&mut self.storage().completed);
    }

    fn record_completion(&mut self, _operation: &Operation<'_>) {}
}
