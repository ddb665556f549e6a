//! Looks up the times of batches that were applied before the row stream started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consensus::store::event_store::EventStore;
use statemachine::Seq;

/// Returns the times of the batches that are still retained. Each is a separate read, even if batches are adjacent.
pub async fn look_up(events: Arc<EventStore>, seqs: BTreeSet<Seq>) -> BTreeMap<Seq, u64> {
    let mut found = BTreeMap::new();
    for seq in seqs.range(events.oldest()..) {
        if let Ok(at_ms) = events.stamp_ms(*seq).await {
            found.insert(*seq, at_ms);
        }
    }
    found
}
