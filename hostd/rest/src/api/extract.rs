//! Extracts a request's caller, parameters and body for [`super::dispatch`]. The permission checks themselves are in
//! [`crate::operations::access`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Query, RawPathParams, Request};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, Method, Uri, header};
use hostd_api::describe::DESCRIBE_HEADER;
use hostd_api::problem::Code;
use hostd_api::{DRY_RUN, EXPECTED_NAMES_HEADER, IDEMPOTENCY_KEY_HEADER, LATEST_SEQ, MIN_SEQ_HEADER};
use hostd_node::admission::{AdmittedRequest, RequestKind, Revocation};
use serde::de::DeserializeOwned;
use statemachine::state::Permission;
use statemachine::{ProjectId, Seq};

use super::Api;
use super::csrf::{RequestOrigin, is_signing_out, session_cookie};
use super::failure::Failure;
use crate::auth::{self, Peer, PresentedCredentials};
use crate::operations::access::{self, RequestScope, WriteAuthorization};
use crate::operations::freshness::{CaughtUp, Freshness};
use crate::operations::{FilteredReader, Reader, Requester, Writer, admission};

/// A request extension with the permissions that open its route to a custom role.
#[derive(Clone, Copy)]
pub(super) struct RoutePermissions(pub(super) &'static [Permission]);

/// A request extension with the project that the query parameter `project` names.
#[derive(Clone, Copy)]
pub(super) struct SelectedProject(pub(super) ProjectId);

impl FromRequestParts<Api> for Requester {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Requester, Failure> {
        let host = api.host()?;
        let parameters = RawPathParams::from_request_parts(parts, api).await.ok();
        let query = Query::<BTreeMap<String, String>>::try_from_uri(&parts.uri);
        let scope = RequestScope {
            vm: parameters.iter().flatten().find(|(key, _)| *key == "vm").map(|(_, name)| name),
            is_historical: query.is_ok_and(|query| query.contains_key("at")),
            permissions: parts.extensions.get::<RoutePermissions>().map_or(&[], |named| named.0),
            caught_up: parts.extensions.get().copied(),
            project: parts.extensions.get::<SelectedProject>().map(|selected| selected.0),
        };
        let requester =
            Requester::authenticate(host, peer(parts)?, credentials(parts)?, api.process.process_uid(), scope)?;
        if let Some(request) = admitted_request(&parts.extensions) {
            let kind = parts.extensions.get::<RequestKind>().copied().unwrap_or_default();
            admission::admit(&requester, request, kind, scope.vm)?;
            if kind == RequestKind::Plain && !parts.method.is_safe() {
                admission::charge_write(&requester, request)?;
            }
        }
        Ok(requester)
    }
}

/// `None` only for a request that no listener has received, as in tests of the router.
pub(super) fn admitted_request(extensions: &Extensions) -> Option<&Arc<AdmittedRequest>> {
    extensions.get()
}

pub(super) fn revocation(extensions: &Extensions) -> Revocation {
    admitted_request(extensions).map(|request| request.revocation().clone()).unwrap_or_default()
}

/// The caller, whatever the request is about.
pub(super) fn site_requester(parts: &Parts, api: &Api) -> Result<Requester, Failure> {
    let (host, own_uid) = (api.host()?, api.process.process_uid());
    let scope = RequestScope { caught_up: parts.extensions.get().copied(), ..RequestScope::default() };
    Ok(Requester::authenticate(host, peer(parts)?, credentials(parts)?, own_uid, scope)?)
}

/// Waits until this host is as current as the route and the client require. It precedes every lookup of a name,
/// including that of the VM on which a user's role is checked.
pub(super) async fn catch_up(route_freshness: Freshness, parts: &mut Parts, api: &Api) -> Result<(), Failure> {
    let freshness = match (text_header(&parts.headers, MIN_SEQ_HEADER)?, route_freshness) {
        (None, _) | (_, Freshness::LatestWithRetries) => route_freshness,
        (Some(LATEST_SEQ), _) | (Some(_), Freshness::Latest | Freshness::LatestUnlessVmId) => Freshness::Latest,
        (Some(seq), _) => Freshness::AtLeast(Seq(seq.parse().map_err(|_| {
            Failure::new(Code::BadRequest, format!("the header {MIN_SEQ_HEADER} is neither a seq nor `{LATEST_SEQ}`"))
        })?)),
    };
    if freshness == Freshness::Local || parts.extensions.get::<CaughtUp>().is_some() {
        return Ok(());
    }
    // A machine that belongs to no site has no state to wait for, and still serves some routes.
    if route_freshness == Freshness::Local && api.process.host().is_none() {
        return Ok(());
    }
    let requester = site_requester(parts, api)?;
    let parameters = RawPathParams::from_request_parts(parts, api).await.ok();
    let vm = parameters.iter().flatten().find(|(key, _)| *key == "vm").map(|(_, name)| name);
    // Boxed, so that other requests do not copy this large future.
    if let Some(caught_up) = Box::pin(requester.catch_up(freshness, vm)).await? {
        parts.extensions.insert(caught_up);
    }
    Ok(())
}

/// A request extension that is set when the body requests a dry run. Middleware does not see the body.
#[derive(Clone, Default)]
pub(super) struct DryRunFlag(pub(super) Arc<AtomicBool>);

impl FromRequestParts<Api> for Reader {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Reader, Failure> {
        Ok(Requester::from_request_parts(parts, api).await?.into_reader()?)
    }
}

impl FromRequestParts<Api> for FilteredReader {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<FilteredReader, Failure> {
        Ok(Requester::from_request_parts(parts, api).await?.into_filtered_reader()?)
    }
}

pub(super) fn require_local_root(parts: &Parts, api: &Api) -> Result<(), Failure> {
    Ok(access::require_local_root(peer(parts)?, api.process.process_uid())?)
}

/// `None` for the Unix socket.
pub(super) fn client_address(parts: &Parts, api: &Api) -> Result<Option<IpAddr>, Failure> {
    let Peer::Remote { address, .. } = peer(parts)? else { return Ok(None) };
    let lines = parts.headers.get_all("x-forwarded-for").iter();
    let forwarded_for = lines.map(|line| String::from_utf8_lossy(line.as_bytes())).collect::<Vec<_>>().join(",");
    Ok(Some(auth::client_address(address.ip(), &forwarded_for, &api.process.config().trusted_proxies)))
}

/// The peer that `serve` attached to the request. Cross-site requests on root's socket are rejected.
fn peer(parts: &Parts) -> Result<Peer, Failure> {
    let peer = parts.extensions.get::<Peer>().copied();
    let peer = peer.ok_or_else(|| Failure::new(Code::Internal, "the connection has no peer"))?;
    match (peer, request_origin(parts)?) {
        (Peer::Local { .. }, RequestOrigin::CrossOrigin) => Err(auth::AuthError::CrossSiteRequest.into()),
        _ => Ok(peer),
    }
}

fn request_origin(parts: &Parts) -> Result<RequestOrigin, Failure> {
    let request_origin = parts.extensions.get::<RequestOrigin>().copied();
    request_origin.ok_or_else(|| Failure::new(Code::Internal, "this operation bypasses the CSRF check (api/csrf.rs)"))
}

fn credentials(parts: &Parts) -> Result<PresentedCredentials<'_>, Failure> {
    if let Some(header) = text_header(&parts.headers, header::AUTHORIZATION.as_str())? {
        return Ok(PresentedCredentials::Authorization(header));
    }
    let is_sign_out = parts.method == Method::DELETE && parts.uri.path() == "/v1/session";
    match (session_cookie(&parts.headers), request_origin(parts)?) {
        (None, _) => Ok(PresentedCredentials::Nothing),
        (Some(_), RequestOrigin::SameOrigin) if is_signing_out(&parts.headers) && !is_sign_out => {
            Err(auth::AuthError::SignedOut { reason: "it was signed out" }.into())
        }
        (Some(text), RequestOrigin::SameOrigin) => Ok(PresentedCredentials::Cookie(text)),
        (Some(_), RequestOrigin::ApiClient | RequestOrigin::CrossOrigin) => {
            Err(auth::AuthError::CrossSiteRequest.into())
        }
    }
}

