//! The event store of this host, as the stream reads it.

use common::causes::error_chain;
use consensus::store::event_store::{EventStore, EventStoreError};
use statemachine::{Batch, Seq};
use tokio::sync::watch;

use super::source::{Source, SourceError};

/// Bytes of batches that one read may return.
const MAX_READ_BYTES: usize = 1 << 20;

#[derive(Clone)]
pub struct LogSource(pub EventStore);

impl Source for LogSource {
    async fn read(&self, after: Seq, limit: usize) -> Result<Vec<Batch>, SourceError> {
        let stored = match self.0.read(after, limit, MAX_READ_BYTES).await {
            Ok(stored) => stored,
            Err(EventStoreError::Trimmed { oldest, .. }) => return Err(SourceError::Trimmed { oldest }),
            // A snapshot of the fold may be a moment ahead of the store.
            Err(EventStoreError::Ahead { .. }) => return Ok(Vec::new()),
            Err(error) => return Err(SourceError::ReadFailed(error_chain(&error))),
        };
        let decoded = stored.iter().map(|stored| stored.encoded.decode());
        decoded.collect::<Result<_, _>>().map_err(|error| SourceError::ReadFailed(error.to_string()))
    }

    fn oldest(&self) -> Seq {
        self.0.oldest()
    }

    fn watch_head(&self) -> watch::Receiver<Seq> {
        self.0.watch_head()
    }
}
