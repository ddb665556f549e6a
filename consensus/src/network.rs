//! Implements openraft's network traits on our [`Transport`]. This module is the client and [`serve`] the server.
//! [`exchange`] drives a stream of appends, and [`reachability`] logs unresponsive peers.
//!
//! Pre-vote and leader transfer are implemented because openraft's defaults would always grant the first and reject the
//! second (docs/design/hazards.md, *raised term*). `soft_ttl` bounds each request. A stream has a timeout for each
//! response, without which an unresponsive follower would block replication forever.

mod exchange;
mod messages;
mod reachability;
pub mod serve;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{AsyncRuntime, OptionalSend};
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::{HostId, codec};
use tokio::time::Instant;

use self::exchange::IdleStreamSlot;
pub use self::messages::{SnapshotOffer, VoteMessage};
use self::reachability::Reachability;
use crate::store::snapshot::SnapshotHandle;
use crate::transport::{Channel, Peer, Transport, TransportError};
use crate::types::{NodeId, PeerAddress, Snapshot, TypeConfig, Vote};

/// The delay between attempts to reach an unreachable host.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Resolves a host to its most recently known address.
pub trait AddressBook: Send + Sync + 'static {
    fn address(&self, host: HostId) -> Option<String>;
}

#[derive(Debug, Clone, Copy)]
pub struct NetworkLimits {
    /// The timeout for a follower's response to an append, after which its stream is reopened.
    pub append_timeout: Duration,
    /// The timeout from offering a snapshot to its installation.
    pub snapshot_timeout: Duration,
}

/// The factory for openraft's RPC clients.
#[derive(Clone)]
pub struct Network {
    transport: Arc<dyn Transport>,
    addresses: Arc<dyn AddressBook>,
    /// This host's own address.
    address: String,
    limits: NetworkLimits,
}

impl Network {
    pub fn new(
        transport: Arc<dyn Transport>,
        addresses: Arc<dyn AddressBook>,
        address: String,
        limits: NetworkLimits,
    ) -> Network {
        Network { transport, addresses, address, limits }
    }

    fn client(&self, target: NodeId, node: &PeerAddress, channel: Channel) -> PeerClient {
        PeerClient {
            network: self.clone(),
            host: HostId(target),
            fallback_address: node.address.clone(),
            channel,
            idle_stream: IdleStreamSlot::default(),
            reachability: Reachability::default(),
        }
    }
}

impl<R: AsyncRuntime> RaftNetworkFactory<TypeConfig<R>> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, node: &PeerAddress) -> PeerClient {
        self.client(target, node, Channel::Appends)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &PeerAddress) -> PeerClient {
        self.client(target, node, Channel::Heartbeats)
    }
}

/// A client for one peer and one channel: appends or heartbeats.
pub struct PeerClient {
    network: Network,
    host: HostId,
    /// The address in the membership entry, for a host that the fold does not know yet.
    fallback_address: String,
    channel: Channel,
    /// Holds the long-lived stream between two openraft sessions.
    idle_stream: IdleStreamSlot,
    /// Tracks responses to heartbeats, for logging.
    reachability: Reachability,
}

impl PeerClient {
    fn peer(&self) -> Result<Peer, TransportError> {
        // openraft panics if a node connects to itself (see its FAQ), so return an error instead.
        if self.host == self.network.transport.local_host() {
            let why = "a host does not send Raft messages to itself".to_owned();
            return Err(TransportError::Unreachable { host: self.host, why });
        }
        let address = self.network.addresses.address(self.host).unwrap_or_else(|| self.fallback_address.clone());
        Ok(Peer { host: self.host, address })
    }

    async fn call<Q, A>(&self, channel: Channel, request: &Q, timeout: Duration) -> Result<A, TransportError>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        let body = Bytes::from(codec::encode(request));
        let result = self.network.transport.call(self.peer()?, channel, body, timeout).await?;
        codec::decode(&result).map_err(|source| TransportError::BadRecord { host: self.host, source })
    }
}

/// Maps our errors for openraft, which backs off after `Unreachable` and retries any other error immediately.
fn rpc_error<R: AsyncRuntime>(error: TransportError) -> RPCError<TypeConfig<R>> {
    match error {
        TransportError::Unreachable { .. } | TransportError::Rejected { .. } => Unreachable::new(&error).into(),
        _ => NetworkError::new(&error).into(),
    }
}

impl<R: AsyncRuntime> RaftNetworkV2<TypeConfig<R>> for PeerClient {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let input = Box::pin(futures::stream::once(async move { request }));
        let mut responses = RaftNetworkV2::<TypeConfig<R>>::stream_append(self, input, option).await?;
        let mut response = None;
        // Poll to the end, so that the long-lived stream is returned for reuse.
        while let Some(result) = responses.next().await {
            response = Some(result?);
        }
        response.ok_or_else(|| NetworkError::from_string("the stream ended without a response").into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>>, RPCError<TypeConfig<R>>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + OptionalSend + Unpin + 'static,
    {
        async move {
            // A heartbeat can fail in several places, so a missing response is detected when the next one is sent.
            let reachability = (self.channel == Channel::Heartbeats).then(|| self.reachability.clone());
            if let Some(reachability) = &reachability {
                reachability.on_send(self.host, Instant::now());
            }
            let peer = self.peer().map_err(rpc_error)?;
            let cached_stream = self.idle_stream.take();
            let stream = match cached_stream {
                Some(stream) => stream,
                None => {
                    let opening = self.network.transport.open(peer, self.channel, option.soft_ttl());
                    opening.await.map_err(rpc_error)?
                }
            };
            // openraft sends the next heartbeat only when this one ends. An append may wait for the follower's disk.
            let response_timeout = match self.channel {
                Channel::Heartbeats => option.hard_ttl(),
                _ => self.network.limits.append_timeout.max(option.soft_ttl()),
            };
            let responses = exchange::exchange(self.host, self.idle_stream.clone(), stream, input, response_timeout);
            let Some(reachability) = reachability else { return Ok(responses) };
            let host = self.host;
            let record_response = move |result: &Result<_, _>| {
                if result.is_ok() {
                    reachability.on_response(host, Instant::now());
                }
            };
            Ok(responses.inspect(record_response).boxed())
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        self.call(Channel::Vote, &VoteMessage::from_request(request), option.soft_ttl()).await.map_err(rpc_error)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        self.call(Channel::PreVote, &VoteMessage::from_request(request), option.soft_ttl()).await.map_err(rpc_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<R>>, StreamingError<TypeConfig<R>>> {
        let address = self.network.address.clone();
        let offer = SnapshotOffer { address, vote, manifest: snapshot.snapshot.manifest.encode() };
        let offer_call = self.call(Channel::SnapshotOffer, &offer, self.network.limits.snapshot_timeout);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = offer_call => result.map_err(|error| match error {
                TransportError::Unreachable { .. } | TransportError::Rejected { .. } => {
                    StreamingError::Unreachable(Unreachable::new(&error))
                }
                _ => StreamingError::Network(NetworkError::new(&error)),
            }),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        self.call(Channel::TransferLeader, &request, option.soft_ttl()).await.map_err(rpc_error)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}
