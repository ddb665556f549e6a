//! Error responses to HTTP/2 requests with a small body.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::http::{Request, Version, header};
use futures::StreamExt;

use crate::test_host::{TestHost, anonymous_peer};

#[tokio::test]
async fn an_error_response_follows_the_end_of_a_small_body() {
    let (host, was_read) = (TestHost::with_new_site("h1").await, Arc::new(AtomicBool::new(false)));
    let mark = was_read.clone();
    let body = futures::stream::iter([std::io::Result::Ok("{}")]).inspect(move |_| mark.store(true, Ordering::Relaxed));
    let request = Request::patch("/v1/vms/web").version(Version::HTTP_2).header(header::CONTENT_LENGTH, 2);
    let response = host.send(anonymous_peer(), request.body(Body::from_stream(body)).unwrap()).await;
    assert_eq!((response.status().as_u16(), was_read.load(Ordering::Relaxed)), (401, true));
}
