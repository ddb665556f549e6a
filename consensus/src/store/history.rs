//! Reconstructs the state at any retained seq by folding from the nearest earlier saved state.

use std::sync::{Arc, Weak};

use statemachine::fold::{Applied, ApplyError};
use statemachine::{Fold, Seq};
use thiserror::Error;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::event_store::{EventStore, EventStoreError};
use super::snapshot::{SnapshotError, Snapshots};
use crate::platform::Platform;

/// The limit of open past states. Each may be as large as the current state.
const FOLDS_MAX: usize = 4;
/// The limits of one read-and-fold step.
const CHUNK_BATCHES: usize = 4096;
const CHUNK_BYTES: usize = 4 << 20;

#[derive(Debug, Error)]
pub enum HistoryError {
    #[error("this host has no state before seq {first}")]
    TooOld { first: Seq },
    #[error("seq {seq} is ahead of this host, which has applied {head}")]
    Ahead { seq: Seq, head: Seq },
    #[error("{FOLDS_MAX} reads of past states are already open on this host; retry later")]
    Busy,
    #[error("the event after seq {after} does not follow the state")]
    BrokenChain { after: Seq },
    #[error(transparent)]
    Events(EventStoreError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("this host is shutting down")]
    ShuttingDown,
}

/// Moves into each blocking step and back. A step keeps running when its request is dropped, so clients that disconnect
/// could otherwise occupy every thread of the blocking pool.
type FoldLock = OwnedMutexGuard<Vec<Weak<Fold>>>;

pub struct StateHistory {
    platform: Platform,
    snapshots: Arc<Snapshots>,
    events: Arc<EventStore>,
    /// The states that are still in use. The lock is held while folding, so requests run one at a time.
    open_folds: Arc<Mutex<Vec<Weak<Fold>>>>,
}

impl StateHistory {
    pub fn new(platform: Platform, snapshots: Arc<Snapshots>, events: Arc<EventStore>) -> StateHistory {
        StateHistory { platform, snapshots, events, open_folds: Arc::default() }
    }

    /// The state after the batch of this seq.
    pub async fn fold_at(&self, seq: Seq) -> Result<Arc<Fold>, HistoryError> {
        Ok(self.folds_at(seq, seq).await?.0)
    }

    /// The states at two seqs, where `second` is not older. They share their unchanged parts.
    pub async fn folds_at(&self, first: Seq, second: Seq) -> Result<(Arc<Fold>, Arc<Fold>), HistoryError> {
        let head = self.events.head();
        if second > head {
            return Err(HistoryError::Ahead { seq: second, head });
        }
        if first < self.snapshots.oldest_state_seq() {
            return Err(HistoryError::TooOld { first: self.snapshots.oldest_state_seq() });
        }
        let mut open_folds = self.open_folds.clone().lock_owned().await;
        open_folds.retain(|fold| fold.strong_count() > 0);
        if open_folds.len() >= FOLDS_MAX {
            return Err(HistoryError::Busy);
        }
        let snapshots = self.snapshots.clone();
        let loaded = self.platform.run_disk_io(move || (snapshots.state_before(first), open_folds)).await;
        let (base_fold, open_folds) = loaded.ok_or(HistoryError::ShuttingDown)?;
        let base_fold = base_fold?.unwrap_or_default();
        let (before, open_folds) = self.fold_up_to(base_fold, first, open_folds).await?;
        let (after, mut open_folds) = self.fold_up_to(before.clone(), second, open_folds).await?;
        let (before, after) = (Arc::new(before), Arc::new(after));
        open_folds.extend([Arc::downgrade(&before), Arc::downgrade(&after)]);
        Ok((before, after))
    }

    async fn fold_up_to(
        &self,
        mut fold: Fold,
        upto: Seq,
        mut lock: FoldLock,
    ) -> Result<(Fold, FoldLock), HistoryError> {
        while fold.head.seq < upto {
            let after = fold.head.seq;
            let count = CHUNK_BATCHES.min((upto.0 - after.0) as usize);
            let batches = self.events.read(after, count, CHUNK_BYTES).await.map_err(|error| match error {
                EventStoreError::Trimmed { .. } => HistoryError::TooOld { first: self.snapshots.oldest_state_seq() },
                other => HistoryError::Events(other),
            })?;
            let folded = self.platform.run_disk_io(move || {
                for batch in &batches {
                    if fold.apply_encoded(&batch.encoded)? == Applied::Superseded {
                        return Err(HistoryError::BrokenChain { after: fold.head.seq });
                    }
                }
                Ok((fold, lock))
            });
            (fold, lock) = folded.await.ok_or(HistoryError::ShuttingDown)??;
        }
        Ok((fold, lock))
    }
}
