//! Serves incoming connections from peers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream, VarInt};
use rustls_pki_types::CertificateDer;
use statemachine::codec::RecordKind;
use statemachine::{HostId, SiteId};
use tokio::sync::oneshot;

use super::frame::{self, RequestFrame};
use super::handshakes::Handshakes;
use super::{Handler, PeerStream, QuicSink, QuicSource, TransportError, URGENT_PRIORITY};
use crate::pki::PeerName;
use crate::transport::RequestRejection;

/// Bounds the cost of a peer that stalls its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a stream that opens and sends nothing.
const FIRST_RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Above this number, unvalidated source addresses get a QUIC Retry.
const ADDRESS_VALIDATION_THRESHOLD: usize = 256;
pub(super) const CLOSE_REMOVED: VarInt = VarInt::from_u32(1);
const CLOSE_UNAUTHENTICATED: VarInt = VarInt::from_u32(2);
const CLOSE_NOT_READY: VarInt = VarInt::from_u32(3);

type SharedHandler = Arc<OnceLock<Arc<dyn Handler>>>;

pub(super) async fn accept_loop(endpoint: Endpoint, site: SiteId, handler: SharedHandler) {
    let mut handshakes = Handshakes::default();
    while let Some(incoming) = endpoint.accept().await {
        if endpoint.open_connections() > ADDRESS_VALIDATION_THRESHOLD && !incoming.remote_address_validated() {
            let _ = incoming.retry();
            continue;
        }
        let displaced = handshakes.begin(incoming.remote_address_validated().then(|| incoming.remote_address().ip()));
        tokio::spawn(serve_connection(incoming, displaced, site, handler.clone()));
    }
}

async fn serve_connection(incoming: Incoming, displaced: oneshot::Receiver<()>, site: SiteId, handler: SharedHandler) {
    let address = incoming.remote_address();
    let handshake = tokio::select! {
        handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, incoming) => handshake,
        _ = displaced => return tracing::debug!(%address, "a handshake was displaced by newer ones"),
    };
    let connection = match handshake {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return tracing::debug!(%address, "a handshake failed: {error}"),
        Err(_) => return tracing::debug!(%address, "a handshake did not finish in time"),
    };
    let from = match authenticate_peer(&connection, site) {
        Ok(host) => host,
        Err(reason) => {
            tracing::warn!(%address, "rejected a connection: {reason}");
            return connection.close(CLOSE_UNAUTHENTICATED, reason.as_bytes());
        }
    };
    let Some(handler) = handler.get().cloned() else {
        return connection.close(CLOSE_NOT_READY, b"this host is starting");
    };
    if !handler.admits(from) {
        tracing::warn!(%address, host = %from, "rejected a connection: the host was removed from this site");
        return connection.close(CLOSE_REMOVED, b"this host was removed from the site");
    }
    while let Ok((send, receive)) = connection.accept_bi().await {
        if !handler.admits(from) {
            return connection.close(CLOSE_REMOVED, b"this host was removed from the site");
        }
        let handler = handler.clone();
        tokio::spawn(async move {
            if let Err(error) = serve_stream(from, handler, send, receive).await {
                tracing::debug!(host = %from, "a stream ended: {error}");
            }
        });
    }
}

/// Reads the peer's identity from the chain that TLS has verified.
fn authenticate_peer(connection: &Connection, site: SiteId) -> Result<HostId, String> {
    let identity = connection.peer_identity().ok_or("it presented no certificate")?;
    let chain = identity.downcast::<Vec<CertificateDer<'static>>>().map_err(|_| "it presented no certificate")?;
    let certificate = chain.first().ok_or("it presented no certificate")?;
    let name = PeerName::from_certificate(certificate).map_err(|error| error.to_string())?;
    if name.site != site {
        return Err(format!("its certificate is for site {}", name.site));
    }
    Ok(name.host)
}

async fn serve_stream(
    from: HostId,
    handler: Arc<dyn Handler>,
    mut send: SendStream,
    mut receive: RecvStream,
) -> Result<(), TransportError> {
    let first_record = frame::read_record(from, &mut receive, RecordKind::PeerRequest);
    let first_record = tokio::time::timeout(FIRST_RECORD_TIMEOUT, first_record).await;
    let Some(first_record) = first_record.unwrap_or(Err(TransportError::timeout(from, FIRST_RECORD_TIMEOUT)))? else {
        return Ok(());
    };
    let request = match RequestFrame::decode(first_record) {
        Ok(request) => request,
        // A newer peer may send a request that this build does not know, so respond with an error.
        Err(error) => return respond(from, &mut send, Err(RequestRejection::new(error))).await,
    };
    if request.channel.is_urgent() {
        let _ = send.set_priority(URGENT_PRIORITY);
    }
    if request.channel.is_stream() {
        let stream = PeerStream {
            sink: Box::new(QuicSink { peer: from, kind: RecordKind::RaftAppendAck, stream: send }),
            source: Box::new(QuicSource { peer: from, kind: RecordKind::RaftAppend, stream: receive }),
        };
        handler.stream(from, request.channel, stream).await;
        return Ok(());
    }
    // Cancel the work at the caller's timeout, when the response is no longer needed.
    let timeout = Duration::from_millis(request.timeout_ms.into());
    let call = handler.call(from, request.channel, request.body);
    let response = tokio::time::timeout(timeout, call).await;
    respond(
        from,
        &mut send,
        response.unwrap_or_else(|_| Err(RequestRejection::new("the request exceeded the caller's timeout"))),
    )
    .await
}

async fn respond(
    from: HostId,
    send: &mut SendStream,
    response: Result<bytes::Bytes, RequestRejection>,
) -> Result<(), TransportError> {
    let too_long = matches!(&response, Ok(body) if body.len() > frame::MAX_BODY);
    let response =
        if too_long { Err(RequestRejection::new("the response exceeds the message size limit")) } else { response };
    frame::write_record(from, send, RecordKind::PeerResponse, &frame::encode_response(&response)).await?;
    send.finish().map_err(|error| TransportError::Closed { host: from, why: error.to_string() })
}
