//! The openraft type configuration, and the types in a log entry.
//!
//! [`TypeConfig`] is generic only over the async runtime, so that production (tokio) and a simulation (a seeded
//! runtime) run the same code. No other type here depends on the runtime, so the store and its files are the same in
//! both.

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use openraft::OptionalSend;
use openraft::vote::RaftLeaderId;
use serde::{Deserialize, Serialize};
use statemachine::batch::EncodedBatch;
use statemachine::fold::Applied;

/// The runtime trait: tokio, or a simulation's runtime.
pub use openraft::AsyncRuntime;
/// The production runtime, re-exported here to avoid a direct dependency.
#[allow(deprecated)]
pub use openraft::impls::TokioRuntime;

/// A host's Raft node ID: the number in its `HostId`.
pub type NodeId = u64;

/// Standard Raft: at most one leader per term, so a leader ID is never shared.
pub type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>;
pub type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub type LogId = openraft::LogId<CommittedLeaderId>;
pub type Vote = openraft::Vote<LeaderId>;
pub type Payload = openraft::EntryPayload<Proposal, Membership>;
pub type Entry = openraft::Entry<CommittedLeaderId, Payload>;
pub type Membership = openraft::Membership<NodeId, PeerAddress>;
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
pub type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
pub type Snapshot = openraft::Snapshot<CommittedLeaderId, Membership, crate::store::snapshot::SnapshotHandle>;

/// openraft's type parameters for a cluster that runs on `R`.
pub struct TypeConfig<R = TokioRuntime>(PhantomData<fn() -> R>);

impl<R: AsyncRuntime> openraft::RaftTypeConfig for TypeConfig<R> {
    type D = Proposal;
    type R = ProposalResult;
    type NodeId = NodeId;
    type Node = PeerAddress;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<NodeId, PeerAddress>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = R;
    type Responder<T>
        = openraft::impls::ProgressResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

// Implemented by hand, because a derive would require the same traits of `R`, which is never instantiated.
impl<R> fmt::Debug for TypeConfig<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypeConfig")
    }
}
impl<R> Clone for TypeConfig<R> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<R> Copy for TypeConfig<R> {}
impl<R> Default for TypeConfig<R> {
    fn default() -> Self {
        TypeConfig(PhantomData)
    }
}
impl<R> PartialEq for TypeConfig<R> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
impl<R> Eq for TypeConfig<R> {}
impl<R> PartialOrd for TypeConfig<R> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<R> Ord for TypeConfig<R> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

/// Where a member's Raft transport listens: `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PeerAddress {
    pub address: String,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

/// The payload of a log entry: the batches of one group commit, in order. An empty proposal is the barrier that starts
/// a decider session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Shared: one entry is held by the log's cache, its writer and a replication stream for each follower.
    pub batches: Arc<[EncodedBatch]>,
}

impl Proposal {
    pub fn new(batches: Vec<EncodedBatch>) -> Proposal {
        Proposal { batches: batches.into() }
    }

    pub fn barrier() -> Proposal {
        Proposal::new(Vec::new())
    }

    /// The total size of the batches, which is nearly the size of the entry.
    pub fn size_bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.as_bytes().len()).sum()
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.batches.len() {
            0 => f.write_str("barrier"),
            count => write!(f, "{count} batches of {} bytes", self.size_bytes()),
        }
    }
}

/// The result of each batch of a proposal, in order. Empty for barriers and membership entries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProposalResult {
    pub applied: Vec<Applied>,
}
