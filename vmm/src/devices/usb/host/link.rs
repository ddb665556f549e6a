//! The mailbox between the controller and the thread of one host device. It has one entry per pipe, so it stays bounded
//! while the device hangs. Its lock is never held during a call to the device.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Instant;

use super::session::sends_guest_data;
use super::{Speed, Transfer, TransferResult, TransferStatus};
use crate::event_notifier::EventNotifier;
use crate::sync::locked;

/// Wakes the controller of the current machine.
pub(super) type ControllerNotifier = Arc<Mutex<Option<Arc<EventNotifier>>>>;

#[derive(Debug)]
enum PipeState {
    Queued(Transfer),
    Active(ActiveTransfer),
    Done(TransferResult),
}

#[derive(Debug, Default)]
struct ActiveTransfer {
    needs_discard: bool,
    /// Nothing waits for the result.
    drops_result: bool,
    is_write: bool,
}

/// The next job of the device's thread.
pub(super) enum DeviceAction {
    Discard(u8),
    Reset,
    Start(Transfer),
}

#[derive(Debug, Default)]
struct LinkState {
    /// Set once the device is claimed.
    speed: Option<Speed>,
    pipes: BTreeMap<u8, PipeState>,
    needs_reset: bool,
    is_closed: bool,
    is_released: bool,
    claim_error: Option<String>,
}

impl LinkState {
    fn active_writes(&self) -> usize {
        self.pipes.values().filter(|state| matches!(state, PipeState::Active(active) if active.is_write)).count()
    }

    fn cancel_and_drop_results(&mut self, is_selected: impl Fn(u8) -> bool) {
        self.pipes.retain(|pipe, state| match state {
            _ if !is_selected(*pipe) => true,
            PipeState::Active(active) => {
                (active.needs_discard, active.drops_result) = (true, true);
                true
            }
            PipeState::Queued(_) | PipeState::Done(_) => false,
        });
    }
}

#[derive(Debug)]
pub(crate) struct DeviceLink {
    state: Mutex<LinkState>,
    shutdown_progress: Condvar,
    /// Wakes the device's thread.
    pub(super) wake: EventNotifier,
    controller: ControllerNotifier,
}

/// A device that is attached again is a different one.
impl PartialEq for DeviceLink {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for DeviceLink {}

impl DeviceLink {
    pub(super) fn new(controller: ControllerNotifier) -> io::Result<Arc<Self>> {
        let wake = EventNotifier::new()?;
        Ok(Arc::new(Self { state: Mutex::default(), shutdown_progress: Condvar::new(), wake, controller }))
    }

    fn notify_controller(&self) {
        if let Some(controller) = &*locked(&self.controller) {
            controller.notify();
        }
    }

    // -- the controller's side

    /// `None` until the device is claimed.
    pub(crate) fn speed(&self) -> Option<Speed> {
        locked(&self.state).speed
    }

    pub(crate) fn is_idle(&self, pipe: u8) -> bool {
        !locked(&self.state).pipes.contains_key(&pipe)
    }

    /// Queues a transfer on an idle pipe. On a closed link, the controller fails it when it sees the disconnect.
    pub(crate) fn submit(&self, transfer: Transfer) {
        let mut state = locked(&self.state);
        if !state.is_closed {
            state.pipes.entry(transfer.pipe).or_insert(PipeState::Queued(transfer));
        }
        drop(state);
        self.wake.notify();
    }

    pub(crate) fn take_result(&self, pipe: u8) -> Option<TransferResult> {
        let mut state = locked(&self.state);
        match state.pipes.remove(&pipe)? {
            PipeState::Done(result) => Some(result),
            other => {
                state.pipes.insert(pipe, other);
                None
            }
        }
    }

    /// Ends a pipe's transfer. If it has started, it still produces a result.
    pub(crate) fn cancel(&self, pipe: u8) {
        let mut state = locked(&self.state);
        match state.pipes.get_mut(&pipe) {
            Some(PipeState::Queued(_)) => _ = state.pipes.remove(&pipe),
            Some(PipeState::Active(active)) => {
                active.needs_discard = true;
                self.wake.notify();
            }
            Some(PipeState::Done(_)) | None => {}
        }
    }

