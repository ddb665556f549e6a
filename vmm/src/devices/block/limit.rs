//! A disk's rate limit: one token bucket for requests and one for bytes. The caller passes in the time.
//!
//! A request proceeds when each bucket has enough tokens ([`TokenBucket::delay_for`]), and consumes them from both.

use std::time::Duration;

use vmm_control::RateLimit;

use crate::token_bucket::TokenBucket;

/// The limits of one disk.
#[derive(Debug, Clone)]
pub struct Limiter {
    requests: Option<TokenBucket>,
    bytes: Option<TokenBucket>,
}

impl Limiter {
    /// `None` when there is nothing to limit.
    pub fn new(limit: &RateLimit) -> Option<Self> {
        let bucket = |rate: Option<u64>, burst| rate.map(|rate| TokenBucket::new(rate, burst));
        let limiter = Self {
            requests: bucket(limit.iops, limit.burst_iops),
            bytes: bucket(limit.bytes_per_second, limit.burst_bytes),
        };
        (limiter.requests.is_some() || limiter.bytes.is_some()).then_some(limiter)
    }

    /// Consumes the tokens for one request, or returns how long it must wait. `now` is measured from any origin that is
    /// the same in all calls.
    pub fn try_consume(&mut self, now: Duration, bytes: u64) -> Result<(), Duration> {
        let mut wait = Duration::ZERO;
        for (bucket, cost) in [(&mut self.requests, 1), (&mut self.bytes, bytes)] {
            if let Some(bucket) = bucket {
                bucket.refill(now);
                wait = wait.max(bucket.delay_for(cost));
            }
        }
        if !wait.is_zero() {
            return Err(wait);
        }
        if let Some(request_bucket) = &mut self.requests {
            request_bucket.take(1);
        }
        if let Some(byte_bucket) = &mut self.bytes {
            byte_bucket.take(bytes);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn limiter(iops: Option<u64>, bytes_per_second: Option<u64>) -> Limiter {
        Limiter::new(&RateLimit { iops, bytes_per_second, ..RateLimit::default() }).unwrap()
    }

    /// Counts the requests of `bytes` that pass before `end` if the caller waits exactly the returned delays.
    fn requests_until(limiter: &mut Limiter, end: Duration, bytes: u64) -> u64 {
        let (mut now, mut count) = (Duration::ZERO, 0);
        while now < end {
            match limiter.try_consume(now, bytes) {
                Ok(()) => count += 1,
                Err(wait) => {
                    assert!(!wait.is_zero());
                    now += wait;
                }
            }
        }
        count
    }

    #[test]
    fn no_limit_is_no_limiter() {
        assert!(Limiter::new(&RateLimit::default()).is_none());
    }

    #[test]
    fn a_burst_passes_immediately_and_then_the_rate_applies() {
        let mut limiter = limiter(Some(100), None);
        for _ in 0..10 {
            limiter.try_consume(Duration::ZERO, 0).unwrap();
        }
        let wait = limiter.try_consume(Duration::ZERO, 0).unwrap_err();
        assert!(wait <= Duration::from_millis(10), "{wait:?}");
        limiter.try_consume(wait, 0).unwrap();
    }

    #[test]
    fn an_idle_disk_saves_up_no_more_than_a_burst() {
        let mut limiter = limiter(Some(100), None);
        let later = SECOND * 3600;
        assert_eq!((0..1000).take_while(|_| limiter.try_consume(later, 0).is_ok()).count(), 10);
    }

    #[test]
    fn an_oversized_request_passes_and_delays_later_ones() {
        let mut limiter = limiter(None, Some(1 << 20));
        limiter.try_consume(Duration::ZERO, 16 << 20).unwrap();
        let wait = limiter.try_consume(Duration::ZERO, 1).unwrap_err();
        assert!(wait > SECOND * 15 && wait < SECOND * 16, "{wait:?}");
    }

    #[test]
    fn a_stopped_or_reversed_clock_adds_no_tokens() {
        let mut limiter = limiter(Some(10), None);
        limiter.try_consume(SECOND, 0).unwrap();
        assert!(limiter.try_consume(SECOND, 0).is_err());
        assert!(limiter.try_consume(Duration::ZERO, 0).is_err());
    }

    proptest! {
        // A case simulates hundreds of thousands of requests.
        #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Over any period, throughput equals the rate, within one burst and one request.
        #[test]
        fn the_rate_is_exact(iops in 1u64..100_000, mbytes in 1u64..4096, bytes in 1u64..(1 << 20), seconds in 1u32..4) {
            let end = SECOND * seconds;
            let count = requests_until(&mut limiter(Some(iops), None), end, bytes);
            let (rate, burst) = (iops * u64::from(seconds), iops / 10 + 1);
            prop_assert!(count >= rate.saturating_sub(1) && count <= rate + burst + 1, "{count} requests, expected {rate}");

            let per_second = mbytes << 20;
            let moved = requests_until(&mut limiter(None, Some(per_second)), end, bytes.max(4096)) * bytes.max(4096);
            let (rate, burst) = (per_second * u64::from(seconds), per_second / 10 + (1 << 20));
            prop_assert!(moved + (1 << 20) >= rate && moved <= rate + burst + (1 << 20), "{moved} bytes, expected {rate}");
        }
    }
}
