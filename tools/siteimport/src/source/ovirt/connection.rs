//! A session with an oVirt engine.

use std::cell::RefCell;
use std::error::Error as _;
use std::time::Duration;

use hostd_api::SecretText;
use ovirt::Tree;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Method, RequestBuilder, Response, Url, header};
use serde_json::Value;
use tokio::time::Instant;

use crate::{Error, Result};

const STATUS_NO_RESPONSE: u16 = 0;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A large engine takes this long for its list of VMs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Covers a restart of the engine.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Longer than the engine keeps an abandoned transfer, which locks its disk.
const LOCK_TIMEOUT: Duration = Duration::from_secs(180);
const RESPONSE_MAX_BYTES: usize = 512 << 20;
const DETAIL_MAX_CHARS: usize = 600;
const OAUTH_SCOPE: (&str, &str) = ("scope", "ovirt-app-api");

pub struct EngineLogin {
    /// With or without the path of the API.
    pub url: String,
    pub user: String,
    pub password: SecretText,
    /// PEM. Without it, the CAs of this machine are trusted.
    pub ca: Option<String>,
}

pub(crate) struct Connection {
    pub(super) http: reqwest::Client,
    /// `https://NAME`, with the port if it is not 443.
    pub(super) origin: String,
    user: String,
    password: SecretText,
    token: RefCell<SecretText>,
    /// Held during a sign-in, so that parallel requests renew an expired session once.
    sign_in_lock: tokio::sync::Mutex<()>,
}

pub(super) fn origin(url: &str) -> Result<String> {
    let parsed = Url::parse(url.trim()).ok().filter(|it| it.scheme() == "https" && it.has_host());
    match parsed {
        Some(url) if url.username().is_empty() && url.password().is_none() => Ok(url.origin().ascii_serialization()),
        Some(_) => Err(Error::failed("the engine's URL contains a user name; omit it, and use --engine-user")),
        None => Err(Error::failed("the engine's URL is invalid; use https://NAME")),
    }
}

fn http_client(ca: Option<&str>) -> Result<reqwest::Client> {
    let roots = match ca {
        Some(pem) => Certificate::from_pem_bundle(pem.as_bytes())
            .ok()
            .filter(|certificates| !certificates.is_empty())
            .ok_or_else(|| {
                Error::failed("the engine's CA has no certificate in PEM form; use /etc/pki/ovirt-engine/ca.pem")
            })?,
        None => {
            let native = rustls_native_certs::load_native_certs().certs;
            native.iter().filter_map(|root| Certificate::from_der(root).ok()).collect()
        }
    };
    let builder = reqwest::Client::builder().tls_certs_only(roots);
    // A redirect could take the password or the session elsewhere.
    let builder = builder.redirect(Policy::none()).https_only(true).connect_timeout(CONNECT_TIMEOUT);
    let client = builder.user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION"))).build();
    client.map_err(|error| Error::failed(format!("cannot use the engine's CA: {}", root_cause(&error))))
}

fn root_cause(error: &reqwest::Error) -> String {
    let innermost = std::iter::successors(error.source(), |error| (*error).source()).last();
    innermost.map_or("the request failed".to_owned(), ToString::to_string)
}

/// Names only the server, because the path of a transfer is a secret.
pub(super) fn transport_error(error: &reqwest::Error) -> Error {
    let server = error.url().map_or("the source".to_owned(), |url| url.origin().ascii_serialization());
    let cause = if error.is_timeout() { "the request timed out".to_owned() } else { root_cause(error) };
    if !cause.contains("certificate") {
        return Error::Source {
            status: STATUS_NO_RESPONSE,
            detail: format!("cannot reach {server}: {cause}; check the network"),
        };
    }
    Error::failed(format!(
        "cannot trust {server}: {cause}; use the name in its certificate, and give its CA with --engine-ca \
         (/etc/pki/ovirt-engine/ca.pem and apache-ca.pem, in one file)"
    ))
}

