//! Handles guest panics and watchdog expiry: always sends a notice, then applies the configured action.
//!
//! The pause action sets a stop reason at the run gate, which `resume` clears, as for an I/O error.

use std::io;
use std::sync::{Arc, Mutex};

use vmm_control::{OnPanic, PanicKind, PauseReason, WatchdogAction};

use crate::cpu::gate::{RunGate, StopReason};
use crate::machine::{EndReason, EndReasonSender};
use crate::metrics::Counter;
use crate::sync::locked;

/// An event reported to the listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Incident {
    Panic(PanicKind),
    WatchdogExpired,
    /// The guest was paused because of an incident.
    Paused(PauseReason),
}

/// Called from vCPU and device threads; must not block.
pub type IncidentListener = Box<dyn Fn(Incident) + Send + Sync>;

/// Injects an NMI into all vCPUs of a machine. Must not block.
pub trait NmiSink: Send + Sync {
    fn inject(&self) -> io::Result<()>;
}

/// Receives guest panics from devices; see [`Incidents`].
pub trait PanicSink: Send + Sync {
    fn panicked(&self, kind: PanicKind);
}

/// Receives the expiry of the guest's watchdog.
pub trait WatchdogSink: Send + Sync {
    fn expired(&self);
}

pub struct Incidents {
    on_panic: OnPanic,
    on_watchdog: WatchdogAction,
    gate: Arc<RunGate>,
    end_sender: Arc<EndReasonSender>,
    listener: IncidentListener,
    state: Mutex<IncidentState>,
    panics: Counter,
    watchdog_expired: Counter,
}

/// State of the current machine.
#[derive(Default)]
struct IncidentState {
    panic: Option<PanicKind>,
    pause_reason: Option<PauseReason>,
    nmi: Option<Arc<dyn NmiSink>>,
}

impl Incidents {
    pub fn new(
        on_panic: OnPanic,
        on_watchdog: WatchdogAction,
        gate: Arc<RunGate>,
        end_sender: Arc<EndReasonSender>,
        listener: IncidentListener,
    ) -> Arc<Self> {
        Arc::new(Self {
            on_panic,
            on_watchdog,
            gate,
            end_sender,
            listener,
            state: Mutex::default(),
            panics: Counter::default(),
            watchdog_expired: Counter::default(),
        })
    }

    /// Resets the state for a new machine and clears any incident pause. `panic` is a panic that an incoming guest has
    /// already reported.
    pub fn attach_machine(&self, nmi: Arc<dyn NmiSink>, panic: Option<PanicKind>) {
        let mut state = locked(&self.state);
        *state = IncidentState { nmi: Some(nmi), panic, pause_reason: None };
        self.gate.open(StopReason::Incident);
    }

    /// The panic that the current machine has reported, if any.
    pub fn panic(&self) -> Option<PanicKind> {
        locked(&self.state).panic
    }

    /// The pause reason, if an incident paused the guest.
    pub fn pause_reason(&self) -> Option<PauseReason> {
        locked(&self.state).pause_reason
    }

    /// Number of panics in this process, including those handled by a crash kernel.
    pub fn panics(&self) -> u64 {
        self.panics.get()
    }

    pub fn watchdog_expired(&self) -> u64 {
        self.watchdog_expired.get()
    }

    /// Resumes a guest that an incident paused. The recorded panic is kept.
    pub fn resume(&self) {
        let mut state = locked(&self.state);
        state.pause_reason = None;
        self.gate.open(StopReason::Incident);
    }

    fn pause(&self, reason: PauseReason) {
        {
            let mut state = locked(&self.state);
            state.pause_reason.get_or_insert(reason);
            // Close the gate under the lock, so that a concurrent resume is ordered entirely before or after.
            self.gate.close(StopReason::Incident);
        }
        (self.listener)(Incident::Paused(reason));
    }

    fn inject_nmi(&self) {
        let nmi = locked(&self.state).nmi.clone();
        let result = nmi.map_or_else(|| Err(io::ErrorKind::NotConnected.into()), |nmi| nmi.inject());
        if let Err(error) = result {
            tracing::error!(%error, "cannot inject the watchdog NMI");
        }
    }
}

impl PanicSink for Incidents {
    fn panicked(&self, kind: PanicKind) {
        tracing::warn!(?kind, "the guest reported a panic");
        self.panics.add(1);
        locked(&self.state).panic = Some(kind);
        (self.listener)(Incident::Panic(kind));
        if kind == PanicKind::CrashKernel {
            // The crash kernel is about to write a dump and then reboots the guest.
            return;
        }
        match self.on_panic {
            OnPanic::Report => {}
            OnPanic::Reset => self.end_sender.post(EndReason::Reset),
            OnPanic::PowerOff => self.end_sender.post(EndReason::GuestPanicked),
            OnPanic::Pause => self.pause(PauseReason::GuestPanicked),
        }
    }
}

