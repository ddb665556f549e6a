//! The wire types of Raft messages. The others are sent as openraft encodes them, and the tests pin the bytes of all.

use openraft::AsyncRuntime;
use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, TypeConfig, Vote};

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteMessage {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    /// The leader of the previous term asked for this election, so its lease does not apply.
    pub is_leadership_transfer: bool,
}

impl VoteMessage {
    pub(crate) fn from_request<R: AsyncRuntime>(request: VoteRequest<TypeConfig<R>>) -> VoteMessage {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        VoteMessage { vote, last_log_id, is_leadership_transfer: leadership_transfer_from.is_some() }
    }

    /// The request for a voter that has `voter_vote`.
    ///
    /// openraft needs the vote of the leader that asked for a transfer. The successor campaigns in the term after that
    /// leader's, and a term has one leader, so the term identifies it. A delayed transfer thus overrides no later lease.
    pub(super) fn into_request<R: AsyncRuntime>(self, voter_vote: Vote) -> VoteRequest<TypeConfig<R>> {
        let follows_previous_leader =
            voter_vote.committed && self.vote.leader_id.term.checked_sub(1) == Some(voter_vote.leader_id.term);
        let leadership_transfer_from = (self.is_leadership_transfer && follows_previous_leader).then_some(voter_vote);
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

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
    pub(super) fn from_result<R: AsyncRuntime>(result: AppendResult<TypeConfig<R>>) -> AppendStreamResponse {
        match result {
            Ok(log_id) => AppendStreamResponse::Matching(log_id),
            Err(AppendError::Conflict { log_id, hint: _ }) => AppendStreamResponse::Conflict(log_id),
            Err(AppendError::HigherVote(vote)) => AppendStreamResponse::HigherVote(vote),
        }
    }

    pub(super) fn into_result<R: AsyncRuntime>(self) -> AppendResult<TypeConfig<R>> {
        match self {
            AppendStreamResponse::Matching(log_id) => Ok(log_id),
            AppendStreamResponse::Conflict(log_id) => Err(AppendError::Conflict { log_id, hint: None }),
            AppendStreamResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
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

#[cfg(test)]
mod tests;
