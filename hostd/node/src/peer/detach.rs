//! Upgraded connections whose TCP socket can be taken out of TLS and passed to another process (ADR 47). reqwest hides
//! its socket, so the client uses hyper directly.

use std::io;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use common::causes::error_chain;
use consensus::pki::server_name;
use hostd_api::Problem;
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use statemachine::network::NetworkRole;
use statemachine::{Fold, HostId};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsConnector, client, server};

use super::{CONNECT_TIMEOUT, PeerClients, RESPONSE_MAX_BYTES, problem_without_details, unreachable_with_cause};
use crate::admission::AdmittedSocket;

/// Timeout from the TLS handshake to the end of the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

impl PeerClients {
    /// Like [`PeerClients::open_upgraded_via_role`], for a connection that [`into_socket`] accepts.
    pub async fn open_detachable_via_role(
        &self,
        role: NetworkRole,
        fold: &Fold,
        host: HostId,
        path: &str,
        protocol: &str,
    ) -> Result<(Upgraded, Option<String>), Problem> {
        self.open_via_role(
            role,
            fold,
            host,
            |peers| async move { peers.open_detachable(fold, host, path, protocol).await },
        )
        .await
    }

    async fn open_detachable(
        &self,
        fold: &Fold,
        host: HostId,
        path: &str,
        protocol: &str,
    ) -> Result<Upgraded, Problem> {
        let (address, tls) = self.endpoint(fold, host)?;
        let name = server_name(self.identity.site(), host);
        let to_problem = |error: io::Error| unreachable_with_cause(fold, host, error_chain(&error));
        let timed_out = |phase: &str| unreachable_with_cause(fold, host, format!("the {phase} timed out"));
        let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let socket = socket.map_err(|_| timed_out("connection attempt"))?.map_err(to_problem)?;
        let exchange = async {
            socket.set_nodelay(true)?;
            let server = ServerName::try_from(name.clone()).map_err(io::Error::other)?;
            let stream = TlsConnector::from(std::sync::Arc::new(tls)).connect(server, socket).await?;
            let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
            let (mut sender, connection) = handshake.map_err(io::Error::other)?;
            // The task ends with the upgrade, or when the sender is dropped. Its errors also fail the request.
            tokio::spawn(connection.with_upgrades());
            let request = Request::get(path).header(header::HOST, format!("{name}:{}", address.port()));
            let request = request.header(header::CONNECTION, "upgrade").header(header::UPGRADE, protocol);
            let request = request.body(Body::empty()).map_err(io::Error::other)?;
            let response = sender.send_request(request).await.map_err(io::Error::other)?;
            let status = response.status();
            if status == StatusCode::SWITCHING_PROTOCOLS {
                return hyper::upgrade::on(response).await.map(Ok).map_err(io::Error::other);
            }
            let body = to_bytes(Body::new(response.into_body()), RESPONSE_MAX_BYTES).await.map_err(io::Error::other)?;
            Ok(Err(serde_json::from_slice(&body).unwrap_or_else(|_| problem_without_details(fold, host, status))))
        };
        timeout(RESPONSE_TIMEOUT, exchange).await.map_err(|_| timed_out("request"))?.map_err(to_problem)?
    }
}

/// Abandons the TLS session of an upgraded connection, at either end, and returns its socket. Everything written must
/// be flushed, and the peer must not have sent anything beyond what was read, because the buffers are discarded.
pub fn into_socket(upgraded: Upgraded) -> io::Result<std::net::TcpStream> {
    let (socket, unread) = match upgraded.downcast::<TokioIo<client::TlsStream<TcpStream>>>() {
        Ok(parts) => (parts.io.into_inner().into_inner().0.into_std(), parts.read_buf),
        Err(upgraded) => match upgraded.downcast::<TokioIo<server::TlsStream<AdmittedSocket<TcpStream>>>>() {
            Ok(parts) => (parts.io.into_inner().into_inner().0.into_std(), parts.read_buf),
            // From a program that has its own listener.
            Err(upgraded) => {
                let parts = upgraded.downcast::<TokioIo<server::TlsStream<TcpStream>>>();
                let parts = parts.map_err(|_| io::Error::other("the connection is not HTTP/1.1 over TLS"))?;
                (parts.io.into_inner().into_inner().0.into_std(), parts.read_buf)
            }
        },
    };
    if !unread.is_empty() {
        return Err(io::Error::other("the peer sent unexpected data before the connection was handed over"));
    }
    socket
}
