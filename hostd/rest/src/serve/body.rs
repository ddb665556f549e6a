//! The bodies of an admitted request. Every body of every listener passes through these two types.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_node::admission::{AdmittedRequest, RequestKind};
use hyper::body::{Frame, Incoming, SizeHint};

/// hyper takes a frame of any size at once, so only pieces show whether the client is reading.
const CHUNK_BYTES: usize = 64 << 10;

type NextFrame = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// Fails at its deadline, at the size limit for anonymous clients, or when the caller loses access.
pub(super) struct RequestBody {
    body: Incoming,
    request: Arc<AdmittedRequest>,
    received_bytes: usize,
    /// Starts at the first wait, so the time that hostd takes before it reads does not count.
    deadline: Option<BoxFuture<'static, Problem>>,
    has_failed: bool,
}

impl RequestBody {
    pub(super) fn new(body: Incoming, request: Arc<AdmittedRequest>) -> RequestBody {
        RequestBody { body, request, received_bytes: 0, deadline: None, has_failed: false }
    }

    fn fail(&mut self, problem: Problem) -> NextFrame {
        let error = axum::Error::new(problem.detail_with_action());
        self.request.fail_body(problem);
        self.has_failed = true;
        Poll::Ready(Some(Err(error)))
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        let this = self.get_mut();
        if this.has_failed {
            return Poll::Ready(None);
        }
        let frame = match Pin::new(&mut this.body).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Ready(end) => return Poll::Ready(end.map(|result| result.map_err(axum::Error::new))),
            Poll::Pending => {
                let deadline = this.deadline.get_or_insert_with(|| this.request.clone().body_deadline().boxed());
                let problem = ready!(deadline.poll_unpin(context));
                return this.fail(problem);
            }
        };
        this.received_bytes = this.received_bytes.saturating_add(frame.data_ref().map_or(0, Bytes::len));
        if let Err(problem) = this.request.check_body(this.received_bytes) {
            return this.fail(problem);
        }
        if this.request.kind() == RequestKind::Transfer {
            this.deadline = None;
            return Poll::Ready(Some(Ok(frame)));
        }
        // Other bodies are collected, and each small frame would keep a whole read buffer allocated.
        Poll::Ready(Some(Ok(frame.map_data(|data| Bytes::copy_from_slice(&data)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Keeps its request open until the last byte, and records since when the client has not read.
pub(super) struct ResponseBody {
    body: Body,
    /// The unsent part of the last frame of `body`.
    unsent: Bytes,
    request: Arc<AdmittedRequest>,
    kind: RequestKind,
}

impl ResponseBody {
    pub(super) fn new(body: Body, request: Arc<AdmittedRequest>) -> ResponseBody {
        request.set_waiting_for_client(true);
        // The response that reports a revocation must reach the client.
        let kind = if request.body_failure().is_some() { RequestKind::Plain } else { request.kind() };
        ResponseBody { body, unsent: Bytes::new(), request, kind }
    }

    fn poll_chunk(&mut self, context: &mut Context<'_>) -> NextFrame {
        if self.kind == RequestKind::Transfer {
            let Some(problem) = self.request.revocation().problem() else {
                return Pin::new(&mut self.body).poll_frame(context);
            };
            self.request.abort();
            return Poll::Ready(Some(Err(axum::Error::new(problem.detail_with_action()))));
        }
        if self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) if frame.is_data() => self.unsent = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
        }
        let length = self.unsent.len().min(CHUNK_BYTES);
        let mut chunk = self.unsent.split_to(length);
        // An unread slice would keep the whole response allocated after its request has ended.
        if self.kind == RequestKind::Plain && self.request.has_caller() {
            chunk = Bytes::copy_from_slice(&chunk);
        }
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        let this = self.get_mut();
        let chunk = this.poll_chunk(context);
        this.request.set_waiting_for_client(chunk.is_ready());
        chunk
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map(|bytes| SizeHint::with_exact(bytes + self.unsent.len() as u64)).unwrap_or_default()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // The request outlives its response after an upgrade.
        self.request.set_waiting_for_client(false);
    }
}
