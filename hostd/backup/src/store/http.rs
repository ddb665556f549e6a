//! The HTTP client below `object_store`: TLS, a proxy, the bandwidth limit, an inactivity timeout,
//! and the classification of S3 errors.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use backup_protocol::FailureKind;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::MAX_FILE_BYTES;
use super::rate::RateLimit;
use crate::error::{Error, Result};

const ERROR_CODE_MAX_CHARS: usize = 64;

/// An upload counts as active each time the connection accepts this much.
const UPLOAD_FRAME_BYTES: usize = 128 << 10;

#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: reqwest::Client,
    inactivity_timeout: Duration,
    rate: RateLimit,
}

impl Transport {
    pub(crate) fn new(
        use_tls: bool,
        ca: Option<&str>,
        proxy: Option<&str>,
        inactivity_timeout: Duration,
        rate: RateLimit,
    ) -> Result<Self> {
        let roots = if use_tls { trusted_roots(ca)? } else { RootCertStore::empty() };
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::other(format!("failed to configure TLS: {error}")))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .http1_only();
        if let Some(url) = proxy {
            builder = builder.proxy(reqwest::Proxy::all(url).map_err(|_| Error::invalid("the proxy URL is invalid"))?);
        }
        let client =
            builder.build().map_err(|error| Error::other(format!("failed to create the HTTP client: {error}")))?;
        Ok(Self { client, inactivity_timeout, rate })
    }

    /// Sends a request. reqwest's own timeouts include the whole upload, so they would fail a slow but working link.
    async fn send(&self, request: HttpRequest) -> Result<reqwest::Response, HttpError> {
        let (mut head, body) = request.into_parts();
        let activity = Arc::new(Notify::new());
        let mut builder = self.client.request(head.method, head.uri.to_string());
        if body.content_length() > 0 {
            head.headers.insert(CONTENT_LENGTH, body.content_length().into());
            builder = builder.body(rate_limited_body(body, activity.clone(), self.rate.clone()));
        }
        let mut response = std::pin::pin!(builder.headers(head.headers).send());
        loop {
            tokio::select! {
                result = &mut response => return result.map_err(transport_error),
                active = timeout(self.inactivity_timeout, activity.notified()) => active.map_err(|_| self.stall_error())?,
            }
        }
    }

    /// Receives the whole body, so that `object_store` also retries a download that breaks off.
    async fn receive(&self, mut response: reqwest::Response) -> Result<Bytes, HttpError> {
        let mut body = Vec::with_capacity(response.content_length().unwrap_or(0).min(MAX_FILE_BYTES) as usize);
        loop {
            let chunk = timeout(self.inactivity_timeout, response.chunk()).await.map_err(|_| self.stall_error())?;
            let Some(chunk) = chunk.map_err(transport_error)? else { return Ok(body.into()) };
            if (body.len() + chunk.len()) as u64 > MAX_FILE_BYTES {
                return Err(permanent_error(Error::other(format!("the response exceeds {MAX_FILE_BYTES} bytes"))));
            }
            body.extend_from_slice(&chunk);
            self.rate.wait_async(chunk.len()).await;
        }
    }

    fn stall_error(&self) -> HttpError {
        let cause = format!("timeout: the S3 server transferred no data for {:?}", self.inactivity_timeout);
        // With the kind `Timeout`, `object_store` would not retry a DELETE.
        HttpError::new(HttpErrorKind::Request, Error::unreachable(cause).next_step("check the server and the network"))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut response = self.send(request).await?;
        let (status, headers) = (response.status(), response.headers_mut().clone());
        let body = self.receive(response).await?;
        if !status.is_success()
            && let Some(error) = status_error(status, &body)
        {
            return Err(error);
        }
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

fn trusted_roots(ca: Option<&str>) -> Result<RootCertStore> {
    let certificates = match ca {
        Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    match ca {
        Some(_) if roots.is_empty() => Err(Error::invalid("the CA is not a certificate in PEM format")),
        _ => Ok(roots),
    }
}

fn rate_limited_body(body: HttpRequestBody, activity: Arc<Notify>, rate: RateLimit) -> reqwest::Body {
    let split = |bytes: Bytes| {
        let starts = (0..bytes.len()).step_by(UPLOAD_FRAME_BYTES);
        let frame = move |start| Ok::<_, HttpError>(bytes.slice(start..bytes.len().min(start + UPLOAD_FRAME_BYTES)));
        stream::iter(starts.map(frame))
    };
    let frames = body.into_data_stream().map_ok(split).try_flatten().and_then(move |frame: Bytes| {
        let rate = rate.clone();
        async move {
            rate.wait_async(frame.len()).await;
            Ok(frame)
        }
    });
    reqwest::Body::wrap_stream(frames.inspect(move |_| activity.notify_one()))
}

fn permanent_error(error: Error) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

fn transport_error(error: reqwest::Error) -> HttpError {
    let error = error.without_url();
    let chain = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    let cause = chain.last().map(ToString::to_string).unwrap_or_default();
    if cause.contains("certificate") {
        let error = Error::unreachable(format!("the S3 server's TLS certificate is not trusted: {cause}"));
        return permanent_error(
            error.next_step("check the host name, or configure the server's CA for the repository"),
        );
    }
    if cause.contains("InvalidContentType") {
        return permanent_error(
            Error::unreachable("the S3 server does not use TLS on this port").next_step("correct the URL"),
        );
    }
    // All requests of a store are idempotent, and `object_store` retries this kind for every method.
    let error = Error::unreachable(format!("the connection to the S3 server failed: {cause}"));
    HttpError::new(HttpErrorKind::Request, error.next_step("check the URL, the server and the network"))
}

/// Classifies an error response. Returns `None` for a missing object, which the caller expects.
fn status_error(status: StatusCode, body: &[u8]) -> Option<HttpError> {
    // Only the code is quoted, because the rest of the body may repeat the request with its signature.
    let body = String::from_utf8_lossy(body);
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")).map_or("", |(code, _)| code);
    let code: String = code.chars().filter(char::is_ascii_alphanumeric).take(ERROR_CODE_MAX_CHARS).collect();
    let response = format!("HTTP {} {code}", status.as_u16());
    let error =
        |cause: &str, next_step| Error::unreachable(format!("{cause} ({})", response.trim())).next_step(next_step);
    Some(permanent_error(match (status.as_u16(), code.as_str()) {
        (404, "NoSuchKey" | "NoSuchVersion" | "ObjectLockConfigurationNotFoundError") => return None,
        (_, "NoSuchBucket") => error("the bucket does not exist", "create the bucket, or correct the URL"),
        (416, _) => Error::damaged("the object is truncated"),
        (507, _) | (_, "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded") => {
            Error::new(FailureKind::Full, format!("the bucket is full ({})", response.trim()))
        }
        (_, "RequestTimeTooSkewed") => error("the S3 server rejected the request's time", "synchronize the clocks"),
        (300..=399, _) | (_, "AuthorizationHeaderMalformed") => {
            error("the bucket is at another endpoint or in another region", "correct the URL and the region")
        }
        (_, "InvalidObjectState") => error(
            "the object is in an archive storage class",
            "restore the repository's objects from the archive, and exclude them from the bucket's lifecycle rules",
        ),
        (401 | 403, _) => error(
            "the S3 server rejected the credentials",
            "check the access key, the secret key and their permissions on the bucket",
        )
        .denied_if(code == "AccessDenied"),
        (407, _) => error("the proxy requires authentication", "let the hosts use the proxy without a password"),
        (501, _) => error("the S3 server does not implement the request", "use another S3 server").into_unsupported(),
        (408 | 429 | 500.., _) | (_, "RequestTimeout") => {
            let error = error("the S3 server failed", "check the server's log and free space, and retry");
            return Some(HttpError::new(HttpErrorKind::Request, error));
        }
        _ => error("the S3 server rejected the request", "check that the URL is that of an S3 bucket"),
    }))
}
