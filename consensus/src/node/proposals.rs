//! Routes commands to the leader, and hostd's own requests to peers.

use std::time::Duration;

use bytes::Bytes;
use openraft::AsyncRuntime;
use statemachine::HostId;
use statemachine::command::{Command, Request};
use statemachine::fold::{CommandResponse, Decision};
use tokio::sync::MutexGuard;

use super::{MemberError, NodeInner, RaftNode};
use crate::decider::{Leadership, ProposeError};
use crate::membership::quorum::HostDisruption;
use crate::transport::{Channel, PeerKind, TransportError};

impl<R: AsyncRuntime> RaftNode<R> {
    /// Submits a command to the leader, which may be this host, and waits until it is applied there.
    ///
    /// Nothing is retried here: [`ProposeError::Retry`] means that the outcome is unknown, and only the caller knows
    /// whether its command has an idempotency key.
    pub async fn propose(&self, request: Request) -> Result<CommandResponse, ProposeError> {
        let inner = &self.inner;
        let leader = match inner.current_leadership() {
            Leadership::Leading { .. } => match inner.decide(request.clone()).await {
                // The leadership was lost after the check. The command had no effect, so forwarding it is not a retry.
                Err(ProposeError::NotLeader { leader }) => leader,
                decided => return decided,
            },
            Leadership::Following { leader } => leader,
        };
        match leader {
            Some(leader) => inner.forward(leader, request).await,
            None => Err(ProposeError::NoLeader),
        }
    }

    /// Sends one of hostd's own requests to a host, which may be this one.
    pub async fn peer_call(
        &self,
        to: HostId,
        kind: PeerKind,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let inner = &self.inner;
        if to == inner.host {
            let call = inner.serve_peer(to, kind, body);
            return match tokio::time::timeout(timeout, call).await {
                Ok(result) => result.map_err(|rejection| TransportError::Rejected { host: to, why: rejection.why }),
                Err(_) => Err(TransportError::timeout(to, timeout)),
            };
        }
        if inner.is_vote_only(to) && !inner.current_peer_handler().is_some_and(|it| it.may_send_to_witness(kind)) {
            let why = "it is a witness, so this request is not sent to it".to_owned();
            return Err(TransportError::Unreachable { host: to, why });
        }
        let peer = inner
            .peer(to)
            .ok_or_else(|| TransportError::Unreachable { host: to, why: "its address is not known here".to_owned() })?;
        inner.transport.call(peer, Channel::Peer(kind), body, timeout).await
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    /// Decides a forwarded command here or not at all. It is never forwarded again, so it cannot loop.
    pub(super) async fn propose_forwarded(&self, request: Request) -> Result<CommandResponse, ProposeError> {
        match self.current_leadership() {
            Leadership::Leading { .. } => self.decide(request).await,
            Leadership::Following { leader } => Err(ProposeError::NotLeader { leader }),
        }
    }

    /// On the leader. Every command passes through here, so this is where one that would end the quorum is rejected.
    async fn decide(&self, request: Request) -> Result<CommandResponse, ProposeError> {
        // A witness leads only to hand over, so the caller retries with its successor.
        if self.is_vote_only(self.host) && !matches!(request.command, Command::SiteRecover { .. }) {
            return Err(ProposeError::NoLeader);
        }
        let Some((host, disruption)) = HostDisruption::from_command(&request.command) else {
            return self.decider.propose(request).await;
        };
        // Boxed, so that other commands do not copy this large future.
        let preparing = Box::pin(self.prepare_disruption(&request, host, disruption));
        let prepared = tokio::time::timeout(self.config.propose_timeout(), preparing).await;
        // Hold the lock until the decision, so that the host is not promoted, and the next check sees this outage.
        let _guard = prepared.map_err(|_| ProposeError::retry("the voters did not respond in time"))??;
        self.decider.propose(request).await
    }

    /// A voter is demoted before its removal is decided: the operator may power it off immediately, and with two voters
    /// both are needed to demote one (found by the simulation, seed 197).
    async fn prepare_disruption(
        &self,
        request: &Request,
        host: HostId,
        disruption: HostDisruption,
    ) -> Result<MutexGuard<'_, ()>, ProposeError> {
        // A command that the rules reject, such as one without permission, must not delay fencing by holding the lock.
        self.confirm_leadership().await.map_err(|error| ProposeError::retry(error.to_string()))?;
        let fold = self.fold.borrow().clone();
        if let Decision::Rejected(rejection) = fold.decide(request, self.platform.clock.wall_ms()) {
            return Err(rejection.into());
        }
        let guard = self.membership_lock.lock().await;
        if self.current_membership().is_some_and(|current| !current.is_changing && !current.voters.contains(&host)) {
            return Ok(guard);
        }
        let retry_error = |error: MemberError| ProposeError::retry(format!("host {host} is still a voter: {error}"));
        let (current, availability) = self.probe_followers(Some((host, disruption))).await.map_err(retry_error)?;
        // An earlier attempt of this request may have been applied in the meantime.
        let fold = self.fold.borrow().clone();
        match fold.decide(request, self.platform.clock.wall_ms()) {
            // The decider might accept the command on a newer state, without the check below.
            Decision::Rejected(rejection) => return Err(rejection.into()),
            Decision::NoChange(_) => return Ok(guard),
            Decision::Batch { .. } => {}
        }
        self.check_command(&fold.state, &current, &availability, &request.command).await?;
        if disruption == HostDisruption::Removal {
            self.remove_voter(&fold.state, &current, &availability, host).await.map_err(retry_error)?;
        }
        Ok(guard)
    }
}
