//! Outgoing connections to peers: opened on first use, reused, replaced when closed, and released when unused.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use quinn::{Connection, ConnectionError, Endpoint, RecvStream, SendStream};
use statemachine::codec::RecordKind;
use statemachine::{HostId, SiteId};
use tokio::time::Instant;

use super::frame::{self, RequestFrame};
use super::{Channel, Peer, PeerStream, QuicSink, QuicSource, TransportError, URGENT_PRIORITY};
use crate::pki;

const MAX_REDIAL_DELAY: Duration = Duration::from_secs(600);
/// A connection is released after a whole interval without a request. Otherwise each migration and each request to all
/// hosts would add keep-alives for good, until every host exchanges them with every other.
const USAGE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The period in which a peer has rejected each connection because this host was removed. It logs a warning each time.
#[derive(Clone, Copy)]
struct RemovalBackoff {
    first: Instant,
    last: Instant,
}

impl RemovalBackoff {
    /// The delay doubles from zero, because a peer of release 0.3 can send the same rejection while it stops.
    fn next_dial(self) -> Instant {
        self.last + (self.last - self.first).min(MAX_REDIAL_DELAY)
    }
}

/// One connection per peer. A handshake runs in its own task, independent of its callers' timeouts. Otherwise a peer
/// whose handshake takes longer than a heartbeat timeout would never be reached.
pub(super) struct Dialer {
    connector: Connector,
    links: Mutex<BTreeMap<HostId, Arc<Link>>>,
}

/// What a handshake needs.
#[derive(Clone)]
struct Connector {
    site: SiteId,
    endpoints: Endpoints,
    config: quinn::ClientConfig,
}

/// The endpoints for outgoing connections: the listening socket, and one for the other address family.
#[derive(Clone)]
pub(super) struct Endpoints(pub Endpoint, pub Option<Endpoint>);

impl Endpoints {
    fn for_address(&self, address: SocketAddr) -> Result<&Endpoint, String> {
        let is_same_family =
            self.0.local_addr().is_ok_and(|local_address| local_address.is_ipv4() == address.is_ipv4());
        let endpoint = if is_same_family { Some(&self.0) } else { self.1.as_ref() };
        endpoint.ok_or_else(|| format!("this host has no IPv{}", if address.is_ipv4() { 4 } else { 6 }))
    }
}

type PendingDial = Shared<BoxFuture<'static, Result<Connection, String>>>;

#[derive(Default)]
struct Link {
    state: Mutex<LinkState>,
    removal_backoff: Mutex<Option<RemovalBackoff>>,
}

#[derive(Default)]
enum LinkState {
    #[default]
    Down,
    /// The address that is dialled, and the handshake, which all callers wait for.
    Dialling(String, PendingDial),
    Up(String, Connection),
}

impl Link {
    fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a rejection that has closed the connection.
    fn current_removal_backoff(&self) -> Option<RemovalBackoff> {
        let mut state = self.state();
        let mut rejections = self.removal_backoff.lock().unwrap_or_else(PoisonError::into_inner);
        let reason = if let LinkState::Up(_, connection) = &*state { connection.close_reason() } else { None };
        if matches!(reason, Some(ConnectionError::ApplicationClosed(close)) if close.error_code == super::serve::CLOSE_REMOVED)
        {
            let last = Instant::now();
            let first = rejections.map_or(last, |period| period.first);
            (*state, *rejections) = (LinkState::Down, Some(RemovalBackoff { first, last }));
        }
        *rejections
    }

    /// The connection or the handshake in progress for this address, or else a new handshake.
    fn dial(self: &Arc<Self>, to: &Peer, connector: &Connector) -> PendingDial {
        let mut state = self.state();
        match &*state {
            LinkState::Up(address, connection) if *address == to.address && connection.close_reason().is_none() => {
                futures::future::ready(Ok(connection.clone())).boxed().shared()
            }
            LinkState::Dialling(address, dialling) if *address == to.address && dialling.peek().is_none() => {
                dialling.clone()
            }
            _ => {
                let (link, to, connector) = (self.clone(), to.clone(), connector.clone());
                let address = to.address.clone();
                let task = tokio::spawn(async move {
                    let dialled = connector.dial(&to).await;
                    link.complete_dial(&to.address, dialled.as_ref().ok());
                    if let Ok(connection) = &dialled {
                        tokio::spawn(release_when_unused(Arc::downgrade(&link), connection.stable_id()));
                    }
                    dialled
                });
                let dialling =
                    async move { task.await.unwrap_or_else(|_| Err("the transport is stopping".to_owned())) };
                let dialling = dialling.boxed().shared();
                *state = LinkState::Dialling(address, dialling.clone());
                dialling
            }
        }
    }

