//! The TLS handshake of an admitted connection, which also recognizes the other hosts.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use consensus::pki::PeerName;
use hostd_node::admission::AdmittedSocket;
use rustls::CertificateError;
use statemachine::SiteId;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use crate::auth::Peer;

const UNTRUSTED_CERTIFICATE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Any client can demand signatures. On the main runtime, a thousand of them would queue before a Raft heartbeat.
static HANDSHAKE_RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let threads = (std::thread::available_parallelism().map_or(1, usize::from) / 4).clamp(1, 4);
    let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name("tls-handshake").build();
    runtime.inspect_err(|error| tracing::warn!("cannot start separate threads for TLS handshakes: {error}")).ok()
});

type TlsStream = tokio_rustls::server::TlsStream<AdmittedSocket<TcpStream>>;

pub(super) struct Handshaker {
    acceptor: TlsAcceptor,
    site: SiteId,
    runtime: Handle,
    untrusted_certificate_log: UntrustedCertificateLog,
}

impl Handshaker {
    pub(super) fn new(config: Arc<rustls::ServerConfig>, site: SiteId) -> Handshaker {
        let runtime = HANDSHAKE_RUNTIME.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone());
        Handshaker {
            acceptor: TlsAcceptor::from(config),
            site,
            runtime,
            untrusted_certificate_log: UntrustedCertificateLog::default(),
        }
    }

    /// Logs or counts a failure.
    pub(super) async fn complete(
        &self,
        socket: AdmittedSocket<TcpStream>,
        address: SocketAddr,
    ) -> Option<(TlsStream, Peer)> {
        let connection = socket.connection();
        match tokio::time::timeout(connection.header_timeout(), self.identify(socket, address)).await {
            Ok(Ok(established)) => return Some(established),
            Ok(Err(error)) if is_untrusted_certificate(&error) => self.untrusted_certificate_log.log(address),
            Ok(Err(error)) => tracing::debug!(%address, %error, "TLS handshake failed"),
            Err(_) => connection.count_header_timeout(),
        }
        None
    }

    async fn identify(&self, socket: AdmittedSocket<TcpStream>, address: SocketAddr) -> io::Result<(TlsStream, Peer)> {
        // An idle connection then costs no TLS session and no switch to another thread.
        socket.readable().await?;
        let handshake = AbortOnDropHandle::new(self.runtime.spawn(self.acceptor.accept(socket)));
        let stream = handshake.await.map_err(io::Error::other)??;
        let (socket, session) = stream.get_ref();
        let certificate = session.peer_certificates().and_then(|chain| chain.first());
        let host = match certificate.map(|certificate| PeerName::from_certificate(certificate)) {
            None => None,
            Some(Ok(name)) if name.site == self.site => Some(name.host),
            Some(Ok(name)) => return Err(io::Error::other(format!("the certificate is of site {}", name.site))),
            Some(Err(error)) => return Err(io::Error::other(error)),
        };
        if host.is_some_and(|host| !socket.connection().try_use_host_quota(host)) {
            return Err(io::Error::other("the host has too many connections"));
        }
        Ok((stream, Peer::Remote { address, host }))
    }
}

/// Whether the client presented a certificate that this site's CA did not sign.
fn is_untrusted_certificate(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(
        tls,
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
    )
}

/// Logs connections from hosts of other clusters. It is rate-limited, because any client can create a certificate.
#[derive(Default)]
struct UntrustedCertificateLog {
    last_logged: Mutex<Option<Instant>>,
}

impl UntrustedCertificateLog {
    fn log(&self, address: SocketAddr) {
        let mut last = self.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| last.elapsed() < UNTRUSTED_CERTIFICATE_LOG_INTERVAL) {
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
