//! Membership: executes one step of the plan at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{AsyncRuntime, ChangeMembers};
use statemachine::state::Liveness;
use statemachine::{HostId, State};
use thiserror::Error;

use super::{NodeInner, RaftNode};
use crate::membership::quorum::Availability;
use crate::membership::{self, CurrentMembership, MembershipStep, VoterRemovalPlan};
use crate::types::PeerAddress;

/// A learner within this many entries of the leader's log counts as caught up.
const CAUGHT_UP_LAG_MAX: u64 = 500;
/// A removed host whose disk hangs delays other membership changes for this long.
const REMOVAL_APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Error)]
pub enum MemberError {
    #[error("this host is not the leader; only the leader changes the membership")]
    NotLeader,
    #[error("host {host} is not a voter, so it cannot be the leader")]
    NotAVoter { host: HostId },
    #[error("the membership change was not accepted: {why}")]
    Rejected { why: String },
}

impl<R: AsyncRuntime> RaftNode<R> {
    /// Executes the next step of [`membership::plan`], if there is one and no other is in progress. hostd calls this on
    /// the leader about once a second. A returned step is complete.
    pub async fn reconcile_membership(&self) -> Result<Option<MembershipStep>, MemberError> {
        let inner = &self.inner;
        let Ok(_guard) = inner.membership_lock.try_lock() else {
            return Ok(None);
        };
        let current = inner.current_membership().ok_or(MemberError::NotLeader)?;
        let is_step_allowed = |step: &MembershipStep| {
            let is_single_voter = matches!(step, MembershipStep::SetVoters(voters) if voters.len() == 1);
            !is_single_voter || current.joint_target.is_some() || inner.allows_single_voter.load(Ordering::Relaxed)
        };
        let mut step = membership::plan(&self.fold().state, &current).filter(is_step_allowed);
        // A probe writes to the log, so it runs only when a step depends on it. The handover of a witness does.
        let is_witness = inner.is_vote_only(inner.host);
        if is_witness || matches!(step, Some(MembershipStep::SetVoters(_) | MembershipStep::TransferLeader { .. })) {
            let (current, availability) = inner.probe_followers(None).await?;
            step = membership::plan_with(&self.fold().state, &current, &availability).filter(is_step_allowed);
        }
        let Some(step) = step else { return Ok(None) };
        tracing::info!(?step, "changing the Raft membership");
        inner.apply_membership_step(step.clone()).await?;
        Ok(Some(step))
    }

    /// While this is false, the membership does not shrink to this host. hostd sets it to whether it has the CA key: the
    /// previous voter may be powered off as soon as it has lost its vote.
    pub fn set_allows_single_voter(&self, is_allowed: bool) {
        self.inner.allows_single_voter.store(is_allowed, Ordering::Relaxed);
    }

    /// The membership as this leader knows it; `None` on a follower.
    pub fn membership(&self) -> Option<CurrentMembership> {
        self.inner.current_membership()
    }

    /// Transfers the leadership to another voter. Returns once it is requested; [`RaftNode::leadership`] shows the
    /// outcome.
    pub async fn transfer_leader(&self, to: HostId) -> Result<(), MemberError> {
        let inner = &self.inner;
        // The leader accepts no writes during a transfer, so one to a dead voter would stop the site until an election.
        let is_other_voter =
            to != inner.host && inner.current_membership().is_some_and(|current| current.voters.contains(&to));
        if is_other_voter && !inner.ping(inner.peer(to)).await {
            return Err(MemberError::Rejected { why: format!("host {to} is not responding") });
        }
        inner.transfer_leadership(to).await
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    pub(super) fn current_membership(&self) -> Option<CurrentMembership> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() {
            // Each leader, including this host in a later term, restarts these timers.
            self.unreachable_since_ms.lock().unwrap_or_else(PoisonError::into_inner).clear();
            return None;
        }
        let membership = metrics.membership_config.membership();
        let last_index = metrics.last_log_index.unwrap_or(0);
        let is_caught_up = |matched: Option<u64>| matched.is_some_and(|index| index + CAUGHT_UP_LAG_MAX >= last_index);
        let replication = metrics.replication.as_ref();
        let caught_up = replication.into_iter().flatten();
        Some(CurrentMembership {
            leader: HostId(metrics.id),
            voters: membership.voter_ids().map(HostId).collect(),
            addresses: membership.nodes().map(|(host, node)| (HostId(*host), node.address.clone())).collect(),
            caught_up: caught_up
                .filter(|(_, matched)| is_caught_up(matched.as_ref().map(|log_id| log_id.index)))
                .map(|(host, _)| HostId(*host))
                .collect(),
            long_unreachable: self.long_unreachable_hosts(),
            is_changing: metrics.membership_config != metrics.committed_membership_config,
            joint_target: match membership.get_joint_config().as_slice() {
                [_, .., to] => Some(to.iter().copied().map(HostId).collect()),
                _ => None,
            },
        })
    }

