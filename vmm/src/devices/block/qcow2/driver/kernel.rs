//! Operations on the files of a chain, and their execution by io_uring or by worker threads.

use std::io;
use std::sync::Arc;

use io_uring::{opcode, types};
use rustix::fs::{FallocateFlags, fallocate};
use vmm_sys_util::eventfd::EventFd;

use super::buffers::Buffers;
use crate::devices::block::backend::{Completion, DISCARD_MODE, RequestId};
use crate::devices::block::pool::{Job, ThreadPool};
use crate::devices::block::qcow2::storage::ImageFile;
use crate::devices::block::uring::Ring;
use crate::devices::block::worker::{self, BlockingIo, Work};

/// Only reads go to a layer other than the top.
pub(super) enum Operation<'a> {
    Read {
        layer: usize,
        offset: u64,
        buffers: Buffers<'a>,
    },
    Write {
        offset: u64,
        buffers: Buffers<'a>,
    },
    /// Makes the operations durable that completed before it started.
    Sync,
    /// Reserves space and extends the file, without changing any data.
    Preallocate {
        offset: u64,
        len: u64,
    },
    Punch {
        offset: u64,
        len: u64,
    },
}

impl Operation<'_> {
    /// The offset and length of the part of the top file that may change.
    pub(crate) fn changed_range(&self) -> Option<(u64, u64)> {
        match self {
            Self::Write { offset, buffers } => Some((*offset, buffers.len())),
            Self::Preallocate { offset, len } | Self::Punch { offset, len } => Some((*offset, *len)),
            Self::Read { .. } | Self::Sync => None,
        }
    }

    fn record_start(&self, top: &ImageFile) -> io::Result<()> {
        match self {
            Self::Write { offset, buffers } => top.prepare_write(offset + buffers.len()),
            Self::Preallocate { .. } | Self::Punch { .. } => top.check_not_fenced(),
            Self::Read { .. } | Self::Sync => Ok(()),
        }
    }

    fn record_end(&self, top: &ImageFile) {
        if let Some((offset, len)) = self.changed_range() {
            top.mark_dirty(offset, len);
        }
        #[cfg(test)]
        match self {
            Self::Write { offset, buffers } => top.journal.wrote(buffers.iovecs(), *offset),
            Self::Punch { offset, len } => top.journal.zeroed(*offset, *len),
            Self::Preallocate { offset, len } => top.journal.extended(offset + len),
            Self::Sync => top.journal.synced(),
            Self::Read { .. } => {}
        }
    }
}

/// A longer list results in a short transfer, which the runtime continues.
fn capped_iovecs<'a>(buffers: &'a Buffers<'_>) -> &'a [libc::iovec] {
    &buffers.iovecs()[..buffers.iovecs().len().min(libc::UIO_MAXIOV as usize)]
}

/// Executes operations concurrently and in any order. Tests replace it with a simulated disk. The methods have the
/// contracts of [`Backend`](crate::devices::block::backend::Backend).
pub(super) trait KernelIo {
    const NAME: &'static str;

    fn completions(&self) -> &EventFd;

    /// Whether a failed sync can drop completed writes.
    fn uses_page_cache(&self) -> bool;

