//! Enforces a guest's lease on this host (docs/design/permits.md, *The end of a lease*). When the deadline passes, the
//! VMM pauses the guest, cancels or drains its I/O, and closes its shared disks.
//!
//! Three kinds of thread take part, and none waits for another:
//! - Each vCPU thread checks the deadline before it enters the guest, and a per-thread timer forces an exit at the
//!   deadline ([`Lease::register_vcpu_timer`], [`Lease::is_past_deadline`], [`Lease::expire`]).
//! - The lease thread ([`thread`]) quiesces and reopens the disks.
//! - The control thread extends the deadline ([`Lease::renew`]).
//!
//! Every guest has the thread and the timers, so that a guest without a deadline can get one while it runs
//! (`Lease::arm`).
//!
//! ```text
//!            deadline                 drained, closed
//!   Valid ------------> Expired --------------------> Quiesced
//!     ^                    |  confirm                     |  confirm
//!     +---- reopened ---- Reviving <----------------------+
//! ```
//!
//! [`quiesce`] is the interface that disks implement.

pub mod quiesce;
pub mod thread;

#[cfg(test)]
mod tests;

use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use vmm_control::MAX_LEASE_NS;

use self::quiesce::{DiskGate, Quiesce};
use crate::cpu::gate::{RunGate, StopReason};
use crate::devices::legacy::PowerControl;
use crate::devices::vfio::Passthrough;
use crate::event_notifier::EventNotifier;
use crate::metrics::LeaseCounters;
use crate::sync::locked;
use crate::sys::{KickTimer, ThreadId, boottime_ns};

/// The deadline value for "no lease", used by the other release classes.
const NO_DEADLINE: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RenewError {
    #[error("this guest has no lease: its release class is not `lease`")]
    NoLease,
    #[error("the VMM runs under epoch {current}, not {requested}")]
    WrongEpoch { current: u64, requested: u64 },
    #[error(
        "the deadline is {ahead_ms} ms ahead, but the maximum lease is {} ms; it may have been computed before a \
         reboot",
        MAX_LEASE_NS / 1_000_000
    )]
    DeadlineTooFar { ahead_ms: u64 },
    #[error("the deadline passed {late_ms} ms ago")]
    DeadlinePassed { late_ms: u64 },
}

/// Checks that a deadline is in the future and within the maximum lease duration.
pub fn check_deadline(deadline_ns: u64) -> Result<(), RenewError> {
    let now = boottime_ns();
    if deadline_ns <= now {
        return Err(RenewError::DeadlinePassed { late_ms: (now - deadline_ns) / 1_000_000 });
    }
    if deadline_ns - now > MAX_LEASE_NS {
        return Err(RenewError::DeadlineTooFar { ahead_ms: (deadline_ns - now) / 1_000_000 });
    }
    Ok(())
}

/// The reason why a guest's first deadline could not be set.
#[derive(Debug, thiserror::Error)]
pub enum GrantError {
    #[error(transparent)]
    Deadline(#[from] RenewError),
    #[error("cannot arm the lease timer")]
    Timer(#[from] io::Error),
}

/// The state of the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Valid,
    /// vCPUs are stopping and I/O is being drained.
    Expired,
    /// No I/O of this guest can reach a shared disk.
    Quiesced,
    /// Renewed; the disks are being reopened or are waiting for their files.
    Resuming,
}

/// A transition reported to the listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseChange {
    Expired,
    Quiesced,
    Resumed,
}

/// Called from whichever thread causes the change; must not block.
pub type LeaseListener = Box<dyn Fn(LeaseChange) + Send + Sync>;

pub struct Lease {
    /// For an incoming guest, 0 until the permit is granted.
    epoch: AtomicU64,
    deadline_ns: AtomicU64,
    state: Mutex<LeaseState>,
    gate: Arc<RunGate>,
    disk_gate: Arc<DiskGate>,
    dma: OnceLock<(Arc<Passthrough>, Arc<dyn PowerControl>)>,
    /// Wakes the lease thread on demand; `timer` wakes it at the deadline.
    wake: EventNotifier,
    timer: OwnedFd,
    listener: LeaseListener,
    counters: LeaseCounters,
}

struct LeaseState {
    phase: Phase,
    ended: bool,
    /// The disks that other hosts can open.
    disks: Vec<Arc<dyn Quiesce>>,
    /// Incremented when `disks` is replaced, so that a drain of the old set does not count for the new one.
    disks_generation: u64,
    timers: Vec<Weak<KickTimer>>,
}

