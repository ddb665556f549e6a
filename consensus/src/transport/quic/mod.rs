//! The production transport: QUIC with mutual TLS 1.3.
//!
//! Each host opens its own connection to each peer and serves the connections that peers open, over one UDP socket.
//! Bulk data (snapshot chunks) is pulled over a second socket, so that it cannot displace heartbeats from the first
//! one's receive buffer. [`dial`] manages outgoing connections and [`serve`] incoming ones. [`keys`] persists the two
//! keys without which a restarted host stays unreachable for half a minute.

mod dial;
mod handshakes;
pub mod keys;
mod serve;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{Endpoint, EndpointConfig, IdleTimeout, TransportConfig, VarInt};
use quinn_proto::HashedConnectionIdGenerator;
use statemachine::HostId;
use statemachine::codec::RecordKind;
use thiserror::Error;

use self::dial::{Dialer, Endpoints};
use self::keys::TransportKeys;
use super::{Channel, Handler, Peer, PeerStream, RecordSink, RecordSource, Transport, TransportError, frame};
use crate::pki::{ClientAuth, Identity, PkiError};
use crate::tasks;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

pub const ALPN: &[u8] = b"quorate-raft/1";
/// Six keep-alives fit into the idle timeout. More would be most of the traffic and CPU time of an idle host.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_TIMEOUT_MS: u32 = 1500;
const INITIAL_RTT: Duration = Duration::from_millis(5);
/// Requests that one peer may have open with us.
const MAX_STREAMS: u32 = 256;
/// Connection attempts that wait to be accepted, and their further packets. quinn's defaults are 65,536 and 100 MiB.
const MAX_INCOMING: usize = 4096;
const INCOMING_BUFFER_BYTES: u64 = 16 << 20;
/// The requested size. The kernel caps it at `rmem_max`.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// The stream priority of elections and heartbeats.
const URGENT_PRIORITY: i32 = 10;

