//! A request in progress: prepares its buffers for the backend and interprets its completions.
//!
//! A transfer is divided into *parts* of [`MAX_REQUEST_BYTES`], which are submitted one after the other. Nearly every
//! request is a single part.

use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;

use vm_memory::Permissions;

use super::backend::Io;
use super::config::{MAX_REQUEST_BYTES, MAX_SEGMENT_BYTES};
use super::disk::AlignedBuffer;
use super::request::{Operation, Request, Status};
use super::sata::Controller;
use crate::memory::GuestMemory;
use crate::virtio::Segments;

/// How often a request is resubmitted after EAGAIN or EINTR.
const MAX_RETRIES: u32 = 16;
/// The result of an NFS request that quorate-watchdog has aborted (`rpc_signal_task` in Linux); libc has no name for it.
/// Storage has not failed, so `on-error` must neither report the request to the guest nor acknowledge it.
pub(super) const ERESTARTSYS: i32 = 512;

/// The source of every write of zeros, aligned for O_DIRECT.
static ZEROS: ZeroSegment = ZeroSegment([0; MAX_SEGMENT_BYTES as usize]);

#[repr(align(4096))]
struct ZeroSegment([u8; MAX_SEGMENT_BYTES as usize]);

pub(super) struct PendingRequest {
    pub(super) request: Request,
    /// The number of the request queue that gets the response.
    pub(super) queue: u16,
    /// Keeps the buffers mapped.
    pub(super) memory: GuestMemory,
    pub(super) buffers: Buffers,
    /// The bytes transferred so far.
    pub(super) done_bytes: u64,
    /// The part that was prepared last, in bytes of the request's data.
    pub(super) part: Range<u64>,
    pub(super) retries: u32,
    /// A reservation conflict is retried once.
    pub(super) had_reservation_conflict: bool,
    pub(super) in_flight: bool,
    /// The device was reset, so the request must not be completed to the driver.
    pub(super) is_orphan: bool,
    pub(super) write_through: bool,
    /// This write-zeroes request runs as a write, because it must be durable at completion, or because the storage
    /// cannot zero a range, as on NFS and tmpfs.
    pub(super) zeroes_by_writing: bool,
    pub(super) rate_limit_charge: RateLimitCharge,
    /// When the request was popped from the ring. `None` if it was restored from another process.
    pub(super) received_at: Option<Duration>,
}

/// A request's rate limit state. Each part is charged once, like a request of its size, however often it is
/// submitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RateLimitCharge {
    Uncharged,
    /// Waiting for tokens since this time.
    ThrottledSince(Duration),
    Charged,
}

#[derive(Default)]
pub(super) struct Buffers {
    /// The buffer list passed to the kernel.
    pub(super) list: Vec<libc::iovec>,
    pub(super) bounce: Option<AlignedBuffer>,
}

// SAFETY: the addresses lie in guest memory that `PendingRequest::memory` keeps mapped, or in `bounce`.
unsafe impl Send for Buffers {}

pub(super) enum Prepared {
    Ready { bounced_bytes: u64 },
    BounceLimitReached,
    Unusable,
}

pub(super) enum RequestProgress {
    /// The request was canceled.
    Park,
    /// The transfer is incomplete, or the kernel requires a retry.
    Resubmit,
    End(Status),
    /// The request failed with this errno.
    Failed(i32),
}

impl PendingRequest {
    pub(super) fn new(queue: u16, request: Request, memory: GuestMemory, write_through: bool) -> Self {
        let zeroes_by_writing = write_through && matches!(request.operation, Operation::Zero { .. });
        Self {
            request,
            queue,
            memory,
            buffers: Buffers::default(),
            done_bytes: 0,
            part: 0..0,
            retries: 0,
            had_reservation_conflict: false,
            in_flight: false,
            is_orphan: false,
            write_through,
            zeroes_by_writing,
            rate_limit_charge: RateLimitCharge::Uncharged,
            received_at: None,
        }
    }

