//! The manifest of a snapshot: its parts, identified by content and so the same on every host.

use std::fmt;
use std::path::Path;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize};
use statemachine::Seq;
use statemachine::batch::Head;
use statemachine::codec::{self, HEADER_LEN, MAX_PAYLOAD, RecordKind};
use statemachine::digest::Digest;

use super::{SnapshotError, state_file};
use crate::store::disk::{DiskError, DiskFile};
use crate::store::segments::file as segment_file;
use crate::store::segments::file::SegmentId;
use crate::types::{LogId, SnapshotMeta, StoredMembership};

/// The manifest format whose state is one record. Releases before feature level 4 support no other.
pub const MANIFEST_FORMAT: u16 = 4;
/// The manifest format whose state has one record per entry.
pub const MANIFEST_FORMAT_ENTRIES: u16 = 5;
/// A segment of 4 MiB may grow fourfold while sealing lags, so no valid segment is near this limit.
const MAX_SEGMENT_BYTES: u64 = 64 << 20;
/// The command limits keep every state far below this.
const MAX_STATE_BYTES: u64 = 64 << 30;

/// One file of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    State(StateId),
    Segment(SegmentId),
}

/// Identifies a state file by its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateId {
    pub bytes: u64,
    pub hash: [u8; 32],
}

impl Part {
    pub fn size_bytes(&self) -> u64 {
        match self {
            Part::State(id) => id.bytes,
            Part::Segment(id) => id.bytes,
        }
    }

    pub(super) fn hash(&self) -> &[u8; 32] {
        match self {
            Part::State(id) => &id.hash,
            Part::Segment(id) => &id.hash,
        }
    }

    /// Whether a file contains this part. A state file is hashed in chunks; a segment is small enough to read at once.
    pub(super) fn matches_file(&self, file: &dyn DiskFile) -> Result<bool, DiskError> {
        if file.len()? != self.size_bytes() {
            return Ok(false);
        }
        match self {
            Part::State(id) => Ok(state_file::hash_file(file)? == id.hash),
            Part::Segment(id) => {
                let mut bytes = vec![0; id.bytes as usize];
                file.read_at(0, &mut bytes)?;
                Ok(segment_file::verify(&bytes, id))
            }
        }
    }
}

impl Part {
    /// The part's name in requests to other hosts. It identifies the part fully and can never be a path.
    pub fn name(&self) -> String {
        match self {
            Part::State(id) => format!("state-{}-{}", id.bytes, HEXLOWER.encode(&id.hash)),
            Part::Segment(id) => format!("events-{}-{}-{}-{}", id.first, id.last, id.bytes, HEXLOWER.encode(&id.hash)),
        }
    }

    /// Parses a part name from another host.
    pub fn from_name(name: &str) -> Option<Part> {
        let fields: Vec<&str> = name.split('-').collect();
        match fields.as_slice() {
            ["state", bytes, hash] => {
                Some(Part::State(StateId { bytes: bytes.parse().ok()?, hash: decode_hash(hash)? }))
            }
            ["events", first, last, bytes, hash] => Some(Part::Segment(SegmentId {
                first: first.parse().ok()?,
                last: last.parse().ok()?,
                bytes: bytes.parse().ok()?,
                hash: decode_hash(hash)?,
            })),
            _ => None,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::State(id) => write!(f, "state of {} bytes", id.bytes),
            Part::Segment(id) => write!(f, "events {} to {}", id.first, id.last),
        }
    }
}

fn decode_hash(text: &str) -> Option<[u8; 32]> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok()
}

/// The parts of a snapshot. It contains no local names, so it means the same on every host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u16,
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
    pub head: Head,
    pub digest: Digest,
    pub state: StateId,
    /// Oldest first; together they hold every batch from the oldest that is kept up to `head`.
    pub segments: Vec<SegmentId>,
}

impl Manifest {
    pub fn encode(&self) -> Vec<u8> {
        codec::encode_record(RecordKind::SnapshotManifest, self)
    }

    pub fn decode(bytes: &[u8], path: &Path) -> Result<Manifest, SnapshotError> {
        let manifest: Manifest = codec::decode_record(RecordKind::SnapshotManifest, bytes, MAX_PAYLOAD)
            .map_err(|source| SnapshotError::Unreadable { path: path.to_owned(), source })?;
        match manifest.format {
            MANIFEST_FORMAT | MANIFEST_FORMAT_ENTRIES => Ok(manifest),
            format => Err(SnapshotError::Format(format)),
        }
    }

    /// Validates a manifest from another host: every part must have a size and a range that a host could have written.
    pub(super) fn check(&self) -> Result<(), SnapshotError> {
        let reject = |why: String| Err(SnapshotError::Implausible { why });
        let max_state_bytes = match self.format {
            MANIFEST_FORMAT => (MAX_PAYLOAD + HEADER_LEN) as u64,
            _ => MAX_STATE_BYTES,
        };
        if self.state.bytes > max_state_bytes {
            return reject(format!("a state of {} bytes", self.state.bytes));
        }
        let mut previous_last = Seq::ZERO;
        for id in &self.segments {
            if id.bytes > MAX_SEGMENT_BYTES {
                return reject(format!("{} bytes of events {} to {}", id.bytes, id.first, id.last));
            }
            if id.first > id.last || id.last <= previous_last || id.last > self.head.seq {
                return reject(format!(
                    "events {} to {} after {previous_last}, of {}",
                    id.first, id.last, self.head.seq
                ));
            }
            previous_last = id.last;
        }
        Ok(())
    }

    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }
}
