//! `quorate web`: opens the portal. root on a host gets a single-use sign-in link. Other users get a reverse proxy on a
//! loopback port, which forwards requests over TLS with their token.
//!
//! Any web page can send requests to a loopback port (CSRF), so the token is attached only to requests of the portal's
//! own page, identified by `Sec-Fetch-Site` and `Host`. The host sets the security headers and checks the content type.
//! WebSockets for serial and graphical consoles are proxied too.

mod tunnel;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use hostd_api::problem::Code;
use hostd_api::routes;
use hostd_api::{MAX_BODY_BYTES, PROBLEM_MEDIA_TYPE, Problem};
use hostd_client::client::Options;
use hostd_client::client::forward::{ForwardedRequest, ForwardedResponse, Forwarder};
use hyper::upgrade::OnUpgrade;
use serde::Serialize;
use tokio::net::TcpListener;

use super::Context;
use crate::common::loopback;
use crate::exit::Failure;
use crate::output::{self, Show};

/// A fixed default port keeps bookmarks valid.
const PORT: u16 = 7480;

/// Hosts send a keepalive on streams and WebSockets every 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12);

/// The page reconnects after 8 s of silence. The host is marked unreachable before that, so that another one is used.
const ENDPOINT_FAILURE_TIMEOUT: Duration = Duration::from_secs(7);
const EVENT_STREAM: &str = "text/event-stream";

/// The headers of a WebSocket upgrade request and response.
const WEBSOCKET_HEADERS: [(HeaderName, HeaderValue); 2] = [
    (header::CONNECTION, HeaderValue::from_static("upgrade")),
    (header::UPGRADE, HeaderValue::from_static("websocket")),
];

/// Hop-by-hop headers (RFC 9110, 7.6.1), and headers that apply only between the browser and this proxy.
const STRIPPED_HEADERS: [HeaderName; 12] = [
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::TE,
    header::TRAILER,
    header::CONTENT_LENGTH,
    header::HOST,
    header::ORIGIN,
    header::REFERER,
    header::AUTHORIZATION,
    header::COOKIE,
    header::SET_COOKIE,
];

/// Where the portal is served.
#[derive(Debug, Serialize)]
struct Portal {
    url: String,
}

impl Show for Portal {
    fn table(&self) -> String {
        format!("{}\n", self.url)
    }
}