    /// Prepares the buffers for the rest of the current part. Reports the size of a newly allocated bounce buffer.
    pub(super) fn prepare(
        &mut self,
        direct_alignment: Option<usize>,
        must_bounce: bool,
        bounce_budget: u64,
    ) -> Prepared {
        let is_write = match self.request.operation {
            Operation::Read { .. } => false,
            Operation::Write { .. } => true,
            Operation::Zero { .. } if self.zeroes_by_writing => return self.prepare_zeros(),
            _ => return Prepared::Ready { bounced_bytes: 0 },
        };
        if let Some(bounce) = self.buffers.bounce.as_mut() {
            let (start, len) = (bounce.as_mut_ptr(), bounce.len());
            let done = (self.done_bytes - self.part.start) as usize;
            self.buffers.list = vec![libc::iovec {
                // SAFETY: `done` is less than `len`.
                iov_base: unsafe { start.add(done) }.cast(),
                iov_len: len - done,
            }];
            return Prepared::Ready { bounced_bytes: 0 };
        }
        let access = if is_write { Permissions::Read } else { Permissions::Write };
        self.part = self.next_part();
        let (start, data) = (self.part.start, self.part_data());
        let mut iovecs = Vec::with_capacity(data.count());
        if !data.host_buffers(&self.memory, access, self.done_bytes - start, &mut iovecs) {
            return Prepared::Unusable;
        }
        let is_aligned = direct_alignment.is_none_or(|alignment| {
            iovecs
                .iter()
                .all(|v| (v.iov_base as usize).is_multiple_of(alignment) && v.iov_len.is_multiple_of(alignment))
        });
        if is_aligned && !must_bounce && iovecs.len() <= libc::UIO_MAXIOV as usize {
            self.buffers.list = iovecs;
            return Prepared::Ready { bounced_bytes: 0 };
        }
        let len = data.len();
        if len > bounce_budget {
            return Prepared::BounceLimitReached;
        }
        let Some(mut bounce) = AlignedBuffer::new(len as usize) else {
            return Prepared::Unusable;
        };
        if is_write && !data.read(&self.memory, bounce.bytes_mut()) {
            return Prepared::Unusable;
        }
        self.done_bytes = start;
        self.buffers.list = vec![libc::iovec { iov_base: bounce.as_mut_ptr().cast(), iov_len: bounce.len() }];
        self.buffers.bounce = Some(bounce);
        Prepared::Ready { bounced_bytes: len }
    }

    fn prepare_zeros(&mut self) -> Prepared {
        self.part = self.next_part();
        let segment = |start: u64| libc::iovec {
            iov_base: ZEROS.0.as_ptr().cast_mut().cast(),
            iov_len: ZEROS.0.len().min((self.part.end - start) as usize),
        };
        self.buffers.list = (self.done_bytes..self.part.end).step_by(ZEROS.0.len()).map(segment).collect();
        Prepared::Ready { bounced_bytes: 0 }
    }

    fn transfer_bytes(&self) -> u64 {
        match self.request.operation {
            Operation::Zero { len, .. } if self.zeroes_by_writing => len,
            _ => self.request.data.len(),
        }
    }

    /// The part that contains the next byte to transfer. Empty for a request without data.
    pub(super) fn next_part(&self) -> Range<u64> {
        let start = self.done_bytes / MAX_REQUEST_BYTES * MAX_REQUEST_BYTES;
        start..self.transfer_bytes().min(start + MAX_REQUEST_BYTES)
    }