    fn complete_dial(&self, address: &str, connection: Option<&Connection>) {
        let mut state = self.state();
        // A handshake to a newer address may have started, and takes precedence.
        if matches!(&*state, LinkState::Dialling(dialled, _) if dialled == address) {
            *state =
                connection.map_or(LinkState::Down, |connection| LinkState::Up(address.to_owned(), connection.clone()));
        }
    }

    fn round_trip(&self) -> Option<Duration> {
        match &*self.state() {
            LinkState::Up(_, connection) if connection.close_reason().is_none() => Some(connection.rtt()),
            _ => None,
        }
    }

    /// Releases the connection if it has sent no stream data since the check that set `sent_frames`. quinn closes it
    /// only when its last stream has ended. Returns whether the link still holds it open.
    fn keep_if_used(&self, connection_id: usize, sent_frames: &mut Option<u64>) -> bool {
        let mut state = self.state();
        let LinkState::Up(_, connection) = &*state else { return false };
        // A closed connection stays in the link, because its reason may be a rejection.
        if connection.stable_id() != connection_id || connection.close_reason().is_some() {
            return false;
        }
        let frames = connection.stats().frame_tx.stream;
        let is_used = sent_frames.replace(frames) != Some(frames);
        if !is_used {
            *state = LinkState::Down;
        }
        is_used
    }
}

async fn release_when_unused(link: Weak<Link>, connection_id: usize) {
    let mut sent_frames = None;
    while link.upgrade().is_some_and(|link| link.keep_if_used(connection_id, &mut sent_frames)) {
        tokio::time::sleep(USAGE_CHECK_INTERVAL).await;
    }
}

impl Dialer {
    pub(super) fn new(site: SiteId, endpoints: Endpoints, config: quinn::ClientConfig) -> Dialer {
        Dialer { connector: Connector { site, endpoints, config }, links: Mutex::default() }
    }

    fn link(&self, host: HostId) -> Arc<Link> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner).entry(host).or_default().clone()
    }

    pub(super) fn round_trip(&self, host: HostId) -> Option<Duration> {
        self.link(host).round_trip()
    }

    pub(super) fn removal_reporters(&self) -> Vec<HostId> {
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.iter().filter(|(_, link)| link.current_removal_backoff().is_some()).map(|(host, _)| *host).collect()
    }

    pub(super) async fn call(
        &self,
        to: Peer,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let host = to.host;
        let (mut send, mut receive) = self.request(&to, RequestFrame { channel, timeout_ms, body }).await?;
        // If the stream was rejected, the response below has the reason.
        let _ = send.finish();
        let response = frame::read_record(host, &mut receive, RecordKind::PeerResponse).await?;
        let response = response.ok_or_else(|| TransportError::Closed {
            host,
            why: "it closed the request without a response".to_owned(),
        })?;
        *self.link(host).removal_backoff.lock().unwrap_or_else(PoisonError::into_inner) = None;
        frame::decode_response(host, response)
    }

    pub(super) async fn open(&self, to: Peer, channel: Channel) -> Result<PeerStream, TransportError> {
        let host = to.host;
        let opening = RequestFrame { channel, timeout_ms: 0, body: Bytes::new() };
        let (send, receive) = self.request(&to, opening).await?;
        Ok(PeerStream {
            sink: Box::new(QuicSink { peer: host, kind: RecordKind::RaftAppend, stream: send }),
            source: Box::new(QuicSource { peer: host, kind: RecordKind::RaftAppendAck, stream: receive }),
        })
    }

    async fn request(&self, to: &Peer, request: RequestFrame) -> Result<(SendStream, RecvStream), TransportError> {
        let connection = self.connection(to).await?;
        let (mut send, receive) = connection
            .open_bi()
            .await
            .map_err(|error| TransportError::Unreachable { host: to.host, why: error.to_string() })?;
        if request.channel.is_urgent() {
            let _ = send.set_priority(URGENT_PRIORITY);
        }
        frame::write_record(to.host, &mut send, RecordKind::PeerRequest, &request.encode()).await?;
        Ok((send, receive))
    }

    async fn connection(&self, to: &Peer) -> Result<Connection, TransportError> {
        let link = self.link(to.host);
        if link.current_removal_backoff().is_some_and(|period| Instant::now() < period.next_dial()) {
            let why = "this host was removed from the site".to_owned();
            return Err(TransportError::Unreachable { host: to.host, why });
        }
        let is_dial_in_progress = matches!(&*link.state(), LinkState::Dialling(..));
        let deadline = Instant::now() + Duration::from_millis(super::IDLE_TIMEOUT_MS.into());
        let mut dialled = link.dial(to, &self.connector).await;
        if is_dial_in_progress && dialled.is_err() {
            // That handshake may have sent its last packet before this request, while the peer was still starting.
            dialled = tokio::time::timeout_at(deadline, link.dial(to, &self.connector)).await.unwrap_or(dialled);
        }
        dialled.map_err(|why| TransportError::Unreachable { host: to.host, why })
    }
}

