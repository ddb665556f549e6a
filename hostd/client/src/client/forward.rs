//! Proxies requests unchanged, with this client's credentials, and fails over to another host when one is unreachable.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hostd_api::{IDEMPOTENCY_KEY_HEADER, routes};
use reqwest::header::HeaderMap;
use reqwest::{Method, Response};
use tokio::time::timeout;

use super::connect::{self, Endpoint, Options};
use super::error::ClientError;

/// Timeout for the response headers. A host that lost power sends nothing, and its connections stay open.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(10);
/// The longer timeout for requests that cannot be retried.
const NON_RETRYABLE_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub struct Forwarder {
    endpoints: Vec<Endpoint>,
    /// Index of the endpoint that responded last.
    current_index: AtomicUsize,
}

/// A request as it was received.
#[derive(Debug)]
pub struct ForwardedRequest {
    pub method: Method,
    pub path: String,
    pub query: Option<String>,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Whether to send it with this client's token.
    pub with_token: bool,
}

impl ForwardedRequest {
    /// A write with an idempotency key is applied once, however often it is sent.
    fn is_retryable(&self) -> bool {
        self.method == Method::GET || self.headers.contains_key(IDEMPOTENCY_KEY_HEADER)
    }
}

/// A response, with the index of its endpoint for [`Forwarder::mark_endpoint_failed`].
#[derive(Debug)]
pub struct ForwardedResponse {
    pub response: Response,
    pub endpoint_index: usize,
}

impl Forwarder {
    pub fn new(options: &Options) -> Result<Forwarder, ClientError> {
        Ok(Forwarder::from_endpoints(connect::endpoints(options)?))
    }

    pub(super) fn from_endpoints(endpoints: Vec<Endpoint>) -> Forwarder {
        Forwarder { endpoints, current_index: AtomicUsize::new(0) }
    }

    /// Tries the host that responded last, then the others. Any response counts, including an error response.
    pub async fn send(&self, request: &ForwardedRequest) -> Result<ForwardedResponse, ClientError> {
        let (first_index, count) = (self.current_index.load(Ordering::Relaxed), self.endpoints.len());
        let default_timeout = if request.is_retryable() { HEADERS_TIMEOUT } else { NON_RETRYABLE_TIMEOUT };
        let segments: Vec<&str> = request.path.split('/').skip(1).collect();
        let request_timeout = routes::declared_timeout(request.method.as_str(), &segments).unwrap_or(default_timeout);
        let mut last_error = ClientError::NoServer;
        for endpoint_index in (first_index..first_index + count).map(|offset| offset % count) {
            let endpoint = &self.endpoints[endpoint_index];
            last_error = match timeout(request_timeout, endpoint.forwarded_request(request).send()).await {
                Ok(Ok(response)) => {
                    self.current_index.store(endpoint_index, Ordering::Relaxed);
                    return Ok(ForwardedResponse { response, endpoint_index });
                }
                Ok(Err(error)) => ClientError::from_transport(endpoint, error),
                Err(_) => ClientError::ConnectionLost {
                    server: endpoint.to_string(),
                    reason: "the request timed out".to_owned(),
                },
            };
            if !last_error.is_unreachable() && !request.is_retryable() {
                break;
            }
        }
        Err(last_error)
    }

    /// Records that this host stalled in the middle of a response, so that the next request starts with another.
    pub fn mark_endpoint_failed(&self, endpoint_index: usize) {
        let next = (endpoint_index + 1) % self.endpoints.len();
        let _ = self.current_index.compare_exchange(endpoint_index, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}
