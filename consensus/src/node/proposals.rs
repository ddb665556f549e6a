//! Routes commands to the leader, and hostd's own requests to peers.

use std::time::Duration;

use bytes::Bytes;
use openraft::AsyncRuntime;
use statemachine::HostId;
use statemachine::command::{Command, Request};
use statemachine::fold::{Answer, Decision};

use super::{Inner, NodeOn};
use crate::decider::{Leadership, ProposeError};
use crate::transport::{Channel, PeerKind, TransportError};

impl<R: AsyncRuntime> NodeOn<R> {
    /// Submits a command to the leader, which may be this host, and waits until it is applied there.
    ///
    /// Nothing is retried here: [`ProposeError::Retry`] means that the outcome is unknown, and only the caller knows
    /// whether its command has an idempotency key.
    pub async fn propose(&self, request: Request) -> Result<Answer, ProposeError> {
        let inner = &self.inner;
        let leader = match inner.leadership_now() {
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
                Ok(served) => served.map_err(|refusal| TransportError::Refused { host: to, why: refusal.why }),
                Err(_) => Err(TransportError::timeout(to, timeout)),
            };
        }
        let peer = inner
            .peer(to)
            .ok_or_else(|| TransportError::Unreachable { host: to, why: "its address is not known here".to_owned() })?;
        inner.transport.call(peer, Channel::Peer(kind), body, timeout).await
    }
}

impl<R: AsyncRuntime> Inner<R> {
    /// Decides a forwarded command here or not at all. It is never forwarded again, so it cannot loop.
    pub(super) async fn propose_forwarded(&self, request: Request) -> Result<Answer, ProposeError> {
        match self.leadership_now() {
            Leadership::Leading { .. } => self.decide(request).await,
            Leadership::Following { leader } => Err(ProposeError::NotLeader { leader }),
        }
    }

    /// On the leader. A voter is demoted before its removal is decided: the operator may power it off immediately, and
    /// with two voters both are needed to demote one (found by the simulation, seed 197).
    async fn decide(&self, request: Request) -> Result<Answer, ProposeError> {
        let Command::HostRemove { host } = request.command else {
            return self.decider.propose(request).await;
        };
        let fold = self.fold.borrow().clone();
        if matches!(fold.decide(&request, self.platform.clock.wall_ms()), Decision::Rejected(_)) {
            return self.decider.propose(request).await;
        }
        // Hold the lock until the decision, so that the host is not promoted again.
        let _guard = self.membership.lock().await;
        let releasing = self.release_voter(host, &fold.state);
        match tokio::time::timeout(self.config.propose_timeout(), releasing).await {
            Ok(Ok(())) => self.decider.propose(request).await,
            Ok(Err(error)) => Err(ProposeError::retry(format!("host {host} is still a voter: {error}"))),
            Err(_) => {
                Err(ProposeError::retry(format!("host {host} is still a voter: the membership change timed out")))
            }
        }
    }
}
