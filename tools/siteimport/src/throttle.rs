//! One bandwidth limit for all copies of a run.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::time::Duration;

use tokio::time::Instant;

const TARGET_REQUESTS_PER_SECOND: u64 = 4;

pub(crate) struct Throttle {
    bytes_per_second: Option<NonZeroU64>,
    /// When the bytes that were granted so far have passed.
    next_request_at: Cell<Instant>,
}

impl Throttle {
    pub(crate) fn new(bytes_per_second: Option<NonZeroU64>) -> Throttle {
        Throttle { bytes_per_second, next_request_at: Cell::new(Instant::now()) }
    }

    /// The size of a request. A low limit gets small ones, so that the source does not see an idle transfer.
    pub(crate) fn request_bytes(&self, max_bytes: u64) -> u64 {
        const MIN_REQUEST_BYTES: u64 = 64 << 10;
        self.bytes_per_second.map_or(max_bytes, |rate| {
            (rate.get() / TARGET_REQUESTS_PER_SECOND / MIN_REQUEST_BYTES * MIN_REQUEST_BYTES)
                .clamp(MIN_REQUEST_BYTES, max_bytes)
        })
    }

    pub(crate) async fn acquire(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second else { return };
        let start = self.next_request_at.get().max(Instant::now());
        self.next_request_at.set(start + Duration::from_secs_f64(bytes as f64 / rate.get() as f64));
        tokio::time::sleep_until(start).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn parallel_copies_share_the_limit_and_idle_time_earns_no_burst() {
        let throttle = Throttle::new(NonZeroU64::new(1000));
        tokio::time::sleep(Duration::from_secs(60)).await;
        let start = Instant::now();
        futures::future::join_all((0..11).map(|_| throttle.acquire(500))).await;
        assert_eq!(start.elapsed().as_secs(), 5);
    }
}
