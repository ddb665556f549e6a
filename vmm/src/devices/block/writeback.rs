//! Makes a writeback error permanent on a file without O_DIRECT.
//!
//! Linux reports such an error once and marks the pages clean (fsync(2)). A retried flush would then succeed although
//! acknowledged writes are lost, so all later ones fail until the disk is opened again, as in QEMU.

use std::collections::BTreeMap;
use std::io;

use vmm_sys_util::eventfd::EventFd;

use super::backend::{Backend, Completion, Io, RequestId};
use super::pending::ERESTARTSYS;

/// The first failed sync of a file, as a negative errno.
#[derive(Default)]
pub(super) struct WritebackError(Option<i64>);

impl WritebackError {
    /// Records the result of a sync, and returns the result to report.
    pub(super) fn record_sync(&mut self, result: i64) -> i64 {
        if matches!(i32::try_from(-result), Ok(libc::ECANCELED | libc::EINTR | libc::EAGAIN | ERESTARTSYS)) {
            return result;
        }
        if result < 0 && self.0.is_none() {
            let error = io::Error::from_raw_os_error(-result as i32);
            tracing::error!(%error, "the page cache may have dropped writes to a disk, so its flushes fail; stop and start the VM");
            self.0 = Some(result);
        }
        self.0.unwrap_or(result)
    }
}

enum SyncKind {
    Flush,
    DurableWrite,
}

/// A raw disk that uses the page cache.
pub(super) struct BufferedBackend {
    backend: Box<dyn Backend>,
    syncs: BTreeMap<RequestId, SyncKind>,
    error: WritebackError,
}

impl BufferedBackend {
    pub(super) fn new(backend: Box<dyn Backend>) -> Self {
        Self { backend, syncs: BTreeMap::new(), error: WritebackError::default() }
    }
}

impl Backend for BufferedBackend {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn completions(&self) -> &EventFd {
        self.backend.completions()
    }

    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        // SAFETY: the caller upholds the contract of `start`.
        unsafe { self.backend.start(token, io) }?;
        self.syncs.extend(match io {
            Io::Flush | Io::Drain => Some((token, SyncKind::Flush)),
            Io::Write { durable: true, .. } => Some((token, SyncKind::DurableWrite)),
            _ => None,
        });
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
        for Completion { token, result } in &mut ended[first_new..] {
            match (self.syncs.remove(token), i32::try_from(-*result)) {
                // A full file system rejects a write before its sync, and the guest must be able to resume.
                (None, _) | (Some(SyncKind::DurableWrite), Ok(libc::ENOSPC | libc::EDQUOT | libc::EFBIG)) => {}
                _ => *result = self.error.record_sync(*result),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices::block::hung_disk_tests::hanging;

    const WRITE: Io<'_> = Io::Write { offset: 0, buffers: &[], durable: false };
    const DURABLE_WRITE: Io<'_> = Io::Write { offset: 0, buffers: &[], durable: true };

    #[test]
    fn only_a_failed_writeback_fails_later_syncs() {
        for (first, errno, later_errno) in [
            (Io::Flush, libc::EIO, libc::EIO),
            (Io::Drain, libc::ENOSPC, libc::ENOSPC),
            (DURABLE_WRITE, libc::EIO, libc::EIO),
            (DURABLE_WRITE, libc::ENOSPC, 0),
            (WRITE, libc::EIO, 0),
            (Io::Flush, libc::ECANCELED, 0),
            (Io::Flush, ERESTARTSYS, 0),
        ] {
            let (backend, storage) = hanging();
            let mut backend = BufferedBackend::new(backend);
            let mut execute = |io, errno| {
                // SAFETY: the requests have no buffers.
                unsafe { backend.start(1, io) }.unwrap();
                storage.fail(errno);
                let mut ended = Vec::new();
                backend.reap(&mut ended);
                -ended[0].result as i32
            };
            assert_eq!(execute(first, errno), errno);
            let later = [Io::Flush, Io::Drain, DURABLE_WRITE, WRITE].map(|io| execute(io, 0));
            assert_eq!(later, [later_errno, later_errno, later_errno, 0], "after errno {errno} of {first:?}");
        }
    }
}
