//! What streams have in common: Server-Sent Events as an answer, and a bound on how many there are.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::http::{HeaderName, header};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt};
use hostd_api::Problem;
use hostd_api::problem::Code;
use prometheus::IntGauge;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::metrics::Metrics;

/// Streams that one host serves at a time.
const SUBSCRIBERS_MAX: i64 = 1500;

/// One of them, until it is dropped.
pub struct Place(IntGauge);

impl Place {
    /// `kind`: the gauge that counts it.
    pub fn take(metrics: &Metrics, kind: &IntGauge) -> Result<Place, Problem> {
        if metrics.events_subscribers.get() + metrics.rows_subscribers.get() >= SUBSCRIBERS_MAX {
            let problem = Problem::new(Code::Busy, format!("{SUBSCRIBERS_MAX} streams are open on this host"));
            return Err(problem.action("read from another host"));
        }
        kind.inc();
        Ok(Place(kind.clone()))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.dec();
    }
}

pub fn answer(frames: mpsc::Receiver<Bytes>) -> Response {
    answer_with(ReceiverStream::new(frames))
}

pub fn answer_with(frames: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let body = Body::from_stream(frames.map(Ok::<_, Infallible>));
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // nginx would collect the events of a quiet site until a buffer is full.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    (headers, body).into_response()
}
