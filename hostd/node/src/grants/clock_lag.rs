//! Distinguishes a host clock that is behind the leader's from heartbeats that were delayed.
//!
//! A heartbeat carries its send time, so every delay on the way makes the sender's clock appear further behind. One
//! heartbeat therefore proves that a clock is ahead, but never that it is behind.

use std::time::Duration;

use super::lease_manager::MonotonicTime;

const SAMPLES_MIN: u32 = 4;
/// Longer than a burst of heartbeats that have waited in the same queue.
const SPAN_MIN: Duration = Duration::from_secs(5);

/// The consecutive heartbeats of one host that appeared too old while the leader was responsive.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ClockLagEvidence {
    samples: u32,
    first: MonotonicTime,
    last: MonotonicTime,
}

impl ClockLagEvidence {
    pub(super) fn record(&mut self, now: MonotonicTime) {
        if self.samples == 0 {
            self.first = now;
        }
        (self.samples, self.last) = (self.samples.saturating_add(1), now);
    }

    pub(super) fn clear(&mut self) {
        self.samples = 0;
    }

    pub(super) fn is_conclusive(&self) -> bool {
        self.samples >= SAMPLES_MIN && self.last.saturating_sub(self.first) >= SPAN_MIN
    }
}
