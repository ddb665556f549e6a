//! The convergence policy of pre-copy, as pure logic without clock, memory or socket access.
//!
//! Each round sends the pages that were dirty when it started. The guest is paused once the remainder can be sent
//! within the allowed downtime, unless another round would shorten the pause further. If the guest dirties memory about
//! as fast as it is sent, the vCPUs are throttled (auto-converge) by as much as the measured rates require. The rates
//! are also sampled within a round, because a round of a large guest takes minutes. If full throttling fails too, the
//! copy is aborted and the guest keeps running on the source. The timeouts are KubeVirt's defaults: 150 seconds without
//! progress, and 800 seconds per GiB in total.

use std::time::Duration;

use vmm_control::MigrationPolicy;

/// A remainder that is always small enough for the final pass.
const FINAL_ROUND_THRESHOLD_BYTES: u64 = 1 << 20;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(150);
const MIN_TOTAL_TIMEOUT: Duration = Duration::from_secs(150);
/// Maximum of extra rounds once the remainder fits in the downtime. Each must at least halve it, or is the last.
const MAX_SHORTENING_ROUNDS: u32 = 2;
/// A round counts as shrinking only if it leaves at most this many eighths of the dirty memory.
const SHRINK_THRESHOLD_EIGHTHS: u64 = 7;
/// Number of non-shrinking measurements tolerated before throttling starts.
const MEASUREMENTS_BEFORE_THROTTLE: u32 = 1;
/// One measurement divides the vCPUs' running time by at most this, so that a burst does not stop the guest.
const MAX_SLOWDOWN_STEP: u8 = 4;
/// How often the dirty log is read within a round, as in QEMU.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Below 100, because a vCPU that never runs could not finish work that others wait for.
pub const MAX_THROTTLE_PERCENT: u8 = 99;

/// The time limits of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum pause for sending the remaining memory.
    pub downtime: Duration,
    /// Maximum time from the first byte until the guest is paused.
    pub total_timeout: Duration,
}

impl Limits {
    /// Limits for a guest of `memory_bytes`. `total` defaults to a value proportional to that size.
    pub fn new(downtime: Duration, total_timeout: Option<Duration>, memory_bytes: u64) -> Self {
        let default_timeout = (u128::from(memory_bytes) * u128::from(MigrationPolicy::DEFAULT_SECONDS_PER_GIB)) >> 30;
        let default_timeout =
            Duration::from_secs(u64::try_from(default_timeout).unwrap_or(u64::MAX)).max(MIN_TOTAL_TIMEOUT);
        Self { downtime, total_timeout: total_timeout.unwrap_or(default_timeout) }
    }
}

/// The measurements of a finished round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundStats {
    pub sent_bytes: u64,
    pub duration: Duration,
    /// Memory that is due for the next round.
    pub dirty_bytes: u64,
}

/// The decision after a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoundDecision {
    /// Run another round, with the vCPUs stopped for this share of the time.
    Continue {
        throttle_percent: u8,
    },
    /// Pause the guest and send the remainder.
    Final,
    Abort(AbortReason),
}

/// The reason why pre-copy was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AbortReason {
    #[error(
        "the guest dirties memory faster than it can be sent: no progress in {seconds} seconds, with its vCPUs \
         throttled by {throttle_percent} %"
    )]
    NoProgress { seconds: u64, throttle_percent: u8 },
    #[error("pre-copy did not converge within {seconds} seconds")]
    TooLong { seconds: u64 },
}

/// The state of the round in progress.
#[derive(Debug, Clone, Copy, Default)]
struct CurrentRound {
    /// The throttle with which the round started.
    throttle_percent: u8,
    /// The arguments of the last sample.
    done_bytes: u64,
    dirty_bytes: u64,
    /// A sample has shown that the round does not shrink. Its end must not count that again.
    has_non_converging_sample: bool,
}

/// The convergence state of one copy.
#[derive(Debug, Clone)]
pub struct Precopy {
    limits: Limits,
    elapsed: Duration,
    /// Dirty memory after the last round; initially all memory.
    dirty_bytes: u64,
    /// The smallest remainder since the throttle reached its maximum, and when it was reached.
    min_dirty_bytes: u64,
    min_dirty_at: Duration,
    /// Extra rounds run although the guest could have been paused.
    shortening_rounds: u32,
    /// Rounds and samples in which the dirty set did not shrink.
    non_converging_samples: u32,
    throttle_percent: u8,
    current: CurrentRound,
}