pub(super) async fn bounded_body(mut response: Response, limit: usize) -> Result<Vec<u8>> {
    let mut body = Vec::with_capacity(response.content_length().map_or(0, |length| limit.min(length as usize)));
    while let Some(chunk) = response.chunk().await.map_err(|error| transport_error(&error))? {
        if body.len() + chunk.len() > limit {
            return Err(Error::failed(format!("a response of the source has more than the expected {limit} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

pub(super) async fn send_request(request: RequestBuilder) -> Result<(u16, Vec<u8>)> {
    let response = request.send().await.map_err(|error| transport_error(&error))?;
    Ok((response.status().as_u16(), bounded_body(response, RESPONSE_MAX_BYTES).await?))
}

pub(super) fn truncate_detail(text: &str) -> String {
    text.trim().chars().take(DETAIL_MAX_CHARS).collect()
}

/// The sentence in a `fault`, or in an `action` that has one.
pub(crate) fn fault_detail(tree: &Value) -> String {
    let texts = ["detail", "fault/detail", "reason", "fault/reason"].map(|path| tree.text(path));
    let text = texts.into_iter().find(|text| !text.is_empty()).unwrap_or("no reason was given");
    truncate_detail(text.strip_circumfix('[', ']').unwrap_or(text).trim_end_matches('.'))
}

pub(super) fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Source { status: STATUS_NO_RESPONSE | 502..=504, .. })
}

/// The engine has one status for all conflicts, and describes those that pass only in its text.
fn is_lock_conflict(error: &Error) -> bool {
    let Error::Source { status: 409, detail } = error else { return false };
    let mentions = |phrase: &str| detail.to_lowercase().contains(phrase);
    ["locked", "in progress", "during", "being", "active image transfer", "try again"].into_iter().any(mentions)
        && !mentions("stateless")
}

impl Connection {
    pub(super) async fn open(login: EngineLogin) -> Result<Connection> {
        let connection = Connection {
            http: http_client(login.ca.as_deref())?,
            origin: origin(&login.url)?,
            user: login.user,
            password: login.password,
            token: RefCell::new(SecretText::new("")),
            sign_in_lock: tokio::sync::Mutex::default(),
        };
        connection.sign_in().await.map(|()| connection)
    }

    fn post_form(&self, path: &str, form: &[(&str, &str)]) -> RequestBuilder {
        let request = self.http.post(format!("{}/ovirt-engine/{path}", self.origin)).timeout(REQUEST_TIMEOUT);
        request.header(header::ACCEPT, "application/json").form(form)
    }

    async fn sign_in(&self) -> Result {
        let form =
            [OAUTH_SCOPE, ("grant_type", "password"), ("username", &self.user), ("password", self.password.expose())];
        let (status, body) = send_request(self.post_form("sso/oauth/token", &form)).await?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        if let Some(token) = response["access_token"].as_str().filter(|token| !token.is_empty()) {
            self.token.replace(SecretText::new(token));
            return Ok(());
        }
        let (origin, user) = (&self.origin, &self.user);
        Err(match ["error_description", "error"].iter().find_map(|name| response[name].as_str()) {
            Some(why) if status < 500 => Error::failed(format!(
                "{origin} has rejected the sign-in of {user}: {}; check the password, and that the user name has its \
                 profile, such as admin@internal or admin@ovirt@internalsso",
                truncate_detail(why).trim_end_matches('.')
            )),
            _ => Error::Source {
                status: if status < 500 { 400 } else { 503 },
                detail: format!(
                    "{origin} responds to the sign-in with the status {status}; check that it is the engine"
                ),
            },
        })
    }

    /// A session that is left open expires, so an error does not matter.
    pub(super) async fn sign_out(&self) {
        let token = self.token.borrow().clone();
        let request = self.post_form("services/sso-logout", &[OAUTH_SCOPE, ("token", token.expose())]);
        let _ = send_request(request.timeout(CONNECT_TIMEOUT)).await;
    }

    /// `path` is below the root of the API, and may have a query. A list is the tree of its root element.
    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.send(Method::GET, path, "").await
    }

    /// Waits for an engine that is restarting and for locked objects, so the request must be safe to repeat.
    pub(super) async fn send(&self, method: Method, path: &str, xml: &str) -> Result<Value> {
        let start = Instant::now();
        loop {
            match self.send_once(&method, path, xml).await {
                Err(error) if is_transient(&error) && start.elapsed() < RETRY_TIMEOUT => {}
                Err(error) if is_lock_conflict(&error) && start.elapsed() < LOCK_TIMEOUT => {}
                result => return result,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Repeats the request only after a 401, which has had no effect.
    pub(super) async fn send_once(&self, method: &Method, path: &str, xml: &str) -> Result<Value> {
        let request = |token: &SecretText| {
            let request = self.http.request(method.clone(), format!("{}{}/{path}", self.origin, ovirt::ROOT));
            let request = request.bearer_auth(token.expose()).header("Version", "4").timeout(REQUEST_TIMEOUT);
            let request = request.header(header::ACCEPT, "application/xml");
            if xml.is_empty() {
                request
            } else {
                request.header(header::CONTENT_TYPE, "application/xml").body(xml.to_owned())
            }
        };
        let used_token = self.token.borrow().clone();
        let (mut status, mut body) = send_request(request(&used_token)).await?;
        if status == 401 {
            let guard = self.sign_in_lock.lock().await;
            if self.token.borrow().expose() == used_token.expose() {
                self.sign_in().await?;
            }
            drop(guard);
            let renewed_token = self.token.borrow().clone();
            (status, body) = send_request(request(&renewed_token)).await?;
        }
        match (status, ovirt::parse_response(&body)) {
            (200..300, Ok(tree)) => Ok(tree),
            (200..300, Err(fault)) => Err(Error::failed(format!("{method} {path} of the engine: {}", fault.detail))),
            (_, tree) => {
                let why = fault_detail(&tree.unwrap_or_default());
                Err(Error::Source {
                    status,
                    detail: format!("the engine has rejected {method} {path} ({status}): {why}"),
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conflicts_that_pass_are_waited_for() {
        let waits = |detail: &str| is_lock_conflict(&Error::Source { status: 409, detail: detail.to_owned() });
        assert!(waits("Disk a is being transferred") && waits("There is an active image transfer for VM backup"));
        assert!(!waits("The VM is running as Stateless. Please try again") && !waits("VM is previewing a Snapshot"));
    }

    #[test]
    fn spellings_of_an_engines_url_name_the_same_source() {
        for url in ["https://Engine.test", " https://engine.test:443/ovirt-engine/api/ ", "https://engine.test/?a#b"] {
            assert_eq!(origin(url).unwrap(), "https://engine.test");
        }
        for url in ["engine.test", "http://engine.test", "https://admin:secret@engine.test"] {
            assert!(!origin(url).unwrap_err().to_string().contains("secret"));
        }
    }
}
