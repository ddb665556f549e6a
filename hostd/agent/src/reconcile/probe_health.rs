//! Decides when failed liveness probes reset a guest. It does no I/O, and the caller supplies the time.

use std::time::Duration;

/// Consecutive failures that cause a reset.
const FAILURE_THRESHOLD: u32 = 3;
/// Time for a guest to boot after a machine reset, and to shut down before one. The time to boot doubles with each
/// reset by a probe that does not help.
const GRACE_PERIOD: Duration = Duration::from_secs(120);
const MAX_DOUBLINGS: u32 = 8;

/// The result of one round of probes, with the state of the guest after it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProbeRound {
    pub passed: bool,
    /// The VMM's count of machine resets, whatever caused them.
    pub machine_resets: u64,
    /// The guest is frozen, or its agent has closed its port, as at the start of a shutdown.
    pub expects_outage: bool,
}

/// The probe state of one guest.
#[derive(Debug)]
pub(super) struct LivenessTracker {
    /// The guest has passed all of its probes once. Failures count only after that.
    was_healthy: bool,
    failures: u32,
    /// Resets by a probe since the guest last passed.
    probe_resets: u32,
    machine_resets: Option<u64>,
    boot_grace_left: Duration,
    /// Only a machine reset or a recovery refills this, so that an agent in a crash loop or a failing thaw cannot hide
    /// a hung guest.
    outage_grace_left: Duration,
    /// The time of the last round, unless the guest has been skipped since.
    probed_at: Option<Duration>,
}

impl LivenessTracker {
    /// A guest that `was_healthy` on another host or under an earlier hostd may be rebooting, so it gets a grace period.
    pub(crate) fn new(was_healthy: bool) -> LivenessTracker {
        LivenessTracker {
            was_healthy,
            failures: 0,
            probe_resets: 0,
            machine_resets: None,
            boot_grace_left: GRACE_PERIOD,
            outage_grace_left: GRACE_PERIOD,
            probed_at: None,
        }
    }

    pub(crate) fn was_healthy(&self) -> bool {
        self.was_healthy
    }

    /// Records that the guest is paused, migrating or stopping. That time does not count against a grace period.
    pub(crate) fn skip(&mut self) {
        self.failures = 0;
        self.probed_at = None;
    }

    /// Returns whether to reset the guest.
    pub(crate) fn record_and_check_reset(&mut self, round: ProbeRound, now: Duration) -> bool {
        let elapsed = self.probed_at.replace(now).map_or(Duration::ZERO, |at| now.saturating_sub(at));
        self.boot_grace_left = self.boot_grace_left.saturating_sub(elapsed);
        self.was_healthy |= round.passed;
        // A probe that passed in this round may have reached the previous boot.
        if self
            .machine_resets
            .replace(round.machine_resets)
            .is_some_and(|previous_resets| previous_resets != round.machine_resets)
        {
            self.begin_boot();
            return false;
        }
        let is_outage_tolerated = round.expects_outage && !self.outage_grace_left.is_zero();
        if round.expects_outage {
            self.outage_grace_left = self.outage_grace_left.saturating_sub(elapsed);
        } else if round.passed {
            self.outage_grace_left = GRACE_PERIOD;
        }
        if round.passed {
            self.probe_resets = 0;
            self.boot_grace_left = Duration::ZERO;
        }
        if round.passed || is_outage_tolerated || !self.was_healthy || !self.boot_grace_left.is_zero() {
            self.failures = 0;
            return false;
        }
        self.failures += 1;
        if self.failures < FAILURE_THRESHOLD {
            return false;
        }
        self.probe_resets += 1;
        self.begin_boot();
        true
    }

    fn begin_boot(&mut self) {
        self.failures = 0;
        self.boot_grace_left = GRACE_PERIOD * 2_u32.pow(self.probe_resets.saturating_sub(1).min(MAX_DOUBLINGS));
        self.outage_grace_left = GRACE_PERIOD;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indexes at which a guest is reset, given rounds that are ten seconds apart:
    ///
    /// - `+` and `-`: the probes pass or fail.
    /// - `C` and `c`: they pass or fail while the agent's port is closed or the guest is frozen.
    /// - `R` and `r`: they pass or fail, and the machine was reset.
    /// - `p`: the guest is paused.
    fn resets_of(mut health: LivenessTracker, pattern: &str) -> Vec<usize> {
        let mut machine_resets = 5;
        let is_reset = |(index, symbol): &(usize, char)| {
            if *symbol == 'p' {
                health.skip();
                return false;
            }
            machine_resets += u64::from("Rr".contains(*symbol));
            let round =
                ProbeRound { passed: "+CR".contains(*symbol), machine_resets, expects_outage: "Cc".contains(*symbol) };
            health.record_and_check_reset(round, Duration::from_secs(10) * *index as u32)
        };
        pattern.chars().enumerate().filter(is_reset).map(|(index, _)| index).collect()
    }

    fn resets(pattern: &str) -> Vec<usize> {
        resets_of(LivenessTracker::new(false), pattern)
    }

    fn silent(rounds: usize) -> String {
        "-".repeat(rounds)
    }

    #[test]
    fn a_guest_is_reset_only_after_it_stops_responding() {
        assert!(resets(&silent(50)).is_empty(), "it never came up, or has no such service");
        assert!(resets("-+--+--+--").is_empty(), "fewer than three consecutive failures");
        assert_eq!(resets("-+---"), [4]);
    }

    #[test]
    fn the_boot_grace_period_doubles() {
        // Two, four and eight minutes, plus three probes each.
        assert_eq!(resets(&format!("+{}", silent(120))), [3, 17, 43, 93]);
        assert_eq!(resets("+---++---"), [3, 8], "a successful probe resets the backoff");
        let observed = format!("+---r{}r{}", silent(14), silent(26));
        assert_eq!(resets(&observed), [3, 18, 45], "the machine reset that a probe caused keeps the backoff");
    }

    #[test]
    fn every_machine_reset_starts_the_grace_period() {
        assert!(resets(&format!("+--r{0}r{0}+", silent(12))).is_empty(), "an update that reboots twice");
        assert_eq!(resets(&format!("+r{}", silent(14))), [15], "it hangs while it boots");
        assert_eq!(resets(&format!("+R{}", silent(14))), [15], "the previous boot passed the probe");
        assert_eq!(resets("+r--+---"), [7], "it hangs after it has booted");
    }

    #[test]
    fn a_closed_port_or_a_freeze_excuses_failures_for_a_limited_time() {
        let closed = "c".repeat(10);
        assert!(resets(&format!("+CC{closed}r{}{closed}r", silent(10))).is_empty(), "services outlive the agent");
        assert!(resets(&format!("+{closed}+{closed}+")).is_empty(), "two snapshots");
        assert_eq!(resets(&format!("+{}", "c".repeat(15))), [15], "it hangs while it shuts down");
        assert_eq!(resets(&format!("+{}", "c-".repeat(13))), [26], "its agent is in a crash loop");
    }

    #[test]
    fn a_pause_clears_the_failures_and_stops_the_grace_period() {
        assert_eq!(resets("+--p---"), [6]);
        assert_eq!(resets(&format!("+r{}{}", "p".repeat(30), silent(15))), [46]);
    }

    #[test]
    fn a_new_hostd_gives_a_grace_period_and_then_resets_a_hung_guest() {
        assert_eq!(resets_of(LivenessTracker::new(true), &silent(15)), [14]);
    }
}
