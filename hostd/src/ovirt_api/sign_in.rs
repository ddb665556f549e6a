//! oVirt's ways to authenticate: OAuth tokens, Basic authentication and the session cookie. All of them end in one of
//! Quorate's bearer tokens.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use hostd_api::problem::Code;
use hostd_api::{ApiToken, Problem, SecretText};
use hostd_node::headers::cookie_value;
use ovirt::{Backend, Fault};
use serde_json::{Value, json};

use super::backend::Client;
use super::{basic_auth, header_text, read_body, status_code};
use crate::operations::access::RequestScope;
use crate::operations::admission;

const SESSION_COOKIE: &str = "JSESSIONID";
/// How long a checked password is accepted without a new check, which takes a slow hash and a log entry.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// go-ovirt-client signs in again only after exactly this text.
const EXPIRED_MESSAGE: &str = "invalid_grant: The provided authorization grant for the auth code has expired.";
const PASSWORDS_MAX: usize = 1024;

/// For clients that send their password with every request.
#[derive(Default)]
pub(super) struct PasswordCache(Mutex<CheckedPasswords>);

/// By a keyed hash of the credentials.
#[derive(Default)]
struct CheckedPasswords {
    sessions: HashMap<[u8; 32], SecretText>,
    /// The last check for each address, so that every address has its own audited sign-in.
    verified_at: HashMap<([u8; 32], IpAddr), Instant>,
}

impl PasswordCache {
    fn lock(&self) -> MutexGuard<'_, CheckedPasswords> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The client with the session of these credentials, and whether it may skip the password check.
    fn get(&self, client: &Client, key: [u8; 32]) -> Option<(Client, bool)> {
        // The guesses of a blocked address are not counted, so the right one must fail like the others.
        if client.server.host.sign_ins.is_blocked(client.address, Instant::now()) {
            return None;
        }
        let cache = self.lock();
        // Without a leader no password can be checked, and monitoring matters most then.
        let is_valid = |checked: &Instant| checked.elapsed() < RECHECK_INTERVAL || !client.is_caught_up;
        let is_recently_verified = cache.verified_at.get(&(key, client.address)).is_some_and(is_valid);
        cache.sessions.get(&key).map(|token| (client.with_token(token.expose()), is_recently_verified))
    }

    fn insert(&self, client: &Client, key: [u8; 32]) {
        let mut cache = self.lock();
        if cache.verified_at.len() >= PASSWORDS_MAX {
            *cache = CheckedPasswords::default();
        }
        cache.sessions.insert(key, client.token.clone());
        cache.verified_at.insert((key, client.address), Instant::now());
    }
}

async fn call_v1(client: &Client, method: &str, path: &str, body: Option<Value>) -> Result<Value, Fault> {
    let (status, body) = client.send(method, path, body).await?;
    match serde_json::from_slice::<Problem>(&body) {
        _ if status < 300 => Ok(serde_json::from_slice(&body).unwrap_or_default()),
        Ok(problem) if problem.is(Code::CodeRequired) => {
            Err(Fault::new(401, "the user has two-factor authentication; use one of their API tokens as the password"))
        }
        Ok(problem) if status < 429 => Err(Fault::new(401, problem.detail_with_action())),
        Ok(problem) => Err(problem.into()),
        Err(error) => Err(Fault::new(500, error.to_string())),
    }
}

async fn fetch_session(client: &Client) -> Result<Value, Fault> {
    call_v1(client, "GET", "session", None).await
}

/// A password that is a token of this site stands for itself.
async fn login(client: &Client, name: &str, password: &str) -> Result<Client, Fault> {
    if ApiToken::parse_for_site(password.trim(), client.server.host.member.site()).is_ok() {
        return Ok(client.with_token(password.trim()));
    }
    let (user, directory) = ovirt::split_user_name(name);
    let body = json!({"user": user, "directory": directory, "password": password});
    Ok(client
        .with_token(call_v1(client, "POST", "session/login", Some(body)).await?["token"].as_str().unwrap_or_default()))
}

