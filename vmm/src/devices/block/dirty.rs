//! Records which ranges of a disk's top file change, while hostd copies that file to another host (ADR 33).
//!
//! Offsets are those of the file, so qcow2 metadata is included. A range is marked after its write has ended, whether or
//! not it succeeded. A reader that takes the mark and then reads the file therefore sees the write.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use vmm_control::protocol::MAX_DIRTY_RANGES;
use vmm_sys_util::eventfd::EventFd;

use super::backend::{Backend, Completion, Io, RequestId};
use crate::sync::locked;

const CHUNK_BYTES: u64 = 64 << 10;
const CHUNKS_PER_WORD: u64 = u64::BITS as u64;

#[derive(Debug, Default)]
pub(crate) struct DirtyLog {
    /// Lets writes skip the lock while no session is active.
    is_active: AtomicBool,
    session: Mutex<Option<Session>>,
}

#[derive(Debug)]
struct Session {
    id: u64,
    /// A sparse bitmap with one bit for each chunk.
    words: BTreeMap<u64, u64>,
}

impl DirtyLog {
    pub(crate) fn start(&self, id: u64) {
        let mut session = locked(&self.session);
        *session = Some(Session { id, words: BTreeMap::new() });
        self.is_active.store(true, Ordering::SeqCst);
    }

    pub(crate) fn stop(&self, id: u64) {
        let mut session = locked(&self.session);
        if session.take_if(|session| session.id == id).is_some() {
            self.is_active.store(false, Ordering::SeqCst);
        }
    }

    pub(crate) fn mark(&self, offset: u64, len: u64) {
        if len == 0 || !self.is_active.load(Ordering::SeqCst) {
            return;
        }
        let mut session = locked(&self.session);
        let Some(Session { words, .. }) = session.as_mut() else { return };
        let (first_chunk, last_chunk) = (offset / CHUNK_BYTES, offset.saturating_add(len - 1) / CHUNK_BYTES);
        for word in first_chunk / CHUNKS_PER_WORD..=last_chunk / CHUNKS_PER_WORD {
            let base = word * CHUNKS_PER_WORD;
            let (low_bit, high_bit) = (first_chunk.saturating_sub(base), (last_chunk - base).min(CHUNKS_PER_WORD - 1));
            *words.entry(word).or_default() |= u64::MAX << low_bit & u64::MAX >> (CHUNKS_PER_WORD - 1 - high_bit);
        }
    }

    /// Clears and returns the first marked ranges at or after `from`. `None` if session `id` is not the current one.
    pub(crate) fn take(&self, id: u64, from_offset: u64) -> Option<Vec<(u64, u64)>> {
        let mut session = locked(&self.session);
        let words = &mut session.as_mut().filter(|session| session.id == id)?.words;
        let (mut ranges, first_chunk) = (Vec::<(u64, u64)>::new(), from_offset.div_ceil(CHUNK_BYTES));
        'words: for (word, bits) in words.range_mut(first_chunk / CHUNKS_PER_WORD..) {
            let base = word * CHUNKS_PER_WORD;
            for bit in first_chunk.saturating_sub(base)..CHUNKS_PER_WORD {
                if *bits & 1 << bit == 0 {
                    continue;
                }
                let start = (base + bit) * CHUNK_BYTES;
                let is_full = ranges.len() == MAX_DIRTY_RANGES;
                match ranges.last_mut() {
                    Some((_, end)) if *end == start => *end += CHUNK_BYTES,
                    _ if is_full => break 'words,
                    _ => ranges.push((start, start + CHUNK_BYTES)),
                }
                *bits &= !(1 << bit);
            }
        }
        // Only the last response of a round pays for the whole map.
        if ranges.len() < MAX_DIRTY_RANGES {
            words.retain(|_, bits| *bits != 0);
        }
        Some(ranges)
    }
}

/// The backend of a raw disk, where a request's range is that of the file.
pub(super) struct DirtyLoggingBackend {
    backend: Box<dyn Backend>,
    log: Arc<DirtyLog>,
    /// Kept at all times, because a write may be in flight when a session starts.
    in_flight: BTreeMap<RequestId, (u64, u64)>,
}

impl DirtyLoggingBackend {
    pub(super) fn new(backend: Box<dyn Backend>, log: Arc<DirtyLog>) -> Self {
        Self { backend, log, in_flight: BTreeMap::new() }
    }
}

impl Backend for DirtyLoggingBackend {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn completions(&self) -> &EventFd {
        self.backend.completions()
    }

    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        // SAFETY: the caller upholds the contract of `start`.
        unsafe { self.backend.start(token, io) }?;
        let changed_range = match io {
            Io::Write { offset, buffers, .. } => Some((offset, buffers.iter().map(|it| it.iov_len as u64).sum())),
            Io::Discard { offset, len } | Io::Zero { offset, len, .. } => Some((offset, len)),
            Io::Read { .. } | Io::Flush | Io::Drain => None,
        };
        self.in_flight.extend(changed_range.map(|range| (token, range)));
        Ok(())
    }

    fn submit(&mut self) -> io::Result<()> {
        self.backend.submit()
    }

    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        self.backend.cancel(tokens)
    }

    fn reap(&mut self, ended: &mut Vec<Completion>) {
        let first_new = ended.len();
        self.backend.reap(ended);
        for (offset, len) in ended[first_new..].iter().filter_map(|it| self.in_flight.remove(&it.token)) {
            self.log.mark(offset, len);
        }
    }
}

#[cfg(test)]
#[path = "dirty_tests.rs"]
mod tests;
