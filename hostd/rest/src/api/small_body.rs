//! Reads small HTTP/2 request bodies before the handler runs. A response before the end of its request resets the
//! stream, and older versions of curl then report a stream error instead of the response.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Version, header};
use futures::StreamExt;

const BUFFERED_CHUNKS_MAX: usize = 64;

/// An anonymous client can occupy this much buffer space anyway.
const SMALL_BODY_MAX_BYTES: usize = 16 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn buffer_small_body(request: Request) -> Request {
    let content_length = request.headers().get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    if request.version() != Version::HTTP_2
        || !content_length.is_some_and(|bytes| (1..=SMALL_BODY_MAX_BYTES).contains(&bytes))
    {
        return request;
    }
    let (parts, body) = request.into_parts();
    let (mut body_stream, mut received) = (body.into_data_stream().fuse(), Vec::new());
    let read_body = async {
        // Limit the number of chunks, because they may be empty.
        while received.len() < BUFFERED_CHUNKS_MAX
            && let Some(chunk) = body_stream.next().await
        {
            received.push(chunk);
        }
    };
    // A slower body is passed on as a stream.
    let _ = tokio::time::timeout(READ_TIMEOUT, read_body).await;
    Request::from_parts(parts, Body::from_stream(futures::stream::iter(received).chain(body_stream)))
}
