//! Takes requests from a SATA controller, and cancels them when the driver stops its port.

use std::sync::Arc;
use std::time::Duration;

use super::{Engine, ServeOutcome};
use crate::devices::block::sata::{Controller, SLOTS};

impl Engine {
    pub(in crate::devices::block) fn attach_sata(&mut self, controller: Arc<Controller>) {
        self.sata = Some(controller);
    }

    /// Cancels all requests if the controller requests it. This bypasses the gate, because it submits nothing.
    pub(super) fn cancel_for_sata(&mut self) {
        let Some(controller) = self.sata.clone().filter(|controller| controller.is_canceling()) else {
            return;
        };
        if self.slots.iter().flatten().any(|pending| !pending.is_orphan) {
            self.reset();
        }
        if self.free_slots.len() == self.slots.len() {
            controller.finish_cancellation();
        }
    }

    /// Returns the reason for stopping, if any. A waiting request blocks later ones, as in a virtqueue.
    pub(super) fn take_from_sata(&mut self, controller: &Controller, now: Duration) -> Option<ServeOutcome> {
        for _ in 0..=SLOTS {
            if self.pending_buffers >= self.profile.max_pending_buffers || !self.failed_slots.is_empty() {
                return None;
            }
            let request = controller.next_request(&self.geometry)?;
            let wait_reason = self.accept(0, request, controller.memory(), now);
            if wait_reason.is_some() {
                return wait_reason;
            }
        }
        // Requests ended without reaching the backend, and the driver reused their slots. Release the gate in between.
        Some(ServeOutcome::Throttled(Duration::ZERO))
    }
}
