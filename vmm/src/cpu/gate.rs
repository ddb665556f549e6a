//! The run gate, which every vCPU passes before it enters the guest. It is closed while at least one stop reason is
//! set.
//!
//! Device threads that write guest memory spontaneously, such as a NIC receiving a frame, pass it too
//! ([`RunGate::try_enter`]), so that the state of a paused guest does not change.
//!
//! An open gate costs one atomic load; a closed one parks the vCPU. Closing it also kicks the vCPUs out of the guest.
//! `sys::ImmediateExit` ensures that a kick between the load and `KVM_RUN` is not lost.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use crate::event_notifier::EventNotifier;
use crate::sync::locked;
use crate::sys::ThreadId;

/// Reasons why vCPUs must not run. They are independent: all must be cleared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// A pause was requested over the control socket.
    Requested,
    /// The lease expired.
    Lease,
    /// The machine is being torn down for a reset or power-off; vCPU threads exit.
    End,
    /// A disk I/O error paused the guest, or a disk reset waits for storage.
    IoError,
    /// The guest is saved or being saved.
    Saved,
    /// The guest is incoming and has not yet been allowed to run on this host.
    Incoming,
    /// The guest panicked or its watchdog expired, and it is paused for inspection.
    Incident,
    /// Auto-converge: set for part of every 100 ms while the guest dirties memory too fast during pre-copy. Affects
    /// only vCPUs; device threads ignore it.
    Throttled,
    /// The guest's memory is being dumped.
    Dump,
}

impl StopReason {
    fn bit(self) -> u32 {
        match self {
            Self::Requested => 1 << 0,
            Self::Lease => 1 << 1,
            Self::End => 1 << 2,
            Self::IoError => 1 << 3,
            Self::Saved => 1 << 4,
            Self::Incoming => 1 << 5,
            Self::Incident => 1 << 6,
            Self::Throttled => 1 << 7,
            Self::Dump => 1 << 8,
        }
    }
}

/// What a vCPU may do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateDecision {
    Enter,
    End,
    /// The gate is closed and work is queued for the parked threads.
    RunQueuedWork,
}

#[derive(Debug, Default)]
pub struct RunGate {
    stop_reasons: AtomicU32,
    /// Number of device threads currently accessing guest memory.
    active_accesses: AtomicUsize,
    threads: Mutex<Threads>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Threads {
    running: Vec<ThreadId>,
    parked: usize,
    /// Generation counter, incremented each time work is queued for the vCPU threads.
    work_generation: u64,
    /// Notifiers of the device threads that wait for the gate to open.
    notifiers: Vec<Weak<EventNotifier>>,
    clock: RunClock,
}

/// Measures the total time that the gate has been open.
#[derive(Debug, Default)]
struct RunClock {
    accumulated: Duration,
    open_since: Option<Instant>,
}

impl RunClock {
    fn set_open(&mut self, open: bool) {
        match self.open_since {
            None if open => self.open_since = Some(Instant::now()),
            Some(since) if !open => {
                self.accumulated += since.elapsed();
                self.open_since = None;
            }
            _ => {}
        }
    }

    fn elapsed(&self) -> Duration {
        self.accumulated + self.open_since.map(|since| since.elapsed()).unwrap_or_default()
    }
}

/// A vCPU thread's registration at the gate, removed on drop.
#[derive(Debug)]
pub struct VcpuRegistration<'a> {
    gate: &'a RunGate,
    thread: ThreadId,
    /// The last work generation that this thread has seen.
    work_generation: Cell<u64>,
    /// Whether this thread has been parked while the guest was paused.
    was_paused: Cell<bool>,
}

/// Guard that a device thread holds while it accesses guest memory: for a bounded time, and never while sleeping.
#[derive(Debug)]
#[must_use = "the guest counts as stopped when this is dropped"]
pub struct MemoryAccessGuard<'a> {
    gate: &'a RunGate,
}

impl RunGate {
    /// Creates an open gate.
    pub fn new() -> Arc<Self> {
        let gate = Self::default();
        gate.threads().clock.set_open(true);
        Arc::new(gate)
    }