async fn authenticate_basic(client: &Client, encoded: &str) -> Result<Client, Fault> {
    let decoded = basic_auth::decode(encoded);
    let credentials = decoded.as_deref().and_then(|text| text.split_once(':'));
    let (name, password) =
        credentials.ok_or_else(|| Fault::new(401, "the Basic credentials are not USER:PASSWORD in Base64"))?;
    let (cache, key) = (&client.server.password_cache, client.server.tickets.keyed_hash(name, password));
    let mut cached = cache.get(client, key);
    if let Some((cached_client, is_recently_verified)) = &cached {
        let outcome = fetch_session(cached_client).await;
        match outcome {
            Ok(_) if *is_recently_verified => return Ok(cached_client.clone()),
            Ok(_) => {}
            Err(fault) if fault.status == 401 => cached = None,
            // The caller is at a quota, which another session would not change.
            Err(fault) => return Err(fault),
        }
    }
    let new_session = login(client, name, password).await.inspect_err(|fault| {
        if fault.status == 401 {
            cache.lock().sessions.remove(&key);
        }
    })?;
    if new_session.token.expose() == password.trim() {
        return Ok(new_session);
    }
    // A user has at most 16 sessions, so one more each minute would end those of running scripts.
    let session_client = match cached {
        Some((cached, _)) => call_v1(&new_session, "DELETE", "session", None).await.map(|_| cached)?,
        None => new_session,
    };
    cache.insert(&session_client, key);
    Ok(session_client)
}

pub(super) async fn authenticate(mut client: Client, parts: &Parts) -> Result<Client, Fault> {
    let cookie = cookie_value(header_text(parts, "cookie"), SESSION_COOKIE).map(|token| ("bearer", token));
    let credentials = header_text(parts, "authorization").split_once(' ').or(cookie);
    let (scheme, value) = credentials.ok_or_else(|| Fault::new(401, "authentication is required"))?;
    // The session may have been created through another host a moment ago.
    client.catch_up().await;
    let client = match scheme.to_ascii_lowercase().as_str() {
        "bearer" => client.with_token(value.trim()),
        "basic" => authenticate_basic(&client, value.trim()).await?,
        _ => return Err(Fault::new(401, "Quorate supports only Basic and Bearer authentication")),
    };
    fetch_session(&client).await.map(|_| client).map_err(|fault| match fault.status {
        401 => Fault::new(401, format!("{EXPIRED_MESSAGE} {}", fault.detail)),
        _ => fault,
    })
}

pub(super) fn session_cookie(client: &Client) -> String {
    format!("{SESSION_COOKIE}={}; Path={}; Secure; HttpOnly; SameSite=Strict", client.token.expose(), ovirt::ROOT)
}

async fn read_form(client: &Client, parts: &Parts, body: Body) -> Result<impl Fn(&str) -> String + use<>, Fault> {
    let query_and_body = format!(
        "{}&{}",
        parts.uri.query().unwrap_or_default(),
        String::from_utf8_lossy(&read_body(client, body).await?)
    );
    let fields: HashMap<_, _> = ovirt::parse_form(&query_and_body).collect();
    Ok(move |name: &str| fields.get(name).cloned().unwrap_or_default())
}

/// The SDKs expect JSON whatever has gone wrong.
fn sso_response(result: Result<Value, Fault>) -> Response {
    result.map(|body| Json(body).into_response()).unwrap_or_else(|Fault { status, detail }| {
        let (status, code) = if status < 429 { (400, "access_denied") } else { (status, "temporarily_unavailable") };
        (status_code(status), Json(json!({"error_code": code, "error": detail}))).into_response()
    })
}

pub(super) async fn issue_token(mut client: Client, parts: &Parts, body: Body) -> Response {
    let granted = async {
        let field = read_form(&client, parts, body).await?;
        if field("grant_type") != "password" {
            return Err(Fault::new(400, "Quorate supports only `grant_type=password`"));
        }
        client.catch_up().await;
        let client = login(&client, &field("username"), &field("password")).await?;
        // A token as the password has not passed the sign-in limit of `/v1`.
        if client.token.expose() == field("password").trim() {
            admission::rate_limited_sign_in(&client.server.host, client.address, || {
                client.requester(RequestScope::default())
            })?;
        }
        let expires =
            fetch_session(&client).await?["expires"].as_str().and_then(|text| text.parse::<jiff::Timestamp>().ok());
        let expires = expires.map(|at| at.as_millisecond().to_string());
        let token = client.token.expose();
        Ok(json!({"access_token": token, "token_type": "bearer", "scope": "ovirt-app-api", "exp": expires}))
    };
    sso_response(granted.await)
}

/// Succeeds also for a token that is not a session, which stays valid, and for none at all.
pub(super) async fn logout(mut client: Client, parts: &Parts, body: Body) -> Response {
    let ended = async {
        let token = read_form(&client, parts, body).await?("token");
        client.catch_up().await;
        let client = client.with_token(&token);
        if fetch_session(&client).await.is_ok_and(|session| session["can_sign_out"] == true) {
            call_v1(&client, "DELETE", "session", None).await?;
        }
        Ok(json!({}))
    };
    sso_response(ended.await)
}
