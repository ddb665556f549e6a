//! The io_uring backend. No thread blocks, and requests in the kernel can be canceled.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use io_uring::register::Restriction;
use io_uring::{IoUring, Probe, opcode, squeue, types};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::backend::{Backend, Completion, DISCARD_MODE, Io, RequestId, zero_mode};
use super::config::QUEUE_SIZE;

/// The token of cancel requests, whose own completions are ignored.
const CANCEL_TOKEN: RequestId = u64::MAX;
/// The only operations that a ring accepts. Seccomp does not see ring operations, so an unrestricted ring would let a
/// compromised disk thread open files and sockets.
const ALLOWED_OPCODES: [u8; 5] = [
    opcode::Readv::CODE,
    opcode::Writev::CODE,
    opcode::Fsync::CODE,
    opcode::Fallocate::CODE,
    opcode::AsyncCancel::CODE,
];
/// From linux/io_uring.h; the `io-uring` crate does not export it.
const IORING_REGISTER_ENABLE_RINGS: u8 = 12;

/// A restricted ring and the eventfd that signals its completions.
pub(super) struct Ring {
    ring: IoUring,
    completions: EventFd,
}

impl Ring {
    /// Fails if io_uring is missing, is disabled (`kernel.io_uring_disabled`) or lacks a required operation.
    pub(super) fn new() -> io::Result<Self> {
        // The kernel accepts restrictions only while the ring is disabled.
        let ring: IoUring = IoUring::builder().setup_r_disabled().build(u32::from(QUEUE_SIZE))?;
        let submitter = ring.submitter();
        let mut probe = Probe::new();
        submitter.register_probe(&mut probe)?;
        if !ALLOWED_OPCODES.iter().all(|code| probe.is_supported(*code)) {
            let message = "this kernel's io_uring lacks an operation that disks need";
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        let completions = EventFd::new(EFD_NONBLOCK)?;
        submitter.register_eventfd(completions.as_raw_fd())?;
        let mut restrictions = Vec::from(ALLOWED_OPCODES.map(Restriction::sqe_op));
        // Newer kernels restrict `io_uring_register` only if one of its operations is listed. This one has no effect on
        // an enabled ring.
        restrictions.push(Restriction::register_op(IORING_REGISTER_ENABLE_RINGS));
        submitter.register_restrictions(&mut restrictions)?;
        submitter.register_enable_rings()?;
        Ok(Self { ring, completions })
    }

    pub(super) fn completions(&self) -> &EventFd {
        &self.completions
    }

    /// # Safety
    ///
    /// The entry's descriptor and pointers must stay valid until its completion is reaped.
    pub(super) unsafe fn push(&mut self, entry: &squeue::Entry) -> io::Result<()> {
        // SAFETY: the caller guarantees it.
        if unsafe { self.ring.submission().push(entry) }.is_ok() {
            return Ok(());
        }
        // The submission queue is full: submit it and retry once.
        self.submit()?;
        // SAFETY: as above.
        unsafe { self.ring.submission().push(entry) }.map_err(|_| io::Error::from(io::ErrorKind::WouldBlock))
    }

    pub(super) fn submit(&mut self) -> io::Result<()> {
        // After an overflow, the kernel delivers no completion until the ring is entered.
        if self.ring.submission().is_empty() && !self.ring.submission().cq_overflow() {
            return Ok(());
        }
        loop {
            match self.ring.submit() {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The completion queue is full, or the kernel is short of memory. The remaining entries stay queued for
                // the next submit, after completions are reaped.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EBUSY | libc::EAGAIN)) => {
                    let _ = self.completions.write(1);
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        for token in tokens {
            // SAFETY: a cancel request has no descriptor and no pointer.
            unsafe { self.push(&opcode::AsyncCancel::new(*token).build().user_data(CANCEL_TOKEN)) }?;
        }
        self.submit()
    }

    pub(super) fn reap(&mut self, ended: &mut Vec<Completion>) {
        let _ = self.completions.read();
        let io_completions = self.ring.completion().filter(|e| e.user_data() != CANCEL_TOKEN);
        ended.extend(
            io_completions.map(|entry| Completion { token: entry.user_data(), result: i64::from(entry.result()) }),
        );
        // Submit the entries that `submit` left in the queue.
        let _ = self.submit();
    }
}

/// The backend of a raw disk.
pub struct Uring {
    ring: Ring,
    file: File,
}

impl Uring {
    /// Fails if io_uring is missing, is disabled (`kernel.io_uring_disabled`) or lacks a required operation. The error
    /// returns the file.
    pub fn new(file: File) -> Result<Self, (File, io::Error)> {
        match Ring::new() {
            Ok(ring) => Ok(Self { ring, file }),
            Err(error) => Err((file, error)),
        }
    }
}

impl Backend for Uring {
    fn name(&self) -> &'static str {
        "io_uring"
    }

    fn completions(&self) -> &EventFd {
        self.ring.completions()
    }

    unsafe fn start(&mut self, token: RequestId, io: Io<'_>) -> io::Result<()> {
        let fd = types::Fd(self.file.as_raw_fd());
        let entry = match io {
            Io::Read { offset, buffers } => {
                opcode::Readv::new(fd, buffers.as_ptr(), buffers.len() as u32).offset(offset).build()
            }
            Io::Write { offset, buffers, durable } => opcode::Writev::new(fd, buffers.as_ptr(), buffers.len() as u32)
                .offset(offset)
                .rw_flags(if durable { libc::RWF_DSYNC } else { 0 })
                .build(),
            Io::Flush | Io::Drain => opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build(),
            Io::Discard { offset, len } => opcode::Fallocate::new(fd, len).offset(offset).mode(DISCARD_MODE).build(),
            Io::Zero { offset, len, unmap } => {
                opcode::Fallocate::new(fd, len).offset(offset).mode(zero_mode(unmap)).build()
            }
        };
        // SAFETY: the caller keeps the buffers valid, and `self` keeps the file open.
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
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two cancellations of a full queue overflow the completion queue.
    #[test]
    fn a_completion_after_an_overflow_is_reaped_with_io_uring() {
        let mut uring = Uring::new(tempfile::tempfile().unwrap()).unwrap();
        uring.cancel(&[1; 2 * QUEUE_SIZE as usize + 1]).unwrap();
        // SAFETY: a flush has no buffers.
        unsafe { uring.start(7, Io::Flush) }.unwrap();
        uring.submit().unwrap();
        let mut ended = Vec::new();
        while ended.is_empty() {
            let signaled = nix::poll::poll(&mut [crate::event_notifier::readable(uring.completions())], 20_000u16);
            assert_ne!(signaled, Ok(0), "the completion is lost");
            uring.reap(&mut ended);
        }
        assert_eq!(ended, [Completion { token: 7, result: 0 }]);
    }

    #[test]
    fn the_ring_rejects_other_operations_with_io_uring() {
        let (mut uring, open) = (Ring::new().unwrap(), tempfile::tempfile().unwrap());
        let file = types::Fd(open.as_raw_fd());
        let sync = opcode::Fsync::new(file).build();
        let entries = [
            (sync.clone(), 0),
            (opcode::Nop::new().build(), -libc::EACCES),
            (opcode::Fadvise::new(file, 0, libc::POSIX_FADV_NORMAL).build(), -libc::EACCES),
            (sync.flags(squeue::Flags::ASYNC), -libc::EACCES),
        ];
        for (entry, expected) in entries {
            // SAFETY: the file outlives the entry, which has no pointer.
            unsafe { uring.push(&entry) }.unwrap();
            uring.ring.submit_and_wait(1).unwrap();
            assert_eq!(uring.ring.completion().next().unwrap().result(), expected, "{entry:?}");
        }
        let registered = uring.ring.submitter().register_probe(&mut Probe::new());
        assert_eq!(registered.unwrap_err().raw_os_error(), Some(libc::EACCES));
    }
}
