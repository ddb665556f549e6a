//! Pulls committed batches on a host outside the Raft group, and serves pulls on a member ([`crate::feed`], ADR 13).
//!
//! The puller's log and vote stay empty. Pulled batches go through the same state machine as those that openraft
//! applies, so the layers above see one fold and one stream. When a member slot becomes free, the leader adds the host
//! as a learner, and log entries that are already in the fold are no-ops.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::AsyncRuntime;
use openraft::async_runtime::WatchReceiver;
use statemachine::{HostId, Seq, State, codec};
use tokio::time::Instant;

use super::NodeInner;
use super::restored::LogVerification;
use crate::decider::Leadership;
use crate::feed::{
    Committed, MAX_PULL_BATCHES, MAX_PULL_BYTES, MembershipView, PullRequest, PullResponse, WAIT_MAX_MS,
};
use crate::network::AddressBook;
use crate::store::event_store::EventStoreError;
use crate::store::state_machine::PullOutcome;
use crate::transport::{Channel, Peer, RequestRejection};

const LEADER_SILENCE_ELECTION_TIMEOUTS: u64 = 3;

/// The poll interval on a busy stream, so that 500 hosts cost each member a few thousand small responses per second.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before trying the next member after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// After this many empty responses, switch to another member.
const EMPTY_RESPONSES_MAX: u32 = 8;
/// How often a member checks whether it is still a member.
const MEMBERSHIP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout, in addition to the requested wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum interval between two logged failures.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Pulls while this host is not a member and gets no appends from a leader. Ends with the node.
pub(super) async fn run_pull_loop<R: AsyncRuntime>(node: Weak<NodeInner<R>>) {
    let (mut rotation, mut empty_responses, mut failures) = (0, 0, 0);
    let mut logged_at: Option<Instant> = None;
    loop {
        let Some(inner) = node.upgrade() else { return };
        if !inner.needs_pull() {
            inner.membership_view.send_if_modified(|membership_view| membership_view.take().is_some());
            if inner.is_member() && inner.has_no_leader_contact() {
                inner.check_membership(rotation).await;
                rotation += 1;
            }
            drop(inner);
            tokio::time::sleep(MEMBERSHIP_CHECK_INTERVAL).await;
            continue;
        }
        let pulled = inner.pull(rotation, failures).await;
        failures += usize::from(matches!(pulled, Ok(NextPull::SwitchSource) | Err(_)));
        let delay = match pulled {
            Ok(NextPull::Immediately) => Duration::ZERO,
            Ok(NextPull::AfterInterval) => POLL_INTERVAL,
            Ok(NextPull::NoNewBatches) => {
                // A member whose apply hangs returns empty responses forever.
                empty_responses += 1;
                if empty_responses % EMPTY_RESPONSES_MAX == 0 {
                    // Not at each success, which would end the use of the only host that responds.
                    (rotation, failures) = (rotation + 1, 0);
                }
                Duration::ZERO
            }
            Ok(NextPull::SwitchSource) => {
                rotation += 1;
                RETRY_DELAY
            }
            Err(reason) => {
                rotation += 1;
                if inner.needs_pull() && logged_at.is_none_or(|at| at.elapsed() > LOG_INTERVAL) {
                    tracing::warn!("cannot pull committed batches: {reason}");
                    logged_at = Some(Instant::now());
                }
                RETRY_DELAY
            }
        };
        drop(inner);
        tokio::time::sleep(delay).await;
    }
}

enum NextPull {
    /// The member has more.
    Immediately,
    AfterInterval,
    /// The long poll returned no batches.
    NoNewBatches,
    /// This member knows no leader, or is behind this host.
    SwitchSource,
}

impl<R: AsyncRuntime> NodeInner<R> {
    fn is_member(&self) -> bool {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let is_listed = membership.nodes().any(|(host, _)| *host == self.host.0);
        is_listed
            && self.log_verification() != LogVerification::Unverified
            && *self.removed_at_log_id.lock().unwrap_or_else(PoisonError::into_inner) <= *membership.log_id()
    }

    /// Whether this host is not the leader and gets no appends from one.
    fn has_no_leader_contact(&self) -> bool {
        let is_leader = matches!(self.current_leadership(), Leadership::Leading { .. });
        !is_leader
            && self.ms_since_leader_contact() > LEADER_SILENCE_ELECTION_TIMEOUTS * self.config.timers.election_max_ms
    }

    /// Whether this host should pull. It must also get no appends, because a new learner gets them before its log shows
    /// the membership.
    pub(super) fn needs_pull(&self) -> bool {
        !self.is_member() && self.has_no_leader_contact()
    }

    /// Checks with a member whether this host still is one. A host that lost its slot while it was unreachable gets no
    /// more appends, so its own log would list it as a member forever (found by the simulation, seed 260).
    async fn check_membership(&self, rotation: usize) {
        let Some(source) = self.pull_source(rotation, 0) else { return };
        let Some(membership_view) = self.request_membership_view(source).await else { return };
        let local_membership_id = *self.raft.metrics().borrow_watched().membership_config.log_id();
        if membership_view.ends_membership_of(self.host, local_membership_id) {
            tracing::info!(
                "this host was removed from the Raft group while it was unreachable; it now pulls committed batches"
            );
            *self.removed_at_log_id.lock().unwrap_or_else(PoisonError::into_inner) = membership_view.membership_log_id;
        }
    }