    /// Ends the transfers of the selected pipes without results.
    pub(crate) fn cancel_and_drop_results(&self, is_selected: impl Fn(u8) -> bool) {
        locked(&self.state).cancel_and_drop_results(is_selected);
        self.wake.notify();
    }

    /// Abandons all transfers, and resets the device before the next one.
    pub(crate) fn reset(&self) {
        let mut state = locked(&self.state);
        state.cancel_and_drop_results(|_| true);
        state.needs_reset = true;
        self.wake.notify();
    }

    // -- the device's side

    pub(super) fn set_claimed(&self, claim_result: &io::Result<Speed>) {
        match claim_result {
            Ok(speed) => locked(&self.state).speed = Some(*speed),
            Err(error) => locked(&self.state).claim_error = Some(error.to_string()),
        }
        self.notify_controller();
    }

    pub(super) fn next_action(&self) -> Option<DeviceAction> {
        let mut state = locked(&self.state);
        for (pipe, entry) in &mut state.pipes {
            if let PipeState::Active(active) = entry
                && std::mem::take(&mut active.needs_discard)
            {
                return Some(DeviceAction::Discard(*pipe));
            }
        }
        if !state.is_closed && std::mem::take(&mut state.needs_reset) {
            return Some(DeviceAction::Reset);
        }
        let queued = state.pipes.values_mut().find(|entry| matches!(entry, PipeState::Queued(_)))?;
        let is_write = matches!(&*queued, PipeState::Queued(transfer) if sends_guest_data(transfer));
        match std::mem::replace(queued, PipeState::Active(ActiveTransfer { is_write, ..ActiveTransfer::default() })) {
            PipeState::Queued(transfer) => Some(DeviceAction::Start(transfer)),
            _ => None,
        }
    }

    pub(super) fn complete(&self, result: TransferResult) {
        if result.status != TransferStatus::Completed {
            tracing::debug!(endpoint = result.transfer.endpoint_address, status = ?result.status, "a USB transfer ended early");
        }
        let (mut state, pipe) = (locked(&self.state), result.transfer.pipe);
        if let Some(PipeState::Active(ActiveTransfer { drops_result: false, .. })) = state.pipes.remove(&pipe) {
            state.pipes.insert(pipe, PipeState::Done(result));
        }
        drop(state);
        self.notify_controller();
    }

    // -- shutdown: closed, then drained, then released

    /// Disconnects the device from the guest. No further transfer starts.
    pub(super) fn close(&self) {
        let mut state = locked(&self.state);
        state.is_closed = true;
        state.cancel_and_drop_results(|_| true);
        drop(state);
        self.wake.notify();
        self.notify_controller();
    }

    pub(super) fn is_closed(&self) -> bool {
        locked(&self.state).is_closed
    }

    pub(super) fn take_claim_error(&self) -> Option<String> {
        locked(&self.state).claim_error.take()
    }

    pub(super) fn set_drained(&self) {
        locked(&self.state).pipes.clear();
        self.shutdown_progress.notify_all();
    }

    pub(super) fn set_released(&self) {
        locked(&self.state).is_released = true;
        self.shutdown_progress.notify_all();
    }

    /// Waits until a closed link has no write in the kernel. Returns how many are left. Other transfers may hang for
    /// longer than the watchdog allows, and their results are dropped.
    pub(super) fn wait_drained(&self, deadline: Instant) -> usize {
        self.wait(deadline, |state| state.active_writes() == 0);
        locked(&self.state).active_writes()
    }

    /// Waits until the host has the device back. Returns false on a timeout.
    pub(super) fn wait_released(&self, deadline: Instant) -> bool {
        self.wait(deadline, |state| state.is_released)
    }

    fn wait(&self, deadline: Instant, is_done: impl Fn(&LinkState) -> bool) -> bool {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let wait_result =
            self.shutdown_progress.wait_timeout_while(locked(&self.state), timeout, |state| !is_done(state));
        is_done(&wait_result.unwrap_or_else(PoisonError::into_inner).0)
    }
}
