//! A batch: the events of one accepted command, under one seq, chained to the batch before it.

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, RecordKind};
use crate::command::{Actor, IdempotencyKey};
use crate::event::{EncodedEvent, Event};
use crate::ids::{HostId, Seq};
use crate::stamp::Stamp;
use crate::state::Created;

/// The largest encoded batch that is read. The worst case is the reboot of a host that ran every VM of a site.
pub const MAX_BATCH_LEN: usize = 8 << 20;

/// blake3 over the original bytes of a batch, which hold the hash of the batch before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChainHash(pub [u8; 32]);

impl std::fmt::Display for ChainHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

/// The end of the chain, which the next batch must reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Head {
    pub seq: Seq,
    pub hash: ChainHash,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Batch {
    pub previous: Head,
    pub stamp: Stamp,
    pub actor: Actor,
    /// The host whose API or agent received the command.
    pub origin: HostId,
    pub idempotency: Option<IdempotencyKey>,
    pub created: Option<Created>,
    pub events: Vec<Event>,
}

/// How a batch is encoded. Event payloads keep their own versions.
#[derive(Serialize, Deserialize)]
struct BatchWire {
    previous: Head,
    stamp: Stamp,
    actor: Actor,
    origin: HostId,
    idempotency: Option<IdempotencyKey>,
    created: Option<Created>,
    events: Vec<EncodedEvent>,
}

/// A batch as bytes: what the log carries, the stream serves and the chain hash covers.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedBatch(#[serde(with = "serde_bytes")] Vec<u8>);

impl std::fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SealedBatch({} bytes)", self.0.len())
    }
}

impl EncodedBatch {
    /// Wraps unchecked bytes from a log, a peer or a file; [`SealedBatch::decode`] validates them.
    pub fn from_bytes(bytes: Vec<u8>) -> EncodedBatch {
        EncodedBatch(bytes)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn hash(&self) -> ChainHash {
        ChainHash(*blake3::hash(&self.0).as_bytes())
    }

    /// The head that this batch references, read without decoding its events. Compare-and-append needs nothing more, so
    /// a superseded batch is a no-op even if its events are unknown.
    pub fn previous_head(&self) -> Result<Head, CodecError> {
        self.decode_wire().map(|wire| wire.previous)
    }

    pub fn decode(&self) -> Result<Batch, CodecError> {
        self.decode_wire()?.decode()
    }

    /// Decodes the batch only if it follows `head`, because a superseded batch may contain unknown events.
    pub fn decode_if_follows(&self, head: Head) -> Result<Option<Batch>, CodecError> {
        let wire = self.decode_wire()?;
        match wire.previous == head {
            true => wire.decode().map(Some),
            false => Ok(None),
        }
    }

    fn decode_wire(&self) -> Result<BatchWire, CodecError> {
        codec::decode_record(RecordKind::Batch, &self.0, MAX_BATCH_LEN)
    }
}

impl BatchWire {
    fn decode(self) -> Result<Batch, CodecError> {
        Ok(Batch {
            previous: self.previous,
            stamp: self.stamp,
            actor: self.actor,
            origin: self.origin,
            idempotency: self.idempotency,
            created: self.created,
            events: self.events.iter().map(Event::decode).collect::<Result<_, _>>()?,
        })
    }
}

impl Batch {
    pub fn seq(&self) -> Seq {
        self.previous.seq.next()
    }

    pub fn encode(&self) -> EncodedBatch {
        let wire = BatchWire {
            previous: self.previous,
            stamp: self.stamp,
            actor: self.actor.clone(),
            origin: self.origin,
            idempotency: self.idempotency.clone(),
            created: self.created,
            events: self.events.iter().map(Event::encode).collect(),
        };
        EncodedBatch(codec::encode_record(RecordKind::Batch, &wire))
    }
}