    fn threads(&self) -> MutexGuard<'_, Threads> {
        locked(&self.threads)
    }

    /// Registers the calling thread as a vCPU thread.
    pub fn register_vcpu(&self) -> VcpuRegistration<'_> {
        let thread = ThreadId::current();
        let mut threads = self.threads();
        threads.running.push(thread);
        VcpuRegistration {
            gate: self,
            thread,
            work_generation: Cell::new(threads.work_generation),
            was_paused: Cell::new(false),
        }
    }

    /// Makes each thread that is parked, or that arrives while the gate is closed, run its queued work once.
    pub fn wake_for_work(&self) {
        self.threads().work_generation += 1;
        self.changed.notify_all();
    }

    /// Sets a stop reason and kicks the vCPUs. Does not block.
    pub fn close(&self, reason: StopReason) {
        self.stop_reasons.fetch_or(reason.bit(), Ordering::SeqCst);
        let mut threads = self.threads();
        threads.clock.set_open(self.is_open());
        for thread in &threads.running {
            thread.kick();
        }
        self.changed.notify_all();
    }

    /// Clears a stop reason.
    pub fn open(&self, reason: StopReason) {
        self.stop_reasons.fetch_and(!reason.bit(), Ordering::SeqCst);
        // Under the lock, so that a vCPU that is about to park sees the change or the wake-up.
        let mut threads = self.threads();
        threads.clock.set_open(self.is_open());
        self.changed.notify_all();
        threads.notifiers.retain(|event| event.upgrade().inspect(|event| event.notify()).is_some());
    }

    /// Admits a device thread to guest memory. Returns `None` while the gate is closed; the thread should then sleep
    /// until notified.
    pub fn try_enter(&self) -> Option<MemoryAccessGuard<'_>> {
        // Increment before checking: either this thread sees the closed gate, or the closing thread sees the count.
        self.active_accesses.fetch_add(1, Ordering::SeqCst);
        let guard = MemoryAccessGuard { gate: self };
        self.is_open().then_some(guard)
    }

    /// Notifies `event` whenever a stop reason is cleared, until `event` is dropped.
    pub fn notify_when_open(&self, event: &Arc<EventNotifier>) {
        self.threads().notifiers.push(Arc::downgrade(event));
    }

    /// Total time that the gate has allowed the guest to run; the clock for timers that count guest time. It stops
    /// while the gate is closed and while the host is suspended.
    pub fn run_time(&self) -> Duration {
        self.threads().clock.elapsed()
    }

    pub fn is_closed_for(&self, reason: StopReason) -> bool {
        self.stop_reasons.load(Ordering::SeqCst) & reason.bit() != 0
    }

    pub fn is_open(&self) -> bool {
        self.stop_reasons.load(Ordering::SeqCst) & !StopReason::Throttled.bit() == 0
    }

    fn can_vcpus_run(&self) -> bool {
        self.stop_reasons.load(Ordering::SeqCst) == 0
    }

    /// Waits until all vCPUs are parked and no device thread accesses guest memory, which then holds while the gate
    /// stays closed. Returns false if `until` passes first.
    pub fn wait_parked(&self, deadline: Instant) -> bool {
        let mut threads = self.threads();
        while threads.parked < threads.running.len() || self.active_accesses.load(Ordering::SeqCst) > 0 {
            let Some(remaining) = deadline.checked_duration_since(Instant::now()) else {
                return false;
            };
            threads = self.changed.wait_timeout(threads, remaining).unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }
}

impl VcpuRegistration<'_> {
    /// Blocks until the vCPU may enter the guest, has queued work, or must exit.
    pub fn wait_at_gate(&self) -> GateDecision {
        if self.gate.can_vcpus_run() {
            return GateDecision::Enter;
        }
        let mut threads = self.gate.threads();
        threads.parked += 1;
        self.gate.changed.notify_all();
        let decision = loop {
            // Throttling is not a pause: guest time keeps running.
            self.was_paused.set(self.was_paused.get() || !self.gate.is_open());
            if self.gate.is_closed_for(StopReason::End) {
                break GateDecision::End;
            }
            if self.gate.can_vcpus_run() {
                break GateDecision::Enter;
            }
            if self.work_generation.replace(threads.work_generation) != threads.work_generation {
                break GateDecision::RunQueuedWork;
            }
            threads = self.gate.changed.wait(threads).unwrap_or_else(PoisonError::into_inner);
        };
        threads.parked -= 1;
        decision
    }

    /// Returns whether this vCPU has seen the guest paused since the last call.
    pub fn take_pause_flag(&self) -> bool {
        self.was_paused.take()
    }
}

impl Drop for VcpuRegistration<'_> {
    fn drop(&mut self) {
        let mut threads = self.gate.threads();
        if let Some(index) = threads.running.iter().position(|t| *t == self.thread) {
            threads.running.swap_remove(index);
        }
        self.gate.changed.notify_all();
    }
}

