//! Auto-converge throttle: stops a guest's vCPUs for a share of every 100 ms period.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::precopy::MAX_THROTTLE_PERCENT;
use crate::cpu::gate::{RunGate, StopReason};
use crate::sandbox::ThreadRole;
use crate::sync::locked;

const PERIOD: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Settings {
    percent: u8,
    ended: bool,
}

#[derive(Default)]
struct Shared {
    settings: Mutex<Settings>,
    changed: Condvar,
}

/// Dropping it ends the throttling.
pub struct Throttle {
    gate: Arc<RunGate>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Throttle {
    pub fn new(gate: Arc<RunGate>) -> Self {
        Self { gate, shared: Arc::default(), thread: None }
    }

    /// Sets the share of time for which vCPUs are stopped. The first non-zero value starts the thread.
    pub fn set(&mut self, percent: u8) -> io::Result<()> {
        self.shared.settings().percent = percent.min(MAX_THROTTLE_PERCENT);
        if percent > 0 && self.thread.is_none() {
            let (gate, shared) = (Arc::clone(&self.gate), Arc::clone(&self.shared));
            self.thread = Some(ThreadRole::Throttle.spawn("", move || shared.run(&gate))?);
        }
        Ok(())
    }
}

impl Shared {
    fn settings(&self) -> MutexGuard<'_, Settings> {
        locked(&self.settings)
    }

    fn run(&self, gate: &RunGate) {
        loop {
            let stopped_time = PERIOD * u32::from(self.settings().percent) / 100;
            gate.close(StopReason::Throttled);
            if self.ends_within(stopped_time) {
                return;
            }
            gate.open(StopReason::Throttled);
            if self.ends_within(PERIOD - stopped_time) {
                return;
            }
        }
    }

    fn ends_within(&self, timeout: Duration) -> bool {
        let settings = self.settings();
        let wait_result = self.changed.wait_timeout_while(settings, timeout, |settings| !settings.ended);
        wait_result.unwrap_or_else(PoisonError::into_inner).0.ended
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.shared.settings().ended = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the vCPU throttle thread panicked");
        }
        self.gate.open(StopReason::Throttled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_alternates_and_ends_on_drop() {
        let gate = RunGate::new();
        let mut throttle = Throttle::new(Arc::clone(&gate));
        throttle.set(0).unwrap();
        assert!(throttle.thread.is_none(), "no thread starts at 0 %");
        throttle.set(50).unwrap();
        for is_throttled in [true, false, true, false, true] {
            while gate.is_closed_for(StopReason::Throttled) != is_throttled {
                std::thread::yield_now();
            }
        }
        throttle.set(u8::MAX).unwrap();
        drop(throttle);
        assert!(!gate.is_closed_for(StopReason::Throttled) && gate.is_open());
    }
}
