//! The listeners for TLS over TCP and for the Unix socket, both served by one HTTP router.
//!
//! Both take their connections from the admission layer ([`hostd_node::admission`]). `http` attaches the [`Peer`] and the
//! admitted request to each request, and `body` applies the deadlines. Start at [`serve_unix`] and [`serve_https`].

mod body;
mod handshake;
mod http;

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use hostd_node::admission::Listener;
use statemachine::SiteId;
use thiserror::Error;
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

use self::handshake::Handshaker;
use self::http::ConnectionService;
use crate::auth::Peer;

/// HTTP/2 is for browsers, which open at most six HTTP/1.1 connections, so a seventh portal tab would hang. Clients
/// that upgrade a connection use HTTP/1.1, as do other hosts and the clients of every release.
pub const ALPN: &[&[u8]] = &[HTTP_2, b"http/1.1"];
const HTTP_2: &[u8] = b"h2";

#[derive(Debug, Error)]
pub enum ServeError {
    #[error("cannot {operation} {path}")]
    Socket { operation: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "cannot listen on {address} (tcp): {source}; is another hostd running, and is this address on an interface of this host?"
    )]
    Listen { address: SocketAddr, source: io::Error },
}

/// Binds root's socket with mode 0600. A stale file is replaced, which is safe because the caller holds the lock of the
/// data directory.
pub fn bind_unix(path: &Path) -> Result<UnixListener, ServeError> {
    let socket_error = |operation| move |source| ServeError::Socket { operation, path: path.to_owned(), source };
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(socket_error("remove the old socket")(error));
        }
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(socket_error("listen on"))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).map_err(socket_error("set the mode of"))?;
    Ok(listener)
}

pub async fn bind_tcp(address: SocketAddr) -> Result<TcpListener, ServeError> {
    TcpListener::bind(address).await.map_err(|source| ServeError::Listen { address, source })
}

/// Serves the Unix socket until canceled.
pub async fn serve_unix(listener: Listener<UnixListener>, router: Router, cancel: CancellationToken) {
    let idle_timeout = listener.idle_timeout();
    while let Some((socket, credentials)) = cancel.run_until_cancelled(listener.admit()).await {
        let peer = Peer::Local { uid: credentials.uid() };
        let connection = socket.connection();
        let client = ConnectionService { connection: connection.clone(), peer, router: router.clone(), idle_timeout };
        connection.spawn(client.serve_http1(socket, cancel.clone()));
    }
}

/// Serves TLS connections until canceled.
pub async fn serve_https(
    listener: Listener<TcpListener>,
    config: Arc<rustls::ServerConfig>,
    site: SiteId,
    router: Router,
    cancel: CancellationToken,
) {
    let (handshaker, idle_timeout) = (Arc::new(Handshaker::new(config, site)), listener.idle_timeout());
    while let Some((socket, address)) = cancel.run_until_cancelled(listener.admit()).await {
        let (handshaker, router, cancel) = (handshaker.clone(), router.clone(), cancel.clone());
        let connection = socket.connection();
        connection.spawn(async move {
            let connection = socket.connection();
            let Some((stream, peer)) = Box::pin(handshaker.complete(socket, address)).await else { return };
            let is_host = matches!(peer, Peer::Remote { host: Some(_), .. });
            let idle_timeout = if is_host { connection.extend_timeouts_for_host(idle_timeout) } else { idle_timeout };
            let client = ConnectionService { connection, peer, router, idle_timeout };
            // Boxed, so that a connection has memory only for the stage that it has reached.
            if stream.get_ref().1.alpn_protocol() == Some(HTTP_2) {
                Box::pin(client.serve_http2(stream, cancel)).await;
            } else {
                Box::pin(client.serve_http1(stream, cancel)).await;
            }
        });
    }
}
