//! Event retention: computes how far the event stream may be trimmed.
//!
//! The leader checks periodically and proposes `EventsTrim`. Every host drops the events with its next snapshot. A
//! client that reads trimmed events gets a 410 with the oldest cursor.

use std::future::Future;

use consensus::store::event_store::{EventStore, EventStoreError, first_since};
use statemachine::ids::Seq;

pub use crate::config::Retention;

/// Maximum time span that one check trims. A leader whose clock is wrong by weeks then loses an hour of history before
/// that is noticed, and not all of it (docs/design/hazards.md, *wrong clock*).
const MAX_TRIM_SPAN_MS: u64 = 3_600_000;
/// The size limit is this much for each of `keep_batches`. The count alone does not protect the disk: a user who edits a
/// VM can write batches of over 100 KiB.
const BYTES_PER_BATCH: u64 = 1 << 10;
const MIN_SIZE_LIMIT_BYTES: u64 = 1 << 30;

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
        let too_many = head.0.saturating_sub(self.keep_batches);
        let (first, last) = (oldest.0.max(1), head.0.max(1));
        if last <= first {
            return Ok(None);
        }
        let within_reach_ms = stamp_ms(Seq(first)).await?.saturating_add(MAX_TRIM_SPAN_MS);
        let old_before_ms = now_ms.saturating_sub(self.keep_for.as_millis() as u64).min(within_reach_ms);
        // The head is never trimmed.
        let young = first_since(Seq(first), Seq(last), old_before_ms, stamp_ms).await?;
        let upto = too_many.max(young.0 - 1).min(head.0.saturating_sub(1));
        Ok((upto >= oldest.0).then_some(Seq(upto)))
    }

    /// The end of the newest segment that exceeds the size limit together with all later ones.
    fn oversize_upto(&self, segment_sizes: &[(Seq, u64)]) -> Option<Seq> {
        let limit_bytes = self.keep_batches.saturating_mul(BYTES_PER_BATCH).max(MIN_SIZE_LIMIT_BYTES);
        let mut total_bytes = 0;
        for &(last, bytes) in segment_sizes.iter().rev() {
            total_bytes += bytes;
            if total_bytes > limit_bytes {
                return Some(last);
            }
        }
        None
    }

    /// The seq up to which this host's event stream may be trimmed now.
    pub async fn look(&self, events: &EventStore, now_ms: u64) -> Result<Option<Seq>, EventStoreError> {
        let expired = self.trim_upto(events.oldest(), events.head(), now_ms, |seq| events.stamp_ms(seq)).await?;
        Ok(expired.max(self.oversize_upto(&events.segment_sizes())))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A stream with a batch each second.
    async fn trimmed(oldest: u64, head: u64, now_s: u64, keep_s: u64, keep_batches: u64) -> Option<u64> {
        let retention = Retention { keep_for: Duration::from_secs(keep_s), keep_batches, ..Retention::default() };
        let stamp = |seq: Seq| async move {
            assert!((oldest..=head).contains(&seq.0), "{seq} is outside the stream");
            Ok::<u64, ()>(seq.0 * 1000)
        };
        retention.trim_upto(Seq(oldest), Seq(head), now_s * 1000, stamp).await.unwrap().map(|upto| upto.0)
    }

    #[test]
    fn large_batches_are_trimmed_by_size() {
        let segments: Vec<(Seq, u64)> = (1..=3000).map(|number| (Seq(40 * number), 4 << 20)).collect();
        let upto = |keep_batches| Retention { keep_batches, ..Retention::default() }.oversize_upto(&segments);
        assert_eq!(upto(8 << 20), Some(Seq(40 * (3000 - 2048))), "8 GiB are kept");
        assert_eq!(upto(1000), Some(Seq(40 * (3000 - 256))), "at least 1 GiB is kept");
        assert_eq!(upto(u64::MAX), None);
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