impl WatchdogSink for Incidents {
    fn expired(&self) {
        tracing::warn!(action = ?self.on_watchdog, "the guest's watchdog expired");
        self.watchdog_expired.add(1);
        (self.listener)(Incident::WatchdogExpired);
        match self.on_watchdog {
            WatchdogAction::Reset => self.end_sender.post(EndReason::Reset),
            WatchdogAction::PowerOff => self.end_sender.post(EndReason::WatchdogExpired),
            WatchdogAction::Pause => self.pause(PauseReason::Watchdog),
            WatchdogAction::InjectNmi => self.inject_nmi(),
            WatchdogAction::None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::machine::EndReasonReceiver;

    struct Fixture {
        incidents: Arc<Incidents>,
        gate: Arc<RunGate>,
        endings: EndReasonReceiver,
        reported: Arc<Mutex<Vec<Incident>>>,
    }

    #[derive(Default)]
    struct Nmis(AtomicUsize);

    impl NmiSink for Nmis {
        fn inject(&self) -> io::Result<()> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Ok(())
        }
    }

    fn policy(on_panic: OnPanic, on_watchdog: WatchdogAction) -> Fixture {
        let gate = RunGate::new();
        let (sender, endings) = EndReasonSender::new(Arc::clone(&gate));
        let reported: Arc<Mutex<Vec<Incident>>> = Arc::default();
        let listener = {
            let reported = Arc::clone(&reported);
            Box::new(move |incident| locked(&reported).push(incident))
        };
        let incidents = Incidents::new(on_panic, on_watchdog, Arc::clone(&gate), sender, listener);
        Fixture { incidents, gate, endings, reported }
    }

    impl Fixture {
        /// How the machine ends, if it does.
        fn ending(&self) -> Option<EndReason> {
            self.gate.is_closed_for(StopReason::End).then(|| self.endings.wait().unwrap())
        }
    }

    #[test]
    fn panic_is_reported_and_applies_the_configured_action() {
        use OnPanic::*;
        for (on_panic, ending) in
            [(Report, None), (Reset, Some(EndReason::Reset)), (PowerOff, Some(EndReason::GuestPanicked)), (Pause, None)]
        {
            let policy = policy(on_panic, WatchdogAction::None);
            policy.incidents.panicked(PanicKind::Panicked);
            assert_eq!(locked(&policy.reported)[0], Incident::Panic(PanicKind::Panicked));
            assert_eq!(policy.ending(), ending, "{on_panic:?}");
            assert_eq!(policy.gate.is_closed_for(StopReason::Incident), on_panic == Pause);
            assert_eq!(policy.incidents.panic(), Some(PanicKind::Panicked));
        }
    }

    #[test]
    fn crash_kernel_is_never_interrupted() {
        for on_panic in [OnPanic::Report, OnPanic::Reset, OnPanic::PowerOff, OnPanic::Pause] {
            let policy = policy(on_panic, WatchdogAction::Reset);
            policy.incidents.panicked(PanicKind::CrashKernel);
            assert!(policy.gate.is_open());
            assert_eq!(locked(&policy.reported).len(), 1);
            assert_eq!(policy.incidents.panics(), 1);
        }
    }

    #[test]
    fn watchdog_applies_the_configured_action() {
        for (action, ending) in [
            (WatchdogAction::None, None),
            (WatchdogAction::Reset, Some(EndReason::Reset)),
            (WatchdogAction::PowerOff, Some(EndReason::WatchdogExpired)),
            (WatchdogAction::InjectNmi, None),
        ] {
            let policy = policy(OnPanic::Report, action);
            let nmis = Arc::new(Nmis::default());
            policy.incidents.attach_machine(nmis.clone(), None);
            policy.incidents.expired();
            assert_eq!(*locked(&policy.reported), [Incident::WatchdogExpired]);
            assert_eq!(policy.ending(), ending, "{action:?}");
            assert_eq!(nmis.0.load(Ordering::SeqCst), usize::from(action == WatchdogAction::InjectNmi));
        }
    }

    #[test]
    fn a_pause_ends_by_resume_and_with_the_machine() {
        let policy = policy(OnPanic::Pause, WatchdogAction::Pause);
        policy.incidents.panicked(PanicKind::Panicked);
        policy.incidents.expired();
        assert_eq!(policy.incidents.pause_reason(), Some(PauseReason::GuestPanicked), "the first reason is reported");
        policy.gate.close(StopReason::Lease);
        policy.incidents.resume();
        assert!(!policy.gate.is_closed_for(StopReason::Incident) && !policy.gate.is_open());
        assert_eq!((policy.incidents.pause_reason(), policy.incidents.panic()), (None, Some(PanicKind::Panicked)));

        policy.incidents.expired();
        assert_eq!(policy.incidents.pause_reason(), Some(PauseReason::Watchdog));
        policy.incidents.attach_machine(Arc::new(Nmis::default()), None);
        assert_eq!((policy.incidents.pause_reason(), policy.incidents.panic()), (None, None));
        let migrated_panic = Some(PanicKind::CrashKernel);
        policy.incidents.attach_machine(Arc::new(Nmis::default()), migrated_panic);
        assert_eq!((policy.incidents.panic(), policy.incidents.panics()), (migrated_panic, 1));
        policy.gate.open(StopReason::Lease);
        assert!(policy.gate.is_open());
        assert_eq!((policy.incidents.panics(), policy.incidents.watchdog_expired()), (1, 2));
    }
}
