//! A token bucket rate limiter. It reads no clock; the caller passes the time.
//!
//! A request larger than the bucket waits until the bucket is full and is never rejected; the resulting debt keeps the
//! long-term rate exact. There is no minimum refill interval, so a small bucket also reaches its rate.

use std::time::Duration;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// The default burst size is the per-second rate divided by this.
const DEFAULT_BURST_DIVISOR: u64 = 10;

/// A limiter for one rate.
#[derive(Debug, Clone)]
pub struct TokenBucket {
    per_second: u64,
    burst: u64,
    /// Billionths of a token, so that no refill is rounded. Negative while in debt.
    nano_tokens: i128,
    filled_at: Duration,
}

impl TokenBucket {
    /// Creates a full bucket with capacity `burst`.
    pub fn new(per_second: u64, burst: Option<u64>) -> Self {
        let per_second = per_second.max(1);
        let burst = burst.unwrap_or(per_second / DEFAULT_BURST_DIVISOR).max(1);
        Self { per_second, burst, nano_tokens: i128::from(burst) * NANOS_PER_SECOND, filled_at: Duration::ZERO }
    }

    /// Adds the tokens accrued since the last call. `now` must be measured from the same origin in every call.
    pub fn refill(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.filled_at).as_nanos() as i128;
        self.filled_at = self.filled_at.max(now);
        let capacity = i128::from(self.burst) * NANOS_PER_SECOND;
        self.nano_tokens = (self.nano_tokens + elapsed * i128::from(self.per_second)).min(capacity);
    }

    /// The time until the bucket holds `tokens`, or is full.
    pub fn delay_for(&self, tokens: u64) -> Duration {
        let deficit = i128::from(tokens.min(self.burst)) * NANOS_PER_SECOND - self.nano_tokens;
        let nanos = u128::try_from(deficit).unwrap_or(0).div_ceil(u128::from(self.per_second));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Deducts `tokens`, even if that leaves a debt.
    pub fn take(&mut self, tokens: u64) {
        self.nano_tokens -= i128::from(tokens) * NANOS_PER_SECOND;
    }
}