    /// # Safety
    ///
    /// The buffers and their list must stay valid until the completion is reaped.
    unsafe fn start(&mut self, token: RequestId, operation: &Operation<'_>) -> io::Result<()>;

    fn submit(&mut self) -> io::Result<()>;

    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()>;

    fn reap(&mut self, ended: &mut Vec<Completion>);

    /// Called for each reaped completion, whatever its result.
    fn record_completion(&mut self, operation: &Operation<'_>);
}

pub(super) struct UringIo {
    pub ring: Ring,
    /// The top comes first.
    pub files: Vec<Arc<ImageFile>>,
}

impl KernelIo for UringIo {
    const NAME: &'static str = "qcow2 on io_uring";

    fn completions(&self) -> &EventFd {
        self.ring.completions()
    }

    fn uses_page_cache(&self) -> bool {
        !self.files[0].is_direct()
    }

    unsafe fn start(&mut self, token: RequestId, operation: &Operation<'_>) -> io::Result<()> {
        let fd = |layer: usize| types::Fd(self.files[layer].descriptor());
        let iovec_count = |buffers: &Buffers<'_>| capped_iovecs(buffers).len() as u32;
        operation.record_start(&self.files[0])?;
        let entry = match operation {
            Operation::Read { layer, offset, buffers } => {
                opcode::Readv::new(fd(*layer), buffers.iovecs().as_ptr(), iovec_count(buffers)).offset(*offset).build()
            }
            Operation::Write { offset, buffers } => {
                opcode::Writev::new(fd(0), buffers.iovecs().as_ptr(), iovec_count(buffers)).offset(*offset).build()
            }
            Operation::Sync => opcode::Fsync::new(fd(0)).flags(types::FsyncFlags::DATASYNC).build(),
            Operation::Preallocate { offset, len } => opcode::Fallocate::new(fd(0), *len).offset(*offset).build(),
            Operation::Punch { offset, len } => {
                opcode::Fallocate::new(fd(0), *len).offset(*offset).mode(DISCARD_MODE).build()
            }
        };
        // SAFETY: the caller keeps the buffers valid, and `self` keeps the files open.
        unsafe { self.ring.push(&entry.user_data(token)) }
    }

    fn submit(&mut self) -> io::Result<()> {
        self.ring.submit()
    }

    fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        self.ring.cancel(tokens)
    }

    fn reap(&mut self, ended: &mut Vec<Completion>) {
        self.ring.reap(ended);
    }

    fn record_completion(&mut self, operation: &Operation<'_>) {
        operation.record_end(&self.files[0]);
    }
}

pub(super) struct ThreadPoolIo {
    pub pool: ThreadPool,
    /// The top comes first.
    pub files: Vec<Arc<ImageFile>>,
}

impl ThreadPoolIo {
    fn job(&self, layer: usize, call: impl Fn(&std::fs::File) -> i64 + Send + 'static) -> Job {
        let image = Arc::clone(&self.files[layer]);
        Box::new(move || {
            loop {
                let result = call(&image.file);
                if result != -i64::from(libc::EINTR) {
                    return result;
                }
            }
        })
    }
}

impl KernelIo for ThreadPoolIo {
    const NAME: &'static str = "qcow2 on worker threads";

    fn completions(&self) -> &EventFd {
        self.pool.completions()
    }

    fn uses_page_cache(&self) -> bool {
        !self.files[0].is_direct()
    }

    unsafe fn start(&mut self, token: RequestId, operation: &Operation<'_>) -> io::Result<()> {
        operation.record_start(&self.files[0])?;
        let copy_iovecs = |buffers: &Buffers<'_>| worker::Buffers(capped_iovecs(buffers).to_vec());
        let raw_job = |layer, work: Work| self.job(layer, move |file| file.perform(&work));
        let job = match *operation {
            Operation::Read { layer, offset, ref buffers } => {
                raw_job(layer, Work::Read { offset, buffers: copy_iovecs(buffers) })
            }
            Operation::Write { offset, ref buffers } => {
                raw_job(0, Work::Write { offset, buffers: copy_iovecs(buffers), durable: false })
            }
            Operation::Sync => raw_job(0, Work::Flush),
            Operation::Punch { offset, len } => raw_job(0, Work::Discard { offset, len }),
            Operation::Preallocate { offset, len } => self.job(0, move |file| {
                let error = fallocate(file, FallocateFlags::empty(), offset, len).err();
                error.map_or(0, |errno| -i64::from(errno.raw_os_error()))
            }),
        };
        self.pool.start(token, job);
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

    fn record_completion(&mut self, operation: &Operation<'_>) {
        operation.record_end(&self.files[0]);
    }
}
