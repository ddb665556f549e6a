//! The read side of the event stream: batches by seq, on every host, up to what this host has applied.

use std::future::Future;
use std::sync::Arc;

use statemachine::Seq;
use thiserror::Error;
use tokio::sync::watch;

use crate::platform::Platform;
use crate::store::segments::{SegmentError, Segments, StoredBatch};

#[derive(Debug, Error)]
pub enum EventStoreError {
    #[error("events after {after} were trimmed; the oldest available is {oldest}")]
    Trimmed { after: Seq, oldest: Seq },
    #[error("{after} is ahead of this host, which has applied {head}")]
    Ahead { after: Seq, head: Seq },
    #[error(transparent)]
    Segment(#[from] SegmentError),
    #[error("this host is shutting down")]
    ShuttingDown,
}

/// Cheap to clone, and safe for any number of readers.
#[derive(Clone)]
pub struct EventStore {
    platform: Platform,
    segments: Arc<Segments>,
    head: watch::Receiver<Seq>,
}

impl EventStore {
    pub fn new(platform: Platform, segments: Arc<Segments>, head: watch::Receiver<Seq>) -> EventStore {
        EventStore { platform, segments, head }
    }

    /// The batches after `after`, oldest first. Returns at least one unless `after` is the head, and at most what the
    /// limits allow from one segment or the tail. Call again with the last seq for more.
    pub async fn read(
        &self,
        after: Seq,
        limit_batches: usize,
        limit_bytes: usize,
    ) -> Result<Vec<StoredBatch>, EventStoreError> {
        let head = self.head();
        if after > head {
            return Err(EventStoreError::Ahead { after, head });
        }
        if after == head {
            return Ok(Vec::new());
        }
        if let Some(batches) = self.segments.read_tail(after, head, limit_batches, limit_bytes) {
            return Ok(batches);
        }
        let oldest = self.oldest();
        if after.next() < oldest {
            return Err(EventStoreError::Trimmed { after, oldest });
        }
        let segments = self.segments.clone();
        let read = self.platform.run_disk_io(move || segments.read_sealed(after, limit_batches, limit_bytes)).await;
        let mut batches = match read.ok_or(EventStoreError::ShuttingDown)? {
            // The segment was trimmed while it was being read.
            Err(_) if after.next() < self.oldest() => {
                return Err(EventStoreError::Trimmed { after, oldest: self.oldest() });
            }
            read => read?,
        };
        batches.retain(|batch| batch.seq <= head);
        Ok(batches)
    }

    /// When a batch was decided, in Unix milliseconds of the log's monotonic time.
    pub async fn stamp_ms(&self, seq: Seq) -> Result<u64, EventStoreError> {
        let batches = self.read(Seq(seq.0.saturating_sub(1)), 1, 1).await?;
        // A batch that does not decode would already have stopped this host.
        Ok(batches.first().and_then(|batch| batch.encoded.decode().ok()).map_or(u64::MAX, |batch| batch.stamp.at_ms))
    }

    /// The last batch decided by `at_ms`, or the seq before the oldest if no retained batch is that old.
    pub async fn last_seq_at_time(&self, at_ms: u64) -> Result<Seq, EventStoreError> {
        let (oldest, end) = (self.oldest(), self.head().next());
        let first_later = first_seq_since(oldest, end, at_ms.saturating_add(1), |seq| self.stamp_ms(seq)).await?;
        Ok(Seq(first_later.0.saturating_sub(1)))
    }

    /// Seq of the last batch that this host has applied.
    pub fn head(&self) -> Seq {
        *self.head.borrow()
    }

    /// First seq that can still be read.
    pub fn oldest(&self) -> Seq {
        self.segments.oldest_seq()
    }

    /// Changes whenever more batches can be read.
    pub fn watch_head(&self) -> watch::Receiver<Seq> {
        self.head.clone()
    }
}

/// Binary search for the first batch of `begin..end` decided at or after `since_ms`. Returns `end` if there is none.
pub async fn first_seq_since<E, F>(begin: Seq, end: Seq, since_ms: u64, stamp_ms: impl Fn(Seq) -> F) -> Result<Seq, E>
where
    F: Future<Output = Result<u64, E>>,
{
    let (mut low, mut high) = (begin.0, end.0.max(begin.0));
    while low < high {
        let middle = low + (high - low) / 2;
        match stamp_ms(Seq(middle)).await? < since_ms {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(Seq(low))
}