impl Lease {
    /// `deadline_ns` is `None` for a guest without a lease, and for one whose permit is not known yet
    /// ([`grant`](Self::grant)).
    pub fn new(
        epoch: u64,
        deadline_ns: Option<u64>,
        gate: Arc<RunGate>,
        disk_gate: Arc<DiskGate>,
        listener: LeaseListener,
    ) -> io::Result<Arc<Self>> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let lease = Self {
            epoch: AtomicU64::new(epoch),
            deadline_ns: AtomicU64::new(deadline_ns.unwrap_or(NO_DEADLINE)),
            state: Mutex::new(LeaseState {
                phase: Phase::Valid,
                ended: false,
                disks: Vec::new(),
                disks_generation: 0,
                timers: Vec::new(),
            }),
            gate,
            disk_gate,
            dma: OnceLock::new(),
            wake: EventNotifier::new()?,
            timer: timerfd_create(TimerfdClockId::Boottime, flags)?,
            listener,
            counters: LeaseCounters::default(),
        };
        if let Some(deadline_ns) = deadline_ns {
            lease.arm_timer(deadline_ns)?;
        }
        Ok(Arc::new(lease))
    }

    fn state(&self) -> MutexGuard<'_, LeaseState> {
        locked(&self.state)
    }

    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    /// Sets an incoming guest's epoch and, if it has a lease, its first deadline. Call before the guest runs on this
    /// host.
    pub fn grant(&self, epoch: u64, deadline_ns: Option<u64>) -> Result<(), GrantError> {
        if let Some(deadline_ns) = deadline_ns {
            self.set_first_deadline(deadline_ns)?;
        }
        self.epoch.store(epoch, Ordering::SeqCst);
        Ok(())
    }

    /// Gives a running guest a lease, or extends the one that it has. Returns the deadline. Control thread only.
    pub(crate) fn arm(&self, epoch: u64, deadline_ns: u64) -> Result<u64, GrantError> {
        match self.try_renew(epoch, deadline_ns) {
            Err(RenewError::NoLease) => self.set_first_deadline(deadline_ns).map(|()| deadline_ns),
            confirm_result => confirm_result.map_err(GrantError::from),
        }
    }

    /// Sets the deadline only if every timer can be armed: a visible deadline means that the guest will stop.
    fn set_first_deadline(&self, deadline_ns: u64) -> Result<(), GrantError> {
        let state = self.state();
        check_deadline(deadline_ns)?;
        // The deadline is stored first, because a timer may fire at once and fires only once.
        let previous_deadline = self.deadline_ns.swap(deadline_ns, Ordering::SeqCst);
        let vcpu_arm_result =
            state.timers.iter().filter_map(Weak::upgrade).try_for_each(|timer| timer.arm(deadline_ns));
        if let Err(error) = vcpu_arm_result.and_then(|()| self.arm_timer(deadline_ns)) {
            self.deadline_ns.store(previous_deadline, Ordering::SeqCst);
            return Err(error.into());
        }
        Ok(())
    }

    fn deadline(&self) -> u64 {
        self.deadline_ns.load(Ordering::SeqCst)
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        Some(self.deadline()).filter(|d| *d != NO_DEADLINE)
    }

    pub fn phase(&self) -> Phase {
        self.state().phase
    }

    pub fn counters(&self) -> &LeaseCounters {
        &self.counters
    }

    fn arm_timer(&self, deadline_ns: u64) -> io::Result<()> {
        let spec = Itimerspec {
            it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
            it_value: Timespec {
                tv_sec: (deadline_ns / 1_000_000_000) as _,
                // A zero time would disarm the timer.
                tv_nsec: (deadline_ns % 1_000_000_000).max(1) as _,
            },
        };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &spec)?;
        Ok(())
    }

    /// Gives the calling vCPU thread its timer, to be kept while it runs. Never `None`: without a deadline, the timer
    /// stays disarmed until the guest gets one.
    pub fn register_vcpu_timer(&self) -> io::Result<Option<Arc<KickTimer>>> {
        // Hold the lock, so that a concurrent extension either rearms this timer or is seen here.
        let mut state = self.state();
        let deadline_ns = self.deadline();
        let timer = Arc::new(KickTimer::new(ThreadId::current())?);
        if deadline_ns != NO_DEADLINE {
            timer.arm(deadline_ns)?;
        }
        state.timers.retain(|t| t.strong_count() > 0);
        state.timers.push(Arc::downgrade(&timer));
        Ok(Some(timer))
    }

    /// Whether the deadline has passed. Checked before each guest entry.
    pub fn is_past_deadline(&self) -> bool {
        let deadline_ns = self.deadline();
        deadline_ns != NO_DEADLINE && boottime_ns() >= deadline_ns
    }

    /// Pauses the guest if the lease has expired. Called by whichever thread notices first; does not block.
    pub fn expire(&self) {
        {
            let mut state = self.state();
            // The lease may have been extended meanwhile.
            if !self.is_past_deadline() || state.phase != Phase::Valid {
                return;
            }
            state.phase = Phase::Expired;
            self.disk_gate.close();
            self.gate.close(StopReason::Lease);
        }
        self.wake.notify();
        self.counters.expired.add(1);
        (self.listener)(LeaseChange::Expired);
    }

    /// Extends the lease. A guest paused by expiry resumes once its disks are reopened.
    pub fn renew(&self, epoch: u64, deadline_ns: u64) -> Result<u64, RenewError> {
        let result = self.try_renew(epoch, deadline_ns);
        match &result {
            Ok(_) => self.counters.renewed.add(1),
            Err(_) => self.counters.rejected.add(1),
        }
        result
    }

    fn try_renew(&self, epoch: u64, deadline_ns: u64) -> Result<u64, RenewError> {
        let current_epoch = self.epoch();
        if epoch != current_epoch {
            return Err(RenewError::WrongEpoch { current: current_epoch, requested: epoch });
        }
        let mut state = self.state();
        if self.deadline() == NO_DEADLINE {
            return Err(RenewError::NoLease);
        }
        check_deadline(deadline_ns)?;
        // Heartbeat responses may arrive out of order; never shorten the lease.
        let deadline_ns = deadline_ns.max(self.deadline());
        self.deadline_ns.store(deadline_ns, Ordering::SeqCst);
        self.rearm(&mut state, deadline_ns);
        if matches!(state.phase, Phase::Expired | Phase::Quiesced) {
            state.phase = Phase::Resuming;
            self.wake.notify();
        }
        Ok(deadline_ns)
    }

    fn rearm(&self, state: &mut LeaseState, deadline_ns: u64) {
        let vcpu_timers = state.timers.iter().filter_map(Weak::upgrade);
        let results = vcpu_timers.map(|timer| timer.arm(deadline_ns)).chain([self.arm_timer(deadline_ns)]);
        for error in results.filter_map(Result::err) {
            // A timer that keeps its old deadline fires early and then not again. The check before each entry and the
            // other timers still enforce the lease, but an operator should investigate.
            tracing::error!(%error, "cannot arm a lease timer");
        }
    }

    /// Sets the shared disks of the machine being built. If the lease has expired they may have been opened since, so
    /// quiescing restarts. If a disk has no files, the guest stays paused until they arrive, even if the lease was
    /// renewed meanwhile.
    pub fn set_guarded_disks(&self, disks: Vec<Arc<dyn Quiesce>>) {
        let mut state = self.state();
        state.disks = disks;
        state.disks_generation += 1;
        let needs_files = self.deadline() != NO_DEADLINE && state.disks.iter().any(|disk| !disk.has_file());
        match state.phase {
            Phase::Quiesced => state.phase = Phase::Expired,
            Phase::Valid if needs_files => {
                state.phase = Phase::Resuming;
                self.disk_gate.close();
                self.gate.close(StopReason::Lease);
            }
            _ => return,
        }
        self.wake.notify();
    }

    /// Makes an expiry stop the DMA of these devices, and the next renewal reset the guest through `power`.
    pub(crate) fn set_guarded_dma(&self, passthrough: Arc<Passthrough>, power: Arc<dyn PowerControl>) {
        self.dma.get_or_init(|| (passthrough, power));
    }

    /// Wakes the lease thread after a disk has received its files.
    pub fn notify_files_received(&self) {
        self.wake.notify();
    }

    /// Opens the disk gate for a new machine if the lease is valid. Atomic with the check, so that it cannot undo a
    /// concurrent expiry.
    pub fn open_disks_if_valid(&self) {
        let state = self.state();
        if state.phase == Phase::Valid {
            self.disk_gate.open();
        }
    }

    pub fn disk_gate(&self) -> &DiskGate {
        &self.disk_gate
    }

    /// Stops the lease thread.
    pub fn end(&self) {
        self.state().ended = true;
        self.wake.notify();
    }
}