pub(crate) async fn run(context: &Context, options: &Options, port: Option<u16>) -> Result<(), Failure> {
    if let Options::Socket(_) = options {
        let link = context.client.call(routes::session_link()).await?;
        let advice = "this link signs one browser in as root, once, within 5 minutes; the browser warns about the host's \
             certificate unless it trusts /var/lib/quorate/identity/ca.pem";
        output::advise(context.format, advice);
        return output::show(context.format, &link);
    }
    // Report a wrong CA or token here instead of in the browser.
    let session = context.client.call(routes::session_show()).await?;
    let listener = listen(port).await.map_err(|error| {
        let port = port.unwrap_or(PORT);
        Failure::Local(format!("cannot listen on port {port} of this machine: {error}; choose another with --port"))
    })?;
    let port = listener.local_addr().map_err(|error| Failure::Local(error.to_string()))?.port();
    let portal = Arc::new(Proxy { forwarder: Forwarder::new(options)?, port });
    output::show(context.format, &Portal { url: format!("http://127.0.0.1:{port}/") })?;
    output::advise(context.format, &format!("serving the portal as {} until Ctrl-C", session.name));
    let service = Router::new().fallback(handle).with_state(portal).into_make_service_with_connect_info::<SocketAddr>();
    tokio::select! {
        served = async { axum::serve(listener, service).await } => served.map_err(|error| Failure::Local(error.to_string())),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Without an explicit port, falls back to a free one if the default is in use.
async fn listen(port: Option<u16>) -> io::Result<TcpListener> {
    match TcpListener::bind((Ipv4Addr::LOCALHOST, port.unwrap_or(PORT))).await {
        Err(_) if port.is_none() => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await,
        bound => bound,
    }
}

struct Proxy {
    forwarder: Forwarder,
    port: u16,
}

async fn handle(
    State(proxy): State<Arc<Proxy>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    mut request: Request,
) -> Response {
    if !loopback::is_from_same_user(peer, proxy.port) {
        return problem_response(&Problem::new(
            Code::Forbidden,
            "this portal belongs to another user; run `quorate web` yourself",
        ));
    }
    let browser_upgrade = hyper::upgrade::on(&mut request);
    let (parts, body) = request.into_parts();
    let with_token = match check_origin_allows_token(proxy.port, &parts.method, &parts.headers) {
        Ok(with_token) => with_token,
        Err(problem) => return problem_response(&problem),
    };
    let has_plan = with_token && parts.uri.path() == "/v1/site-import-runs";
    let max_bytes = if has_plan { hostd_api::site_import::PLAN_MAX_BYTES } else { MAX_BODY_BYTES };
    let Ok(body) = axum::body::to_bytes(body, max_bytes).await else {
        return problem_response(&Problem::new(
            Code::BodyTooLarge,
            format!("the body has more than {max_bytes} bytes"),
        ));
    };
    let mut headers = forwarded_headers(&parts.headers);
    if is_websocket(&parts.headers) {
        headers.extend(WEBSOCKET_HEADERS);
    }
    let request = ForwardedRequest {
        path: parts.uri.path().to_owned(),
        query: parts.uri.query().map(str::to_owned),
        headers,
        method: parts.method,
        body,
        with_token,
    };
    match proxy.forwarder.send(&request).await {
        Ok(upstream) if upstream.response.status() == StatusCode::SWITCHING_PROTOCOLS => {
            upgrade_websocket(proxy, browser_upgrade, upstream).await
        }
        Ok(upstream) => forward_response(proxy, upstream),
        Err(error) => problem_response(&Problem::new(Code::HostUnreachable, error.to_string())),
    }
}

/// Returns whether to attach the user's token, which only the portal's own page gets. Other origins may send
/// unauthenticated GET requests, such as the initial page load.
fn check_origin_allows_token(port: u16, method: &Method, headers: &HeaderMap) -> Result<bool, Box<Problem>> {
    let header_text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // Any other host name could be DNS rebinding.
    let portal_hosts = [format!("127.0.0.1:{port}"), format!("localhost:{port}")];
    if !header_text("host")
        .is_some_and(|host| portal_hosts.iter().any(|portal_host| host.eq_ignore_ascii_case(portal_host)))
    {
        let problem = Problem::new(Code::CrossSite, "this is not the portal's address");
        return Err(problem.action(format!("open http://{}/", portal_hosts[0])).into());
    }
    let (fetch_site, is_websocket) = (header_text("sec-fetch-site"), is_websocket(headers));
    let is_own_page = match is_websocket {
        false => fetch_site == Some("same-origin"),
        // Not every browser sends `Sec-Fetch-Site` for a WebSocket, but all send `Origin`.
        true => {
            let portal_origin = header_text("host").map(|host| format!("http://{host}"));
            fetch_site.is_none_or(|fetch_site| fetch_site == "same-origin")
                && header_text("origin") == portal_origin.as_deref()
        }
    };
    match is_own_page {
        true => Ok(true),
        false if method == Method::GET && !is_websocket => Ok(false),
        false => Err(Problem::new(Code::CrossSite, "only the portal's own page may send this request").into()),
    }
}

fn is_websocket(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|upgrade| upgrade.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    let forwarded = headers.iter().filter(|(name, _)| !STRIPPED_HEADERS.contains(name));
    forwarded.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn forward_response(
    proxy: Arc<Proxy>,
    ForwardedResponse { response, endpoint_index: server }: ForwardedResponse,
) -> Response {
    let (status, headers) = (response.status(), forwarded_headers(response.headers()));
    let is_stream =
        headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(EVENT_STREAM.as_bytes()));
    let chunks = response.bytes_stream();
    let body = match is_stream {
        true => {
            Body::from_stream(with_idle_timeout(chunks.boxed(), move || proxy.forwarder.mark_endpoint_failed(server)))
        }
        false => Body::from_stream(chunks),
    };
    (status, headers, body).into_response()
}

async fn upgrade_websocket(
    proxy: Arc<Proxy>,
    browser: OnUpgrade,
    ForwardedResponse { response, endpoint_index: server }: ForwardedResponse,
) -> Response {
    let mut headers = forwarded_headers(response.headers());
    headers.extend(WEBSOCKET_HEADERS);
    match response.upgrade().await {
        Ok(host) => {
            tokio::spawn(async move {
                tunnel::proxy(browser, host, IDLE_TIMEOUT, || proxy.forwarder.mark_endpoint_failed(server)).await
            });
            (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
        }
        Err(error) => problem_response(&Problem::new(Code::HostUnreachable, error.to_string())),
    }
}

/// Ends the stream after an idle timeout, so that the client reconnects to a reachable host.
fn with_idle_timeout<E>(
    chunks: impl Stream<Item = Result<Bytes, E>> + Unpin,
    mark_endpoint_failed: impl Fn(),
) -> impl Stream<Item = Result<Bytes, E>> {
    futures::stream::unfold((chunks, mark_endpoint_failed), async |(mut chunks, mark_endpoint_failed)| {
        let next = match tokio::time::timeout(ENDPOINT_FAILURE_TIMEOUT, chunks.next()).await {
            Ok(next) => next,
            Err(_) => {
                mark_endpoint_failed();
                tokio::time::timeout(IDLE_TIMEOUT - ENDPOINT_FAILURE_TIMEOUT, chunks.next()).await.ok()?
            }
        };
        next.map(|chunk| (chunk, (chunks, mark_endpoint_failed)))
    })
}

fn problem_response(problem: &Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let body = serde_json::to_string(problem).unwrap_or_default();
    (status, [(header::CONTENT_TYPE, PROBLEM_MEDIA_TYPE)], body).into_response()
}

#[cfg(test)]
mod tests;
