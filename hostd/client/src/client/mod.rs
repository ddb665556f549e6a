//! A client of hostd's API: over root's Unix socket, or over HTTPS with a token.
//!
//! - [`connect`]: endpoints and TLS trust. Of several servers, the first reachable one that is not busy is used.
//! - [`Client::call`]: sends a request of [`hostd_api::routes`]. A write carries an idempotency key, so a leader
//!   failure during the write costs a second and never applies it twice
//!   (docs/design/hazards.md, *repeated command*).
//! - this file: failover between endpoints, and retries.
//! - [`long_running`]: requests that need a longer timeout.
//! - [`events`]: the event stream, resumed by its cursor; [`sse`]: its wire format.
//! - [`storage`]: uploads and downloads.
//! - [`console`]: a guest's console as a byte stream.
//! - [`forward`]: proxying of browser requests.

mod call;
pub mod connect;
pub mod console;
pub mod error;
pub mod events;
pub mod forward;
pub mod long_running;
pub mod sse;
pub mod storage;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use hostd_api::problem::Code;
use hostd_api::read::At;
use hostd_api::{
    APPLIED_SEQ_HEADER, IDEMPOTENCY_KEY_HEADER, LATEST_SEQ, MIN_SEQ_HEADER, PROBLEM_MEDIA_TYPE, Problem, routes,
};
use reqwest::{Method, RequestBuilder, Response, StatusCode, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;
use uuid::Uuid;

pub use connect::Options;
pub use error::ClientError;

use connect::Endpoint;

const MIN_RETRY_DELAY: Duration = Duration::from_millis(150);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A failover takes about a second; this covers several, and a host that catches up.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout of a request. Streams and consoles have none.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum response size. 20,000 VMs with the maximum user data fit in it.
const RESPONSE_MAX_BYTES: usize = 1 << 30;

#[derive(Debug)]
pub struct Client {
    endpoints: Vec<Endpoint>,
    dry_run: bool,
    read_options: ReadOptions,
    /// Set by [`Client::with_consistent_reads`]. Holds the applied seq of the first successful response.
    min_seq: Option<Arc<OnceLock<u64>>>,
}

/// Query parameters that are added to each read.
#[derive(Debug, Clone, Copy, Default, Serialize)]
struct ReadOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<At>,
}

/// A trait object, so that the code that sends and retries is compiled once, and not for each of hundreds of callers.
type BuildRequest<'a> = &'a (dyn Fn(&Endpoint) -> RequestBuilder + Sync);

impl Client {
    pub fn new(options: &Options) -> Result<Client, ClientError> {
        Ok(Client {
            endpoints: connect::endpoints(options)?,
            dry_run: false,
            read_options: ReadOptions::default(),
            min_seq: None,
        })
    }

    /// A client without credentials, for signing in.
    pub fn anonymous(urls: &[String], ca_file: &std::path::Path) -> Result<Client, ClientError> {
        let endpoints = connect::server_endpoints_with_token(urls, ca_file, None)?;
        Ok(Client { endpoints, dry_run: false, read_options: ReadOptions::default(), min_seq: None })
    }

    /// Ends the session whose token this client has.
    pub async fn sign_out(&self) -> Result<(), ClientError> {
        let request = call::encode(routes::session_sign_out().timeout(REQUEST_TIMEOUT))?;
        self.send(&|endpoint| endpoint.build(&request)).await.map(drop)
    }

    /// Makes every write a dry run, which returns [`ClientError::DryRunResult`] with the events that it would cause.
    pub fn with_dry_run(self) -> Client {
        Client { dry_run: true, ..self }
    }

    /// Makes every request select `project`. Hosts of earlier releases may ignore it, so first check that it exists.
    pub fn in_project(mut self, project: Option<&str>) -> Client {
        if let Some(project) = project {
            self.endpoints.iter_mut().for_each(|endpoint| endpoint.select_project(project));
        }
        self
    }

    /// A copy whose requests select no project.
    pub fn without_project(&self) -> Client {
        let endpoints = self.endpoints.iter().map(Endpoint::without_project).collect();
        Client { endpoints, min_seq: self.min_seq.clone(), ..*self }
    }

    /// Makes every read, on any host, include the writes that were acknowledged before this client's first request, so
    /// that a lookup of a name is safe to write with. Only the first request needs a quorum for that.
    pub fn with_consistent_reads(self) -> Client {
        Client { min_seq: Some(Arc::default()), ..self }
    }

    fn with_min_seq(&self, request: RequestBuilder) -> RequestBuilder {
        match self.min_seq.as_deref().map(OnceLock::get) {
            None => request,
            Some(None) => request.header(MIN_SEQ_HEADER, LATEST_SEQ),
            Some(Some(seq)) => request.header(MIN_SEQ_HEADER, *seq),
        }
    }

