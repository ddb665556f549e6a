//! The asynchronous I/O interface of a disk. Requests complete in any order.

use std::io;

use vmm_sys_util::eventfd::EventFd;

/// Identifies a request from submission to completion.
pub type RequestId = u64;

/// One I/O operation. Buffers are raw addresses: see [`Backend::start`].
#[derive(Debug, Clone, Copy)]
pub enum Io<'a> {
    Read {
        offset: u64,
        buffers: &'a [libc::iovec],
    },
    Write {
        offset: u64,
        buffers: &'a [libc::iovec],
        /// The data is on stable storage at completion. For drivers that do not flush.
        durable: bool,
    },
    /// At completion, all previously completed writes are on stable storage.
    Flush,
    /// A flush after which no earlier write can still reach the file. The last step of a drain.
    Drain,
    Discard {
        offset: u64,
        len: u64,
    },
    Zero {
        offset: u64,
        len: u64,
        unmap: bool,
    },
}

/// The result of a request: bytes transferred, or a negative errno.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completion {
    pub token: RequestId,
    pub result: i64,
}

/// Executes I/O on one open file. Owned by the disk thread; no method blocks on storage.
pub trait Backend: Send {
    /// The backend's name, for the log.
    fn name(&self) -> &'static str;

    /// Whether a failed [`Io::Drain`] leaves unwritten data only in this process, and none in the page cache.
    fn caches_only_in_process(&self) -> bool {
        false
    }

    /// Whether a completed write may need an [`Io::Drain`] to reach the file, even with O_DIRECT.
    fn caches_metadata(&self) -> bool {
        false
    }

    /// Readable when [`reap`](Self::reap) has completions to return.
    fn completions(&self) -> &EventFd;

    /// Queues one request. The number of requests in flight is at most the queue size.
    ///
    /// # Safety
    ///
    /// The buffers must stay mapped, and the buffer list must not move, until the request's completion is reaped.
    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()>;

    /// Submits the queued requests to the kernel.
    fn submit(&mut self) -> io::Result<()>;

    /// Tries to cancel these requests. Each still completes exactly once, with its result or with `-ECANCELED`.
    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()>;

    /// Appends the available completions.
    fn reap(&mut self, ended: &mut Vec<Completion>);
}

/// `fallocate` modes for discard and write-zeroes requests.
pub const DISCARD_MODE: i32 = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;

pub fn zero_mode(unmap: bool) -> i32 {
    if unmap { DISCARD_MODE } else { libc::FALLOC_FL_ZERO_RANGE | libc::FALLOC_FL_KEEP_SIZE }
}
