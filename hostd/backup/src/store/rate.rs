//! The bandwidth limit of a store, which all its threads share.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::parallel::lock;

#[derive(Debug, Clone, Default)]
pub(crate) struct RateLimit {
    bytes_per_second: Option<u64>,
    /// When the transfers so far would end at that rate. An idle time earns no credit.
    busy_until: Arc<Mutex<Option<Instant>>>,
}

impl RateLimit {
    pub(crate) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second: bytes_per_second.filter(|rate| *rate > 0), ..Self::default() }
    }

    /// Returns how long the caller must wait for a transfer of this size.
    pub(crate) fn reserve(&self, bytes: usize, now: Instant) -> Duration {
        let Some(rate) = self.bytes_per_second else { return Duration::ZERO };
        let mut busy_until = lock(&self.busy_until);
        let start = busy_until.map_or(now, |end| end.max(now));
        *busy_until = Some(start + Duration::from_secs_f64(bytes as f64 / rate as f64));
        start - now
    }

    pub(crate) fn wait(&self, bytes: usize) {
        std::thread::sleep(self.reserve(bytes, Instant::now()));
    }

    pub(crate) async fn wait_async(&self, bytes: usize) {
        let delay = self.reserve(bytes, Instant::now());
        // The timer would round up to a millisecond.
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_queue_behind_each_other_and_idle_time_is_not_saved_up() {
        let (limit, start) = (RateLimit::new(Some(1000)), Instant::now());
        let delay = |bytes, second| limit.clone().reserve(bytes, start + Duration::from_secs(second)).as_secs();
        assert_eq!([delay(2000, 0), delay(3000, 0), delay(1000, 1)], [0, 2, 4]);
        assert_eq!([delay(5000, 60), delay(1000, 60)], [0, 5]);
        assert!((0..2).all(|_| RateLimit::default().reserve(1 << 30, start).is_zero()));
    }
}
