//! Looks up the times of batches that were applied before the row stream started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consensus::store::event_store::EventStore;
use statemachine::Seq;

use crate::stream::log::LogSource;
use crate::stream::source::Source;

/// Batches within this distance are read together. A read from a segment costs about as much as decoding that many.
const MAX_BATCHES_PER_READ: u64 = 64;

/// Returns the times of the batches that are still retained.
pub(crate) async fn look_up(events: Arc<EventStore>, seqs: BTreeSet<Seq>) -> BTreeMap<Seq, u64> {
    read_timestamps(&LogSource(EventStore::clone(&events)), &seqs).await
}

pub(crate) async fn read_timestamps(source: &impl Source, seqs: &BTreeSet<Seq>) -> BTreeMap<Seq, u64> {
    let mut timestamps = BTreeMap::new();
    let mut next_seq = source.oldest();
    while let Some(first) = seqs.range(next_seq..).next().copied() {
        let last = seqs.range(first..Seq(first.0.saturating_add(MAX_BATCHES_PER_READ))).next_back().unwrap_or(&first);
        let (after, count) = (Seq(first.0.saturating_sub(1)), (last.0 - first.0 + 1) as usize);
        // A batch that cannot be read, for example because it was just trimmed, has no time.
        let batches = source.read(after, count).await.unwrap_or_default();
        next_seq = batches.last().map_or(first, |batch| batch.seq().max(first)).next();
        let matching_batches = batches.iter().filter(|batch| seqs.contains(&batch.seq()));
        timestamps.extend(matching_batches.map(|batch| (batch.seq(), batch.stamp.at_ms)));
    }
    timestamps
}
