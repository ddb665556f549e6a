//! What a caller uses beyond a request's slot: writes, bytes of events, and memory for responses. No I/O and no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::ledger::EntryId;

/// An idle caller may make the writes of this long at once.
const WRITE_BURST: Duration = Duration::from_secs(30);
/// The bytes of events that a caller may log for each write of the rate. A smaller batch is not counted.
pub(crate) const LOG_BYTES_PER_WRITE: usize = 1 << 10;
/// Long enough to create a thousand VMs with the largest cloud-init user data at once, at the default rate.
const LOG_BURST: Duration = Duration::from_secs(300);
const CALLER_RESPONSES_MAX_BYTES: u64 = 256 << 20;
const RESPONSES_MAX_BYTES: u64 = 1 << 30;

/// A token bucket for each caller, stored as the time at which it is full again.
#[derive(Default)]
struct TokenBuckets {
    full_at_by_caller: BTreeMap<String, Instant>,
}

impl TokenBuckets {
    fn refill_time(&self, caller: &str, now: Instant) -> Duration {
        self.full_at_by_caller.get(caller).map_or(Duration::ZERO, |full_at| full_at.saturating_duration_since(now))
    }

    /// May overdraw the bucket.
    fn charge(&mut self, caller: &str, cost: Duration, now: Instant) {
        if !self.full_at_by_caller.contains_key(caller) {
            self.full_at_by_caller.retain(|_, full_at| *full_at > now);
        }
        let full_at = now + self.refill_time(caller, now) + cost;
        self.full_at_by_caller.insert(caller.to_owned(), full_at);
    }
}

#[derive(Default)]
pub(super) struct WriteRates {
    writes: TokenBuckets,
    log_bytes: TokenBuckets,
}

impl WriteRates {
    /// The unit of the limit that allows `caller` no further write, if any.
    pub(super) fn exhausted_limit_name(&self, caller: &str, per_second: u32, now: Instant) -> Option<&'static str> {
        if self.log_bytes.refill_time(caller, now) > LOG_BURST {
            return Some("KiB of events");
        }
        (self.writes.refill_time(caller, now) + Duration::from_secs(1) / per_second > WRITE_BURST).then_some("writes")
    }

    pub(super) fn charge_write(&mut self, caller: &str, per_second: u32, now: Instant) {
        self.writes.charge(caller, Duration::from_secs(1) / per_second, now);
    }

    pub(super) fn charge_batch(&mut self, caller: &str, bytes: usize, per_second: u32, now: Instant) {
        let writes = bytes.div_ceil(LOG_BYTES_PER_WRITE) as u64;
        self.log_bytes.charge(caller, Duration::from_secs(writes) / per_second, now);
    }
}

/// The caller and the bytes of each request that has large responses in memory.
#[derive(Default)]
pub(super) struct ResponseMemory {
    by_request: BTreeMap<EntryId, (String, u64)>,
}

impl ResponseMemory {
    /// Only other requests count, so a response of any size succeeds once those have ended.
    pub(super) fn try_reserve(&mut self, request: EntryId, caller: &str, bytes: u64) -> bool {
        let (mut total_bytes, mut caller_bytes) = (0_u64, 0_u64);
        for (_, (holder, held_bytes)) in self.by_request.iter().filter(|(id, _)| **id != request) {
            total_bytes += *held_bytes;
            if holder == caller {
                caller_bytes += *held_bytes;
            }
        }
        if total_bytes >= RESPONSES_MAX_BYTES || caller_bytes >= CALLER_RESPONSES_MAX_BYTES {
            return false;
        }
        self.by_request.entry(request).or_insert_with(|| (caller.to_owned(), 0)).1 += bytes;
        true
    }

    pub(super) fn release(&mut self, request: EntryId) {
        self.by_request.remove(&request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::ledger::QuotaTracker;
    use crate::config::Limits;

    #[test]
    fn each_caller_gets_a_burst_and_then_the_rate() {
        let (mut rates, now) = (WriteRates::default(), Instant::now());
        let mut admitted = |caller: &str, at: Instant| {
            let mut count = 0;
            while count < 1000 && rates.exhausted_limit_name(caller, 10, at).is_none() {
                rates.charge_write(caller, 10, at);
                count += 1;
            }
            count
        };
        assert_eq!(admitted("ann", now), 300);
        assert_eq!(admitted("bob", now), 300);
        assert_eq!(admitted("ann", now + Duration::from_secs(2)), 20);
        assert_eq!(admitted("eve", now + 2 * WRITE_BURST), 300);
        assert_eq!(rates.writes.full_at_by_caller.len(), 1, "idle callers are dropped");
    }

    #[test]
    fn logged_bytes_beyond_the_burst_block_their_caller_until_repaid() {
        let (mut rates, now) = (WriteRates::default(), Instant::now());
        rates.charge_batch("ann", 3000 << 10, 10, now);
        assert_eq!(rates.exhausted_limit_name("ann", 10, now), None);
        rates.charge_batch("ann", 100 << 10, 10, now);
        assert_eq!(rates.exhausted_limit_name("bob", 10, now), None);
        assert_eq!(rates.exhausted_limit_name("ann", 10, now + Duration::from_secs(9)), Some("KiB of events"));
        assert_eq!(rates.exhausted_limit_name("ann", 10, now + Duration::from_secs(10)), None);
    }

    #[test]
    fn unread_responses_block_their_caller_before_others() {
        let (mut memory, mut ledger) = (ResponseMemory::default(), QuotaTracker::new(Limits::default()));
        let [first, second, third] = [(); 3].map(|()| ledger.open_local().unwrap());
        assert!(memory.try_reserve(first, "ann", CALLER_RESPONSES_MAX_BYTES));
        assert!(memory.try_reserve(first, "ann", 1), "a request does not block itself");
        assert!(!memory.try_reserve(second, "ann", 1));
        assert!(memory.try_reserve(second, "bob", RESPONSES_MAX_BYTES));
        assert!(!memory.try_reserve(third, "eve", 1));
        memory.release(second);
        assert!(memory.try_reserve(third, "eve", 1));
    }
}
