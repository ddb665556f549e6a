//! Builds requests, and reads the bodies of responses.

use std::collections::BTreeMap;
use std::future::ready;
use std::marker::PhantomData;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, Url};

use crate::{Client, Error, EventStream, Json, json};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// A list of 20,000 VMs with the maximum user data fits.
const MAX_BODY_BYTES: usize = 1 << 30;
/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A request for the [operation](crate::operations) `O`, whose response is a `T`.
#[must_use = "a request does nothing until it is sent"]
#[non_exhaustive]
pub struct Request<O, T> {
    client: Client,
    parts: RequestParts,
    operation: PhantomData<fn(O) -> T>,
}

impl<O, T> Request<O, T> {
    pub(crate) fn new(client: &Client, parts: RequestParts) -> Self {
        Request { client: client.clone(), parts, operation: PhantomData }
    }

    pub(crate) fn with_key(mut self, key: &str) -> Self {
        self.parts.idempotency_key = Some(key.to_owned());
        self
    }

    pub(crate) fn with_query(self, name: &'static str, value: impl ToString) -> Self {
        Request { parts: self.parts.query(name, value), ..self }
    }

    /// Adds a header, such as `Range`.
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.parts.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The timeout of each attempt, 30 s by default. For a download or a stream it ends with the response's headers.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.parts.timeout = timeout;
        self
    }
}

impl<O, T: Json> Request<O, T> {
    /// Sends the request. Only a read, or a write with an idempotency key, is retried.
    pub async fn send(self) -> Result<T, Error> {
        Ok(json::parse(&self.client.execute(&self.parts, Download::bytes).await?)?)
    }
}

impl<O> Request<O, Download> {
    /// Sends the request, and returns when the response's headers have arrived.
    pub async fn send(self) -> Result<Download, Error> {
        self.parts.open(&self.client).await
    }
}

impl<O> Request<O, EventStream> {
    /// Opens the stream.
    pub async fn send(self) -> Result<EventStream, Error> {
        EventStream::open(self.client, self.parts).await
    }
}

/// A request without its types. The body is encoded once, because a retry must repeat it byte for byte.
#[derive(Clone)]
pub(crate) struct RequestParts {
    method: Method,
    path: String,
    pub(crate) query: BTreeMap<&'static str, String>,
    headers: Vec<(String, String)>,
    idempotency_key: Option<String>,
    /// The media type and the content.
    body: Option<(&'static str, Vec<u8>)>,
    pub(crate) timeout: Duration,
}

impl RequestParts {
    pub(crate) fn new(method: Method, path: &str) -> Self {
        RequestParts {
            method,
            path: path.to_owned(),
            query: BTreeMap::new(),
            headers: Vec::new(),
            idempotency_key: None,
            body: None,
            timeout: DEFAULT_TIMEOUT,
        }
    }

    pub(crate) fn path(mut self, name: &str, value: impl ToString) -> Self {
        let segment = utf8_percent_encode(&value.to_string(), ESCAPED).to_string();
        self.path = self.path.replace(&format!("{{{}}}", json::wire_name(name)), &segment);
        self
    }

    pub(crate) fn query(mut self, name: &'static str, value: impl ToString) -> Self {
        self.query.insert(json::wire_name(name), value.to_string());
        self
    }

    pub(crate) fn json(self, _name: &str, body: &impl Json) -> Self {
        RequestParts { body: Some(("application/json", body.to_json().to_string().into_bytes())), ..self }
    }

    pub(crate) fn bytes(self, _name: &str, body: Vec<u8>) -> Self {
        RequestParts { body: Some(("application/octet-stream", body)), ..self }
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.method == Method::GET || self.idempotency_key.is_some()
    }

    pub(crate) async fn open(&self, client: &Client) -> Result<Download, Error> {
        client.execute(self, |download| ready(Ok(download))).await
    }

    pub(crate) fn build(&self, http: &reqwest::Client, server: &Url) -> Result<reqwest::Request, Error> {
        let path = &self.path;
        // URL normalization would turn the removal of the snapshot `..` into a request for its VM.
        if path.split('/').skip(1).any(|segment| matches!(segment, "" | "." | "..")) {
            return Err(Error::InvalidArgument(format!("a name in {path} is empty, `.` or `..`; use the object's id")));
        }
        let mut url = server.clone();
        url.set_path(&format!("{}{path}", server.path().trim_end_matches('/')));
        for (name, value) in &self.query {
            url.query_pairs_mut().append_pair(name, value);
        }
        let mut request = http.request(self.method.clone(), url);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        if let Some(key) = &self.idempotency_key {
            request = request.header("Idempotency-Key", key);
        }
        if let Some((media_type, content)) = &self.body {
            request = request.header(CONTENT_TYPE, *media_type).body(content.clone());
        }
        let invalid = |_| format!("a header or the idempotency key for {path} is invalid; use printable ASCII");
        request.build().map_err(invalid).map_err(Error::InvalidArgument)
    }
}

/// A response that is not JSON, such as the content of a disk. Reading it has no timeout and is not retried.
#[derive(Debug)]
#[non_exhaustive]
pub struct Download(pub(crate) reqwest::Response);

impl Download {
    /// A header of the response, such as `ETag`.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.0.headers().get(name)?.to_str().ok()
    }

    /// The next part of the body, or `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.0.chunk().await.map_err(Error::transport)?.map(Vec::from))
    }

    /// The rest of the body. Fails if that is more than 1 GiB.
    pub async fn bytes(mut self) -> Result<Vec<u8>, Error> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if body.len() + chunk.len() > MAX_BODY_BYTES {
                return Err(Error::TooLarge(MAX_BODY_BYTES));
            }
            body.extend(chunk);
        }
        Ok(body)
    }
}
