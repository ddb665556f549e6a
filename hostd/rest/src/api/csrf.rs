//! CSRF protection. A browser sends its cookies with requests from any page, and a request on the Unix socket is root's
//! even if it comes from a browser through `ssh -L`. Both credentials therefore count only for same-origin requests,
//! according to `Sec-Fetch-Site` and `Origin`, which a page cannot forge. Cross-site writes are rejected.
//!
//! [`guard`] runs before every operation and attaches a [`RequestOrigin`] to the request. [`super::extract`] grants no
//! permission without one, so an operation that bypasses the check fails closed. Other clients send none of these
//! headers and are unaffected.

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::session::{SESSION_COOKIE, SIGN_OUT_COOKIE};
use hostd_node::headers::cookie_value;

use crate::auth::{AuthError, Peer};

const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// Where a request originates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestOrigin {
    /// Not a browser, or a browser that sends a token explicitly.
    ApiClient,
    SameOrigin,
    /// Another page, the address bar, or a browser that does not send its origin.
    CrossOrigin,
}

pub(super) fn guard(request: &mut Request) -> Result<(), Problem> {
    let request_origin = classify(request)?;
    request.extensions_mut().insert(request_origin);
    Ok(())
}

fn classify(request: &Request) -> Result<RequestOrigin, Problem> {
    let is_local = matches!(request.extensions().get(), Some(Peer::Local { .. }));
    let headers = request.headers();
    // Browsers before 2023 do not send `Sec-Fetch-Site`, and none does for a page that was loaded over plain HTTP under
    // an attacker's name for this machine (DNS rebinding). All of them send `Accept-Language`.
    let is_browser = [SEC_FETCH_SITE, header::ORIGIN.as_str()].iter().any(|name| headers.contains_key(*name))
        || session_cookie(headers).is_some()
        || is_local && headers.contains_key(header::ACCEPT_LANGUAGE);
    if !is_browser {
        return Ok(RequestOrigin::ApiClient);
    }
    let request_origin = match () {
        () if !is_local && headers.contains_key(header::AUTHORIZATION) => RequestOrigin::ApiClient,
        () if is_same_origin(request, is_local) => RequestOrigin::SameOrigin,
        () => RequestOrigin::CrossOrigin,
    };
    let is_read_only = [Method::GET, Method::HEAD].contains(request.method()) && !headers.contains_key(header::UPGRADE);
    if request_origin == RequestOrigin::CrossOrigin && !is_read_only {
        return Err(AuthError::CrossSiteRequest.into());
    }
    // A cross-site form can send neither JSON nor a file by PUT.
    let is_file = request.method() == Method::PUT && has_content_type(headers, "application/octet-stream");
    if !request.body().is_end_stream() && !has_content_type(headers, "application/json") && !is_file {
        let problem = Problem::new(Code::NotJson, "the body's content type is not JSON");
        return Err(problem.action("send `Content-Type: application/json`"));
    }
    Ok(request_origin)
}

fn is_same_origin(request: &Request<Body>, is_local: bool) -> bool {
    let header_text = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
    let host = header_text("host").or_else(|| request.uri().authority().map(|authority| authority.as_str()));
    if is_local && !host.is_some_and(is_loopback_name) {
        return false;
    }
    match (header_text(SEC_FETCH_SITE), header_text("upgrade")) {
        (fetch_site, None) => fetch_site == Some("same-origin"),
        // Not every browser sends `Sec-Fetch-Site` for a WebSocket, but all send `Origin`.
        (fetch_site, Some(_)) => {
            let own_origin = host.map(|host| format!("{}://{host}", if is_local { "http" } else { "https" }));
            let is_own_origin =
                |origin: &str| own_origin.is_some_and(|own_origin| own_origin.eq_ignore_ascii_case(origin));
            fetch_site.is_none_or(|fetch_site| fetch_site == "same-origin")
                && header_text("origin").is_some_and(is_own_origin)
        }
    }
}

/// Whether `host` is a name for the local end of `ssh -L`. Any other name could be a DNS rebinding attack.
fn is_loopback_name(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    };
    ["localhost", "127.0.0.1", "[::1]"].iter().any(|loopback_name| name.eq_ignore_ascii_case(loopback_name))
}

fn has_content_type(headers: &HeaderMap, media_type: &str) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let essence = content_type.split(';').next().unwrap_or_default();
    essence.trim().eq_ignore_ascii_case(media_type)
}

/// The value of the session cookie.
pub(crate) fn session_cookie(headers: &HeaderMap) -> Option<&str> {
    cookie(headers, SESSION_COOKIE)
}

/// Whether the user of the browser has signed out while no host responded.
pub(super) fn is_signing_out(headers: &HeaderMap) -> bool {
    cookie(headers, SIGN_OUT_COOKIE).is_some()
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut lines = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    lines.find_map(|line| cookie_value(line, name))
}

#[cfg(test)]
#[path = "csrf_tests.rs"]
mod tests;