#[derive(Debug, Error)]
pub enum QuicError {
    #[error("cannot listen on {address}/udp; another process may hold the port (`ss -ulpn`)")]
    Bind { address: SocketAddr, source: std::io::Error },
    #[error("cannot build a TLS configuration from the host's identity")]
    Identity(#[from] PkiError),
    #[error("the TLS configuration has no cipher suite for QUIC")]
    NoInitialCipher(#[from] quinn::crypto::rustls::NoInitialCipherSuite),
}

/// The QUIC implementation of [`Transport`].
pub struct QuicTransport {
    identity: Identity,
    endpoint: Endpoint,
    bulk_endpoint: Endpoint,
    peers: Arc<Dialer>,
    bulk_peers: Arc<Dialer>,
    handler: Arc<OnceLock<Arc<dyn Handler>>>,
}

impl QuicTransport {
    /// Binds the socket and starts to accept. Needs a tokio runtime.
    pub fn listen(
        identity: Identity,
        address: SocketAddr,
        keys: &TransportKeys,
    ) -> Result<Arc<QuicTransport>, QuicError> {
        let transport = Arc::new(transport_config());
        let tls = identity.server_config(ClientAuth::Required, &[ALPN])?;
        let mut server = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
        server.transport_config(transport.clone());
        server.max_incoming(MAX_INCOMING).incoming_buffer_size_total(INCOMING_BUFFER_BYTES);
        let tls = identity.client_config(&[ALPN])?;
        let mut client = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
        client.transport_config(transport);

        let endpoint = bind(address, keys, Some(server))?;
        let bulk_endpoint = bind(SocketAddr::new(address.ip(), 0), keys, None)?;
        // Connect to hosts of the other address family from a separate socket, if this machine supports that family.
        let other_family = match address {
            SocketAddr::V4(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        };
        let other_family = || bind(other_family, keys, None).ok();
        let (endpoints_by_family, bulk_endpoints) =
            (Endpoints(endpoint.clone(), other_family()), Endpoints(bulk_endpoint.clone(), other_family()));
        let handler = Arc::new(OnceLock::new());
        tasks::spawn_job("quic-listener", serve::accept_loop(endpoint.clone(), identity.site(), handler.clone()));
        Ok(Arc::new(QuicTransport {
            peers: Arc::new(Dialer::new(identity.site(), endpoints_by_family, client.clone())),
            bulk_peers: Arc::new(Dialer::new(identity.site(), bulk_endpoints, client)),
            identity,
            endpoint,
            bulk_endpoint,
            handler,
        }))
    }

    /// The bound address, which is useful after binding port 0.
    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }
}

impl Transport for QuicTransport {
    fn local_host(&self) -> HostId {
        self.identity.host()
    }

    fn call(
        &self,
        to: Peer,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let dialer = if channel.is_bulk() { self.bulk_peers.clone() } else { self.peers.clone() };
        let host = to.host;
        async move {
            if body.len() > frame::MAX_BODY {
                return Err(TransportError::TooLong { len: body.len(), limit: frame::MAX_BODY });
            }
            let exchange = dialer.call(to, channel, body, timeout);
            tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(TransportError::timeout(host, timeout)))
        }
        .boxed()
    }

    fn open(
        &self,
        to: Peer,
        channel: Channel,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerStream, TransportError>> {
        let dialer = self.peers.clone();
        let host = to.host;
        async move {
            let opening = dialer.open(to, channel);
            tokio::time::timeout(timeout, opening).await.unwrap_or(Err(TransportError::timeout(host, timeout)))
        }
        .boxed()
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        if self.handler.set(handler).is_err() {
            tracing::warn!("the transport already has a handler; ignoring the second");
        }
    }

    fn round_trip(&self, host: HostId) -> Option<Duration> {
        self.peers.round_trip(host)
    }

    fn removal_reporters(&self) -> Vec<HostId> {
        self.peers.removal_reporters()
    }

    fn shutdown(&self) -> BoxFuture<'static, ()> {
        let endpoints = [self.endpoint.clone(), self.bulk_endpoint.clone()];
        async move {
            for endpoint in &endpoints {
                endpoint.close(VarInt::from_u32(0), b"shutting down");
            }
            // Peers learn at once that we are gone, instead of after the idle timeout.
            for endpoint in &endpoints {
                let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, endpoint.wait_idle()).await;
            }
        }
        .boxed()
    }
}

fn transport_config() -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .keep_alive_interval(Some(KEEP_ALIVE_INTERVAL))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT_MS))))
        .initial_rtt(INITIAL_RTT)
        .max_concurrent_bidi_streams(VarInt::from_u32(MAX_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None);
    config
}

fn bind(address: SocketAddr, keys: &TransportKeys, server: Option<quinn::ServerConfig>) -> Result<Endpoint, QuicError> {
    let bind_error = |source| QuicError::Bind { address, source };
    let socket = std::net::UdpSocket::bind(address).map_err(bind_error)?;
    // Best effort: small buffers cost throughput, not correctness.
    let _ = rustix::net::sockopt::set_socket_recv_buffer_size(&socket, SOCKET_BUFFER_BYTES);
    let _ = rustix::net::sockopt::set_socket_send_buffer_size(&socket, SOCKET_BUFFER_BYTES);
    let mut config = EndpointConfig::new(keys.reset_key());
    let cid_key = keys.cid_key();
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(cid_key)));
    Endpoint::new(config, server, socket, Arc::new(quinn::TokioRuntime)).map_err(bind_error)
}

/// One direction of a QUIC stream as records of one kind.
struct QuicSink {
    peer: HostId,
    kind: RecordKind,
    stream: quinn::SendStream,
}

struct QuicSource {
    peer: HostId,
    kind: RecordKind,
    stream: quinn::RecvStream,
}

impl RecordSink for QuicSink {
    fn send(&mut self, payload: Bytes) -> BoxFuture<'_, Result<(), TransportError>> {
        async move { frame::write_record(self.peer, &mut self.stream, self.kind, &payload).await }.boxed()
    }
}

impl RecordSource for QuicSource {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        frame::read_record(self.peer, &mut self.stream, self.kind).boxed()
    }
}