impl Connector {
    async fn dial(&self, to: &Peer) -> Result<Connection, String> {
        let address = self.resolve(to).await?;
        // TLS verifies this name against the certificate, so only that host of this site is accepted.
        let name = pki::server_name(self.site, to.host);
        let describe_error = |error: &dyn std::error::Error| format!("{address}: {error}");
        let endpoint = self.endpoints.for_address(address)?;
        let connecting =
            endpoint.connect_with(self.config.clone(), address, &name).map_err(|error| describe_error(&error))?;
        connecting.await.map_err(|error| describe_error(&error))
    }

    async fn resolve(&self, to: &Peer) -> Result<SocketAddr, String> {
        if let Ok(address) = to.address.parse() {
            return Ok(address);
        }
        let mut addresses = tokio::net::lookup_host(&to.address)
            .await
            .map_err(|error| format!("{} does not resolve: {error}", to.address))?;
        addresses
            .find(|address| self.endpoints.for_address(*address).is_ok())
            .ok_or_else(|| format!("{} has no address that this host can use", to.address))
    }
}

#[cfg(test)]
mod tests {
    use super::super::QuicTransport;
    use super::super::keys::TransportKeys;
    use super::*;
    use crate::pki::{HostKey, Identity, SiteCa};
    use crate::platform::RealEntropy;
    use crate::transport::{Handler, RequestRejection, Transport};

    const TIMEOUT: Duration = Duration::from_secs(20);

    struct Echo;

    impl Handler for Echo {
        fn admits(&self, _: HostId) -> bool {
            true
        }

        fn call(&self, _: HostId, _: Channel, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
            async { Ok(body) }.boxed()
        }

        fn stream(&self, _: HostId, _: Channel, mut stream: PeerStream) -> BoxFuture<'static, ()> {
            async move {
                while let Ok(Some(record)) = stream.source.next().await {
                    stream.sink.send(record).await.unwrap();
                }
            }
            .boxed()
        }
    }

    fn identities() -> [Identity; 2] {
        let now_ms = 1_763_000_000_000;
        let ca = SiteCa::create(SiteId(uuid::Uuid::from_u128(7)), now_ms).unwrap();
        [HostId(1), HostId(2)].map(|host| {
            let key = HostKey::generate().unwrap();
            let issued = ca.sign_request(&key.signing_request().unwrap(), host, &[], now_ms).unwrap();
            Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem()).unwrap()
        })
    }

    fn listen(identity: Identity, address: SocketAddr) -> Arc<QuicTransport> {
        QuicTransport::listen(identity, address, &TransportKeys::generate(&RealEntropy)).unwrap()
    }

    #[tokio::test]
    async fn a_request_reaches_a_peer_that_started_during_an_earlier_handshake() {
        let [client, server] = identities();
        let client = listen(client, ([127, 0, 0, 1], 0).into());
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap();
        let to = Peer { host: HostId(2), address: address.to_string() };
        // The handshake outlasts the request. Its last packet leaves after about 1 s, and it fails after 1.5 s.
        client.call(to.clone(), Channel::Ping, Bytes::new(), Duration::from_millis(1200)).await.unwrap_err();
        drop(silent);
        let server = listen(server, address);
        server.serve(Arc::new(Echo));
        client.call(to, Channel::Ping, Bytes::new(), TIMEOUT).await.unwrap();
    }

    #[tokio::test]
    async fn an_unused_connection_closes_after_its_last_stream_and_the_next_request_reconnects() {
        let [client, server] = identities().map(|it| listen(it, ([127, 0, 0, 1], 0).into()));
        server.serve(Arc::new(Echo));
        let to = Peer { host: HostId(2), address: server.local_address().unwrap().to_string() };
        let ping = || client.call(to.clone(), Channel::Ping, Bytes::new(), TIMEOUT);
        let mut stream = client.open(to.clone(), Channel::Appends, TIMEOUT).await.unwrap();
        let (link, mut sent_frames) = (client.peers.link(to.host), None);
        let id = client.peers.connection(&to).await.unwrap().stable_id();
        for _ in 0..3 {
            ping().await.unwrap();
            assert!(link.keep_if_used(id, &mut sent_frames));
        }
        assert!(!link.keep_if_used(id, &mut sent_frames));

        stream.sink.send(Bytes::from_static(b"record")).await.unwrap();
        assert_eq!(stream.source.next().await.unwrap().unwrap(), "record");
        drop(stream);
        tokio::time::timeout(TIMEOUT, server.endpoint.wait_idle()).await.expect("the connection is still open");
        ping().await.unwrap();
    }

    #[test]
    fn the_redial_delay_grows_with_the_rejections_up_to_a_limit() {
        let first = Instant::now();
        let delays = [0, 2, 86_400].map(|seconds| {
            let last = first + Duration::from_secs(seconds);
            (RemovalBackoff { first, last }.next_dial() - last).as_secs()
        });
        assert_eq!(delays, [0, 2, 600]);
    }
}
