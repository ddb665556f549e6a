//! The HTTP/2 connections of the load generator. Quorate and etcd get the same client library and the same number of
//! connections, so that a comparison does not measure the client.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use anyhow::bail;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::codegen::{Body as _, Service};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};

use super::site::MEMBERS;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections per member, so that a single connection is not the bottleneck.
const CONNECTIONS_PER_MEMBER: usize = 4;

/// Connections to all members. Each is opened on first use, and again after an error.
pub(crate) struct Connections(Vec<Channel>);

/// The endpoint of one member, without a timeout.
pub(crate) fn endpoint(url: String, ca_pem: &[u8]) -> anyhow::Result<Endpoint> {
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca_pem));
    Ok(Endpoint::from_shared(url)?.tls_config(tls)?)
}

impl Connections {
    pub(crate) fn new(url: fn(usize) -> String, ca_pem: &[u8]) -> anyhow::Result<Connections> {
        let connect = |slot| Ok(endpoint(url(slot % MEMBERS), ca_pem)?.timeout(REQUEST_TIMEOUT).connect_lazy());
        (0..MEMBERS * CONNECTIONS_PER_MEMBER).map(connect).collect::<anyhow::Result<_>>().map(Connections)
    }

    /// The connection of a client, which leads to member `client % MEMBERS`.
    pub(crate) fn channel_for(&self, client: usize) -> &Channel {
        &self.0[client % self.0.len()]
    }

    /// Sends a REST request and reads the whole response, which must be a success.
    pub(crate) async fn send(&self, client: usize, request: Request<String>) -> anyhow::Result<()> {
        let mut channel = self.channel_for(client).clone();
        poll_fn(|context| channel.poll_ready(context)).await?;
        let (head, mut body) = channel.call(request.map(Body::new)).await?.into_parts();
        let mut problem = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            if let Some(data) = frame?.data_ref().filter(|_| !head.status.is_success()) {
                problem.extend_from_slice(data);
            }
        }
        if !head.status.is_success() {
            bail!("{}: {}", head.status, String::from_utf8_lossy(&problem));
        }
        Ok(())
    }
}
