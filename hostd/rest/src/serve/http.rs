//! HTTP/1.1 and HTTP/2 on an admitted connection. Both pass each request through the service [`ConnectionService`].

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use futures::future::BoxFuture;
use hostd_node::admission::Connection;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::body::{RequestBody, ResponseBody};
use crate::auth::Peer;

/// Concurrent requests on one connection: enough for twenty tabs with a stream each, and their other requests.
const HTTP2_REQUESTS_MAX: u32 = 128;
const HTTP2_HEADERS_MAX_BYTES: u32 = 16 << 10;
const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(10);
/// Includes the request line. A proxy that signs users in adds large cookies.
const HTTP1_HEADERS_MAX_BYTES: usize = 64 << 10;

tokio::task_local! {
    /// Ends the task of the current HTTP/2 stream.
    static STREAM_ABORT: CancellationToken;
}

/// hyper does not poll a response that flow control blocks, so only dropping its task resets that stream. Closing the
/// connection instead would also end the requests of a proxy's other users.
#[derive(Clone)]
struct AbortableExecutor;

impl<F> hyper::rt::Executor<F> for AbortableExecutor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, stream: F) {
        let abort = CancellationToken::new();
        tokio::spawn(STREAM_ABORT.scope(abort.clone(), abort.run_until_cancelled_owned(stream)));
    }
}

/// The other end of one connection.
#[derive(Clone)]
pub(super) struct ConnectionService {
    pub(super) connection: Arc<Connection>,
    pub(super) peer: Peer,
    pub(super) router: Router,
    pub(super) idle_timeout: Duration,
}

impl hyper::service::Service<Request<Incoming>> for ConnectionService {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<ResponseBody>, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let ConnectionService { connection, peer, router, .. } = self.clone();
        Box::pin(async move {
            let abort = STREAM_ABORT.try_with(CancellationToken::clone).ok();
            let admitted = connection.begin_request(!request.method().is_safe(), abort);
            request.extensions_mut().insert(peer);
            request.extensions_mut().insert(admitted.clone());
            let request = request.map(|body| Body::new(RequestBody::new(body, admitted.clone())));
            let Ok(response) = router.oneshot(request).await;
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                connection.upgrade(admitted.clone());
            }
            Ok(response.map(|body| ResponseBody::new(body, admitted)))
        })
    }
}

impl ConnectionService {
    /// Returns when the connection is closed or upgraded.
    pub(super) async fn serve_http1<I>(self, stream: I, cancel: CancellationToken)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let serving = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.idle_timeout)
            .max_header_size(HTTP1_HEADERS_MAX_BYTES)
            .serve_connection(TokioIo::new(stream), self.clone())
            .with_upgrades();
        tokio::pin!(serving);
        let result = tokio::select! {
            result = serving.as_mut() => result,
            () = cancel.cancelled() => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        };
        self.log_connection_error(result);
    }

    pub(super) async fn serve_http2<I>(self, stream: I, cancel: CancellationToken)
    where
        I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let serving = hyper::server::conn::http2::Builder::new(AbortableExecutor)
            .timer(TokioTimer::new())
            .max_concurrent_streams(HTTP2_REQUESTS_MAX)
            .max_header_list_size(HTTP2_HEADERS_MAX_BYTES)
            .keep_alive_interval(HTTP2_PING_INTERVAL)
            .keep_alive_timeout(HTTP2_PING_INTERVAL)
            .serve_connection(TokioIo::new(stream), self.clone());
        tokio::pin!(serving);
        let result = loop {
            tokio::select! {
                result = serving.as_mut() => break result,
                () = cancel.cancelled() => {
                    serving.as_mut().graceful_shutdown();
                    break serving.await;
                }
                () = tokio::time::sleep(self.idle_timeout) => {
                    if self.connection.idle_for() >= self.idle_timeout {
                        serving.as_mut().graceful_shutdown();
                    }
                }
            }
        };
        self.log_connection_error(result);
    }

    fn log_connection_error(&self, result: hyper::Result<()>) {
        let Err(error) = result else { return };
        if error.is_timeout() {
            self.connection.count_header_timeout();
        }
        tracing::debug!(%error, peer = ?self.peer, "a connection ended with an error");
    }
}