    pub(super) async fn request_membership_view(&self, member: Peer) -> Option<MembershipView> {
        self.pull_status_only(member).await.map(|pulled| pulled.membership_view)
    }

    /// The seq that `member` has applied, if it responds.
    pub(super) async fn request_head(&self, member: HostId) -> Option<Seq> {
        match self.pull_status_only(self.peer(member)?).await?.committed {
            Committed::Batches { head, .. } => Some(head),
            Committed::Snapshot { .. } => None,
        }
    }

    async fn pull_status_only(&self, member: Peer) -> Option<PullResponse> {
        let body = Bytes::from(codec::encode(&PullRequest { after: Seq(u64::MAX), wait_ms: 0 }));
        let response = self.transport.call(member, Channel::Pull, body, RESPONSE_TIMEOUT).await.ok()?;
        codec::decode(&response).ok()
    }

    /// On a member: returns the batches committed after the puller's head.
    pub(super) async fn serve_pull(&self, body: &[u8]) -> Result<Bytes, RequestRejection> {
        let request: PullRequest = codec::decode(body).map_err(RequestRejection::new)?;
        if !self.is_member() {
            return Err(RequestRejection::new("this host is not a member of the Raft group, and pulls itself"));
        }
        let mut head = self.events.watch_head();
        let wait = Duration::from_millis(u64::from(request.wait_ms.min(WAIT_MAX_MS)));
        // Respond after a timeout too, because an empty response still reports the leader.
        let _ = tokio::time::timeout(wait, head.wait_for(|head| *head > request.after)).await;
        let committed = self.committed_after(request).await.map_err(RequestRejection::new)?;
        Ok(Bytes::from(codec::encode(&PullResponse { committed, membership_view: self.membership_view() })))
    }

    async fn committed_after(&self, request: PullRequest) -> Result<Committed, EventStoreError> {
        let head = self.events.head();
        let snapshot = self.snapshots.current();
        if let Some(snapshot) = &snapshot
            && snapshot.manifest.head.seq.0 > request.after.0.saturating_add(self.config.snapshot_lag_threshold)
        {
            return Ok(Committed::Snapshot { manifest: snapshot.manifest.encode() });
        }
        match self.events.read(request.after, MAX_PULL_BATCHES, MAX_PULL_BYTES).await {
            Ok(stored) => {
                let batches = stored.into_iter().map(|batch| batch.encoded).collect();
                Ok(Committed::Batches { batches, head })
            }
            Err(EventStoreError::Ahead { .. }) => Ok(Committed::Batches { batches: Vec::new(), head }),
            Err(trimmed @ EventStoreError::Trimmed { .. }) => match snapshot {
                Some(snapshot) => Ok(Committed::Snapshot { manifest: snapshot.manifest.encode() }),
                None => Err(trimmed),
            },
            Err(error) => Err(error),
        }
    }

    fn membership_view(&self) -> MembershipView {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow_watched().committed_membership_config.clone();
        MembershipView {
            membership_log_id: *membership.log_id(),
            leader: self.current_leader(),
            voters: membership.voter_ids().map(HostId).collect(),
            learners: membership.membership().non_write_voter_ids().map(HostId).collect(),
        }
    }

    /// The host to pull from. The members are rotated by this host's ID, with the leader last.
    fn pull_source(&self, rotation: usize, failures: usize) -> Option<Peer> {
        let mut hosts: Vec<HostId> = Vec::new();
        if let Some(membership_view) = &*self.membership_view.borrow() {
            let leader = membership_view.leader;
            let members = membership_view.voters.iter().chain(&membership_view.learners).copied();
            hosts.extend(members.filter(|host| Some(*host) != leader));
            let start_index = self.host.0 as usize % hosts.len().max(1);
            hosts.rotate_left(start_index);
            hosts.extend(leader);
        }
        let fold = self.fold.borrow().clone();
        let configured_address =
            |host| self.config.peers.iter().find(|peer| peer.host == host).map(|peer| peer.address.clone());
        let address = |host| self.addresses.address(host).or_else(|| configured_address(host));
        let to_trusted_peers = |hosts: Vec<HostId>| -> Vec<Peer> {
            let trusted = trusted_sources(&fold.state, self.host, hosts).into_iter();
            trusted.filter_map(|host| Some(Peer { host, address: address(host)? })).collect()
        };
        let other_peers = || {
            let site_hosts = fold.state.hosts.iter().map(|(host, _)| *host);
            let mut seen: BTreeSet<HostId> = hosts.iter().copied().collect();
            to_trusted_peers(
                site_hosts
                    .chain(self.config.peers.iter().map(|peer| peer.host))
                    .filter(|it| seen.insert(*it))
                    .collect(),
            )
        };
        choose_source(&to_trusted_peers(hosts.clone()), other_peers, rotation, failures)
    }

