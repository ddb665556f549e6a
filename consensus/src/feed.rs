//! The pull protocol between hosts outside the Raft group and its members (ADR 13).
//!
//! The leader pushes to voters and standby learners. All other hosts pull committed batches, because pushing to 500
//! hosts would cut the leader's throughput to a hundredth. [`crate::node`] implements both sides. The difference shows
//! only in a host's status: both kinds append the same batches to the same fold.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use statemachine::batch::EncodedBatch;
use statemachine::{HostId, Seq};

use crate::types::LogId;

/// The approximate size of one response. Small, because it shares a socket with the heartbeats.
pub(crate) const MAX_PULL_BYTES: usize = 256 << 10;
pub(crate) const MAX_PULL_BATCHES: usize = 4096;
/// The longest time that a request waits for new batches (long poll).
pub(crate) const WAIT_MAX_MS: u32 = 2_000;

/// Requests the batches committed after a seq.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullRequest {
    pub after: Seq,
    /// How long to wait for new batches before returning an empty response.
    pub wait_ms: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullResponse {
    #[serde(rename = "what")]
    pub committed: Committed,
    #[serde(rename = "outlook")]
    pub membership_view: MembershipView,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Committed {
    /// Consecutive batches. Each refers to its predecessor, so appending them verifies the chain. `head` is the
    /// member's applied seq.
    Batches { batches: Vec<Arc<EncodedBatch>>, head: Seq },
    /// The manifest of the member's snapshot, if the puller is too far behind or needs trimmed batches.
    Snapshot {
        #[serde(with = "serde_bytes")]
        manifest: Vec<u8>,
    },
}

/// The Raft membership and leader, which only members know directly.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipView {
    pub leader: Option<HostId>,
    pub voters: Vec<HostId>,
    pub learners: Vec<HostId>,
    /// The committed entry that defined this membership.
    #[serde(rename = "since")]
    pub membership_log_id: Option<LogId>,
}

impl MembershipView {
    /// Whether `host`, which was a member as of `until`, has been removed since.
    pub(crate) fn ends_membership_of(&self, host: HostId, until: Option<LogId>) -> bool {
        self.membership_log_id > until && !self.voters.contains(&host) && !self.learners.contains(&host)
    }
}
