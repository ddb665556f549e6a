//! The backend of a raw disk on a host without io_uring. It is slower, and can cancel only requests that no thread has
//! started.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use vmm_sys_util::eventfd::EventFd;

use super::backend::{Backend, Completion, DISCARD_MODE, Io, RequestId, zero_mode};
use super::pool::{MAX_THREADS, ThreadPool};

/// The file or image on which the workers operate. Its methods may block indefinitely.
pub trait BlockingIo: Send + Sync + 'static {
    /// The backend's name, for the log.
    fn name(&self) -> &'static str;

    /// See [`Backend::caches_only_in_process`].
    fn caches_only_in_process(&self) -> bool {
        false
    }

    /// Executes a request and returns the bytes transferred or a negative errno. The buffers are valid until it
    /// returns.
    fn perform(&self, work: &Work) -> i64;
}

pub struct Workers<M: BlockingIo> {
    medium: Arc<M>,
    pool: ThreadPool,
}

/// An [`Io`] that owns its buffer list, so that it can be queued.
pub enum Work {
    Read { offset: u64, buffers: Buffers },
    Write { offset: u64, buffers: Buffers, durable: bool },
    Flush,
    Drain,
    Discard { offset: u64, len: u64 },
    Zero { offset: u64, len: u64, unmap: bool },
}

/// Addresses in guest memory or in a bounce buffer.
pub struct Buffers(pub Vec<libc::iovec>);

// SAFETY: these are plain addresses, and the caller of `Backend::start` keeps the memory valid until completion.
unsafe impl Send for Buffers {}

impl<M: BlockingIo> Workers<M> {
    pub fn new(medium: M) -> io::Result<Self> {
        Ok(Self { medium: Arc::new(medium), pool: ThreadPool::new(MAX_THREADS)? })
    }
}

impl BlockingIo for File {
    fn name(&self) -> &'static str {
        "worker threads"
    }

    fn perform(&self, work: &Work) -> i64 {
        let fd = self.as_raw_fd();
        let allocate = |mode: i32, offset: u64, len: u64| {
            // SAFETY: `self` owns the descriptor.
            unsafe { libc::fallocate(fd, mode, offset as i64, len as i64) as isize }
        };
        // SAFETY: the buffers are valid until this request completes (contract of `Backend::start`); `self` owns the
        // descriptor.
        let result = unsafe {
            match work {
                Work::Read { offset, buffers } => {
                    libc::preadv(fd, buffers.0.as_ptr(), buffers.0.len() as i32, *offset as i64)
                }
                Work::Write { offset, buffers, durable } => libc::pwritev2(
                    fd,
                    buffers.0.as_ptr(),
                    buffers.0.len() as i32,
                    *offset as i64,
                    if *durable { libc::RWF_DSYNC } else { 0 },
                ),
                Work::Flush | Work::Drain => libc::fdatasync(fd) as isize,
                Work::Discard { offset, len } => allocate(DISCARD_MODE, *offset, *len),
                Work::Zero { offset, len, unmap } => allocate(zero_mode(*unmap), *offset, *len),
            }
        };
        if result >= 0 {
            result as i64
        } else {
            let error = io::Error::last_os_error();
            -i64::from(error.raw_os_error().unwrap_or(libc::EIO))
        }
    }
}

impl<M: BlockingIo> Backend for Workers<M> {
    fn name(&self) -> &'static str {
        self.medium.name()
    }

    fn caches_only_in_process(&self) -> bool {
        self.medium.caches_only_in_process()
    }

    fn completions(&self) -> &EventFd {
        self.pool.completions()
    }

    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        let work = match io {
            Io::Read { offset, buffers } => Work::Read { offset, buffers: Buffers(buffers.to_vec()) },
            Io::Write { offset, buffers, durable } => {
                Work::Write { offset, buffers: Buffers(buffers.to_vec()), durable }
            }
            Io::Flush => Work::Flush,
            Io::Drain => Work::Drain,
            Io::Discard { offset, len } => Work::Discard { offset, len },
            Io::Zero { offset, len, unmap } => Work::Zero { offset, len, unmap },
        };
        let medium = Arc::clone(&self.medium);
        self.pool.start(token, Box::new(move || medium.perform(&work)));
        Ok(())
    }

    fn submit(&mut self) -> io::Result<()> {
        self.pool.submit();
        Ok(())
    }

    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        self.pool.cancel(tokens);
        Ok(())
    }

    fn reap(&mut self, ended: &mut Vec<Completion>) {
        self.pool.reap(ended);
    }
}