impl Precopy {
    pub fn new(limits: Limits, memory_bytes: u64) -> Self {
        Self {
            limits,
            elapsed: Duration::ZERO,
            dirty_bytes: memory_bytes,
            min_dirty_bytes: memory_bytes,
            min_dirty_at: Duration::ZERO,
            shortening_rounds: 0,
            non_converging_samples: 0,
            throttle_percent: 0,
            current: CurrentRound::default(),
        }
    }

    /// Returns the abort reason if the current round, after `in_round`, exceeds the total timeout.
    pub fn check_timeout(&self, round_elapsed: Duration) -> Option<AbortReason> {
        let seconds = self.limits.total_timeout.as_secs();
        (self.elapsed.saturating_add(round_elapsed) > self.limits.total_timeout)
            .then_some(AbortReason::TooLong { seconds })
    }

    /// Returns the throttle for a sample within a round. Since the round started, `done_bytes` of its memory were sent
    /// or skipped, and `dirty_bytes` became due for the next round.
    pub(super) fn record_sample(&mut self, done_bytes: u64, dirty_bytes: u64) -> u8 {
        let sent = done_bytes.saturating_sub(self.current.done_bytes);
        let dirtied = dirty_bytes.saturating_sub(self.current.dirty_bytes);
        (self.current.done_bytes, self.current.dirty_bytes) = (done_bytes, dirty_bytes);
        // A working set below half of the round lets the round shrink, however fast the guest rewrites it.
        if dirty_bytes > self.dirty_bytes / 2 && !is_converging(sent, dirtied) {
            self.current.has_non_converging_sample = true;
            self.increase_throttle(sent, dirtied);
        }
        self.throttle_percent
    }

    /// Decides the next step after a round.
    pub fn finish_round(&mut self, round: RoundStats) -> RoundDecision {
        let RoundStats { sent_bytes, duration, dirty_bytes } = round;
        self.elapsed = self.elapsed.saturating_add(duration);
        let overtime = self.check_timeout(Duration::ZERO);
        if dirty_bytes < FINAL_ROUND_THRESHOLD_BYTES {
            return RoundDecision::Final;
        }
        if fits_in_downtime(dirty_bytes, sent_bytes, duration, self.limits.downtime) {
            let has_halved = dirty_bytes <= self.dirty_bytes / 2;
            if !has_halved || self.shortening_rounds == MAX_SHORTENING_ROUNDS || overtime.is_some() {
                return RoundDecision::Final;
            }
            self.shortening_rounds += 1;
        }
        if let Some(reason) = overtime {
            return RoundDecision::Abort(reason);
        }
        // Only rounds that ran at full throttle from their start count towards the progress timeout.
        if self.current.throttle_percent < MAX_THROTTLE_PERCENT || dirty_bytes < self.min_dirty_bytes {
            (self.min_dirty_bytes, self.min_dirty_at) = (dirty_bytes, self.elapsed);
        }
        let stalled_for = self.elapsed.saturating_sub(self.min_dirty_at);
        if stalled_for >= PROGRESS_TIMEOUT {
            let (seconds, throttle_percent) = (stalled_for.as_secs(), self.throttle_percent);
            return RoundDecision::Abort(AbortReason::NoProgress { seconds, throttle_percent });
        }
        if !self.current.has_non_converging_sample && !is_converging(self.dirty_bytes, dirty_bytes) {
            self.increase_throttle(self.dirty_bytes, dirty_bytes);
        }
        self.dirty_bytes = dirty_bytes;
        self.current = CurrentRound { throttle_percent: self.throttle_percent, ..CurrentRound::default() };
        RoundDecision::Continue { throttle_percent: self.throttle_percent }
    }

    /// Raises the throttle so that the guest dirties half as much as is sent, assuming that its writes are proportional
    /// to its running time. The arguments are measured over the same time, and do not [shrink](shrinks).
    fn increase_throttle(&mut self, sent_bytes: u64, dirtied_bytes: u64) {
        self.non_converging_samples = self.non_converging_samples.saturating_add(1);
        if self.non_converging_samples <= MEASUREMENTS_BEFORE_THROTTLE {
            return;
        }
        let running_percent = 100 - self.throttle_percent;
        let target_running_percent =
            u128::from(running_percent) * u128::from(sent_bytes) / (2 * u128::from(dirtied_bytes)).max(1);
        let target_running_percent = u8::try_from(target_running_percent)
            .unwrap_or(running_percent)
            .clamp(running_percent / MAX_SLOWDOWN_STEP, running_percent);
        self.throttle_percent = (100 - target_running_percent).min(MAX_THROTTLE_PERCENT);
    }
}

