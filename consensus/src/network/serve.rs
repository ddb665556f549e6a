//! Serves the Raft RPCs of other hosts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::storage::RaftStateMachine;
use openraft::{AsyncRuntime, Raft};
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::{HostId, codec};
use tokio::sync::MutexGuard;

use super::messages::{AppendStreamResponse, ChunkRequest, SnapshotOffer, VoteMessage};
use crate::store::snapshot::SnapshotHandle;
use crate::transport::{Channel, Peer, PeerStream, RequestRejection, Transport};
use crate::types::TypeConfig;

/// The largest snapshot chunk in one response. Only one is in flight at a time, so that bulk data does not delay
/// heartbeats.
pub const CHUNK_BYTES: u32 = 256 << 10;
/// A chunk timeout ends the transfer. The next offer resumes it.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches snapshot chunks from the host that offered the snapshot.
pub trait ChunkSource: Send + Sync {
    /// At most [`CHUNK_BYTES`] of `part` from `offset`. Empty if that host no longer has the part.
    fn chunk(&self, part: &str, offset: u64) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// The files of snapshots, addressed by part names that are the same on every host.
pub trait SnapshotFiles: Send + Sync + 'static {
    /// Reads a chunk of a local part.
    fn read(&self, part: String, offset: u64, len: u32) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Pulls the parts of `manifest` that this host lacks. They are verified and durable when this returns.
    fn pull<'a>(
        &'a self,
        manifest: &'a [u8],
        from: &'a dyn ChunkSource,
    ) -> BoxFuture<'a, Result<SnapshotHandle, String>>;
}

/// The handler for Raft RPCs.
pub struct RaftService<R: AsyncRuntime, SM: RaftStateMachine<TypeConfig<R>, SnapshotData = SnapshotHandle>> {
    raft: Raft<TypeConfig<R>, SM>,
    files: Arc<dyn SnapshotFiles>,
    transport: Arc<dyn Transport>,
    /// One snapshot at a time: two would write the same files.
    install_lock: tokio::sync::Mutex<()>,
}

impl<R, SM> RaftService<R, SM>
where
    R: AsyncRuntime,
    SM: RaftStateMachine<TypeConfig<R>, SnapshotData = SnapshotHandle>,
{
    pub fn new(
        raft: Raft<TypeConfig<R>, SM>,
        files: Arc<dyn SnapshotFiles>,
        transport: Arc<dyn Transport>,
    ) -> RaftService<R, SM> {
        RaftService { raft, files, transport, install_lock: tokio::sync::Mutex::default() }
    }

    pub async fn vote(&self, body: Bytes) -> Result<Bytes, RequestRejection> {
        let message: VoteMessage = decode_request(&body)?;
        let own_vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(RequestRejection::new)?;
        encode_response(self.raft.vote(message.into_request(own_vote)).await)
    }

    pub async fn pre_vote(&self, body: Bytes) -> Result<Bytes, RequestRejection> {
        let message: VoteMessage = decode_request(&body)?;
        encode_response(self.raft.pre_vote(VoteRequest::new(message.vote, message.last_log_id)).await)
    }

    pub async fn transfer_leader(&self, body: Bytes) -> Result<Bytes, RequestRejection> {
        encode_response(self.raft.handle_transfer_leader(decode_request(&body)?).await)
    }

    pub async fn serve_chunk(&self, body: Bytes) -> Result<Bytes, RequestRejection> {
        let ChunkRequest { part, offset } = decode_request(&body)?;
        self.files.read(part, offset, CHUNK_BYTES).await.map_err(RequestRejection::new)
    }

    /// Pulls and installs the snapshot that `leader` offers.
    pub async fn install_snapshot(&self, leader: HostId, body: Bytes) -> Result<Bytes, RequestRejection> {
        let offer: SnapshotOffer = decode_request(&body)?;
        let peer = Peer { host: leader, address: offer.address };
        let (_guard, handle) = self.fetch_snapshot(peer, &offer.manifest).await.map_err(RequestRejection::new)?;
        encode_response(self.raft.install_full_snapshot(offer.vote, handle.into_snapshot()).await)
    }

    /// Pulls the parts of `manifest` that this host lacks. The returned guard excludes other pulls.
    pub async fn fetch_snapshot(
        &self,
        from: Peer,
        manifest: &[u8],
    ) -> Result<(MutexGuard<'_, ()>, SnapshotHandle), String> {
        let guard = self.install_lock.try_lock().map_err(|_| "a snapshot is being installed already".to_owned())?;
        let source = PeerChunkSource { transport: self.transport.clone(), peer: from };
        let handle = self.files.pull(manifest, &source).await?;
        Ok((guard, handle))
    }

    /// Serves a stream of appends or heartbeats until it ends. `admits` is checked for each record.
    pub async fn serve_appends(&self, stream: PeerStream, is_admitted: impl Fn() -> bool + Send + Sync + 'static) {
        let PeerStream { mut sink, source } = stream;
        let requests = futures::stream::unfold((source, is_admitted), |(mut source, is_admitted)| async move {
            // The end of the stream, a lost connection and a damaged record all end the session; the leader opens
            // another one.
            let record = source.next().await.ok()??;
            let request: AppendEntriesRequest<TypeConfig<R>> = codec::decode(&record).ok()?;
            is_admitted().then_some((request, (source, is_admitted)))
        });
        let mut responses = Box::pin(self.raft.stream_append(requests));
        while let Some(Ok(result)) = responses.next().await {
            let record = Bytes::from(codec::encode(&AppendStreamResponse::from_result(result)));
            if sink.send(record).await.is_err() {
                return;
            }
        }
    }
}

struct PeerChunkSource {
    transport: Arc<dyn Transport>,
    peer: Peer,
}

impl ChunkSource for PeerChunkSource {
    fn chunk(&self, part: &str, offset: u64) -> BoxFuture<'_, Result<Bytes, String>> {
        let request = Bytes::from(codec::encode(&ChunkRequest { part: part.to_owned(), offset }));
        let call = self.transport.call(self.peer.clone(), Channel::SnapshotChunk, request, CHUNK_TIMEOUT);
        Box::pin(async move { call.await.map_err(|error| error.to_string()) })
    }
}

fn decode_request<Q: DeserializeOwned>(body: &[u8]) -> Result<Q, RequestRejection> {
    codec::decode(body).map_err(RequestRejection::new)
}

fn encode_response<A: Serialize, E: ToString>(result: Result<A, E>) -> Result<Bytes, RequestRejection> {
    result.map(|response| Bytes::from(codec::encode(&response))).map_err(RequestRejection::new)
}
