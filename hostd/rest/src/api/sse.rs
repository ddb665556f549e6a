//! Server-Sent Events as an HTTP response, optionally compressed.

use std::convert::Infallible;
use std::io::Write;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::portal::accepts;

pub(crate) fn response(frames: mpsc::Receiver<Bytes>) -> Response {
    respond_with(ReceiverStream::new(frames))
}

/// Compresses with gzip if the client accepts it, because rows are repetitive. Each frame is flushed so that it can be
/// read immediately.
pub(crate) fn compressed_response(
    request_headers: &HeaderMap,
    frames: impl Stream<Item = Bytes> + Send + 'static,
) -> Response {
    if !accepts(request_headers, header::ACCEPT_ENCODING, "gzip") {
        return respond_with(frames);
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    let gzip_chunks = frames.map(Some).chain(futures::stream::iter([None])).map(move |frame| {
        // Writing to memory cannot fail.
        let _ = match frame {
            Some(frame) => gzip.write_all(&frame).and_then(|()| gzip.flush()),
            None => gzip.try_finish(),
        };
        Bytes::from(std::mem::take(gzip.get_mut()))
    });
    ([(header::CONTENT_ENCODING, "gzip")], respond_with(gzip_chunks)).into_response()
}

fn respond_with(frames: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let body = Body::from_stream(frames.map(Ok::<_, Infallible>));
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // Otherwise nginx would hold back the events of a quiet site until its buffer is full.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    (headers, body).into_response()
}