/// Whether the dirty set shrinks noticeably if `dirtied_bytes` are written while `sent_bytes` are sent.
fn is_converging(sent_bytes: u64, dirtied_bytes: u64) -> bool {
    dirtied_bytes <= sent_bytes / 8 * SHRINK_THRESHOLD_EIGHTHS
}

/// Whether `dirty_bytes` can be sent within `budget` at the last round's rate. A round that sent nothing gives no rate.
fn fits_in_downtime(dirty_bytes: u64, sent_bytes: u64, duration: Duration, downtime: Duration) -> bool {
    sent_bytes > 0
        && u128::from(dirty_bytes).saturating_mul(duration.as_nanos())
            <= u128::from(sent_bytes).saturating_mul(downtime.as_nanos())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: u64 = 1 << 20;
    const MEMORY: u64 = 1 << 30;
    const SECOND: Duration = Duration::from_secs(1);

    fn precopy() -> Precopy {
        Precopy::new(Limits::new(Duration::from_millis(300), None, MEMORY), MEMORY)
    }

    fn round(sent_mib: u64, millis: u64, dirty_mib: u64) -> RoundStats {
        RoundStats { sent_bytes: sent_mib * MIB, duration: Duration::from_millis(millis), dirty_bytes: dirty_mib * MIB }
    }

    #[test]
    fn a_guest_that_hardly_writes_stops_after_the_first_round() {
        assert_eq!(precopy().finish_round(round(1024, 1000, 0)), RoundDecision::Final);
        assert_eq!(precopy().finish_round(round(1024, 1000, 310)), RoundDecision::Continue { throttle_percent: 0 });
        // The bandwidth is unknown, but the remainder is negligible.
        let little = RoundStats { dirty_bytes: MIB - 1, ..round(0, 1000, 0) };
        assert_eq!(precopy().finish_round(little), RoundDecision::Final);
        assert_eq!(precopy().finish_round(round(0, 0, 2)), RoundDecision::Continue { throttle_percent: 0 });
        // All memory is dirty again, but the measured bandwidth is unlimited.
        assert_eq!(precopy().finish_round(round(1, 0, 1024)), RoundDecision::Final);
    }

    #[test]
    fn extra_rounds_run_while_they_halve_the_remainder() {
        let on = RoundDecision::Continue { throttle_percent: 0 };
        let mut halving = precopy();
        assert_eq!(halving.finish_round(round(1024, 1000, 300)), on);
        assert_eq!(halving.finish_round(round(300, 300, 150)), on);
        assert_eq!(halving.finish_round(round(150, 150, 75)), RoundDecision::Final, "extra rounds are limited");

        let mut steady = precopy();
        assert_eq!(steady.finish_round(round(1024, 1000, 300)), on);
        assert_eq!(steady.finish_round(round(300, 300, 160)), RoundDecision::Final);

        let mut late = precopy();
        assert_eq!(
            late.finish_round(round(8192, 801_000, 2)),
            RoundDecision::Final,
            "a copy that can finish is not aborted"
        );
    }

    #[test]
    fn throttling_starts_at_the_second_non_shrinking_round() {
        let mut precopy = precopy();
        let mut throttle = Vec::new();
        for dirty_mib in [500, 500, 500, 400, 500, 500, 500, 500, 500, 500, 500, 500, 500] {
            match precopy.finish_round(round(100, 1000, dirty_mib)) {
                RoundDecision::Continue { throttle_percent } => throttle.push(throttle_percent),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(throttle, [0, 0, 50, 50, 80, 90, 95, 98, 99, 99, 99, 99, 99]);
    }

    #[test]
    fn a_burst_raises_the_throttle_by_a_bounded_step() {
        let mut precopy = precopy();
        assert_eq!(precopy.record_sample(MIB, 600 * MIB), 0);
        assert_eq!(precopy.record_sample(2 * MIB, 1000 * MIB), 75);
        assert_eq!(precopy.record_sample(500 * MIB, 1000 * MIB), 75);
        assert_eq!(precopy.finish_round(round(1024, 20_000, 1000)), RoundDecision::Continue { throttle_percent: 75 });
    }

    #[test]
    fn copy_without_progress_is_aborted() {
        let mut precopy = Precopy::new(Limits::new(Duration::ZERO, Some(Duration::MAX), MEMORY), MEMORY);
        for throttle_percent in [0, 0, 50, 75, 88, 94, 97, 99, 99] {
            assert_eq!(precopy.finish_round(round(500, 100_000, 500)), RoundDecision::Continue { throttle_percent });
        }
        let given_up = RoundDecision::Abort(AbortReason::NoProgress { seconds: 150, throttle_percent: 99 });
        assert_eq!(precopy.finish_round(round(500, 50_000, 500)), given_up);

        let mut gaining = self::precopy();
        for dirty_mib in (493..500).rev() {
            assert!(matches!(gaining.finish_round(round(500, 100_000, dirty_mib)), RoundDecision::Continue { .. }));
        }
        assert_eq!(gaining.check_timeout(SECOND * 100), None);
        assert_eq!(gaining.check_timeout(SECOND * 101), Some(AbortReason::TooLong { seconds: 800 }));
        let too_long = RoundDecision::Abort(AbortReason::TooLong { seconds: 800 });
        assert_eq!(gaining.finish_round(round(500, 101_000, 400)), too_long);
        assert_eq!(
            gaining.finish_round(round(500, 1, 0)),
            RoundDecision::Final,
            "a copy that can finish is not aborted"
        );
    }

    #[test]
    fn total_timeout_scales_with_memory() {
        let total = |memory| Limits::new(SECOND, None, memory).total_timeout;
        assert_eq!(total(16 * MIB), SECOND * 150);
        assert_eq!(total(2 << 30), SECOND * 1600);
        assert!(total(u64::MAX) > SECOND);
        assert_eq!(Limits::new(SECOND, Some(SECOND), MEMORY).total_timeout, SECOND);
    }

    proptest! {
        /// For any measurements, the throttle only increases and stays in bounds, the guest is paused only if the
        /// remainder fits in the downtime, and the copy ends at its timeout.
        #[test]
        fn every_copy_ends_within_its_bounds(
            rounds in proptest::collection::vec((any::<u64>(), 1u64..40_000_000, prop_oneof![0..4 * MIB, any::<u64>()]), 1..60),
            downtime_ms in 1u64..10_000,
        ) {
            let downtime = Duration::from_millis(downtime_ms);
            let limits = Limits::new(downtime, None, MEMORY);
            let mut precopy = Precopy::new(limits, MEMORY);
            let (mut before, mut elapsed) = (0, Duration::ZERO);
            for (sent_bytes, micros, dirty_bytes) in rounds {
                let took = Duration::from_micros(micros);
                elapsed += took;
                match precopy.finish_round(RoundStats { sent_bytes, duration: took, dirty_bytes }) {
                    RoundDecision::Continue { throttle_percent } => {
                        prop_assert!(throttle_percent >= before && throttle_percent <= MAX_THROTTLE_PERCENT);
                        prop_assert!(elapsed <= limits.total_timeout);
                        before = throttle_percent;
                    }
                    RoundDecision::Final => {
                        let needs = took.as_secs_f64() * dirty_bytes as f64 / sent_bytes as f64;
                        prop_assert!(dirty_bytes < MIB || needs <= downtime.as_secs_f64() * 1.000_001);
                        break;
                    }
                    RoundDecision::Abort(AbortReason::TooLong { .. }) => {
                        prop_assert!(elapsed > limits.total_timeout);
                        break;
                    }
                    RoundDecision::Abort(AbortReason::NoProgress { .. }) => {
                        prop_assert!(elapsed >= PROGRESS_TIMEOUT && before == MAX_THROTTLE_PERCENT);
                        break;
                    }
                }
            }
        }

        /// A guest whose dirty rate falls with throttling migrates if full throttling brings it clearly below the
        /// bandwidth. Either way, the number of rounds is bounded.
        #[test]
        fn sufficiently_throttled_guest_converges(writes_mib in 0u64..100_000, mib_per_second in 10u64..1000) {
            let mut precopy = precopy();
            let (mut sending, mut throttle) = (MEMORY, 0u8);
            let mut end = None;
            for _ in 0..10_000 {
                let took = Duration::from_secs_f64(sending as f64 / (mib_per_second * MIB) as f64);
                let written = writes_mib as f64 * MIB as f64 * took.as_secs_f64() * f64::from(100 - throttle) / 100.0;
                let dirty_bytes = (written as u64).min(MEMORY / 2);
                match precopy.finish_round(RoundStats { sent_bytes: sending, duration: took, dirty_bytes }) {
                    RoundDecision::Continue { throttle_percent } => (sending, throttle) = (dirty_bytes, throttle_percent),
                    other => {
                        end = Some(other);
                        break;
                    }
                }
            }
            let can = writes_mib < mib_per_second * 50;
            prop_assert!(end.is_some());
            prop_assert!(!can || mib_per_second < 100 || end == Some(RoundDecision::Final), "{end:?}");
        }
    }
}
