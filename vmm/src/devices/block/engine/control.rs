//! Handles virtio-scsi task management requests, once no I/O request is in progress.

use super::Engine;
use crate::devices::block::config::QUEUE_SIZE;
use crate::devices::block::virtio_scsi::{control, request};
use crate::virtio::QueueError;

impl Engine {
    /// Processes the control queue. Returns false while it must wait; no new request is accepted then, so that the wait
    /// ends.
    pub(super) fn serve_task_management(&mut self) -> Result<bool, QueueError> {
        let is_busy = self.free_slots.len() < self.slots.len();
        if is_busy && let Some(queue) = self.control.as_mut() {
            self.is_task_management_waiting = queue.enable_doorbell()?;
            return Ok(!self.is_task_management_waiting);
        }
        self.is_task_management_waiting = false;
        let mut has_completed = false;
        while let Some(chain) = self.control.as_mut().map_or(Ok(None), |queue| queue.pop_or_wait())? {
            self.return_unstarted_requests()?;
            let Some(queue) = self.control.as_mut() else {
                return Ok(true);
            };
            let written = control::handle_request(&chain, queue.memory())
                .map_err(|source| QueueError::Chain { index: queue.index(), source })?;
            queue.complete(chain.head, written)?;
            has_completed = true;
        }
        if let Some(queue) = self.control.as_mut().filter(|_| has_completed) {
            queue.notify()?;
        }
        Ok(true)
    }

    /// Returns unstarted requests to the driver, which resubmits them. The task management request could refer to any
    /// of them, so they must not be executed.
    fn return_unstarted_requests(&mut self) -> Result<(), QueueError> {
        self.abort_forwarded()?;
        for queue_number in 0..self.queues.count() {
            // A ring holds no more than this, so any further request was submitted after the task management request.
            for _ in 0..QUEUE_SIZE {
                let Some(queue) = self.queues.get_mut(queue_number) else { break };
                let Some(chain) = queue.ring.pop_or_wait()? else { break };
                let index = queue.ring.index();
                let response = request::reset_response(chain).map_err(|source| QueueError::Chain { index, source })?;
                self.send_response(queue_number, &response)?;
            }
        }
        Ok(())
    }
}
