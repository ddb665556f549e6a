//! Entries of a Raft log.

use consensus::types::{Entry, LogId, Payload, Proposal};
use statemachine::batch::EncodedBatch;

/// The term of all generated entries.
pub const TERM: u64 = 3;

pub fn entry(index: u64, batches: &[EncodedBatch]) -> Entry {
    let payload = Payload::Normal(Proposal::new(batches.to_vec()));
    Entry { log_id: LogId::new_term_index(TERM, index), payload }
}
