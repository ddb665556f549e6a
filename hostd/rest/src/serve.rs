//! The listeners for TLS over TCP and for the Unix socket, both served by one HTTP router.
//!
//! Both end in [`connection`], which attaches the authenticated [`Peer`] to each request. Browsers negotiate HTTP/2 and
//! use [`http2_connection`]. Everything that an anonymous client can hold open is bounded: connections, handshake time
//! and header time. Start at [`unix`] and [`tls`].

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use consensus::pki::PeerName;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::CertificateError;
use statemachine::SiteId;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tower::ServiceExt;

use crate::auth::Peer;

/// Maximum concurrent connections of one listener, including subscribers of the event stream.
const CONNECTIONS_MAX: usize = 2048;
/// Timeout for the TLS handshake, and then for the request headers.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// HTTP/2 is for browsers, which open at most six HTTP/1.1 connections, so a seventh portal tab would hang. Clients
/// that upgrade a connection use HTTP/1.1, as do other hosts and the clients of every release.
pub const ALPN: &[&[u8]] = &[HTTP_2, b"http/1.1"];
const HTTP_2: &[u8] = b"h2";
/// Concurrent requests on one connection: enough for twenty tabs with a stream each, and their other requests.
const REQUESTS_MAX: u32 = 128;
const HEADERS_MAX_BYTES: u32 = 16 << 10;
const FOREIGN_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Delay after a failed accept, which is usually due to a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Error)]
pub enum ServeError {
    #[error("cannot {operation} {path}")]
    Socket { operation: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "cannot listen on {address} (tcp): {source}; is another hostd running, and is this address on an interface of this host?"
    )]
    Listen { address: SocketAddr, source: io::Error },
}

/// A request extension on the Unix socket: the process that connected.
#[derive(Clone, Copy)]
pub(crate) struct PeerPid(pub(crate) i32);

/// Binds root's socket with mode 0600. A stale file is replaced, which is safe because the caller holds the lock of the
/// data directory.
pub fn bind_unix(path: &Path) -> Result<UnixListener, ServeError> {
    let failed = |operation| move |source| ServeError::Socket { operation, path: path.to_owned(), source };
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed("remove the old socket")(error)),
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(failed("listen on"))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).map_err(failed("set the mode of"))?;
    Ok(listener)
}

pub async fn bind_tcp(address: SocketAddr) -> Result<TcpListener, ServeError> {
    TcpListener::bind(address).await.map_err(|source| ServeError::Listen { address, source })
}

/// Serves the Unix socket until canceled.
pub async fn unix(listener: UnixListener, router: Router, cancel: CancellationToken) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Some((stream, _)) = next(&cancel, || listener.accept()).await {
        let Ok(slot) = slots.clone().try_acquire_owned() else {
            tracing::warn!("{CONNECTIONS_MAX} connections are open on the Unix socket; another one was rejected");
            continue;
        };
        let (router, cancel) = (router.clone(), cancel.clone());
        tokio::spawn(async move {
            let _slot = slot;
            match stream.peer_cred() {
                Ok(credentials) => {
                    let (peer, pid) = (Peer::Local { uid: credentials.uid() }, credentials.pid().map(PeerPid));
                    connection(stream, peer, pid, router, cancel, CONNECTION_TIMEOUT).await;
                }
                Err(error) => tracing::warn!(%error, "a connection without credentials was rejected"),
            }
        });
    }
}

/// Serves TLS connections until canceled.
pub async fn tls(
    listener: TcpListener,
    config: Arc<rustls::ServerConfig>,
    site: SiteId,
    router: Router,
    cancel: CancellationToken,
) {
    tls_with_idle_timeout(listener, config, site, router, cancel, CONNECTION_TIMEOUT).await;
}

/// Like [`tls`]. An HTTP/1.1 connection is closed after `idle_timeout` without the headers of a request.
pub async fn tls_with_idle_timeout(
    listener: TcpListener,
    config: Arc<rustls::ServerConfig>,
    site: SiteId,
    router: Router,
    cancel: CancellationToken,
    idle_timeout: Duration,
) {
    let acceptor = TlsAcceptor::from(config);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let foreign_log = Arc::new(ForeignCertificateLog::default());
    while let Some((stream, address)) = next(&cancel, || listener.accept()).await {
        let Ok(slot) = slots.clone().try_acquire_owned() else {
            tracing::warn!(%address, "{CONNECTIONS_MAX} connections are open; another one was rejected");
            continue;
        };
        let (acceptor, router, cancel) = (acceptor.clone(), router.clone(), cancel.clone());
        let foreign_log = foreign_log.clone();
        tokio::spawn(async move {
            let _slot = slot;
            match tokio::time::timeout(CONNECTION_TIMEOUT, handshake(&acceptor, stream, address, site)).await {
                Ok(Ok((stream, peer))) if stream.get_ref().1.alpn_protocol() == Some(HTTP_2) => {
                    http2_connection(stream, peer, router, cancel).await;
                }
                Ok(Ok((stream, peer))) => connection(stream, peer, None, router, cancel, idle_timeout).await,
                Ok(Err(error)) if is_foreign_certificate(&error) => foreign_log.log(address),
                Ok(Err(error)) => tracing::debug!(%address, %error, "TLS handshake failed"),
                Err(_) => tracing::debug!(%address, "TLS handshake timed out"),
            }
        });
    }
}

