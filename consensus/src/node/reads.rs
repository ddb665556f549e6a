//! Local reads of the applied state, and linearizable reads of the committed state. Neither relies on a leader lease
//! (docs/design/hazards.md, *stale lead*).

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::{AsyncRuntime, ReadPolicy};
use statemachine::{Fold, HostId, Seq, codec};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

use super::{NodeInner, RaftNode};
use crate::decider::Leadership;
use crate::transport::Channel;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    #[error("the cluster has no leader now, so no read is known to be current; retry in a second")]
    NoLeader,
    #[error("the leader could not confirm its leadership: {why}; retry")]
    NotConfirmed { why: String },
    #[error(
        "this host has applied seq {applied}, and seq {wanted} did not arrive within {after_ms} ms; retry, or use \
         another host"
    )]
    Lagging { applied: Seq, wanted: Seq, after_ms: u64 },
}

/// A read that waits for a round.
pub(super) type PendingRead = oneshot::Sender<Result<Seq, ReadError>>;
/// The capacity of the queue for the next round. Further reads wait to enter it.
pub(super) const READ_QUEUE_CAPACITY: usize = 4096;

impl<R: AsyncRuntime> RaftNode<R> {
    /// What this host has applied. O(1).
    pub fn fold(&self) -> Arc<Fold> {
        self.inner.fold.borrow().clone()
    }

    /// Always has the applied fold. Under sustained load, receivers are woken every 10 ms, not for each log entry.
    pub fn watch_fold(&self) -> watch::Receiver<Arc<Fold>> {
        self.inner.fold.clone()
    }

    /// Waits until this host has applied `seq` (read your own writes).
    pub async fn wait_applied(&self, seq: Seq, timeout: Duration) -> Result<Arc<Fold>, ReadError> {
        self.inner.wait_applied(seq, timeout).await
    }

    /// Returns a seq that covers every command completed before this call and is applied on this host, so the fold is
    /// then linearizable. Costs one ReadIndex round on the leader. Grants rely on it too.
    pub async fn read_index(&self) -> Result<Seq, ReadError> {
        let (reply_tx, reply_rx) = oneshot::channel();
        let stopping_error = |_| ReadError::NotConfirmed { why: "this host is stopping".to_owned() };
        self.inner.reads.send(reply_tx).await.map_err(|_| stopping_error(()))?;
        let seq = reply_rx.await.map_err(|_| stopping_error(()))??;
        self.inner.wait_applied(seq, self.inner.config.read_timeout()).await?;
        Ok(seq)
    }
}

/// Shares each ReadIndex round among all waiting reads, so a thousand readers cost the leader no more than one. A read
/// that arrives during a round waits for the next, because it must not use a round that started before it.
pub(super) async fn batch_read_rounds<R: AsyncRuntime>(
    node: Weak<NodeInner<R>>,
    mut reads: mpsc::Receiver<PendingRead>,
) {
    while let Some(first) = reads.recv().await {
        let Some(inner) = node.upgrade() else { return };
        let mut group = vec![first];
        while let Ok(next) = reads.try_recv() {
            group.push(next);
        }
        let seq = inner.read_round().await;
        for reply in group {
            let _ = reply.send(seq.clone());
        }
    }
}

impl<R: AsyncRuntime> NodeInner<R> {
    pub(super) async fn wait_applied(&self, seq: Seq, timeout: Duration) -> Result<Arc<Fold>, ReadError> {
        if self.events.head() < seq {
            // The head changes right after the fold, and its notifications are never delayed.
            let mut head = self.events.watch_head();
            let _ = tokio::time::timeout(timeout, head.wait_for(|head| *head >= seq)).await;
        }
        let fold = self.fold.borrow().clone();
        if fold.head.seq >= seq {
            return Ok(fold);
        }
        Err(ReadError::Lagging { applied: fold.head.seq, wanted: seq, after_ms: timeout.as_millis() as u64 })
    }

    /// On the leader: confirms the leadership with a new round to a majority, then waits until the commit index is
    /// applied.
    pub(super) async fn confirm_leadership(&self) -> Result<Seq, ReadError> {
        let timeout = self.config.read_timeout();
        let not_confirmed = |why: String| ReadError::NotConfirmed { why };
        let round = tokio::time::timeout(timeout, self.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await;
        let linearizer = round
            .map_err(|_| not_confirmed(format!("no majority responded within {} ms", timeout.as_millis())))?
            .map_err(|error| not_confirmed(error.to_string()))?;
        let applied = linearizer.try_await_ready(&self.raft, Some(timeout)).await;
        applied
            .map_err(|error| not_confirmed(error.to_string()))?
            .map_err(|_| not_confirmed("it has not applied the committed entries yet".to_owned()))?;
        Ok(self.fold.borrow().head.seq)
    }

    async fn read_round(&self) -> Result<Seq, ReadError> {
        match self.current_leadership() {
            Leadership::Leading { .. } => self.confirm_leadership().await,
            Leadership::Following { leader: Some(leader) } => {
                // Connections to a leader that lost power stay open, and every write waits for this round.
                let mut leadership = self.decider.leadership();
                let is_replaced = |current: &Leadership| match current {
                    Leadership::Leading { .. } => true,
                    Leadership::Following { leader: current_leader } => {
                        current_leader.is_some_and(|current_leader| current_leader != leader)
                    }
                };
                tokio::select! {
                    biased;
                    seq = self.request_read_index(leader, self.config.read_timeout()) => seq,
                    _ = leadership.wait_for(is_replaced) => {
                        Err(ReadError::NotConfirmed { why: "the leader changed".to_owned() })
                    }
                }
            }
            Leadership::Following { leader: None } => Err(ReadError::NoLeader),
        }
    }

    pub(super) async fn request_read_index(&self, leader: HostId, timeout: Duration) -> Result<Seq, ReadError> {
        let peer = self.peer(leader).ok_or(ReadError::NoLeader)?;
        let response = self.transport.call(peer, Channel::ReadIndex, Bytes::new(), timeout).await;
        let response = response.map_err(|error| ReadError::NotConfirmed { why: error.to_string() })?;
        codec::decode(&response).map_err(|error| ReadError::NotConfirmed { why: error.to_string() })
    }
}
