//! How far ahead of its guest a thin volume on a LUN is extended: by what the guest writes during twice the time that
//! an extension takes. Both are measured.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use statemachine::storage::extents::HEADROOM_BYTES;
use statemachine::storage::{GIB, StoredVolume};

/// Between two queries of how far a guest has written.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Assumed while extensions are faster, because the next may meet a leader election.
const REACTION_TIME_MIN: Duration = Duration::from_secs(2);
/// Extents are never taken back, so one outlier must not cost much space.
const HEADROOM_BYTES_MAX: u64 = 16 * GIB;
/// Peaks are forgotten slowly: guests write in bursts.
const RATE_HALF_LIFE: Duration = Duration::from_secs(60);
const REACTION_HALF_LIFE: Duration = Duration::from_secs(600);

/// The extension policy for one top volume of a running guest.
#[derive(Debug, Clone)]
pub struct GrowthPolicy {
    /// Where the image ended at `sampled_at`.
    written_end: u64,
    sampled_at: Instant,
    peak_bytes_per_second: f64,
    /// The longest time between two samples, which includes the extension that the first has caused.
    peak_reaction_seconds: f64,
}

impl GrowthPolicy {
    /// `end` must include the data that the image had when it was opened, which would otherwise count as a burst.
    pub fn new(now: Instant, written_end: u64) -> GrowthPolicy {
        GrowthPolicy { written_end, sampled_at: now, peak_bytes_per_second: 0.0, peak_reaction_seconds: 0.0 }
    }

    /// Takes a sample of the guest's highest write, and returns the size to extend the volume to, if any.
    pub fn sample(&mut self, now: Instant, written_end: u64, volume: &StoredVolume) -> Option<u64> {
        let elapsed = now.saturating_duration_since(self.sampled_at).max(POLL_INTERVAL).as_secs_f64();
        let decayed = |peak: f64, half_life: Duration| peak * 0.5f64.powf(elapsed / half_life.as_secs_f64());
        let rate = written_end.saturating_sub(self.written_end) as f64 / elapsed;
        self.peak_bytes_per_second = decayed(self.peak_bytes_per_second, RATE_HALF_LIFE).max(rate);
        self.peak_reaction_seconds = decayed(self.peak_reaction_seconds, REACTION_HALF_LIFE).max(elapsed);
        (self.written_end, self.sampled_at) = (self.written_end.max(written_end), now);
        volume.growth_target_with_headroom(self.written_end, self.headroom_bytes())
    }

    pub fn headroom_bytes(&self) -> u64 {
        let seconds = 2.0 * self.peak_reaction_seconds.max(REACTION_TIME_MIN.as_secs_f64());
        ((self.peak_bytes_per_second * seconds) as u64).clamp(HEADROOM_BYTES, HEADROOM_BYTES_MAX)
    }
}