/// Whether the client presented a certificate that this site's CA did not sign.
fn is_foreign_certificate(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(
        tls,
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
    )
}

/// Logs connections from hosts of other clusters. It is rate-limited, because any client can create a certificate.
#[derive(Default)]
struct ForeignCertificateLog {
    last_logged: Mutex<Option<Instant>>,
}

impl ForeignCertificateLog {
    fn log(&self, address: SocketAddr) {
        let mut last = self.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| last.elapsed() < FOREIGN_LOG_INTERVAL) {
            return;
        }
        *last = Some(Instant::now());
        tracing::warn!(
            %address,
            "rejected a machine whose certificate is not signed by this site's CA: it belongs to another cluster, or \
             to an earlier installation of this one; to move it here, run `quorate leave` there, then `quorate join \
             TOKEN` with a token of this site"
        );
    }
}

/// The next accepted connection; `None` when canceled.
async fn next<T, F>(cancel: &CancellationToken, accept: impl Fn() -> F) -> Option<T>
where
    F: Future<Output = io::Result<T>>,
{
    loop {
        let accepted = tokio::select! {
            () = cancel.cancelled() => return None,
            accepted = accept() => accepted,
        };
        match accepted {
            Ok(connection) => return Some(connection),
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn handshake(
    acceptor: &TlsAcceptor,
    stream: TcpStream,
    address: SocketAddr,
    site: SiteId,
) -> io::Result<(tokio_rustls::server::TlsStream<TcpStream>, Peer)> {
    stream.set_nodelay(true)?;
    let stream = acceptor.accept(stream).await?;
    let (_, session) = stream.get_ref();
    let certificate = session.peer_certificates().and_then(|chain| chain.first());
    let host = match certificate.map(|certificate| PeerName::of_certificate(certificate)) {
        None => None,
        Some(Ok(name)) if name.site == site => Some(name.host),
        Some(Ok(name)) => return Err(io::Error::other(format!("the certificate is of site {}", name.site))),
        Some(Err(error)) => return Err(io::Error::other(error)),
    };
    Ok((stream, Peer::Remote { address, host }))
}

/// Serves the requests of one connection, which may end as an upgraded one (consoles).
async fn connection<I>(
    stream: I,
    peer: Peer,
    pid: Option<PeerPid>,
    router: Router,
    cancel: CancellationToken,
    idle_timeout: Duration,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(peer);
        if let Some(pid) = pid {
            request.extensions_mut().insert(pid);
        }
        handle(router.clone(), request)
    });
    let serving = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle_timeout)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    tokio::pin!(serving);
    let served = tokio::select! {
        served = serving.as_mut() => served,
        () = cancel.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, ?peer, "a connection ended with an error");
    }
}

/// Like [`connection`], for HTTP/2. An idle connection is closed, as with HTTP/1.1.
async fn http2_connection<I>(stream: I, peer: Peer, router: Router, cancel: CancellationToken)
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let in_flight = TaskTracker::new();
    let service = {
        let in_flight = in_flight.clone();
        hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
            request.extensions_mut().insert(peer);
            let (pending, token) = (handle(router.clone(), request), in_flight.token());
            async move { pending.await.map(|response| response.map(|body| CountedBody { body, _token: token })) }
        })
    };
    let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(REQUESTS_MAX)
        .max_header_list_size(HEADERS_MAX_BYTES)
        .keep_alive_interval(CONNECTION_TIMEOUT)
        .keep_alive_timeout(CONNECTION_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(serving);
    let mut was_idle = false;
    let served = loop {
        tokio::select! {
            served = serving.as_mut() => break served,
            () = cancel.cancelled() => {
                serving.as_mut().graceful_shutdown();
                break serving.await;
            }
            () = tokio::time::sleep(CONNECTION_TIMEOUT) => {
                let is_idle = in_flight.is_empty();
                if is_idle && was_idle {
                    serving.as_mut().graceful_shutdown();
                }
                was_idle = is_idle;
            }
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, ?peer, "a connection ended with an error");
    }
}

/// A response body that counts its request as in flight until the last byte is sent.
struct CountedBody {
    body: Body,
    _token: TaskTrackerToken,
}

impl hyper::body::Body for CountedBody {
    type Data = <Body as hyper::body::Body>::Data;
    type Error = <Body as hyper::body::Body>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

async fn handle(router: Router, request: hyper::Request<Incoming>) -> Result<Response, Infallible> {
    router.oneshot(request.map(Body::new)).await
}
