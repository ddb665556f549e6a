//! The state and the head of the chain, advanced together by compare-and-append (docs/design/hazards.md, *refused
//! proposal*).

use thiserror::Error;

use crate::batch::{Batch, EncodedBatch, Head};
use crate::codec::CodecError;
use crate::command::Request;
use crate::decide::{self, FEATURE_LEVEL};
use crate::event::Event;
use crate::evolve;
use crate::ids::Seq;
use crate::rejection::Rejection;
use crate::stamp::Stamp;
use crate::state::{Created, IdempotencyCacheKey, IdempotencyRecord, State, StateEntry};

const MAX_EVICTIONS_PER_BATCH: usize = 2;

/// Responses to idempotent requests are cached for a day, up to this number.
pub const IDEMPOTENCY_CACHE_MAX: usize = 10_000;
pub const IDEMPOTENCY_TTL_MS: u64 = 24 * 60 * 60 * 1000;

/// The fold of a log up to its head. Cloning is O(1).
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Fold {
    pub state: State,
    pub head: Head,
    /// Stamp of the last batch; the next is never earlier.
    pub stamp: Stamp,
}

/// The result of deciding a request.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "most are batches, and none is kept")]
pub enum Decision {
    /// A batch to propose, and the response to send once it is applied.
    Batch { batch: Batch, encoded: EncodedBatch, response: CommandResponse },
    /// A repeated request, or one that changes nothing. The response is held until the head is applied.
    NoChange(CommandResponse),
    /// A rejection. Also held, because it may depend on batches in flight.
    Rejected(Rejection),
}

/// The response to an accepted command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CommandResponse {
    pub seq: Seq,
    pub created: Option<Created>,
}

/// The result of applying a batch from the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Applied {
    Applied(Seq),
    /// The batch does not follow the head, and is a no-op on every host.
    Superseded,
}

/// A batch that follows the head but cannot be applied. This host must stop applying the log, and leave its guests
/// running.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum ApplyError {
    #[error("batch {seq} follows the log head but cannot be decoded: {source}")]
    Undecodable { seq: Seq, source: CodecError },
    #[error(
        "batch {seq} raises the site to feature level {level}, and this build supports {FEATURE_LEVEL}; upgrade \
         quorate on this host. Its guests keep running, those with a lease until it expires"
    )]
    LevelTooHigh { seq: Seq, level: u32 },
}

impl Fold {
    /// Decides one request against this fold. Pure: two calls return the same result.
    pub fn decide(&self, request: &Request, wall_ms: u64) -> Decision {
        let stamp = self.stamp.advance(wall_ms);
        if let Some(cached_decision) = self.cached_decision(request) {
            return cached_decision;
        }
        let decided = match decide::decide(&self.state, request, self.head.seq.next(), stamp) {
            Ok(decided) => decided,
            Err(rejection) => return Decision::Rejected(rejection),
        };
        if decided.events.is_empty() {
            return Decision::NoChange(CommandResponse { seq: self.head.seq, created: decided.created });
        }
        let batch = Batch {
            previous: self.head,
            stamp,
            actor: request.actor.clone(),
            origin: request.origin,
            idempotency: request.idempotency.clone(),
            created: decided.created,
            events: decided.events,
        };
        let response = CommandResponse { seq: batch.seq(), created: batch.created };
        let encoded = batch.encode();
        Decision::Batch { batch, encoded, response }
    }

    fn cached_decision(&self, request: &Request) -> Option<Decision> {
        let idempotency = request.idempotency.as_ref()?;
        let key = IdempotencyCacheKey::new(&request.actor, &idempotency.key);
        let record = self.state.idempotency_cache.get(&key)?;
        if record.body_hash != idempotency.body_hash {
            return Some(Decision::Rejected(Rejection::IdempotencyConflict { seq: record.seq }));
        }
        Some(Decision::NoChange(CommandResponse { seq: record.seq, created: record.created }))
    }

    /// Appends a batch that came out of the log, if it follows the head.
    pub fn apply_encoded(&mut self, encoded: &EncodedBatch) -> Result<Applied, ApplyError> {
        let seq = self.head.seq.next();
        // A batch with an unreadable header might follow the head, so the host stops.
        let next_batch =
            encoded.decode_if_follows(self.head).map_err(|source| ApplyError::Undecodable { seq, source })?;
        let Some(batch) = next_batch else { return Ok(Applied::Superseded) };
        let levels = batch.events.iter().filter_map(|event| match event {
            Event::FeatureLevelActivated(activated) => Some(activated.level),
            Event::SiteInitialised(site) => Some(site.feature_level),
            _ => None,
        });
        if let Some(level) = levels.max().filter(|level| *level > FEATURE_LEVEL) {
            return Err(ApplyError::LevelTooHigh { seq, level });
        }
        self.append(&batch, encoded);
        Ok(Applied::Applied(seq))
    }

    /// Appends a batch that is known to follow the head (the decider's own speculation).
    pub fn append(&mut self, batch: &Batch, encoded: &EncodedBatch) {
        assert_eq!(batch.previous, self.head, "a batch is appended to the head that it names");
        let seq = batch.seq();
        for event in &batch.events {
            evolve::evolve(&mut self.state, event, evolve::BatchPosition { seq, at_ms: batch.stamp.at_ms });
        }
        self.cache_response(batch);
        self.head = Head { seq, hash: encoded.hash() };
        self.stamp = batch.stamp;
    }

    fn cache_response(&mut self, batch: &Batch) {
        let now_ms = batch.stamp.at_ms;
        if let Some(idempotency) = &batch.idempotency {
            let key = IdempotencyCacheKey::new(&batch.actor, &idempotency.key);
            let record = IdempotencyRecord {
                body_hash: idempotency.body_hash,
                seq: batch.seq(),
                created: batch.created,
                at_ms: now_ms,
            };
            self.state.idempotency_cache.insert(key, record);
            self.state.idempotency_order.insert(batch.seq(), key);
        }
        // Evict at most two entries per batch, so that eviction is O(1).
        for _ in 0..MAX_EVICTIONS_PER_BATCH {
            let Some((seq, key)) = self.state.idempotency_order.get_min().copied() else { return };
            let expired =
                self.state.idempotency_cache.get(&key).is_none_or(|old| old.at_ms + IDEMPOTENCY_TTL_MS < now_ms);
            if !expired && self.state.idempotency_order.len() <= IDEMPOTENCY_CACHE_MAX {
                return;
            }
            self.state.idempotency_order.remove(&seq);
            self.state.idempotency_cache.remove(&key);
        }
    }
}

/// A fold as one value.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct FoldSnapshot {
    state: Vec<StateEntry>,
    head: Head,
    stamp: Stamp,
}

impl From<&Fold> for FoldSnapshot {
    fn from(fold: &Fold) -> Self {
        FoldSnapshot { state: fold.state.entries().collect(), head: fold.head, stamp: fold.stamp }
    }
}

impl From<FoldSnapshot> for Fold {
    fn from(image: FoldSnapshot) -> Self {
        let mut state = State::default();
        image.state.into_iter().for_each(|entry| state.restore(entry));
        Fold { state, head: image.head, stamp: image.stamp }
    }
}
