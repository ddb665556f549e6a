//! The `resize` request. The control thread validates it, and the main thread, which owns the machine, applies it.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use vmm_control::{ErrorCode, VmmConfig};

use super::{Control, RuntimeHandles};
use crate::machine::Machine;
use crate::machine::resize::ResizeError;
use crate::machine::size::{GuestSize, Hotplugged, SizeLimits};
use crate::sync::locked;

/// How long the control thread waits for the result. It also renews the lease, so a slower resize ends in a retry.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);
pub(super) const RESIZE_IN_PROGRESS: &str = "vCPUs or memory are still being added to the guest; retry";

type ResizeResult = Result<(), (ErrorCode, String)>;

pub(super) struct ResizeRequests {
    limits: SizeLimits,
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Default)]
struct State {
    present: Hotplugged,
    /// Set from the request until the main thread has finished. No save starts meanwhile.
    planned: Option<Hotplugged>,
    /// Kept until a client gets it, which may be on its retry.
    error: Option<(ErrorCode, String)>,
}

impl ResizeRequests {
    pub(crate) fn new(config: &VmmConfig) -> Self {
        Self { limits: SizeLimits::from_config(config), state: Mutex::default(), finished: Condvar::new() }
    }

    pub(crate) fn size(&self) -> GuestSize {
        self.limits.total(&locked(&self.state).present)
    }

    pub(crate) fn set_present(&self, present: Hotplugged) {
        locked(&self.state).present = present;
    }

    pub(crate) fn planned(&self) -> Option<Hotplugged> {
        locked(&self.state).planned.clone()
    }

    /// Succeeds only if the guest has the requested size.
    fn submit(&self, requested: GuestSize, wake_main_thread: impl FnOnce()) -> ResizeResult {
        let in_progress = || Err((ErrorCode::InvalidState, RESIZE_IN_PROGRESS.to_owned()));
        let mut state = locked(&self.state);
        if state.planned.is_some() {
            return in_progress();
        }
        let planned = self.limits.plan(&state.present, requested);
        let planned = planned.map_err(|error| (ErrorCode::BadRequest, error.to_string()))?;
        if planned == state.present {
            return Ok(());
        }
        if let Some(error @ (ErrorCode::Failed, _)) = state.error.take() {
            return Err(error);
        }
        state.planned = Some(planned);
        wake_main_thread();
        let waited = self.finished.wait_timeout_while(state, REPLY_TIMEOUT, |state| state.planned.is_some());
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.planned.is_some() { in_progress() } else { state.error.take().map_or(Ok(()), Err) }
    }

    fn finish(&self, result: Result<(), ResizeError>) {
        let error = result.err().map(|error| {
            let code =
                if matches!(error, ResizeError::GuestNotReady) { ErrorCode::InvalidState } else { ErrorCode::Failed };
            (code, crate::error::chain(&error))
        });
        let mut state = locked(&self.state);
        (state.planned, state.error) = (None, error);
        self.finished.notify_all();
    }
}

impl Control {
    pub(super) fn resize(&self, running: &RuntimeHandles, requested: GuestSize) -> ResizeResult {
        self.check_devices_mutable(running).map_err(|message| (ErrorCode::InvalidState, message.to_owned()))?;
        self.resizes.submit(requested, || self.end_sender.wake_owner())
    }

    /// Applies the pending request, if any. Called by the main thread.
    pub(crate) fn apply_resize(&self, machine: &mut Machine) {
        let Some(planned) = self.resizes.planned() else { return };
        let result = machine.grow(&planned);
        // The balloon keeps its size, so the target grows with the memory. `set_machine` reads it back.
        *locked(&self.balloon_target) = None;
        self.set_machine(machine);
        self.resizes.finish(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::size::tests::{config, size};

    #[test]
    fn a_slow_resize_is_planned_once_and_reports_its_result_to_a_retry() {
        let requests = ResizeRequests::new(&config());
        let retry = |to| requests.submit(to, || panic!("nothing new to apply")).map_err(|(code, _)| code);
        assert_eq!(retry(size(5, 512)), Err(ErrorCode::BadRequest));
        assert_eq!(requests.submit(size(2, 1024), || ()).unwrap_err().0, ErrorCode::InvalidState);
        assert_eq!(retry(size(2, 1024)), Err(ErrorCode::InvalidState));
        assert_eq!(requests.planned(), Some(Hotplugged { vcpus: 1, dimms: vec![512 << 20] }));
        assert_eq!(requests.size(), size(1, 512));

        requests.set_present(Hotplugged { vcpus: 0, dimms: vec![512 << 20] });
        requests.finish(Err(ResizeError::TscFrequency));
        assert_eq!(retry(size(1, 1024)), Ok(()));
        assert_eq!(retry(size(2, 1024)), Err(ErrorCode::Failed));
        assert_eq!((requests.planned(), requests.size()), (None, size(1, 1024)));
    }
}
