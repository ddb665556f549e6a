//! The worker thread of a simple device. It waits for doorbells or a deadline, and serves the queues in bounded passes.
//!
//! The transport and the thread share the device through a lock that is held for one pass, so a reset is complete when
//! it returns. Each pass runs inside the guest's run gate, so a paused guest's state never changes.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use nix::poll::{PollTimeout, poll};

use super::device::VirtioInterrupt;
use super::queue::QueueError;
use crate::cpu::gate::RunGate;
use crate::error::chain;
use crate::event_notifier::{EventNotifier, poll_timeout, readable};
use crate::sandbox::ThreadRole;
use crate::sync::locked;

/// Delay after a `poll` error, which only a broken descriptor table can cause.
const POLL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What to wait for after a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassOutcome {
    /// A doorbell.
    Idle,
    /// Nothing: there is more to do.
    More,
    /// A doorbell, or this time, whichever comes first.
    RetryAt(Duration),
}

impl PassOutcome {
    /// Combines the results of two parts of a device; the earlier wake-up wins.
    pub fn merge(self, other: Self) -> Self {
        match (self, other) {
            (Self::More, _) | (_, Self::More) => Self::More,
            (Self::RetryAt(a), Self::RetryAt(b)) => Self::RetryAt(a.min(b)),
            (Self::RetryAt(at), Self::Idle) | (Self::Idle, Self::RetryAt(at)) => Self::RetryAt(at),
            (Self::Idle, Self::Idle) => Self::Idle,
        }
    }
}

/// Why a device stops until its driver resets it.
#[derive(Debug, thiserror::Error)]
pub enum WorkError {
    #[error("the guest's driver violated the protocol")]
    Driver(#[from] QueueError),
    #[error("a host resource that the device needs is unavailable")]
    Host(#[from] io::Error),
}

/// A device's work on its thread. No method may block.
pub trait DeviceEngine: Send + 'static {
    /// The events to wait for, including the driver's doorbells. Empty while the device is inactive.
    fn events(&self) -> Vec<Arc<EventNotifier>>;

    /// One bounded pass over the queues. `now` counts from the start of the thread.
    fn serve(&mut self, now: Duration) -> Result<PassOutcome, WorkError>;

    /// Drops the queues and returns the interrupt handle of their driver.
    fn stop(&mut self) -> Option<Arc<dyn VirtioInterrupt>>;
}

/// A device with its thread. Dropping it ends the thread.
pub struct Worker<W: DeviceEngine> {
    shared: Arc<Shared<W>>,
}

struct Shared<W> {
    name: &'static str,
    work: Mutex<W>,
    gate: Arc<RunGate>,
    wake: Arc<EventNotifier>,
    must_exit: AtomicBool,
    started: Instant,
}

impl<W: DeviceEngine> Worker<W> {
    /// `name` is used in logs and, prefixed with `virtio-`, as the thread name.
    pub fn start(name: &'static str, gate: Arc<RunGate>, work: W) -> io::Result<Self> {
        let worker = Self::without_thread(name, gate, work)?;
        let thread = Arc::clone(&worker.shared);
        ThreadRole::Virtio.spawn(name, move || thread.run())?;
        Ok(worker)
    }

    /// Creates a worker without a thread. The caller drives it with [`run_pass_now`](Self::pass_here).
    pub fn without_thread(name: &'static str, gate: Arc<RunGate>, work: W) -> io::Result<Self> {
        let wake = Arc::new(EventNotifier::new()?);
        gate.notify_when_open(&wake);
        let shared = Arc::new(Shared {
            name,
            work: Mutex::new(work),
            gate,
            wake,
            must_exit: AtomicBool::new(false),
            started: Instant::now(),
        });
        Ok(Self { shared })
    }

    /// One pass, in the calling thread.
    pub fn run_pass_now(&self) {
        self.shared.run_pass();
    }

    /// Reads the device between two passes.
    pub fn inspect<R>(&self, read: impl FnOnce(&W) -> R) -> R {
        read(&locked(&self.shared.work))
    }

    /// Changes the device between two passes without waking its thread.
    pub fn update<R>(&self, change: impl FnOnce(&mut W) -> R) -> R {
        change(&mut locked(&self.shared.work))
    }

    /// Changes the device between two passes and wakes its thread.
    pub fn update_and_wake<R>(&self, change: impl FnOnce(&mut W) -> R) -> R {
        let result = change(&mut locked(&self.shared.work));
        self.shared.wake.notify();
        result
    }
}

impl<W: DeviceEngine> Drop for Worker<W> {
    fn drop(&mut self) {
        // Nothing of this device touches guest memory after this, though the thread may live on for a moment.
        locked(&self.shared.work).stop();
        self.shared.must_exit.store(true, Ordering::Release);
        self.shared.wake.notify();
    }
}

impl<W: DeviceEngine> Shared<W> {
    fn run(&self) {
        // `None` while the guest is paused.
        let mut outcome = Some(PassOutcome::Idle);
        while !self.must_exit.load(Ordering::Acquire) {
            self.wait(outcome);
            outcome = self.run_pass();
        }
    }