fn text_header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Failure> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    match value.to_str() {
        Ok(text) => Ok(Some(text)),
        Err(_) => Err(Failure::new(Code::BadRequest, format!("the header {name} is not plain text"))),
    }
}

pub(super) fn wants_descriptions(headers: &HeaderMap) -> bool {
    headers.get(DESCRIBE_HEADER).is_some_and(|value| value == "true")
}

pub(super) fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T, Failure> {
    Ok(Query::try_from_uri(uri).map_err(invalid_query)?.0)
}

pub(super) fn without_parameters(uri: &Uri, names: &[&str]) -> Result<Uri, Failure> {
    let is_kept = |pair: &&str| !names.contains(&pair.split('=').next().unwrap_or_default());
    let query = uri.query().unwrap_or_default().split('&').filter(is_kept).collect::<Vec<_>>().join("&");
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{}?{query}", uri.path()).parse().ok();
    Uri::from_parts(parts).map_err(|_| Failure::new(Code::BadRequest, "the query of the request is invalid"))
}

fn invalid_query(rejection: QueryRejection) -> Failure {
    let detail = rejection.body_text();
    let code = if detail.contains("unknown field") { Code::UnknownParameter } else { Code::BadRequest };
    Failure::new(code, detail.trim_start_matches("Failed to deserialize query string: "))
}

