//! Finds the members that respond now, for the rule in [`crate::membership::quorum`].

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::AsyncRuntime;
use statemachine::command::Command;
use statemachine::{HostId, Rejection, State};

use super::{MemberError, NodeInner, RaftNode};
use crate::membership::CurrentMembership;
use crate::membership::quorum::{Availability, HostDisruption};
use crate::transport::{Channel, Peer};
use crate::types::{LogId, Proposal};

impl<R: AsyncRuntime> RaftNode<R> {
    /// Rejects a command that would end the quorum, judging by the members that this host reaches. For dry runs and for
    /// actions outside the log: the leader checks every proposed command itself.
    pub async fn check_quorum(&self, command: &Command) -> Result<(), Rejection> {
        let Some((host, disruption)) = HostDisruption::from_command(command) else { return Ok(()) };
        let (status, fold) = (self.status(), self.fold());
        if !status.voters.contains(&host) {
            return Ok(());
        }
        let members = || status.voters.iter().chain(&status.learners).copied();
        let mut current = CurrentMembership {
            leader: status.leader.unwrap_or(status.host),
            voters: status.voters.iter().copied().collect(),
            addresses: members().map(|member| (member, String::new())).collect(),
            caught_up: members().collect(),
            long_unreachable: BTreeSet::new(),
            is_changing: false,
            joint_target: None,
        };
        let availability = self.inner.probe(&fold.state, &current, None, Some((host, disruption))).await;
        // The successor of a leader decides its removal.
        if disruption == HostDisruption::Removal && host == current.leader {
            let successor =
                status.voters.iter().copied().find(|voter| *voter != host && availability.is_responding(*voter));
            current.leader = successor.unwrap_or(host);
        }
        self.inner.check_command(&fold.state, &current, &availability, command).await
    }

    /// [`RaftNode::check_quorum`] for a reboot of this host, or an interruption of its network.
    pub async fn check_restart(&self) -> Result<(), Rejection> {
        self.check_quorum(&Command::HostUpgrade { host: self.host() }).await
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    /// As long as a follower may take for an append.
    pub(super) fn probe_timeout(&self) -> Duration {
        Duration::from_millis(2 * self.config.timers.election_max_ms)
    }

    pub(super) async fn check_command(
        &self,
        state: &State,
        current: &CurrentMembership,
        availability: &Availability,
        command: &Command,
    ) -> Result<(), Rejection> {
        let Some((host, disruption)) = HostDisruption::from_command(command) else { return Ok(()) };
        let Err(rejection) = availability.check_disruption(state, current, host, disruption) else { return Ok(()) };
        let is_at_new_address = match command.address_change() {
            Some((_, address)) if host == self.host => address == self.config.address,
            Some((_, address)) => self.ping(Some(Peer { host, address: address.to_owned() })).await,
            None => false,
        };
        if is_at_new_address { Ok(()) } else { Err(rejection) }
    }

    /// On the leader: the membership, and the members that replicate an entry that is written now. A ping alone would
    /// miss a hung disk.
    pub(super) async fn probe_followers(
        &self,
        disruption: Option<(HostId, HostDisruption)>,
    ) -> Result<(CurrentMembership, Availability), MemberError> {
        let barrier_write =
            tokio::time::timeout(self.config.propose_timeout(), self.raft.client_write(Proposal::barrier()));
        let Ok(Ok(barrier_write)) = barrier_write.await else { return Err(MemberError::NotLeader) };
        let (current, fold) = (self.current_membership().ok_or(MemberError::NotLeader)?, self.fold.borrow().clone());
        let availability = self.probe(&fold.state, &current, Some(barrier_write.log_id), disruption).await;
        // A deposed leader sees no replication, which is no evidence about the members.
        Ok((self.current_membership().ok_or(MemberError::NotLeader)?, availability))
    }

    async fn probe(
        &self,
        state: &State,
        current: &CurrentMembership,
        entry: Option<LogId>,
        disruption: Option<(HostId, HostDisruption)>,
    ) -> Availability {
        let mut probes = FuturesUnordered::new();
        for &host in current.addresses.keys() {
            probes.push(async move { (host, host == self.host || self.is_replicating(host, entry).await) });
        }
        // Fencing must not wait for the timeout of a dead host. A removal needs all results to choose the next voters.
        let leaving_host =
            disruption.filter(|(_, disruption)| *disruption != HostDisruption::Removal).map(|(host, _)| host);
        let mut responding = BTreeSet::new();
        while let Some((host, responds)) = probes.next().await {
            responding.extend(responds.then_some(host));
            let availability = Availability::new(state, responding.clone());
            if leaving_host.is_some_and(|leaving_host| availability.has_quorum_without(&current.voters, leaving_host)) {
                break;
            }
        }
        Availability::new(state, responding)
    }

    /// The ping uses the recorded address, whereas an open stream of appends may still use a previous one.
    async fn is_replicating(&self, host: HostId, entry: Option<LogId>) -> bool {
        if !self.ping(self.peer(host)).await {
            return false;
        }
        let wait = self.raft.wait(Some(self.probe_timeout()));
        let replicated = wait.metrics(
            |metrics| metrics.replication.as_ref().and_then(|replication| *replication.get(&host.0)?) >= entry,
            "a member has the probe's entry",
        );
        replicated.await.is_ok()
    }

    pub(super) async fn ping(&self, peer: Option<Peer>) -> bool {
        let Some(peer) = peer else { return false };
        self.transport.call(peer, Channel::Ping, Bytes::new(), self.probe_timeout()).await.is_ok()
    }
}