    /// The guest's buffers for the current part.
    fn part_data(&self) -> Cow<'_, Segments> {
        let (data, len) = (&self.request.data, self.part.end - self.part.start);
        if len == data.len() {
            return Cow::Borrowed(data);
        }
        let mut rest = data.clone();
        Cow::Owned(rest.take_front(self.part.start).and_then(|_| rest.take_front(len)).unwrap_or_default())
    }

    pub(super) fn is_part_complete(&self) -> bool {
        self.done_bytes >= self.part.end
    }

    /// Frees the prepared buffers, and returns the size of the bounce buffer among them.
    pub(super) fn drop_buffers(&mut self) -> u64 {
        let Some(bounce) = std::mem::take(&mut self.buffers).bounce else {
            return 0;
        };
        if !self.is_part_complete() {
            // The data of a partial read is lost with the bounce buffer.
            self.done_bytes = self.part.start;
        }
        bounce.len() as u64
    }

    pub(super) fn io(&self) -> Io<'_> {
        let buffers = &self.buffers.list[..];
        match self.request.operation {
            Operation::Read { offset } => Io::Read { offset: offset + self.done_bytes, buffers },
            Operation::Write { offset, durable } => {
                Io::Write { offset: offset + self.done_bytes, buffers, durable: durable || self.write_through }
            }
            Operation::Flush => Io::Flush,
            Operation::Discard { offset, len } => Io::Discard { offset, len },
            Operation::Zero { offset, .. } if self.zeroes_by_writing => {
                Io::Write { offset: offset + self.done_bytes, buffers, durable: self.write_through }
            }
            Operation::Zero { offset, len, unmap } => Io::Zero { offset, len, unmap },
        }
    }

    /// Applies a completion result and returns the next step.
    pub(super) fn advance(&mut self, result: i64) -> RequestProgress {
        let is_transfer = self.zeroes_by_writing
            || matches!(self.request.operation, Operation::Read { .. } | Operation::Write { .. });
        match i32::try_from(-result) {
            Ok(libc::ECANCELED | ERESTARTSYS) => RequestProgress::Park,
            Ok(libc::EINTR | libc::EAGAIN) if self.retries < MAX_RETRIES => {
                self.retries += 1;
                RequestProgress::Resubmit
            }
            Ok(errno) if !is_transfer && self.can_never_succeed(errno) => match self.request.operation {
                Operation::Zero { .. } => {
                    (self.zeroes_by_writing, self.rate_limit_charge) = (true, RateLimitCharge::Uncharged);
                    RequestProgress::Resubmit
                }
                _ => RequestProgress::End(Status::Unsupported),
            },
            Ok(errno) if errno > 0 => RequestProgress::Failed(errno),
            _ if !is_transfer => RequestProgress::End(Status::Ok),
            _ => {
                self.done_bytes += result.unsigned_abs();
                if self.done_bytes >= self.transfer_bytes() {
                    RequestProgress::End(Status::Ok)
                } else if result == 0 {
                    // The file is shorter than the disk, so it was truncated.
                    RequestProgress::Failed(libc::EIO)
                } else {
                    if self.is_part_complete() {
                        self.rate_limit_charge = RateLimitCharge::Uncharged;
                    }
                    RequestProgress::Resubmit
                }
            }
        }
    }

    /// Whether the storage permanently rejects discard or write-zeroes. Pausing the guest for a retry would pause it
    /// forever.
    fn can_never_succeed(&self, errno: i32) -> bool {
        // EREMOTEIO: the device itself rejects the command. EACCES: NFS 4.2 checks `fallocate` against the VMM's user.
        let is_rejected = matches!(
            errno,
            libc::EOPNOTSUPP | libc::EINVAL | libc::ENOSYS | libc::EPERM | libc::EACCES | libc::EREMOTEIO
        );
        matches!(self.request.operation, Operation::Discard { .. } | Operation::Zero { .. }) && is_rejected
    }

    /// Copies the bounce buffer of a read to the guest.
    pub(super) fn copy_bounce_to_guest(&self, sata: Option<&Controller>) -> bool {
        match (self.request.operation, &self.buffers.bounce) {
            (Operation::Read { .. }, Some(bounce)) => {
                let copy = || self.part_data().write(&self.memory, bounce.bytes());
                match sata {
                    Some(controller) => controller.unless_canceling(copy).unwrap_or(true),
                    None => copy(),
                }
            }
            _ => true,
        }
    }

    /// Marks the pages that a read may have written. False when they are not guest memory.
    pub(super) fn mark_written(&self) -> bool {
        if !matches!(self.request.operation, Operation::Read { .. }) || self.buffers.bounce.is_some() {
            return true;
        }
        let data = self.part_data();
        data.mark_written(&self.memory, data.len())
    }
}
