//! The port of a real host, as browsers and other clients reach it.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode, Version};
use futures::StreamExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::serve::ALPN;
use crate::test_host::{REQUEST_TIMEOUT, TestHost};

/// Connects as a client that offers these protocols, with the host's own certificate.
async fn connect(host: &TestHost, alpn: &[&[u8]]) -> TlsStream<TcpStream> {
    let identity = host.daemon.member().unwrap().identity().clone();
    let tls = Arc::new(identity.client_config(alpn).unwrap());
    let stream = TcpStream::connect(host.address()).await.unwrap();
    let name = consensus::pki::server_name(identity.site(), identity.host()).try_into().unwrap();
    tokio_rustls::TlsConnector::from(tls).connect(name, stream).await.unwrap()
}

#[tokio::test]
async fn a_browser_has_more_streams_open_than_it_makes_connections() {
    let host = TestHost::with_new_site("h1").await;
    let token = host.create_token("viewer", 60_000).await;
    let stream = connect(&host, ALPN).await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(b"h2".as_slice()));
    let (requests, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let mut open = Vec::new();
    for _ in 0..20 {
        let request = Request::builder()
            .version(Version::HTTP_2)
            .uri(format!("https://{}/v1/rows", host.address()))
            .header("authorization", format!("Bearer {token}"));
        let pending = requests.clone().send_request(request.body(Body::empty()).unwrap());
        let response = tokio::time::timeout(REQUEST_TIMEOUT, pending).await.expect("a response").unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let mut body = Body::new(response.into_body()).into_data_stream();
        let first = tokio::time::timeout(REQUEST_TIMEOUT, body.next()).await.expect("rows").unwrap().unwrap();
        assert!(first.starts_with(b"event: rows"));
        open.push(body);
    }
    assert_eq!(host.daemon.member().unwrap().metrics.rows_subscribers.get(), 20);
}

#[tokio::test]
async fn clients_of_earlier_releases_speak_as_they_did() {
    let host = TestHost::with_new_site("h1").await;
    for alpn in [&[b"http/1.1".as_slice()][..], &[]] {
        let mut stream = connect(&host, alpn).await;
        assert_eq!(stream.get_ref().1.alpn_protocol(), alpn.first().copied());
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: h1\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut reply = String::new();
        tokio::time::timeout(REQUEST_TIMEOUT, stream.read_to_string(&mut reply)).await.expect("a response").unwrap();
        assert!(reply.starts_with("HTTP/1.1 200 OK"), "{reply}");
    }
}