    fn record_min_seq(&self, response: &Response) {
        let applied_seq =
            response.headers().get(APPLIED_SEQ_HEADER).and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        if let Some((min_seq, applied_seq)) = self.min_seq.as_ref().zip(applied_seq) {
            min_seq.get_or_init(|| applied_seq);
        }
    }

    /// Makes reads return the state as of `at`. Only resources with a history can be read.
    pub fn with_reads_at(self, at: Option<At>) -> Client {
        Client { read_options: ReadOptions { at }, ..self }
    }

    /// Sends a request whose `target`, a path with its query, is already escaped. Returns the status and the body, also
    /// of an error response.
    pub async fn send_verbatim(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Vec<u8>), ClientError> {
        let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query.into())));
        let request = forward::ForwardedRequest {
            method: method.parse().unwrap_or_default(),
            path: path.to_owned(),
            query,
            headers: header::HeaderMap::new(),
            body: bytes::Bytes::new(),
            with_token: true,
        };
        let key = Uuid::new_v4().to_string();
        let build = |endpoint: &Endpoint| {
            let builder = endpoint.forwarded_request(&request).timeout(REQUEST_TIMEOUT);
            let builder =
                if request.method == Method::GET { builder } else { builder.header(IDEMPOTENCY_KEY_HEADER, &key) };
            body.into_iter().fold(builder, RequestBuilder::json)
        };
        let attempt = || async {
            let (endpoint, response) = self.send(&build).await?;
            Ok((response.status().as_u16(), read_bounded_body(endpoint, response).await?))
        };
        match with_retries(attempt).await {
            Err(ClientError::Problem(problem)) => Ok((problem.status, serde_json::json!(problem).to_string().into())),
            other => other,
        }
    }

    /// Sends to the first endpoint that accepts a connection and is not busy. An error response becomes an error.
    async fn send(&self, request: BuildRequest<'_>) -> Result<(&Endpoint, Response), ClientError> {
        let mut last_error = None;
        for endpoint in &self.endpoints {
            match self.with_min_seq(request(endpoint)).send().await {
                Ok(response) if response.status().is_success() => {
                    self.record_min_seq(&response);
                    return Ok((endpoint, response));
                }
                Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                    return Ok((endpoint, response));
                }
                Ok(response) => {
                    let error = error_from_response(endpoint, response).await;
                    if !matches!(&error, ClientError::Problem(problem) if problem.is(Code::Busy)) {
                        return Err(error);
                    }
                    // Takes precedence over an unreachable host, because only this error is retried.
                    last_error = Some(error);
                }
                Err(error) => {
                    let error = ClientError::from_transport(endpoint, error);
                    if !error.is_unreachable() {
                        return Err(error);
                    }
                    last_error.get_or_insert(error);
                }
            }
        }
        Err(last_error.unwrap_or(ClientError::NoServer))
    }
}

async fn with_retries<T, F: Future<Output = Result<T, ClientError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, ClientError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut backoff = ExponentialBuilder::default()
        .with_min_delay(MIN_RETRY_DELAY)
        .with_max_delay(MAX_RETRY_DELAY)
        .with_jitter()
        .without_max_times()
        .build();
    loop {
        let error = match attempt().await {
            Ok(body) => return Ok(body),
            Err(error) => error,
        };
        let delay = backoff.next().filter(|delay| Instant::now() + *delay < deadline);
        match delay {
            Some(delay) if error.is_transient() => tokio::time::sleep(delay).await,
            _ => return Err(error),
        }
    }
}

fn decode<T: DeserializeOwned>(endpoint: &Endpoint, body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|source| ClientError::InvalidResponse { server: endpoint.to_string(), source })
}

async fn read_bounded_body(endpoint: &Endpoint, mut response: Response) -> Result<Vec<u8>, ClientError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| ClientError::from_transport(endpoint, error))? {
        if bytes.len() + chunk.len() > RESPONSE_MAX_BYTES {
            return Err(ClientError::ResponseTooLarge {
                server: endpoint.to_string(),
                limit_bytes: RESPONSE_MAX_BYTES,
            });
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// Converts an error response to a [`ClientError`].
async fn error_from_response(endpoint: &Endpoint, response: Response) -> ClientError {
    let status = response.status();
    let is_problem = response
        .headers()
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|value| value.starts_with(PROBLEM_MEDIA_TYPE));
    let bytes = match read_bounded_body(endpoint, response).await {
        Ok(bytes) => bytes,
        Err(error) => return error,
    };
    match serde_json::from_slice::<Problem>(&bytes) {
        Ok(problem) if is_problem => ClientError::Problem(Box::new(error::with_upgrade_advice(problem))),
        _ => ClientError::UnexpectedResponse { server: endpoint.to_string(), status: status.as_u16() },
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
