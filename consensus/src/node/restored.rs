//! Keeps a host whose store was restored from a copy out of all quorums until that is safe (ADR 56).
//!
//! The copy may lack votes and entries that the host had acknowledged. The host therefore first obtains an upper bound
//! for both from the other hosts, and then behaves as if it had promised that much. [`crate::machine`] detects the copy.

use std::collections::BTreeSet;
use std::sync::{PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::AsyncRuntime;
use openraft::raft::{VoteRequest, VoteResponse};
use statemachine::{HostId, codec};

use super::{NodeInner, RaftNode};
use crate::machine::RESTORED_MARKER;
use crate::network::VoteMessage;
use crate::transport::{Channel, RequestRejection};
use crate::types::{LogId, NodeId, TypeConfig, Vote};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Host IDs start at 1, so a vote for this ID raises the term and elects no host.
const NO_HOST: NodeId = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogVerification {
    /// The host neither votes nor accepts appends. It pulls committed batches instead.
    Unverified,
    /// The host accepts appends, and votes only for a candidate whose log reaches this entry.
    CatchingUp(Option<LogId>),
    Complete,
}

/// The term and the last entry of a host, or the maximum of each over several hosts.
#[derive(Debug, Clone, Copy)]
struct RaftPosition {
    term: u64,
    last_log_id: Option<LogId>,
}

impl RaftPosition {
    fn from_response<R: AsyncRuntime>(response: VoteResponse<TypeConfig<R>>) -> RaftPosition {
        RaftPosition { term: response.vote.leader_id.term, last_log_id: response.last_log_id }
    }

    fn merge(self, other: RaftPosition) -> RaftPosition {
        RaftPosition { term: self.term.max(other.term), last_log_id: self.last_log_id.max(other.last_log_id) }
    }
}

/// A pre-vote changes nothing, and hosts of every release respond to it with their position.
fn position_query<R: AsyncRuntime>() -> VoteRequest<TypeConfig<R>> {
    VoteRequest::new(Vote::new(0, NO_HOST), None)
}

impl<R: AsyncRuntime> RaftNode<R> {
    /// Whether this host started from a restored store, and may still lack entries that it had acknowledged.
    pub fn is_restored(&self) -> bool {
        self.inner.log_verification() != LogVerification::Complete
    }
}

/// Ends when the host is a full member again, or with the node.
pub(super) async fn rejoin<R: AsyncRuntime>(node: Weak<NodeInner<R>>) {
    tracing::warn!("the Raft store was copied or restored; this host does not vote until it has checked its log");
    while let Some(inner) = node.upgrade() {
        if inner.check_caught_up().await == Some(true) {
            return inner.finish_rejoin().await;
        }
        drop(inner);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    pub(super) fn log_verification(&self) -> LogVerification {
        *self.log_verification.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_log_verification(&self, verification: LogVerification) {
        *self.log_verification.lock().unwrap_or_else(PoisonError::into_inner) = verification;
    }

    pub(super) fn may_vote_for(&self, request: &[u8]) -> bool {
        match self.log_verification() {
            LogVerification::Unverified => false,
            LogVerification::CatchingUp(last) => {
                codec::decode::<VoteMessage>(request).is_ok_and(|request| request.last_log_id >= last)
            }
            LogVerification::Complete => true,
        }
    }

    /// A denial has this host's position, which other restored hosts need.
    pub(super) async fn deny_vote(&self) -> Result<Bytes, RequestRejection> {
        let mut response = self.raft.pre_vote(position_query()).await.map_err(RequestRejection::new)?;
        response.vote_granted = false;
        Ok(Bytes::from(codec::encode(&response)))
    }

    /// Returns whether the log is complete, or `None` while that is unknown.
    async fn check_caught_up(&self) -> Option<bool> {
        if let LogVerification::CatchingUp(last) = self.log_verification() {
            let flushed = self.raft.watch_log_progress().get().and_then(|point| point.last_log_id);
            // A host outside the Raft group gets no appends, and must catch up before any promotion.
            let is_outside =
                self.membership_view.borrow().as_ref().is_some_and(|it| it.ends_membership_of(self.host, None));
            return Some(flushed >= last || is_outside);
        }
        let local_response = self.raft.pre_vote(position_query()).await.ok()?;
        let stored_vote = local_response.vote;
        let local_position = RaftPosition::from_response(local_response);
        let highest_position = match self.position_of_leader().await {
            Some(leader) => leader.merge(local_position),
            None => self.position_of_all_voters(local_position).await?,
        };
        if highest_position.term > local_position.term {
            // From now on openraft rejects deposed leaders, and a second vote in a forgotten term. A transfer from
            // the stored leader overrides its lease, which openraft renews at startup.
            let vote = Vote::new(highest_position.term, NO_HOST);
            let request = VoteRequest {
                vote,
                last_log_id: highest_position.last_log_id,
                leadership_transfer_from: Some(stored_vote),
            };
            self.raft.vote(request).await.ok().filter(|response| response.vote_granted)?;
        }
        self.set_log_verification(LogVerification::CatchingUp(highest_position.last_log_id));
        Some(local_position.last_log_id >= highest_position.last_log_id)
    }

    /// This host acknowledges no heartbeats, so a leader that passes a ReadIndex round has a majority without it.
    async fn position_of_leader(&self) -> Option<RaftPosition> {
        let leader = self.current_leader()?;
        self.request_read_index(leader, self.config.read_timeout()).await.ok()?;
        self.position_of(leader).await
    }

    /// `None` unless every other voter responds. The copy's membership may be outdated, so this includes the voters
    /// that other members report.
    async fn position_of_all_voters(&self, local_position: RaftPosition) -> Option<RaftPosition> {
        let stored_membership =
            self.raft.with_raft_state(|state| state.membership_state.effective().clone()).await.ok()?;
        let mut voters: BTreeSet<HostId> = stored_membership.voter_ids().map(HostId).collect();
        let mut pending: Vec<HostId> = stored_membership.nodes().map(|(host, _)| HostId(*host)).collect();
        let (mut highest_position, mut responded) = (local_position, BTreeSet::from([self.host]));
        while let Some(host) = pending.pop() {
            if responded.contains(&host) {
                continue;
            }
            let Some(position) = self.position_of(host).await else { continue };
            responded.insert(host);
            highest_position = highest_position.merge(position);
            if let Some(membership_view) = self.request_membership_view(self.peer(host)?).await {
                pending.extend(membership_view.voters.into_iter().filter(|voter| voters.insert(*voter)));
            }
        }
        (!voters.is_empty() && voters.is_subset(&responded)).then_some(highest_position)
    }

    async fn position_of(&self, host: HostId) -> Option<RaftPosition> {
        let query = Bytes::from(codec::encode(&VoteMessage::from_request(position_query::<R>())));
        let response =
            self.transport.call(self.peer(host)?, Channel::PreVote, query, self.probe_timeout()).await.ok()?;
        codec::decode(&response).ok().map(RaftPosition::from_response::<R>)
    }

    async fn finish_rejoin(&self) {
        let (disk, dir) = (self.platform.disk.clone(), self.config.data_dir.clone());
        let remove_marker = move || disk.remove(&dir.join(RESTORED_MARKER)).and_then(|()| disk.sync_dir(&dir));
        if let Some(Err(error)) = self.platform.run_disk_io(remove_marker).await {
            tracing::warn!("the restored log will be checked again at the next start: {error}");
        }
        self.set_log_verification(LogVerification::Complete);
        self.raft.runtime_config().elect(true);
        tracing::info!("the restored log has caught up");
    }
}
