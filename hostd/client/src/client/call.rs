//! Sends the requests of [`hostd_api::routes`]. The generic methods only parse the response, so that the code that
//! sends and retries is compiled once, and not for each of hundreds of callers.

use hostd_api::routes::{self, EncodedRequest, NotJson, Request};
use hostd_api::{DRY_RUN, IDEMPOTENCY_KEY_HEADER};
use reqwest::{Method, RequestBuilder, header};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::connect::Endpoint;
use super::{BuildRequest, Client, ClientError, REQUEST_TIMEOUT, decode, read_bounded_body, with_retries};

/// A response body, and the endpoint that sent it.
type FetchResult<'a> = Result<(&'a Endpoint, Vec<u8>), ClientError>;

#[derive(Clone, Copy)]
enum Delivery {
    Retried,
    Once,
    SideEffectFree,
    DryRun,
}

impl Client {
    /// Retries until the result is final. That is safe, because reads have no effect and writes get an idempotency key.
    pub async fn call<R: DeserializeOwned, Q>(&self, request: Request<R, Q>) -> Result<R, ClientError> {
        parse(self.fetch(request.encode(), Delivery::Retried).await)
    }

    /// Does not retry: for callers that poll anyway, and for writes that may not be idempotent. Only an unreachable or
    /// busy host is skipped. A read ignores [`Client::with_reads_at`].
    pub async fn call_once<R: DeserializeOwned, Q>(&self, request: Request<R, Q>) -> Result<R, ClientError> {
        parse(self.fetch(request.encode(), Delivery::Once).await)
    }

    /// Sends a POST without side effects, which is the same in a dry run.
    pub async fn call_read_only<R: DeserializeOwned, Q>(&self, request: Request<R, Q>) -> Result<R, ClientError> {
        parse(self.fetch(request.encode(), Delivery::SideEffectFree).await)
    }

    /// Like [`Client::call_once`], for a response that is not JSON.
    pub async fn call_for_bytes<Q>(&self, request: Request<NotJson, Q>) -> Result<Vec<u8>, ClientError> {
        Ok(self.fetch(request.encode(), Delivery::Once).await?.1)
    }

    /// Sends a write as a dry run, whatever the mode of this client. `Ok` if the write would succeed.
    pub async fn validate_with_dry_run<R, Q>(&self, request: Request<R, Q>) -> Result<(), ClientError> {
        match self.fetch(request.encode(), Delivery::DryRun).await {
            Ok(_) | Err(ClientError::DryRunResult(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn fetch(&self, request: Result<EncodedRequest, String>, delivery: Delivery) -> FetchResult<'_> {
        let request = request.map_err(ClientError::InvalidRequest)?;
        let is_read = request.method == routes::Method::Get;
        let timeout = request_timeout(&request);
        let build = |endpoint: &Endpoint| endpoint.build(&request).timeout(timeout);
        match delivery {
            Delivery::Retried if is_read => self.fetch_with_retries(&|it| build(it).query(&self.read_options)).await,
            Delivery::Retried if !self.dry_run => {
                let key = Uuid::new_v4().to_string();
                self.fetch_with_retries(&|it| build(it).header(IDEMPOTENCY_KEY_HEADER, &key)).await
            }
            Delivery::Once if is_read || !self.dry_run => self.fetch_once(&build).await,
            Delivery::SideEffectFree => self.fetch_with_retries(&build).await,
            Delivery::Retried | Delivery::Once | Delivery::DryRun => {
                let request = with_dry_run(request.clone(), true);
                let response = parse(self.fetch_with_retries(&|it| it.build(&request).timeout(timeout)).await)?;
                Err(ClientError::DryRunResult(Box::new(response)))
            }
        }
    }

    async fn fetch_with_retries(&self, request: BuildRequest<'_>) -> FetchResult<'_> {
        with_retries(|| self.fetch_once(request)).await
    }

    pub(super) async fn fetch_once(&self, request: BuildRequest<'_>) -> FetchResult<'_> {
        let (endpoint, response) = self.send(request).await?;
        Ok((endpoint, read_bounded_body(endpoint, response).await?))
    }
}

pub(super) fn parse<R: DeserializeOwned>(fetched: FetchResult<'_>) -> Result<R, ClientError> {
    let (endpoint, body) = fetched?;
    decode(endpoint, &body)
}

pub(super) fn encode<R, Q>(request: Request<R, Q>) -> Result<EncodedRequest, ClientError> {
    let mut encoded = request.encode().map_err(ClientError::InvalidRequest)?;
    let declared = routes::declared_timeout(http_method(encoded.method).as_str(), &encoded.segments());
    encoded.timeout = encoded.timeout.or(declared);
    Ok(encoded)
}

/// The flag is in the body, so a host that does not support it rejects the write instead of executing it.
pub(super) fn with_dry_run(mut request: EncodedRequest, is_dry_run: bool) -> EncodedRequest {
    let mut fields: Map<String, Value> = serde_json::from_slice(&request.body.unwrap_or_default()).unwrap_or_default();
    fields.insert(DRY_RUN.to_owned(), is_dry_run.into());
    request.body = Some(Value::Object(fields).to_string().into_bytes());
    request
}

impl Endpoint {
    /// Percent-encodes the path and the query. Sets no default timeout, because streams have none.
    pub(super) fn build(&self, request: &EncodedRequest) -> RequestBuilder {
        let builder = self.build_without_body(request);
        match &request.body {
            Some(json) => builder.header(header::CONTENT_TYPE, "application/json").body(json.clone()),
            None => builder,
        }
    }

    /// For an upload, whose caller sets the body.
    pub(super) fn build_without_body(&self, request: &EncodedRequest) -> RequestBuilder {
        let method = http_method(request.method);
        let builder = self.request(method, &request.segments()).query(&request.query);
        request.timeout.into_iter().fold(builder, RequestBuilder::timeout)
    }
}

fn http_method(method: routes::Method) -> Method {
    match method {
        routes::Method::Get => Method::GET,
        routes::Method::Post => Method::POST,
        routes::Method::Put => Method::PUT,
        routes::Method::Patch => Method::PATCH,
        routes::Method::Delete => Method::DELETE,
    }
}

fn request_timeout(request: &EncodedRequest) -> std::time::Duration {
    request.timeout.unwrap_or(REQUEST_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_reads_a_repository_gets_the_long_timeout() {
        let rebuild = encode(routes::repositories_rebuild_ledger("vault")).unwrap();
        let show = encode(routes::repositories_backups_show_backup("vault", "1f")).unwrap();
        assert_eq!([&rebuild, &show].map(request_timeout), [std::time::Duration::from_secs(1800); 2]);
        assert_eq!(request_timeout(&encode(routes::repositories_list()).unwrap()), REQUEST_TIMEOUT);
    }
}
