//! The interface to consensus that the agent, the lease client, the lease manager and the leader tasks use. It is small
//! enough to mock in tests. Production uses [`consensus::node::Node`], and the simulation uses the same node on another
//! runtime.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::decider::{Leadership, ProposeError};
use consensus::node::RaftNode;
use consensus::platform::Platform;
use consensus::store::event_store::EventStore;
use consensus::transport::PeerKind;
use consensus::types::AsyncRuntime;
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::command::Request;
use statemachine::fold::{CommandResponse, Fold};
use statemachine::ids::{HostId, Seq};
use statemachine::mutant::{self, Mutant};
use thiserror::Error;
use tokio::sync::watch;

/// A cluster request that failed, with the cause.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ClusterRequestError(pub String);

/// A membership change that was started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipStep {
    pub description: String,
    /// Whether the change has taken effect, so that the next one can follow immediately.
    pub is_done: bool,
}

pub trait Cluster: Send + Sync + 'static {
    fn host(&self) -> HostId;

    /// The clock and entropy source.
    fn platform(&self) -> &Platform;

    /// The state that this host has applied.
    fn fold(&self) -> Arc<Fold>;

    fn watch_fold(&self) -> watch::Receiver<Arc<Fold>>;

    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Proposes a command to the current leader.
    fn propose(&self, request: Request) -> BoxFuture<'_, Result<CommandResponse, ProposeError>>;

    /// Starts a new ReadIndex round as the leader of exactly `session`, and waits until this host has applied up to the
    /// result. Another leader's round proves nothing about grants issued here.
    fn confirm_leadership(&self, session: u64) -> BoxFuture<'_, Result<Seq, ClusterRequestError>>;

    /// Sends a request to a host, which may be this one.
    fn peer_call(
        &self,
        to: HostId,
        kind: PeerKind,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ClusterRequestError>>;

    /// This host's event store, if it has one.
    fn events(&self) -> Option<Arc<EventStore>>;

    /// Leader only: performs the next membership change, if one is due, and returns it.
    fn reconcile_membership(&self) -> BoxFuture<'_, Result<Option<MembershipStep>, ClusterRequestError>>;

    fn transfer_leader(&self, to: HostId) -> BoxFuture<'_, Result<(), ClusterRequestError>>;

    /// Fails if the site would lose its quorum while this host restarts.
    fn check_restart(&self) -> BoxFuture<'_, Result<(), ClusterRequestError>> {
        async { Ok(()) }.boxed()
    }

    /// The Raft voters, as this host knows them. Without any, power saving powers no host off.
    fn voters(&self) -> Vec<HostId> {
        Vec::new()
    }
}

fn request_error(error: impl std::fmt::Display) -> ClusterRequestError {
    ClusterRequestError(error.to_string())
}

impl<R: AsyncRuntime> Cluster for RaftNode<R> {
    fn host(&self) -> HostId {
        RaftNode::host(self)
    }

    fn platform(&self) -> &Platform {
        RaftNode::platform(self)
    }

    fn fold(&self) -> Arc<Fold> {
        RaftNode::fold(self)
    }

    fn watch_fold(&self) -> watch::Receiver<Arc<Fold>> {
        RaftNode::watch_fold(self)
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        RaftNode::leadership(self)
    }

    fn propose(&self, request: Request) -> BoxFuture<'_, Result<CommandResponse, ProposeError>> {
        RaftNode::propose(self, request).boxed()
    }

    fn confirm_leadership(&self, session: u64) -> BoxFuture<'_, Result<Seq, ClusterRequestError>> {
        let leadership = RaftNode::leadership(self);
        async move {
            // Sessions never repeat, so one that is current before and after the round was current throughout, and
            // the round was this host's own.
            let is_current = || leadership.borrow().ready_session() == Some(session);
            if !is_current() {
                return Err(ClusterRequestError("this host is no longer the leader of that session".to_owned()));
            }
            if mutant::is_on(Mutant::GrantByAge) {
                return Ok(RaftNode::fold(self).head.seq);
            }
            let seq = self.read_index().await.map_err(request_error)?;
            if !is_current() {
                return Err(ClusterRequestError("this host lost leadership during the ReadIndex round".to_owned()));
            }
            Ok(seq)
        }
        .boxed()
    }

    fn peer_call(
        &self,
        to: HostId,
        kind: PeerKind,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ClusterRequestError>> {
        async move {
            RaftNode::peer_call(self, to, kind, body, timeout).await.map_err(|error| {
                let name = RaftNode::fold(self).state.hosts.get(&to).map(|host| host.name.clone());
                // Users read this error, and the transport has only the host's ID.
                let host_label = format!("host {}", name.unwrap_or_else(|| to.to_string()));
                ClusterRequestError(error.to_string().replacen(&format!("host {to}"), &host_label, 1))
            })
        }
        .boxed()
    }

    fn events(&self) -> Option<Arc<EventStore>> {
        Some(RaftNode::events(self).clone())
    }

    fn reconcile_membership(&self) -> BoxFuture<'_, Result<Option<MembershipStep>, ClusterRequestError>> {
        async move {
            let step = RaftNode::reconcile_membership(self).await.map_err(request_error)?;
            Ok(step.map(|step| MembershipStep {
                description: format!("{step:?}"),
                is_done: step.completes_synchronously(),
            }))
        }
        .boxed()
    }

    fn transfer_leader(&self, to: HostId) -> BoxFuture<'_, Result<(), ClusterRequestError>> {
        async move { RaftNode::transfer_leader(self, to).await.map_err(request_error) }.boxed()
    }

    fn check_restart(&self) -> BoxFuture<'_, Result<(), ClusterRequestError>> {
        async move { RaftNode::check_restart(self).await.map_err(request_error) }.boxed()
    }

    fn voters(&self) -> Vec<HostId> {
        self.status().voters
    }
}