impl Drop for MemoryAccessGuard<'_> {
    fn drop(&mut self) {
        self.gate.active_accesses.fetch_sub(1, Ordering::SeqCst);
        if !self.gate.is_open() {
            // Notify under the lock, so that a waiter sees either the count or the wake-up.
            let _threads = self.gate.threads();
            self.gate.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_vcpu_passes_only_when_every_reason_is_gone() {
        let gate = RunGate::new();
        gate.close(StopReason::Lease);
        gate.close(StopReason::Requested);
        let (passed, has_passed) = std::sync::mpsc::channel();
        let vcpu = std::thread::spawn({
            let gate = gate.clone();
            move || {
                let ticket = gate.register_vcpu();
                passed.send(ticket.wait_at_gate()).unwrap();
                // Exits on `StopReason::End`.
                while ticket.wait_at_gate() == GateDecision::Enter {
                    std::thread::yield_now();
                }
            }
        });
        let soon = || Instant::now() + Duration::from_secs(20);
        while gate.threads().running.is_empty() {
            std::thread::yield_now();
        }
        assert!(gate.wait_parked(soon()));
        gate.open(StopReason::Requested);
        assert!(has_passed.try_recv().is_err());
        gate.open(StopReason::Lease);
        assert_eq!(has_passed.recv().unwrap(), GateDecision::Enter);
        gate.close(StopReason::End);
        vcpu.join().unwrap();
        assert!(gate.wait_parked(soon()), "no thread is registered");
    }

    #[test]
    fn parked_thread_runs_each_work_item_once() {
        let gate = RunGate::new();
        gate.close(StopReason::Saved);
        let (passage_tx, passage_rx) = std::sync::mpsc::channel();
        let vcpu = std::thread::spawn({
            let gate = gate.clone();
            move || {
                let ticket = gate.register_vcpu();
                loop {
                    let passage = ticket.wait_at_gate();
                    passage_tx.send(passage).unwrap();
                    if passage == GateDecision::End {
                        return;
                    }
                }
            }
        });
        while gate.threads().running.is_empty() {
            std::thread::yield_now();
        }
        for _ in 0..3 {
            gate.wake_for_work();
            assert_eq!(passage_rx.recv().unwrap(), GateDecision::RunQueuedWork);
            assert!(gate.wait_parked(Instant::now() + Duration::from_secs(20)));
            assert!(passage_rx.try_recv().is_err());
        }
        gate.close(StopReason::End);
        assert_eq!(passage_rx.recv().unwrap(), GateDecision::End);
        vcpu.join().unwrap();
    }

    #[test]
    fn a_throttled_vcpu_waits_and_device_threads_do_not() {
        let gate = RunGate::new();
        gate.close(StopReason::Throttled);
        assert!(gate.is_open() && gate.try_enter().is_some());
        let vcpu = std::thread::spawn({
            let gate = gate.clone();
            move || gate.register_vcpu().wait_at_gate()
        });
        while gate.threads().parked == 0 {
            std::thread::yield_now();
        }
        assert!(!vcpu.is_finished());
        gate.open(StopReason::Throttled);
        assert_eq!(vcpu.join().unwrap(), GateDecision::Enter);
    }

    #[test]
    fn vcpu_reports_pauses_but_not_throttling() {
        for (reason, was_paused) in
            [(StopReason::Lease, true), (StopReason::Requested, true), (StopReason::Throttled, false)]
        {
            let gate = RunGate::new();
            gate.close(reason);
            let vcpu = std::thread::spawn({
                let gate = gate.clone();
                move || {
                    let ticket = gate.register_vcpu();
                    assert_eq!(ticket.wait_at_gate(), GateDecision::Enter);
                    (ticket.take_pause_flag(), ticket.take_pause_flag())
                }
            });
            while gate.threads().parked == 0 {
                std::thread::yield_now();
            }
            gate.open(reason);
            assert_eq!(vcpu.join().unwrap(), (was_paused, false), "{reason:?}");
        }
    }

    #[test]
    fn a_device_thread_is_waited_for_and_kept_out() {
        let gate = RunGate::new();
        let inside = gate.try_enter().expect("a new gate is open");
        gate.close(StopReason::Requested);
        assert!(gate.try_enter().is_none());
        assert!(!gate.wait_parked(Instant::now()));
        let waiter = std::thread::spawn({
            let gate = gate.clone();
            move || gate.wait_parked(Instant::now() + Duration::from_secs(20))
        });
        drop(inside);
        assert!(waiter.join().unwrap());
    }

    #[test]
    fn run_clock_stops_while_any_reason_is_set() {
        let gate = RunGate::new();
        let first = gate.run_time();
        while gate.run_time() == first {}
        gate.close(StopReason::Requested);
        let at_pause = gate.run_time();
        assert!(at_pause > first);
        gate.close(StopReason::Lease);
        gate.open(StopReason::Requested);
        let until = Instant::now() + Duration::from_millis(20);
        while Instant::now() < until {
            assert_eq!(gate.run_time(), at_pause);
        }
        let resumed = Instant::now();
        gate.open(StopReason::Lease);
        while gate.run_time() == at_pause {}
        assert!(gate.run_time() - at_pause <= resumed.elapsed(), "the pause was counted");
    }

    #[test]
    fn waiter_is_notified_when_a_reason_is_cleared() {
        let gate = RunGate::new();
        let event = Arc::new(EventNotifier::new().unwrap());
        gate.notify_when_open(&event);
        gate.close(StopReason::Requested);
        gate.close(StopReason::Lease);
        gate.open(StopReason::Lease);
        assert!(gate.try_enter().is_none());
        gate.open(StopReason::Requested);
        assert!(gate.try_enter().is_some());
        assert!(event.clear());
        drop(event);
        gate.open(StopReason::Requested);
        assert!(gate.threads().notifiers.is_empty(), "a dropped notifier is removed");
    }
}