    async fn pull(self: &Arc<Self>, rotation: usize, failures: usize) -> Result<NextPull, String> {
        let source = self.pull_source(rotation, failures).ok_or("no other host is known; join this host again")?;
        let after = self.fold.borrow().head.seq;
        let wait = Duration::from_millis(self.config.timers.election_max_ms);
        let request = PullRequest { after, wait_ms: wait.as_millis() as u32 };
        let body = Bytes::from(codec::encode(&request));
        let response = self.transport.call(source.clone(), Channel::Pull, body, wait + RESPONSE_TIMEOUT).await;
        let response = response.map_err(error_message)?;
        let PullResponse { committed, membership_view } =
            codec::decode(&response).map_err(|error| format!("host {}: {error}", source.host))?;
        let knows_leader = membership_view.leader.is_some();
        if knows_leader {
            self.last_pull_ms.store(self.boottime_ms(), Ordering::Relaxed);
            self.membership_view
                .send_if_modified(|cached_view| cached_view.replace(membership_view.clone()) != Some(membership_view));
        }
        let next = match committed {
            Committed::Batches { batches, head } if batches.is_empty() && head < after => NextPull::SwitchSource,
            Committed::Batches { batches, .. } if batches.is_empty() => NextPull::NoNewBatches,
            Committed::Batches { batches, head } => {
                let snapshot_interval = self.config.snapshot_interval_entries;
                let appended = self
                    .raft
                    .with_state_machine(move |store| Box::pin(store.append_pulled(batches, snapshot_interval)));
                match appended.await.map_err(error_message)?.map_err(error_message)? {
                    PullOutcome::AppliedUpTo(seq) if seq < head => NextPull::Immediately,
                    PullOutcome::AppliedUpTo(_) => NextPull::AfterInterval,
                    PullOutcome::BrokenChain { after } => {
                        return Err(format!("the batches from host {} do not follow seq {after}", source.host));
                    }
                    PullOutcome::Invalid { why: reason } => {
                        return Err(format!("host {} sent invalid batches: {reason}", source.host));
                    }
                }
            }
            Committed::Snapshot { manifest } => {
                let (_guard, snapshot) = self.service.fetch_snapshot(source, &manifest).await?;
                let installed = self.raft.with_state_machine(move |store| Box::pin(store.install_pulled(snapshot)));
                installed.await.map_err(error_message)?.map_err(error_message)?;
                NextPull::Immediately
            }
        };
        Ok(if knows_leader { next } else { NextPull::SwitchSource })
    }
}

/// Other hosts are tried only after every member has failed, because all members may have changed while this host was
/// down. They alternate with the members, so that a large site does not delay the return to one that has recovered.
fn choose_source<T: Clone>(
    members: &[T],
    non_members: impl FnOnce() -> Vec<T>,
    rotation: usize,
    failures: usize,
) -> Option<T> {
    let nth = |hosts: &[T], rotation: usize| hosts.get(rotation % hosts.len().max(1)).cloned();
    if failures < members.len() {
        return nth(members, rotation);
    }
    match non_members() {
        non_members if members.is_empty() => nth(&non_members, rotation),
        non_members if non_members.is_empty() => nth(members, rotation),
        non_members if rotation.is_multiple_of(2) => nth(&non_members, rotation / 2),
        _ => nth(members, rotation / 2),
    }
}

/// Omits a witness, which could return forged batches.
fn trusted_sources(state: &State, local_host: HostId, mut hosts: Vec<HostId>) -> Vec<HostId> {
    hosts.retain(|host| *host != local_host && !state.is_restricted_witness(*host));
    hosts
}

fn error_message(error: impl std::fmt::Display) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::{alive, with_witness};

    #[test]
    fn other_hosts_are_tried_only_after_every_member_has_failed() {
        let (members, others) = ([1, 2, 3, 4], || (5..=100).collect());
        for first in 0..300 {
            let after = |failures: usize| choose_source(&members, others, first + failures, failures).unwrap();
            assert_eq!((0..4).map(after).collect::<BTreeSet<_>>(), members.into());
            // However long all have failed, each member is tried again soon, and every host eventually.
            assert!((50..58).map(after).collect::<BTreeSet<_>>().is_superset(&members.into()));
            assert_eq!((4..200).map(after).collect::<BTreeSet<_>>().len(), 100);
        }
        assert_eq!(choose_source(&[], others, 1, 0), Some(6));
        assert_eq!(choose_source(&members, Vec::new, 6, 9), Some(3));
    }

    #[test]
    fn a_host_pulls_from_every_other_host_but_the_witness() {
        let state = with_witness(alive(&[1, 2, 3]), 3);
        // Host 4 joined while this host was down.
        let sources = trusted_sources(&state, HostId(1), [4, 3, 2, 1].map(HostId).to_vec());
        assert_eq!(sources, [HostId(4), HostId(2)]);
    }
}
