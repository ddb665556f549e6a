//! Exchanges the forwarded commands of a passthrough disk with hostd, one at a time and without blocking.
//!
//! They wait while hostd is not connected, and do not delay data commands. They do not count as in flight either: the
//! kernel has none of their buffers, and a drain must not depend on hostd.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::time::Duration;

use vmm_control::scsi::{MAX_RESPONSE_BYTES, SYNC_PATHS, ScsiResponse};

use super::Engine;
use crate::devices::block::config::{QUEUE_SIZE, ScsiIdentity};
use crate::devices::block::request::{DriverResponse, Reply, Request, Status};
use crate::devices::block::virtio_scsi::forwarded::ForwardedCommand;
use crate::devices::block::virtio_scsi::response::{Outcome, reservation_conflict};
use crate::devices::scsi::Sense;
use crate::virtio::QueueError;

/// Well below the 30 s after which Linux aborts a command.
const PATH_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// A data request that got a reservation conflict, and waits for hostd to register the paths.
pub(super) struct ConflictedRequest {
    pub(super) slot: usize,
    deadline: Duration,
    is_sync_sent: bool,
}

/// A command, and the number of its request queue.
type QueuedCommand = (u16, ForwardedCommand);

#[derive(Default)]
pub(super) struct ScsiForwarder {
    /// Non-blocking. A `File`, because the disk thread may call only `read` and `write`.
    socket: Option<File>,
    waiting: VecDeque<QueuedCommand>,
    /// hostd owes a response.
    is_busy: bool,
    /// The command for that response, unless the driver has aborted it.
    sent: Option<QueuedCommand>,
    pub(super) conflicts: Vec<ConflictedRequest>,
}

impl ScsiForwarder {
    pub(super) fn is_idle(&self) -> bool {
        self.sent.is_none() && self.waiting.is_empty() && self.conflicts.is_empty()
    }

    fn retry_delay(&self, conflict: &ConflictedRequest, now: Duration) -> Duration {
        let is_synced = conflict.is_sync_sent && !self.is_busy;
        if is_synced || self.socket.is_none() { Duration::ZERO } else { conflict.deadline.saturating_sub(now) }
    }

    /// The response to a command that hostd already has is discarded when it arrives.
    pub(super) fn take_all(&mut self) -> Vec<QueuedCommand> {
        self.sent.take().into_iter().chain(self.waiting.drain(..)).collect()
    }
}

impl Engine {
    pub(super) fn is_passthrough(&self) -> bool {
        self.scsi_identity == ScsiIdentity::Passthrough
    }

    /// The socket, while a response is expected on it.
    pub(in crate::devices::block) fn awaited_socket(&self) -> Option<&File> {
        self.forwarder.socket.as_ref().filter(|_| self.forwarder.is_busy)
    }

    pub(in crate::devices::block) fn attach_scsi(&mut self, socket: File) -> Result<(), QueueError> {
        let result = self.receive_forwarded().and(self.disconnect());
        self.forwarder.socket = Some(socket);
        result
    }

    /// The LUN may have executed the command that hostd had. The driver decides whether to repeat it.
    fn disconnect(&mut self) -> Result<(), QueueError> {
        (self.forwarder.socket, self.forwarder.is_busy) = (None, false);
        let Some((queue_number, command)) = self.forwarder.sent.take() else { return Ok(()) };
        self.send_response(queue_number, &command.fail(Outcome::CheckCondition(Sense::COMMUNICATION_FAILURE)))
    }

    pub(super) fn forward(&mut self, queue_number: u16, command: ForwardedCommand) -> Result<(), QueueError> {
        if self.forwarder.waiting.len() >= usize::from(QUEUE_SIZE) {
            return self.send_response(queue_number, &command.fail(Outcome::Reset));
        }
        self.forwarder.waiting.push_back((queue_number, command));
        Ok(())
    }

    /// The caller holds the gate, so that a guest whose lease has expired changes no reservation.
    pub(super) fn send_forwarded(&mut self) {
        let ScsiForwarder { socket: Some(socket), waiting, conflicts, is_busy: false, .. } = &mut self.forwarder else {
            return;
        };
        // Commands go first, so that the writes of a fenced guest cannot starve its REGISTER.
        let message = match waiting.front() {
            Some((_, command)) => &command.message[..],
            None if conflicts.is_empty() => return,
            None => {
                conflicts.iter_mut().for_each(|conflict| conflict.is_sync_sent = true);
                SYNC_PATHS
            }
        };
        if socket.write(message).is_ok() {
            self.forwarder.sent = waiting.pop_front();
            self.forwarder.is_busy = true;
        } else {
            self.forwarder.socket = None;
        }
    }

    pub(super) fn receive_forwarded(&mut self) -> Result<(), QueueError> {
        let Some(mut socket) = self.awaited_socket() else { return Ok(()) };
        let mut message = vec![0; MAX_RESPONSE_BYTES];
        let result = match socket.read(&mut message) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Ok(()),
            read => read.ok().and_then(|bytes| ScsiResponse::decode(&message[..bytes])),
        };
        let Some(result) = result else { return self.disconnect() };
        self.forwarder.is_busy = false;
        let Some((queue_number, command)) = self.forwarder.sent.take() else { return Ok(()) };
        let Some(queue) = self.queues.get_mut(queue_number) else { return Ok(()) };
        let response = command.complete(result, queue.ring.memory());
        self.send_response(queue_number, &response)
    }

    /// Task management does not wait for hostd, which may be stopped.
    pub(super) fn abort_forwarded(&mut self) -> Result<(), QueueError> {
        let mut aborted = self.forwarder.take_all().into_iter();
        aborted.try_for_each(|(queue_number, command)| self.send_response(queue_number, &command.fail(Outcome::Reset)))
    }

    /// The request may have taken a path that is not registered yet, and dm-multipath does not try another one.
    pub(super) fn handle_reservation_conflict(&mut self, slot: usize) -> Result<(), QueueError> {
        let Some(pending) = self.slots[slot].as_mut() else { return Ok(()) };
        if std::mem::replace(&mut pending.had_reservation_conflict, true) {
            return self.report_reservation_conflict(slot);
        }
        let deadline = self.now + PATH_SYNC_TIMEOUT;
        self.forwarder.conflicts.push(ConflictedRequest { slot, deadline, is_sync_sent: false });
        if let Some(drain) = self.draining.as_mut() {
            drain.cancelled += 1;
        }
        Ok(())
    }

    pub(super) fn retry_conflicts(&mut self) {
        for conflict in std::mem::take(&mut self.forwarder.conflicts) {
            if self.forwarder.retry_delay(&conflict, self.now).is_zero() {
                self.park(conflict.slot);
            } else {
                self.forwarder.conflicts.push(conflict);
            }
        }
    }

    pub(super) fn next_conflict_retry(&self) -> Option<Duration> {
        self.forwarder.conflicts.iter().map(|conflict| self.forwarder.retry_delay(conflict, self.now)).min()
    }

    /// A conflict is how a guest learns that its cluster has fenced it, so the error policy does not apply.
    fn report_reservation_conflict(&mut self, slot: usize) -> Result<(), QueueError> {
        let Some(pending) = self.release(slot) else { return Ok(()) };
        let Request { head, data, reply, .. } = pending.request;
        let Reply::ScsiResponse { segments, residual } = reply else { return Ok(()) };
        let bytes = reservation_conflict(residual.saturating_add(data.len() as u32));
        self.send_response(
            pending.queue,
            &DriverResponse { head, status: Status::Unsupported, segments, bytes, written_bytes: 0 },
        )
    }
}
