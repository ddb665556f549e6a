//! What a caller uses beyond a request's slot: writes per second, and memory for responses. No I/O and no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::ledger::EntryId;

/// An idle caller may make the writes of this long at once.
const WRITE_BURST: Duration = Duration::from_secs(30);
const CALLER_RESPONSES_MAX_BYTES: u64 = 256 << 20;
const RESPONSES_MAX_BYTES: u64 = 1 << 30;

/// A token bucket for each caller, stored as the time at which it is full again.
#[derive(Default)]
pub(super) struct WriteRates(BTreeMap<String, Instant>);

impl WriteRates {
    pub(super) fn admit(&mut self, caller: &str, per_second: u32, now: Instant) -> bool {
        if !self.0.contains_key(caller) {
            self.0.retain(|_, full_at| *full_at > now);
        }
        let full_at = self.0.entry(caller.to_owned()).or_insert(now);
        let next = now.max(*full_at) + Duration::from_secs(1) / per_second;
        if next > now + WRITE_BURST {
            return false;
        }
        *full_at = next;
        true
    }
}

/// The caller and the bytes of each request that has large responses in memory.
#[derive(Default)]
pub(super) struct ResponseMemory(BTreeMap<EntryId, (String, u64)>);

impl ResponseMemory {
    /// Only other requests count, so a response of any size succeeds once those have ended.
    pub(super) fn hold(&mut self, request: EntryId, caller: &str, bytes: u64) -> bool {
        let (mut total_bytes, mut caller_bytes) = (0_u64, 0_u64);
        for (_, (holder, held_bytes)) in self.0.iter().filter(|(id, _)| **id != request) {
            total_bytes += *held_bytes;
            if holder == caller {
                caller_bytes += *held_bytes;
            }
        }
        if total_bytes >= RESPONSES_MAX_BYTES || caller_bytes >= CALLER_RESPONSES_MAX_BYTES {
            return false;
        }
        self.0.entry(request).or_insert_with(|| (caller.to_owned(), 0)).1 += bytes;
        true
    }

    pub(super) fn release(&mut self, request: EntryId) {
        self.0.remove(&request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::ledger::Ledger;
    use crate::config::Limits;

    #[test]
    fn each_caller_gets_a_burst_and_then_the_rate() {
        let (mut rates, now) = (WriteRates::default(), Instant::now());
        let mut admitted = |caller: &str, at: Instant| (0..1000).filter(|_| rates.admit(caller, 10, at)).count();
        assert_eq!(admitted("ann", now), 300);
        assert_eq!(admitted("bob", now), 300);
        assert_eq!(admitted("ann", now + Duration::from_secs(2)), 20);
        assert_eq!(admitted("eve", now + 2 * WRITE_BURST), 300);
        assert_eq!(rates.0.len(), 1, "idle callers are dropped");
    }

    #[test]
    fn unread_responses_block_their_caller_before_others() {
        let (mut memory, mut ledger) = (ResponseMemory::default(), Ledger::new(Limits::default()));
        let [first, second, third] = [(); 3].map(|()| ledger.open_local().unwrap());
        assert!(memory.hold(first, "ann", CALLER_RESPONSES_MAX_BYTES));
        assert!(memory.hold(first, "ann", 1), "a request does not block itself");
        assert!(!memory.hold(second, "ann", 1));
        assert!(memory.hold(second, "bob", RESPONSES_MAX_BYTES));
        assert!(!memory.hold(third, "eve", 1));
        memory.release(second);
        assert!(memory.hold(third, "eve", 1));
    }
}
