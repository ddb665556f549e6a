//! Operations on the files of a chain, and their execution by io_uring.

use std::io;
use std::sync::Arc;

use io_uring::{opcode, types};
use vmm_sys_util::eventfd::EventFd;

use super::buffers::Buffers;
use crate::devices::block::backend::{Completion, DISCARD_MODE, Token};
use crate::devices::block::qcow2::storage::ImageFile;
use crate::devices::block::uring::Ring;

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
    pub fn changed_range(&self) -> Option<(u64, u64)> {
        match self {
            Self::Write { offset, buffers } => Some((*offset, buffers.len())),
            Self::Preallocate { offset, len } | Self::Punch { offset, len } => Some((*offset, *len)),
            Self::Read { .. } | Self::Sync => None,
        }
    }
}

/// Executes operations concurrently and in any order. Tests replace it with a simulated disk. The methods have the
/// contracts of [`Backend`](crate::devices::block::backend::Backend).
pub(super) trait Kernel {
    fn completions(&self) -> &EventFd;

    /// # Safety
    ///
    /// The buffers and their list must stay valid until the completion is reaped.
    unsafe fn start(&mut self, token: Token, operation: &Operation<'_>) -> io::Result<()>;

    fn submit(&mut self) -> io::Result<()>;

    fn cancel(&mut self, tokens: &[Token]) -> io::Result<()>;

    fn reap(&mut self, ended: &mut Vec<Completion>);

    /// Called for each reaped completion, whatever its result.
    fn ended(&mut self, operation: &Operation<'_>);
}

pub(super) struct RingKernel {
    pub ring: Ring,
    /// The top comes first.
    pub files: Vec<Arc<ImageFile>>,
}

impl Kernel for RingKernel {
    fn completions(&self) -> &EventFd {
        self.ring.completions()
    }

    unsafe fn start(&mut self, token: Token, operation: &Operation<'_>) -> io::Result<()> {
        let fd = |layer: usize| types::Fd(self.files[layer].descriptor());
        // A longer list results in a short transfer, which the runtime continues.
        let count = |buffers: &Buffers<'_>| buffers.list().len().min(libc::UIO_MAXIOV as usize) as u32;
        let entry = match operation {
            Operation::Read { layer, offset, buffers } => {
                opcode::Readv::new(fd(*layer), buffers.list().as_ptr(), count(buffers)).offset(*offset).build()
            }
            Operation::Write { offset, buffers } => {
                self.files[0].will_write(offset + buffers.len())?;
                opcode::Writev::new(fd(0), buffers.list().as_ptr(), count(buffers)).offset(*offset).build()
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

    fn cancel(&mut self, tokens: &[Token]) -> io::Result<()> {
        self.ring.cancel(tokens)
    }

    fn reap(&mut self, ended: &mut Vec<Completion>) {
        self.ring.reap(ended);
    }

    fn ended(&mut self, operation: &Operation<'_>) {
        if let Some((offset, len)) = operation.changed_range() {
            self.files[0].mark_dirty(offset, len);
        }
    }
}