pub(super) type WriteCheck = fn(Requester) -> Result<WriteAuthorization, hostd_api::Problem>;

pub(super) async fn writer_and_body(
    check: WriteCheck,
    parts: &mut Parts,
    body: Body,
    max_bytes: usize,
    api: &Api,
) -> Result<(Writer, Bytes), Failure> {
    let permit = check(Requester::from_request_parts(parts, api).await?)?;
    let address = client_address(parts, api)?;
    let idempotency_key = text_header(&parts.headers, IDEMPOTENCY_KEY_HEADER)?.map(str::to_owned);
    // This hash is stored with the idempotency key. The path is hashed without its version prefix, as in the first
    // release.
    let path = parts.uri.path();
    let path = path.strip_prefix("/v1").unwrap_or(path);
    let mut hasher = blake3::Hasher::new();
    hasher.update(parts.method.as_str().as_bytes()).update(b" ").update(path.as_bytes());
    hasher.update(parts.uri.query().unwrap_or_default().as_bytes()).update(b"\n");
    let dry_run_flag = parts.extensions.get::<DryRunFlag>().cloned().unwrap_or_default();
    let json = read_json(body, max_bytes).await?;
    let body_hash = *hasher.update(&json).finalize().as_bytes();
    // The flag is a field of the body, so that a host that does not support it rejects the write instead of
    // executing it.
    let (dry_run, json) = take_flag(DRY_RUN, json);
    dry_run_flag.0.store(dry_run, Ordering::Relaxed);
    let mut writer = permit.into_writer(address, idempotency_key, body_hash, dry_run);
    writer.wants_descriptions = dry_run && wants_descriptions(&parts.headers);
    if let Some(names) = text_header(&parts.headers, EXPECTED_NAMES_HEADER)? {
        Box::pin(writer.check_expected_names(names)).await?;
    }
    Ok((writer, json))
}

/// For a body with a password, about the object `name`. The request hash is stored in the log, where it would allow
/// offline guessing, so this hashes the body's `Debug` output, which omits secrets. A host of 0.4 must compute the same
/// hash for a retry, so a new field or name of such a body needs a handwritten `Debug`.
pub(super) fn rehash_without_secrets(mut writer: Writer, name: &str, body: &dyn std::fmt::Debug) -> Writer {
    writer.body_hash = *blake3::hash(format!("{name:?} {body:?}").as_bytes()).as_bytes();
    writer
}

pub(super) async fn read_json(body: Body, max_bytes: usize) -> Result<Bytes, Failure> {
    let mut request = Request::new(body);
    DefaultBodyLimit::max(max_bytes).apply(&mut request);
    Bytes::from_request(request, &()).await.map_err(|rejection| match rejection.status().as_u16() {
        413 => Failure::new(Code::BodyTooLarge, format!("the body has more than {max_bytes} bytes")),
        _ => Failure::new(Code::BadRequest, "the request body is incomplete"),
    })
}

/// Parses a body. An empty one counts as `{}`.
pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(if json.trim_ascii_start().is_empty() { b"{}" } else { json }).map_err(invalid_body)
}

/// serde_json's errors reveal the line, column and field, and of a wrong value only its type.
fn invalid_body(error: serde_json::Error) -> Failure {
    Failure::new(Code::BadRequest, format!("invalid request body: {error}"))
}

/// Removes a boolean field from a JSON object and returns whether it was `true`. A field of another type stays, and is
/// rejected later.
fn take_flag(field: &str, json: Bytes) -> (bool, Bytes) {
    // Most bodies are parsed only once. A backslash could spell the name with an escape.
    if std::str::from_utf8(&json).is_ok_and(|text| !text.contains(field) && !text.contains('\\')) {
        return (false, json);
    }
    let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_slice(&json) else { return (false, json) };
    match fields.get(field).and_then(serde_json::Value::as_bool) {
        Some(is_set) => {
            fields.remove(field);
            (is_set, serde_json::Value::Object(fields).to_string().into())
        }
        None => (false, json),
    }
}