    /// Hosts that have been unreachable in the log for `replace_voter_after_ms`, by this leader's clock.
    fn long_unreachable_hosts(&self) -> BTreeSet<HostId> {
        let now_ms = self.boottime_ms();
        let fold = self.fold.borrow().clone();
        let unreachable = fold.state.hosts.iter().filter(|(_, host)| host.liveness == Liveness::Unreachable);
        let unreachable: BTreeSet<HostId> = unreachable.map(|(host, _)| *host).collect();
        let mut unreachable_since = self.unreachable_since_ms.lock().unwrap_or_else(PoisonError::into_inner);
        unreachable_since.retain(|host, _| unreachable.contains(host));
        for host in unreachable {
            unreachable_since.entry(host).or_insert(now_ms);
        }
        let is_long_unreachable =
            |(_, since_ms): &(&HostId, &u64)| now_ms.saturating_sub(**since_ms) >= self.config.replace_voter_after_ms;
        unreachable_since.iter().filter(is_long_unreachable).map(|(host, _)| *host).collect()
    }

    async fn apply_membership_step(&self, step: MembershipStep) -> Result<(), MemberError> {
        let change = match step {
            MembershipStep::TransferLeader { to } => return self.transfer_leadership(to).await,
            MembershipStep::AddLearner { host, address } => ChangeMembers::AddNodes(single_node_map(host, address)),
            MembershipStep::SetAddress { host, address } => ChangeMembers::SetNodes(single_node_map(host, address)),
            MembershipStep::SetVoters(voters) => {
                ChangeMembers::ReplaceAllVoters(voters.iter().map(|host| host.0).collect::<BTreeSet<_>>())
            }
            MembershipStep::RemoveLearner { host } => {
                let _ = tokio::time::timeout(REMOVAL_APPLY_TIMEOUT, self.wait_until_removal_is_applied(host)).await;
                ChangeMembers::RemoveNodes(BTreeSet::from([host.0]))
            }
        };
        // `retain`: a voter that is left out stays as a learner until the plan removes it.
        let changed = self.raft.change_membership(change, true).await;
        changed.map_err(|error| MemberError::Rejected { why: error.to_string() })?;
        Ok(())
    }

    /// All hosts reject a removed host, so it learns of its removal from the leader's replication or never, and would
    /// keep the CA key. Returns early if it does not respond.
    async fn wait_until_removal_is_applied(&self, host: HostId) {
        let Some(removal) = self.fold.borrow().state.removed_hosts.get(&host).copied() else { return };
        while self.request_head(host).await.is_some_and(|head| head < removal) {
            tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
        }
    }

    /// Removes a host from the voters, if it is one, and promotes a replacement if there is one. The removal must have
    /// passed [`Availability::check_disruption`] with the same arguments.
    pub(super) async fn remove_voter(
        &self,
        state: &State,
        current: &CurrentMembership,
        availability: &Availability,
        host: HostId,
    ) -> Result<(), MemberError> {
        let reject = |why: &str| Err(MemberError::Rejected { why: why.to_owned() });
        let release = membership::plan_voter_removal_with(state, current, host, availability);
        if release == VoterRemovalPlan::NotAVoter {
            return Ok(());
        }
        if current.is_changing {
            return reject("another membership change is in progress");
        }
        tracing::info!(%host, ?release, "a host is about to be removed");
        match release {
            VoterRemovalPlan::NotAVoter => Ok(()),
            // A witness that is the leader cannot remove itself from the voters.
            VoterRemovalPlan::SetVoters(voters) if !voters.contains(&current.leader) => {
                reject("the leader is a witness, and must transfer the leadership first")
            }
            VoterRemovalPlan::SetVoters(voters) => self.apply_membership_step(MembershipStep::SetVoters(voters)).await,
            VoterRemovalPlan::TransferLeader { voters, to } => {
                if let Some(voters) = voters {
                    self.apply_membership_step(MembershipStep::SetVoters(voters)).await?;
                }
                self.apply_membership_step(MembershipStep::TransferLeader { to }).await?;
                reject("it is the leader, and must transfer the leadership first")
            }
            VoterRemovalPlan::NoSuccessor => {
                reject("it is the only voter, and no other host that is up has the whole log")
            }
        }
    }

    pub(super) async fn transfer_leadership(&self, to: HostId) -> Result<(), MemberError> {
        let current = self.current_membership().ok_or(MemberError::NotLeader)?;
        if !current.voters.contains(&to) {
            return Err(MemberError::NotAVoter { host: to });
        }
        let requested = self.raft.trigger().transfer_leader(to.0).await;
        requested.map_err(|error| MemberError::Rejected { why: error.to_string() })
    }

    /// The other voter whose log is most up to date.
    pub(super) fn best_successor(&self) -> Option<HostId> {
        let current = self.current_membership()?;
        let fold = self.fold.borrow().clone();
        let is_other_host = |id: &HostId| *id != self.host && !fold.state.is_witness(*id);
        let is_alive = |id: &HostId| fold.state.hosts.get(id).is_some_and(|host| host.liveness == Liveness::Alive);
        // A witness might pass the leadership straight back.
        let skips_witness = current.voters.iter().any(|id| is_other_host(id) && is_alive(id));
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        replication
            .iter()
            .filter(|(host, _)| **host != self.host.0 && current.voters.contains(&HostId(**host)))
            .filter(|(host, _)| !skips_witness || !fold.state.is_witness(HostId(**host)))
            .max_by_key(|(_, matched)| matched.as_ref().map(|log_id| log_id.index))
            .map(|(host, _)| HostId(*host))
    }
}

fn single_node_map(host: HostId, address: String) -> BTreeMap<u64, PeerAddress> {
    BTreeMap::from([(host.0, PeerAddress { address })])
}
