//! pvpanic: the port through which a guest kernel reports a panic. This is QEMU's interface (docs/specs/pvpanic), which
//! Linux and Windows drivers support; its DSDT id is QEMU0001.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use vmm_control::PanicKind;

use crate::bus::PioDevice;
use crate::incident::PanicSink;
use crate::sync::locked;

/// The kernel has panicked and halts, or reboots by itself.
const PANICKED: u8 = 1 << 0;
/// The kernel has panicked, and a preloaded crash kernel takes over.
const CRASH_LOADED: u8 = 1 << 1;
/// The supported events, which a read returns.
const SUPPORTED_EVENTS: u8 = PANICKED | CRASH_LOADED;

/// The port. Each event is reported once per machine, so repeated writes cost nothing.
pub struct PvPanic {
    reported: u8,
    sink: Arc<dyn PanicSink>,
}

/// The port as it is saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedPvPanic {
    /// Events that the guest has reported.
    pub reported: u8,
}

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum PvPanicError {
    #[error("the saved pvpanic state has the events {found:#04x}, but only {SUPPORTED_EVENTS:#04x} are supported")]
    UnsupportedEvents { found: u8 },
}

impl PvPanic {
    pub fn new(sink: Arc<dyn PanicSink>) -> Self {
        Self { reported: 0, sink }
    }

    pub fn save(&self) -> SavedPvPanic {
        SavedPvPanic { reported: self.reported }
    }

    /// The panic that the guest has reported. If it reported both events, no crash kernel is left to run.
    pub fn reported(&self) -> Option<PanicKind> {
        match self.reported {
            0 => None,
            reported if reported & PANICKED != 0 => Some(PanicKind::Panicked),
            _ => Some(PanicKind::CrashKernel),
        }
    }

    /// Restores the reported events without notifying the sink again.
    pub fn restore(&mut self, saved: &SavedPvPanic) -> Result<(), PvPanicError> {
        if saved.reported & !SUPPORTED_EVENTS != 0 {
            return Err(PvPanicError::UnsupportedEvents { found: saved.reported });
        }
        self.reported = saved.reported;
        Ok(())
    }
}

/// Panics detected by other means are recorded and deduplicated here too.
impl PanicSink for Mutex<PvPanic> {
    fn panicked(&self, kind: PanicKind) {
        let event = if kind == PanicKind::Panicked { PANICKED } else { CRASH_LOADED };
        locked(self).write(0, &[event]);
    }
}

impl PioDevice for PvPanic {
    fn read(&mut self, _port_offset: u16, data: &mut [u8]) {
        data.fill(SUPPORTED_EVENTS);
    }

    fn write(&mut self, _port_offset: u16, data: &[u8]) {
        let [events] = data else {
            return;
        };
        let new_events = events & SUPPORTED_EVENTS & !self.reported;
        self.reported |= new_events;
        // A kernel that reports both has no crash kernel left to run.
        if new_events & PANICKED != 0 {
            self.sink.panicked(PanicKind::Panicked);
        } else if new_events & CRASH_LOADED != 0 {
            self.sink.panicked(PanicKind::CrashKernel);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Default)]
    struct RecordingSink(Mutex<Vec<PanicKind>>);

    impl PanicSink for RecordingSink {
        fn panicked(&self, kind: PanicKind) {
            self.0.lock().unwrap().push(kind);
        }
    }

    fn port() -> (PvPanic, Arc<RecordingSink>) {
        let reports = Arc::new(RecordingSink::default());
        (PvPanic::new(reports.clone()), reports)
    }

    #[test]
    fn a_driver_finds_both_events_and_reports_one() {
        let (mut port, reports) = port();
        let mut events = [0];
        port.read(0, &mut events);
        assert_eq!(events, [3]);
        port.write(0, &[1]);
        assert_eq!(*reports.0.lock().unwrap(), [PanicKind::Panicked]);
    }

    #[test]
    fn a_panic_of_the_crash_kernel_is_reported() {
        let (mut port, reports) = port();
        port.write(0, &[2]);
        port.write(0, &[2]);
        port.write(0, &[1]);
        assert_eq!(*reports.0.lock().unwrap(), [PanicKind::CrashKernel, PanicKind::Panicked]);
    }

    #[test]
    fn a_restored_event_is_not_reported_again() {
        let (mut old, _) = port();
        old.write(0, &[1]);
        let saved = old.save();
        let (mut new, reports) = port();
        new.restore(&saved).unwrap();
        new.write(0, &[1]);
        assert!(reports.0.lock().unwrap().is_empty());
        assert_eq!(new.reported(), Some(PanicKind::Panicked));
        assert_eq!(new.restore(&SavedPvPanic { reported: 4 }), Err(PvPanicError::UnsupportedEvents { found: 4 }));
    }

    proptest! {
        /// For any writes of any width, each supported event is reported at most once, and no other.
        #[test]
        fn repeated_events_are_reported_once(
            writes in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..5), 0..50)
        ) {
            let (mut port, reports) = port();
            for data in &writes {
                port.write(0, data);
            }
            let reports = reports.0.lock().unwrap();
            let was_written = |bit: u8| writes.iter().any(|data| data.len() == 1 && data[0] & bit != 0);
            let count = |kind| reports.iter().filter(|reports| **reports == kind).count();
            prop_assert_eq!(count(PanicKind::Panicked), usize::from(was_written(PANICKED)));
            prop_assert!(count(PanicKind::CrashKernel) <= usize::from(was_written(CRASH_LOADED)));
        }
    }
}
