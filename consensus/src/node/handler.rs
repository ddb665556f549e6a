//! Dispatches the requests and streams of peers.

use std::sync::{Arc, PoisonError, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::AsyncRuntime;
use statemachine::{HostId, codec, reasons};

use super::restored::LogVerification;
use super::{NodeInner, RaftNode};
use crate::transport::{Channel, Handler, PeerKind, PeerStream, RequestRejection};

/// Handles hostd's own peer requests. `from` is authenticated by its certificate.
pub trait PeerHandler: Send + Sync + 'static {
    fn call(&self, from: HostId, kind: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>>;

    /// Whether this host serves such a request from a witness.
    fn accepts_from_witness(&self, _kind: PeerKind) -> bool {
        false
    }

    /// Whether this host may send such a request to a witness, which reads it and chooses the response.
    fn may_send_to_witness(&self, _kind: PeerKind) -> bool {
        false
    }
}

impl<R: AsyncRuntime> RaftNode<R> {
    /// Sets the handler for [`RaftNode::peer_call`] on this host, replacing any earlier one.
    pub fn set_peer_handler(&self, handler: Arc<dyn PeerHandler>) {
        *self.inner.peer_handler.write().unwrap_or_else(PoisonError::into_inner) = Some(handler);
    }
}

/// Holds the node weakly: the transport outlives it at shutdown, and must not keep it alive.
pub(super) struct NodeHandler<R: AsyncRuntime> {
    inner: Weak<NodeInner<R>>,
}

impl<R: AsyncRuntime> NodeHandler<R> {
    pub(super) fn new(inner: &Arc<NodeInner<R>>) -> NodeHandler<R> {
        NodeHandler { inner: Arc::downgrade(inner) }
    }
}

impl<R: AsyncRuntime> Handler for NodeHandler<R> {
    /// Rejects hosts that are known to be removed. An unknown host with a certificate from this site's CA is newer, and
    /// is served (docs/design/hazards.md, *locked out*).
    fn admits(&self, host: HostId) -> bool {
        // A rejected peer concludes that it was removed. A node that has stopped rejects each request instead.
        self.inner.upgrade().is_none_or(|inner| inner.admits(host))
    }

    fn call(&self, from: HostId, channel: Channel, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let inner = self.inner.clone();
        async move {
            let inner = inner.upgrade().ok_or_else(|| RequestRejection::new("this host is stopping"))?;
            inner.serve(from, channel, body).await
        }
        .boxed()
    }

    fn stream(&self, from: HostId, _channel: Channel, stream: PeerStream) -> BoxFuture<'static, ()> {
        let weak = self.inner.clone();
        async move {
            let Some(inner) = weak.upgrade() else {
                return;
            };
            if inner.log_verification() == LogVerification::Unverified {
                // The leader reopens a closed stream immediately, so close it only after a delay.
                let delay = inner.config.heartbeat_interval();
                drop(inner);
                return tokio::time::sleep(delay).await;
            }
            let stop = inner.stop.clone();
            let admits = move || {
                weak.upgrade().is_some_and(|inner| {
                    inner.record_leader_contact();
                    inner.admits(from)
                })
            };
            stop.run_until_cancelled(inner.service.serve_appends(stream, admits)).await;
        }
        .boxed()
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    fn admits(&self, host: HostId) -> bool {
        !self.fold.borrow().state.removed_hosts.contains(&host)
    }

    pub(super) fn is_vote_only(&self, host: HostId) -> bool {
        self.fold.borrow().state.is_restricted_witness(host)
    }

    pub(super) fn current_peer_handler(&self) -> Option<Arc<dyn PeerHandler>> {
        self.peer_handler.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn serve(&self, from: HostId, channel: Channel, body: Bytes) -> Result<Bytes, RequestRejection> {
        match channel {
            Channel::Vote | Channel::PreVote if !self.may_vote_for(&body) => self.deny_vote().await,
            Channel::TransferLeader | Channel::SnapshotOffer
                if self.log_verification() == LogVerification::Unverified =>
            {
                Err(RequestRejection::new("this host has not checked its restored log yet"))
            }
            Channel::Vote => self.service.vote(body).await,
            Channel::PreVote => self.service.pre_vote(body).await,
            Channel::TransferLeader => self.service.transfer_leader(body).await,
            Channel::SnapshotOffer => self.service.install_snapshot(from, body).await,
            Channel::SnapshotChunk => self.service.serve_chunk(body).await,
            Channel::Propose => self.serve_forwarded(from, &body).await,
            Channel::ReadIndex => {
                let seq = self.confirm_leadership().await.map_err(RequestRejection::new)?;
                Ok(Bytes::from(codec::encode(&seq)))
            }
            Channel::Ping => Ok(Bytes::new()),
            Channel::Pull => self.serve_pull(&body).await,
            Channel::Peer(kind) => self.serve_peer(from, kind, body).await,
            Channel::Appends | Channel::Heartbeats => Err(RequestRejection::new("this is a stream, not a request")),
        }
    }

    pub(super) async fn serve_peer(
        &self,
        from: HostId,
        kind: PeerKind,
        body: Bytes,
    ) -> Result<Bytes, RequestRejection> {
        let handler = self.current_peer_handler().ok_or_else(|| RequestRejection::new("this host is starting"))?;
        if from != self.host && self.is_vote_only(from) && !handler.accepts_from_witness(kind) {
            return Err(RequestRejection::new(reasons::WITNESS_ONLY_VOTES));
        }
        handler.call(from, kind, body).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TokioRuntime;

    #[test]
    fn a_stopped_node_rejects_no_peer_as_removed() {
        assert!(NodeHandler::<TokioRuntime> { inner: Weak::new() }.admits(HostId(1)));
    }
}
