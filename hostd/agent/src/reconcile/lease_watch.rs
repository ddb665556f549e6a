//! Decides when quorate-watchdog enforces the lease of a guest that got it while running.
//!
//! The watchdog sends no acknowledgement, and a package upgrade does not restart it. But every release of it reads the
//! guests' `config.json` before each ping of the device, once a second. One interval after the file was written, it
//! therefore either follows the guest or no longer pings.
//!
//! For a guest that does not respond, the watchdog counts up to a whole lease from the moment at which it found the file.
//! The leader counts from its last grant, so there must be a grant that is later than that moment.

use vmm_control::MAX_LEASE_NS;

use crate::lease::clock::Boottime;

/// The watchdog's ping interval, from `hostd/watchdog/src/watch.rs`.
const SCAN_INTERVAL_NS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct WatchdogCoverage {
    /// When `config.json` was first known to have the class `lease`.
    recorded_at: Option<Boottime>,
    is_enforced: bool,
}

impl WatchdogCoverage {
    /// `deadline` is the VMM's current deadline. Call this only while `config.json` has the class `lease`. Returns true
    /// once: for the first deadline whose heartbeat was sent after the watchdog's scan.
    pub(super) fn becomes_enforced(&mut self, deadline: Boottime, now: Boottime) -> bool {
        let scanned_ns = self.recorded_at.get_or_insert(now).as_ns() + SCAN_INTERVAL_NS;
        deadline.as_ns() >= scanned_ns + MAX_LEASE_NS && !std::mem::replace(&mut self.is_enforced, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_watched_from_the_first_grant_after_the_scan() {
        let mut watch = WatchdogCoverage::default();
        let mut see =
            |deadline_ms, now_ms| watch.becomes_enforced(Boottime::from_ms(deadline_ms), Boottime::from_ms(now_ms));
        assert!(!see(112_000, 100_000));
        assert!(!see(112_000, 105_000), "time alone is not enough");
        assert!(!see(113_499, 105_000));
        assert!(see(113_500, 105_000));
        assert!(!see(118_000, 106_000), "reported once");
    }
}
