//! Restart backoff for guests in a crash loop.

use serde::{Deserialize, Serialize};

use crate::ids::HostId;

const MAX_DOUBLINGS: u32 = 16;

/// Tracks unexpected exits in quick succession. Each one delays the next start further, and failed hosts are avoided.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Setback")]
pub struct RestartBackoff {
    pub count: u32,
    /// The timestamp of the last exit.
    pub last_ms: u64,
    /// The hosts on which the guest failed to start or lost its storage, each once, most recent last.
    pub hosts: Vec<HostId>,
}

impl RestartBackoff {
    /// The backoff resets if the time between two exits, including the delay, exceeds this.
    const RESET_AFTER_MS: u64 = 10 * 60 * 1000;
    const MIN_DELAY_MS: u64 = 1000;
    const MAX_DELAY_MS: u64 = 5 * 60 * 1000;
    const HOSTS_MAX: usize = 32;

    /// Records another exit at `at_ms`. `failed_on` is the host to avoid, if any.
    pub fn record_failure(mut self, at_ms: u64, failed_on: Option<HostId>) -> RestartBackoff {
        if at_ms.saturating_sub(self.last_ms) > RestartBackoff::RESET_AFTER_MS {
            self = RestartBackoff::default();
        }
        self.count = self.count.saturating_add(1);
        self.last_ms = at_ms;
        if let Some(host) = failed_on {
            self.hosts.retain(|listed| *listed != host);
            self.hosts.push(host);
            let excess_count = self.hosts.len().saturating_sub(RestartBackoff::HOSTS_MAX);
            self.hosts.drain(..excess_count);
        }
        self
    }

    /// The delay before the next start: 1 s at first, doubling each time, up to 5 min.
    pub fn delay_ms(&self) -> u64 {
        let doublings = self.count.saturating_sub(1).min(MAX_DOUBLINGS);
        (RestartBackoff::MIN_DELAY_MS << doublings).min(RestartBackoff::MAX_DELAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_and_resets_after_a_long_run() {
        let mut backoff = RestartBackoff::default();
        let mut waits_s = Vec::new();
        for _ in 0..10 {
            let at_ms = backoff.last_ms + backoff.delay_ms();
            backoff = backoff.record_failure(at_ms, None);
            waits_s.push(backoff.delay_ms() / 1000);
        }
        assert_eq!(waits_s, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300]);
        let later = backoff.last_ms + RestartBackoff::RESET_AFTER_MS + 1;
        assert_eq!(backoff.record_failure(later, None).delay_ms(), 1000);
    }

    #[test]
    fn failed_hosts_are_ordered_by_their_last_failure() {
        let at = |backoff: RestartBackoff, host| backoff.record_failure(1, Some(HostId(host)));
        let backoff = [1, 2, 3, 1].into_iter().fold(RestartBackoff::default(), at);
        assert_eq!(backoff.hosts, [HostId(2), HostId(3), HostId(1)]);
        let many = (0..100).fold(backoff, at);
        assert_eq!((many.hosts.len(), many.hosts.last()), (32, Some(&HostId(99))));
    }
}
