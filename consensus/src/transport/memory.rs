//! An in-process transport over channels, for tests and simulation.
//!
//! [`MemoryNetwork`] is the network. It can delay links and cut them in one or both directions. It uses no randomness,
//! so a run with a paused clock is deterministic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::HostId;
use tokio::sync::mpsc;

use super::{Channel, Handler, Peer, PeerStream, RecordSink, RecordSource, Transport, TransportError};

/// The records in flight in one direction of a stream.
const STREAM_CAPACITY: usize = 64;

#[derive(Clone, Default)]
pub struct MemoryNetwork {
    state: Arc<Mutex<MemoryNetworkState>>,
}

#[derive(Default)]
struct MemoryNetworkState {
    handlers: BTreeMap<HostId, Arc<dyn Handler>>,
    cut_links: BTreeSet<(HostId, HostId)>,
    delay: Duration,
}

impl MemoryNetwork {
    pub fn new() -> MemoryNetwork {
        MemoryNetwork::default()
    }

    /// The transport of one host.
    pub fn transport(&self, host: HostId) -> Arc<MemoryTransport> {
        Arc::new(MemoryTransport { host, network: self.clone() })
    }

    /// Drops everything that `from` sends to `to`, and breaks the streams on that link.
    pub fn cut_link(&self, from: HostId, to: HostId) {
        self.state().cut_links.insert((from, to));
    }

    /// Cuts all links of `host` in both directions.
    pub fn isolate(&self, host: HostId) {
        let others: Vec<HostId> = self.state().handlers.keys().copied().filter(|other| *other != host).collect();
        for other in others {
            self.cut_link(host, other);
            self.cut_link(other, host);
        }
    }

    /// All links work again.
    pub fn heal(&self) {
        self.state().cut_links.clear();
    }

    /// Every message takes this long, one way.
    pub fn set_delay(&self, delay: Duration) {
        self.state().delay = delay;
    }

    fn state(&self) -> MutexGuard<'_, MemoryNetworkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.state().cut_links.contains(&(from, to))
    }

    fn delay(&self) -> Duration {
        self.state().delay
    }

    fn handler(&self, host: HostId) -> Option<Arc<dyn Handler>> {
        self.state().handlers.get(&host).cloned()
    }

    async fn simulate_latency(&self) {
        let delay = self.delay();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }

    /// Delivers a request. A cut link hangs forever; a stopped or rejecting host returns an error.
    async fn reach_handler(&self, from: HostId, to: HostId) -> Result<Arc<dyn Handler>, TransportError> {
        self.simulate_latency().await;
        if self.is_cut(from, to) {
            return std::future::pending().await;
        }
        let handler = self
            .handler(to)
            .ok_or_else(|| TransportError::Unreachable { host: to, why: "it is not running".to_owned() })?;
        if !handler.admits(from) {
            return Err(TransportError::Rejected { host: to, why: format!("host {from} was removed from this site") });
        }
        Ok(handler)
    }

    async fn request(self, from: HostId, to: HostId, channel: Channel, body: Bytes) -> Result<Bytes, TransportError> {
        let handler = self.reach_handler(from, to).await?;
        // As on a real network, the handler keeps running if the caller times out.
        let handler_task = tokio::spawn(handler.call(from, channel, body));
        let response =
            handler_task.await.map_err(|error| TransportError::Closed { host: to, why: error.to_string() })?;
        self.simulate_latency().await;
        if self.is_cut(to, from) {
            return std::future::pending().await;
        }
        response.map_err(|rejection| TransportError::Rejected { host: to, why: rejection.why })
    }

    async fn open_stream(self, from: HostId, to: HostId, channel: Channel) -> Result<PeerStream, TransportError> {
        let handler = self.reach_handler(from, to).await?;
        let (client_sink, server_source) = self.create_channel(from, to);
        let (server_sink, client_source) = self.create_channel(to, from);
        let server_stream = PeerStream { sink: Box::new(server_sink), source: Box::new(server_source) };
        tokio::spawn(handler.stream(from, channel, server_stream));
        Ok(PeerStream { sink: Box::new(client_sink), source: Box::new(client_source) })
    }

    fn create_channel(&self, from: HostId, to: HostId) -> (MemorySink, MemorySource) {
        let (sender, receiver) = mpsc::channel(STREAM_CAPACITY);
        (MemorySink { to, sender }, MemorySource { from, to, receiver, network: self.clone() })
    }
}

struct MemorySink {
    to: HostId,
    sender: mpsc::Sender<(tokio::time::Instant, Bytes)>,
}

struct MemorySource {
    from: HostId,
    to: HostId,
    receiver: mpsc::Receiver<(tokio::time::Instant, Bytes)>,
    network: MemoryNetwork,
}

impl RecordSink for MemorySink {
    fn send(&mut self, payload: Bytes) -> BoxFuture<'_, Result<(), TransportError>> {
        async move {
            let sent = self.sender.send((tokio::time::Instant::now(), payload)).await;
            sent.map_err(|_| TransportError::Closed { host: self.to, why: "the other side ended it".to_owned() })
        }
        .boxed()
    }
}

impl RecordSource for MemorySource {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        async move {
            let Some((sent_at, payload)) = self.receiver.recv().await else {
                return Ok(None);
            };
            let delay = self.network.delay();
            if !delay.is_zero() {
                tokio::time::sleep_until(sent_at + delay).await;
            }
            if self.network.is_cut(self.from, self.to) {
                let why = "its link was cut".to_owned();
                return Err(TransportError::Closed { host: self.from, why });
            }
            Ok(Some(payload))
        }
        .boxed()
    }
}

/// One host's end of a [`MemoryNetwork`].
pub struct MemoryTransport {
    host: HostId,
    network: MemoryNetwork,
}

impl Transport for MemoryTransport {
    fn local_host(&self) -> HostId {
        self.host
    }

    fn call(
        &self,
        to: Peer,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let request = self.network.clone().request(self.host, to.host, channel, body);
        async move {
            tokio::time::timeout(timeout, request).await.unwrap_or(Err(TransportError::timeout(to.host, timeout)))
        }
        .boxed()
    }

    fn open(
        &self,
        to: Peer,
        channel: Channel,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerStream, TransportError>> {
        let opening = self.network.clone().open_stream(self.host, to.host, channel);
        async move { tokio::time::timeout(timeout, opening).await.unwrap_or(Err(TransportError::timeout(to.host, timeout))) }
            .boxed()
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        self.network.state().handlers.insert(self.host, handler);
    }

    fn round_trip(&self, _host: HostId) -> Option<Duration> {
        Some(self.network.delay() * 2)
    }

    fn shutdown(&self) -> BoxFuture<'static, ()> {
        let (network, host) = (self.network.clone(), self.host);
        async move {
            network.state().handlers.remove(&host);
        }
        .boxed()
    }
}
