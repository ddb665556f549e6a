//! A single-threaded fake storage backend. Requests execute when the engine reaps completions, and a script selects
//! each outcome: complete, partial, delayed, canceled or failed.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::FromRawFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use vmm::devices::block::backend::{Backend, Completion, Io, RequestId};
use vmm::devices::block::worker::{BlockingIo, Buffers, Work};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

/// The outcome of one request. Any other byte means success.
mod io_outcome {
    pub const LATER: u8 = 1;
    pub const CANCELED: u8 = 2;
    pub const PARTIAL: u8 = 3;
    pub const WOULD_BLOCK: u8 = 4;
    pub const IO_ERROR: u8 = 5;
    pub const NO_SPACE: u8 = 6;
    pub const QUEUE_FULL: u8 = 7;
    pub const COUNT: u8 = 16;
}

/// Request outcomes, shared by all backends that a disk opens.
#[derive(Default)]
pub struct OutcomeScript {
    outcomes: VecDeque<u8>,
}

impl OutcomeScript {
    pub fn extend(&mut self, outcomes: &[u8]) {
        self.outcomes.extend(outcomes);
    }

    /// Clears the script, so that all further requests succeed.
    pub fn forget(&mut self) {
        self.outcomes.clear();
    }

    fn next(&mut self) -> u8 {
        self.outcomes.pop_front().unwrap_or(0) % io_outcome::COUNT
    }
}

pub type SharedScript = Arc<Mutex<OutcomeScript>>;

pub fn locked(script: &SharedScript) -> MutexGuard<'_, OutcomeScript> {
    script.lock().unwrap_or_else(PoisonError::into_inner)
}

pub struct ScriptedStorage {
    medium: Arc<dyn BlockingIo>,
    bytes: u64,
    script: SharedScript,
    started: VecDeque<(RequestId, Work)>,
    ended: Vec<Completion>,
    event_fd: EventFd,
}

impl ScriptedStorage {
    /// `bytes` is the virtual disk size.
    pub fn new(medium: Arc<dyn BlockingIo>, bytes: u64, script: SharedScript) -> Self {
        let event_fd = EventFd::new(EFD_NONBLOCK).expect("an event descriptor");
        Self { medium, bytes, script, started: VecDeque::new(), ended: Vec::new(), event_fd }
    }

    fn is_in_bounds(&self, offset: u64, len: u64) -> bool {
        offset.checked_add(len).is_some_and(|end| end <= self.bytes)
    }

    fn execute(&self, work: Work, outcome: u8) -> i64 {
        let halve_last_buffer = |mut buffers: Buffers| {
            if let Some(last) = buffers.0.last_mut() {
                last.iov_len /= 2;
            }
            buffers
        };
        let work = match (outcome, work) {
            (io_outcome::CANCELED, _) => return -i64::from(libc::ECANCELED),
            (io_outcome::WOULD_BLOCK, _) => return -i64::from(libc::EAGAIN),
            (io_outcome::IO_ERROR, _) => return -i64::from(libc::EIO),
            (io_outcome::NO_SPACE, _) => return -i64::from(libc::ENOSPC),
            (io_outcome::PARTIAL, Work::Read { offset, buffers }) => {
                Work::Read { offset, buffers: halve_last_buffer(buffers) }
            }
            (io_outcome::PARTIAL, Work::Write { offset, buffers, durable }) => {
                Work::Write { offset, buffers: halve_last_buffer(buffers), durable }
            }
            (_, work) => work,
        };
        self.medium.perform(&work)
    }
}

impl Backend for ScriptedStorage {
    fn name(&self) -> &'static str {
        "a script"
    }

    fn completions(&self) -> &EventFd {
        &self.event_fd
    }

    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        if self.script.lock().unwrap_or_else(PoisonError::into_inner).outcomes.front() == Some(&io_outcome::QUEUE_FULL)
        {
            locked(&self.script).next();
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let total_bytes = |buffers: &[libc::iovec]| buffers.iter().map(|buffer| buffer.iov_len as u64).sum();
        let copy_buffers = |buffers: &[libc::iovec]| Buffers(buffers.to_vec());
        let (offset, bytes, work) = match io {
            Io::Read { offset, buffers } => {
                (offset, total_bytes(buffers), Work::Read { offset, buffers: copy_buffers(buffers) })
            }
            Io::Write { offset, buffers, durable } => {
                (offset, total_bytes(buffers), Work::Write { offset, buffers: copy_buffers(buffers), durable })
            }
            Io::Flush => (0, 0, Work::Flush),
            Io::Drain => (0, 0, Work::Drain),
            Io::Discard { offset, len: total_bytes } => {
                (offset, total_bytes, Work::Discard { offset, len: total_bytes })
            }
            Io::Zero { offset, len: total_bytes, unmap } => {
                (offset, total_bytes, Work::Zero { offset, len: total_bytes, unmap })
            }
        };
        assert!(self.is_in_bounds(offset, bytes), "{bytes} bytes at {offset} of {}", self.bytes);
        self.started.push_back((token, work));
        Ok(())
    }

    fn submit(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        let (canceled, remaining) =
            std::mem::take(&mut self.started).into_iter().partition(|(token, _)| tokens.contains(token));
        self.started = remaining;
        let canceled: VecDeque<(RequestId, Work)> = canceled;
        let result = -i64::from(libc::ECANCELED);
        self.ended.extend(canceled.into_iter().map(|(token, _)| Completion { token, result }));
        Ok(())
    }

    fn reap(&mut self, completions: &mut Vec<Completion>) {
        completions.append(&mut self.ended);
        for (token, work) in std::mem::take(&mut self.started) {
            match locked(&self.script).next() {
                io_outcome::LATER => self.started.push_back((token, work)),
                outcome => completions.push(Completion { token, result: self.execute(work, outcome) }),
            }
        }
    }
}

/// A file in memory.
pub fn memory_file(bytes: u64) -> File {
    // SAFETY: the name is a valid C string, and the new descriptor has no other owner.
    let file = unsafe { File::from_raw_fd(libc::memfd_create(c"disk".as_ptr(), libc::MFD_CLOEXEC)) };
    file.set_len(bytes).expect("a small file in memory");
    file
}
