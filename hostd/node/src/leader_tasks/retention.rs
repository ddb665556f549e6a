//! Event retention: computes how far the event stream may be trimmed.
//!
//! The leader checks periodically and proposes `EventsTrim`. Every host drops the events with its next snapshot. A
//! client that reads trimmed events gets a 410 with the oldest cursor.

use std::future::Future;

use consensus::store::event_store::{EventStore, EventStoreError, first_seq_since};
use statemachine::ids::Seq;

pub use crate::config::Retention;

/// Maximum time span that one check trims. A leader whose clock is wrong by weeks then loses an hour of history before
/// that is noticed, and not all of it (docs/design/hazards.md, *wrong clock*).
const MAX_TRIM_SPAN_MS: u64 = 3_600_000;

impl Retention {
    /// The last batch from `oldest` on that may be trimmed, if any. `stamp_ms` returns a batch's timestamp. Timestamps
    /// never decrease, so a binary search finds the boundary.
    async fn trim_upto<E, F>(
        &self,
        oldest: Seq,
        head: Seq,
        now_ms: u64,
        stamp_ms: impl Fn(Seq) -> F,
    ) -> Result<Option<Seq>, E>
    where
        F: Future<Output = Result<u64, E>>,
    {
        let excess_seq = head.0.saturating_sub(self.max_batches);
        let (first, last) = (oldest.0.max(1), head.0.max(1));
        if last <= first {
            return Ok(None);
        }
        let span_limit_ms = stamp_ms(Seq(first)).await?.saturating_add(MAX_TRIM_SPAN_MS);
        let cutoff_ms = now_ms.saturating_sub(self.max_age.as_millis() as u64).min(span_limit_ms);
        // The head is never trimmed.
        let first_retained = first_seq_since(Seq(first), Seq(last), cutoff_ms, stamp_ms).await?;
        let upto = excess_seq.max(first_retained.0 - 1).min(head.0.saturating_sub(1));
        Ok((upto >= oldest.0).then_some(Seq(upto)))
    }

    /// The seq up to which this host's event stream may be trimmed now.
    pub async fn find_trim_seq(&self, events: &EventStore, now_ms: u64) -> Result<Option<Seq>, EventStoreError> {
        self.trim_upto(events.oldest(), events.head(), now_ms, |seq| events.stamp_ms(seq)).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A stream with a batch each second.
    async fn trimmed(oldest: u64, head: u64, now_s: u64, keep_s: u64, max_batches: u64) -> Option<u64> {
        let retention = Retention { max_age: Duration::from_secs(keep_s), max_batches, ..Retention::default() };
        let stamp = |seq: Seq| async move {
            assert!((oldest..=head).contains(&seq.0), "{seq} is outside the stream");
            Ok::<u64, ()>(seq.0 * 1000)
        };
        retention.trim_upto(Seq(oldest), Seq(head), now_s * 1000, stamp).await.unwrap().map(|upto| upto.0)
    }

    #[tokio::test]
    async fn only_old_batches_are_trimmed() {
        assert_eq!(trimmed(1, 100, 100, 50, 1000).await, Some(49), "batch 50 is just young enough");
        assert_eq!(trimmed(1, 100, 100, 200, 1000).await, None);
        assert_eq!(trimmed(60, 100, 100, 50, 1000).await, None, "already trimmed");
        assert_eq!(trimmed(40, 100, 100, 50, 1000).await, Some(49));
    }

    #[tokio::test]
    async fn a_wrong_clock_trims_at_most_an_hour_per_check() {
        assert_eq!(trimmed(1, 9_000, 9_000_000, 10, 10_000).await, Some(3_600));
        assert_eq!(trimmed(3_601, 9_000, 9_000_000, 10, 10_000).await, Some(7_200));
    }

    #[tokio::test]
    async fn the_batch_limit_applies_and_the_head_is_kept() {
        assert_eq!(trimmed(1, 100, 100, 1000, 30).await, Some(70));
        assert_eq!(trimmed(1, 100, 3_000, 10, 30).await, Some(99), "the head stays, however old");
        assert_eq!(trimmed(1, 1, 9_000, 10, 30).await, None);
        assert_eq!(trimmed(1, 0, 9_000, 10, 30).await, None, "an empty stream");
    }
}