    fn run_pass(&self) -> Option<PassOutcome> {
        let gate_guard = self.gate.try_enter()?;
        let mut work = locked(&self.work);
        match work.serve(self.started.elapsed()) {
            Ok(pass) => Some(pass),
            Err(error) => {
                let interrupt = work.stop();
                drop(work);
                drop(gate_guard);
                tracing::warn!(device = self.name, error = chain(&error), "device stopped until its driver resets it");
                if let Some(interrupt) = interrupt {
                    interrupt.needs_reset();
                }
                Some(PassOutcome::Idle)
            }
        }
    }

    fn wait(&self, outcome: Option<PassOutcome>) {
        let timeout = match outcome {
            Some(PassOutcome::More) => PollTimeout::ZERO,
            Some(PassOutcome::RetryAt(deadline)) => poll_timeout(deadline.saturating_sub(self.started.elapsed())),
            Some(PassOutcome::Idle) | None => PollTimeout::NONE,
        };
        // The events are shared, because the driver may reset its queues while this thread sleeps. While the gate is
        // closed, doorbells are left pending.
        let events = if outcome.is_some() { locked(&self.work).events() } else { Vec::new() };
        let mut fds = vec![readable(&self.wake)];
        fds.extend(events.iter().map(readable));
        match poll(&mut fds, timeout) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => {
                tracing::error!(device = self.name, %error, "poll failed in the device's thread");
                std::thread::sleep(POLL_RETRY_DELAY);
            }
        }
        // Clear before the pass, so that later events wake the thread again.
        self.wake.clear();
        for event in &events {
            event.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use proptest::prelude::*;

    use super::*;

    fn pass() -> impl Strategy<Value = PassOutcome> {
        prop_oneof![
            Just(PassOutcome::Idle),
            Just(PassOutcome::More),
            any::<u32>().prop_map(|s| PassOutcome::RetryAt(Duration::from_secs(s.into())))
        ]
    }

    /// The time of the next pass.
    fn time_of(pass: PassOutcome) -> Duration {
        match pass {
            PassOutcome::More => Duration::ZERO,
            PassOutcome::RetryAt(at) => at,
            PassOutcome::Idle => Duration::MAX,
        }
    }

    proptest! {
        #[test]
        fn earliest_wakeup_wins(a in pass(), b in pass()) {
            prop_assert_eq!(time_of(a.merge(b)), time_of(a).min(time_of(b)));
        }
    }

    /// Reports each pass and returns the result that the test has set.
    struct PassRecorder {
        passes: Sender<Duration>,
        next: PassOutcome,
    }

    impl DeviceEngine for PassRecorder {
        fn events(&self) -> Vec<Arc<EventNotifier>> {
            Vec::new()
        }
        fn serve(&mut self, now: Duration) -> Result<PassOutcome, WorkError> {
            self.passes.send(now).unwrap();
            Ok(std::mem::replace(&mut self.next, PassOutcome::Idle))
        }
        fn stop(&mut self) -> Option<Arc<dyn VirtioInterrupt>> {
            None
        }
    }

    fn worker() -> (Worker<PassRecorder>, Arc<RunGate>, Receiver<Duration>) {
        let (passes, observed) = channel();
        let gate = RunGate::new();
        let worker =
            Worker::start("test", Arc::clone(&gate), PassRecorder { passes, next: PassOutcome::Idle }).unwrap();
        (worker, gate, observed)
    }

    #[test]
    fn pass_runs_at_its_deadline() {
        let (worker, _, observed) = worker();
        let in_a_moment = worker.shared.started.elapsed() + Duration::from_millis(30);
        worker.update_and_wake(|work| work.next = PassOutcome::RetryAt(in_a_moment));
        observed.recv().unwrap();
        assert!(observed.recv().unwrap() >= in_a_moment);
        worker.update_and_wake(|work| work.next = PassOutcome::More);
        observed.recv().unwrap();
        observed.recv().unwrap();
        drop(worker);
        // Ends with the thread.
        while observed.recv().is_ok() {}
    }

    #[test]
    fn pass_is_deferred_during_a_pause() {
        let (worker, gate, observed) = worker();
        gate.close(crate::cpu::gate::StopReason::Requested);
        worker.update_and_wake(|work| work.next = PassOutcome::More);
        assert!(observed.recv_timeout(Duration::from_millis(50)).is_err());
        gate.open(crate::cpu::gate::StopReason::Requested);
        observed.recv().unwrap();
        observed.recv().unwrap();
    }
}
