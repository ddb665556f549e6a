//! A hash of everything that happened in a run, to detect nondeterminism. With `--trace`, the events are also printed.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

use statemachine::HostId;

#[derive(Clone)]
pub struct Trace {
    hasher: Arc<Mutex<blake3::Hasher>>,
    verbosity: TraceVerbosity,
}

/// How much of a run is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum TraceVerbosity {
    #[default]
    Nothing,
    Notes,
    Packets,
}

impl Trace {
    pub fn new(verbosity: TraceVerbosity) -> Trace {
        Trace { hasher: Arc::default(), verbosity }
    }

    pub fn record_packet(&self, now_ms: u64, from: HostId, to: HostId, (kind, channel, len): &(u8, u16, usize)) {
        let mut hasher = self.hasher.lock().unwrap_or_else(PoisonError::into_inner);
        for number in [now_ms, from.0, to.0, u64::from(*kind), u64::from(*channel), *len as u64] {
            hasher.update(&number.to_le_bytes());
        }
        if self.verbosity == TraceVerbosity::Packets {
            println!("{:>9.3} {from} -> {to} kind {kind} channel {channel} {len} bytes", now_ms as f64 / 1000.0);
        }
    }

    /// Records a human-readable event.
    pub fn note(&self, now_ms: u64, message: impl Display) {
        let line = format!("{:>9.3} {message}", now_ms as f64 / 1000.0);
        self.hasher.lock().unwrap_or_else(PoisonError::into_inner).update(line.as_bytes());
        if self.verbosity >= TraceVerbosity::Notes {
            println!("{line}");
        }
    }

    pub fn hash(&self) -> String {
        let hash = self.hasher.lock().unwrap_or_else(PoisonError::into_inner).finalize();
        hash.to_hex()[..16].to_owned()
    }
}
