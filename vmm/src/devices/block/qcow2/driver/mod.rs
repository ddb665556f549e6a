//! The qcow2 driver that runs on the disk thread, with all I/O in io_uring or on worker threads (ADR 44).
//!
//! Each request is a task of the [`runtime`]. It locks its guest range ([`locks`]), looks up the mapping ([`disk`],
//! [`cache`]), and transfers data between the files and guest memory ([`read`], [`write`], [`zero`]). A write takes new
//! clusters from the [`allocator`] and changes tables only in memory. A flush writes those changes ([`commit`]).
//!
//! Nothing runs in the background: without a request in flight, the driver does no I/O.

mod allocator;
mod buffers;
mod cache;
mod commit;
mod disk;
mod format;
mod kernel;
mod locks;
mod open;
mod read;
mod refcounts;
mod runtime;
mod sectors;
mod write;
mod zero;

#[cfg(test)]
mod tests;

use std::io;
use std::rc::Rc;

use rustix::io::{Errno, Result};
use vmm_sys_util::eventfd::EventFd;

use self::buffers::Buffers;
use self::disk::Disk;
use self::kernel::KernelIo;
pub(in crate::devices::block) use self::open::{IoEngine, open};
use self::runtime::{Runtime, Task};
use crate::devices::block::backend::{Backend, Completion, Io, RequestId};

/// Tests change these limits.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// The L2 cache of a disk may always have this size, and more while all disks together have less than the total.
    disk_cache_bytes: u64,
    total_cache_bytes: u64,
    /// More changes than these are committed without a flush.
    max_changed_slices: usize,
    max_changed_runs: usize,
    /// For copy-on-write, and again for compressed data and for unaligned transfers.
    buffer_bytes: u64,
    /// Bounds the time and memory of a search for free clusters. A refcount block has up to 16 million entries.
    clusters_per_scan: u64,
    /// The factor by which a full refcount table grows.
    refcount_table_growth: u64,
}

const LIMITS: Limits = Limits {
    disk_cache_bytes: 1 << 20,
    total_cache_bytes: 128 << 20,
    max_changed_slices: 4096,
    max_changed_runs: 65_536,
    buffer_bytes: 8 << 20,
    clusters_per_scan: 32_768,
    refcount_table_growth: 2,
};

struct Qcow2<K> {
    runtime: Runtime<K>,
    disk: Rc<Disk>,
    is_read_only: bool,
    /// The top file uses O_DIRECT.
    is_direct: bool,
}

// SAFETY: every `Rc` is reachable only through this value, so they all change threads together.
unsafe impl<K: Send> Send for Qcow2<K> {}

/// An [`Io`] that owns its buffer list.
enum Request {
    Read { buffers: Buffers<'static> },
    Write { buffers: Buffers<'static>, durable: bool },
    Discard,
    Zero { unmap: bool },
    Flush,
    Drain,
}

impl<K: KernelIo + Send> Backend for Qcow2<K> {
    fn name(&self) -> &'static str {
        K::NAME
    }

    fn caches_only_in_process(&self) -> bool {
        self.is_direct
    }

    fn caches_metadata(&self) -> bool {
        true
    }

    fn completions(&self) -> &EventFd {
        self.runtime.completions()
    }

    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        let disk = Rc::clone(&self.disk);
        // SAFETY: the caller keeps the memory valid until the completion is reaped, which follows the end of the task.
        let to_buffers = |list: &[libc::iovec]| unsafe { Buffers::from_raw(list.to_vec()) };
        let total_bytes = |list: &[libc::iovec]| list.iter().map(|part| part.iov_len as u64).sum();
        let (offset, len, request) = match io {
            Io::Read { offset, buffers } => {
                (offset, total_bytes(buffers), Request::Read { buffers: to_buffers(buffers) })
            }
            Io::Write { offset, buffers, durable } => {
                (offset, total_bytes(buffers), Request::Write { buffers: to_buffers(buffers), durable })
            }
            Io::Discard { offset, len } => (offset, len, Request::Discard),
            Io::Zero { offset, len, unmap } => (offset, len, Request::Zero { unmap }),
            Io::Flush => (0, 0, Request::Flush),
            Io::Drain => (0, 0, Request::Drain),
        };
        if self.is_read_only && !matches!(request, Request::Read { .. } | Request::Flush | Request::Drain) {
            return Err(Errno::ROFS.into());
        }
        if offset.checked_add(len).is_none_or(|end| end > disk.layers[0].bytes) {
            return Err(Errno::INVAL.into());
        }
        self.runtime.spawn(token, |task| async move { execute(&disk, &task, offset, len, request).await });
        Ok(())
    }

    fn submit(&mut self) -> io::Result<()> {
        self.runtime.submit()
    }

    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        self.runtime.cancel(tokens)
    }

    fn reap(&mut self, ended: &mut Vec<Completion>) {
        self.runtime.reap(ended);
    }
}

/// Returns the bytes transferred.
async fn execute(disk: &Disk, task: &Task, offset: u64, len: u64, request: Request) -> Result<u64> {
    match request {
        Request::Read { buffers } => disk.read(task, offset, buffers).await.map(|()| len),
        Request::Write { buffers, durable } => {
            disk.write(task, offset, buffers).await?;
            if durable {
                disk.flush(task).await?;
            }
            Ok(len)
        }
        Request::Flush => disk.flush(task).await.map(|()| 0),
        Request::Drain => disk.drain(task).await.map(|()| 0),
        Request::Discard => disk.discard(task, offset..offset + len).await.map(|()| 0),
        Request::Zero { unmap } => disk.write_zeros(task, offset..offset + len, unmap).await.map(|()| 0),
    }
}
