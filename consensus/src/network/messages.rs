//! The wire types for Raft messages that openraft's own types do not cover.

use openraft::AsyncRuntime;
use openraft::raft::{StreamAppendError, StreamAppendResult};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, TypeConfig, Vote};

/// One response on a stream of appends. The stream ends after any response other than `Matching`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendStreamResponse {
    /// Everything up to here is on the follower's disk and equal to the leader's.
    Matching(Option<LogId>),
    /// The follower does not have this entry.
    Conflict(LogId),
    HigherVote(Vote),
}

impl AppendStreamResponse {
    pub(super) fn of<R: AsyncRuntime>(result: StreamAppendResult<TypeConfig<R>>) -> AppendStreamResponse {
        match result {
            Ok(log_id) => AppendStreamResponse::Matching(log_id),
            Err(StreamAppendError::Conflict(log_id)) => AppendStreamResponse::Conflict(log_id),
            Err(StreamAppendError::HigherVote(vote)) => AppendStreamResponse::HigherVote(vote),
        }
    }

    pub(super) fn into_result<R: AsyncRuntime>(self) -> StreamAppendResult<TypeConfig<R>> {
        match self {
            AppendStreamResponse::Matching(log_id) => Ok(log_id),
            AppendStreamResponse::Conflict(log_id) => Err(StreamAppendError::Conflict(log_id)),
            AppendStreamResponse::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote)),
        }
    }
}

/// A leader's snapshot offer. The receiver pulls the files that it lacks, installs the snapshot and responds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotOffer {
    /// Where the leader serves the files; a host that has just joined may not know it otherwise.
    pub address: String,
    pub vote: Vote,
    #[serde(with = "serde_bytes")]
    pub manifest: Vec<u8>,
}

/// Requests a chunk of a part that a manifest lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChunkRequest {
    pub(super) part: String,
    pub(super) offset: u64,
}
