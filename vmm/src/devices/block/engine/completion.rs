//! Completes requests to the driver, and applies the error policy to failed ones.

use vmm_control::DiskFault;

use super::Engine;
use super::queues::RequestQueue;
use crate::devices::block::fault::{ErrorAction, describe_fault, error_action};
use crate::devices::block::request::{DriverResponse, Operation, Status};
use crate::virtio::QueueError;
use crate::virtio::chain::ChainError;

impl Engine {
    /// Applies the error policy to a failed request.
    pub(super) fn handle_failure(&mut self, slot: usize, errno: i32) -> Result<(), QueueError> {
        if errno == libc::EBADE && self.is_passthrough() {
            return self.handle_reservation_conflict(slot);
        }
        let Some(pending) = self.slots[slot].as_mut() else {
            return Ok(());
        };
        match error_action(self.on_error, errno) {
            ErrorAction::Report => self.finish(slot, Status::IoError),
            ErrorAction::Ignore => {
                self.metrics.ignored.add(1);
                self.finish(slot, Status::Ok)
            }
            ErrorAction::Stop => {
                pending.retries = 0;
                let fault = describe_fault(&self.name, pending.request.operation, pending.request.data.len(), errno);
                if self.failed_slots.is_empty() {
                    self.metrics.stops.add(1);
                    self.fault = Some(fault);
                }
                self.failed_slots.push_back(slot);
                if let Some(drain) = self.draining.as_mut() {
                    drain.cancelled += 1;
                }
                Ok(())
            }
        }
    }

    /// Takes the fault that must pause the guest, if any.
    pub fn take_fault(&mut self) -> Option<DiskFault> {
        self.fault.take()
    }

    /// Retries the failed requests before all others.
    pub fn retry_failed(&mut self) {
        while let Some(slot) = self.failed_slots.pop_back() {
            self.parked_slots.push_front(slot);
        }
        self.publish_gauges();
    }

    pub(super) fn finish(&mut self, slot: usize, mut status: Status) -> Result<(), QueueError> {
        let Some(pending) = self.slots[slot].as_mut() else {
            return Ok(());
        };
        let len = pending.request.data.len();
        let mut written_bytes = 0;
        if let (Operation::Read { .. }, Status::Ok) = (pending.request.operation, status) {
            if pending.copy_bounce_to_guest(self.sata.as_deref()) {
                written_bytes = len as u32;
            } else {
                status = Status::IoError;
            }
        }
        self.record_metrics(slot, status, len);
        let Some(pending) = self.release(slot) else {
            return Ok(());
        };
        self.send_response(pending.queue, &pending.request.into_response(status, written_bytes))
    }

    /// Completes a request of the request queue `number`.
    pub(super) fn send_response(&mut self, queue_number: u16, response: &DriverResponse) -> Result<(), QueueError> {
        if let Some(controller) = &self.sata {
            self.metrics.errors.add(u64::from(response.status == Status::IoError));
            controller.complete(response.head, response.status);
        }
        let Some(RequestQueue { ring: queue, needs_notification, .. }) = self.queues.get_mut(queue_number) else {
            return Ok(());
        };
        if !response.segments.write(queue.memory(), &response.bytes) {
            return Err(QueueError::Chain { index: queue.index(), source: ChainError::Copy { head: response.head } });
        }
        if response.status == Status::IoError {
            self.metrics.errors.add(1);
        }
        *needs_notification = true;
        queue.complete(response.head, response.written_bytes.saturating_add(response.bytes.len() as u32))
    }

    fn record_metrics(&self, slot: usize, status: Status, len: u64) {
        let Some(pending) = self.slots[slot].as_ref() else {
            return;
        };
        if status != Status::Ok {
            return;
        }
        let metrics = &self.metrics;
        let latency_us =
            pending.received_at.map_or(0, |received_at| self.now.saturating_sub(received_at).as_micros() as u64);
        match pending.request.operation {
            Operation::Read { .. } => {
                metrics.reads.add(1);
                metrics.bytes_read.add(len);
                metrics.read_us.add(latency_us);
            }
            Operation::Write { .. } => {
                metrics.writes.add(1);
                metrics.bytes_written.add(len);
                metrics.write_us.add(latency_us);
            }
            Operation::Flush => {
                metrics.flushes.add(1);
                metrics.flush_us.add(latency_us);
            }
            Operation::Discard { .. } | Operation::Zero { .. } => metrics.discards.add(1),
        }
    }

    pub(super) fn publish_gauges(&self) {
        let metrics = &self.metrics;
        // After a failed sync, data may still reach the disk. That counts as one request that never completes.
        let unsynced = self.draining.is_some_and(|drain| drain.flush_failed);
        metrics.in_flight.set(self.in_flight as u64 + u64::from(unsynced));
        metrics.parked.set(self.parked_slots.len() as u64);
        metrics.held.set(self.failed_slots.len() as u64);
    }
}
