//! `quorate web`: the portal in a browser. root on a host gets a link that signs a browser in there. Everybody else gets the portal on a port of
//! this machine's own: what its page asks is passed on as every other request of this program is, with the user's token and over TLS.
//!
//! A browser lets any page ask things of such a port, so the token goes along only for the portal's own page, which `Sec-Fetch-Site` and `Host` tell.
//! What the answer may do in the browser, and whether a body is JSON, is the host's to say. Consoles and screens are WebSockets, which are passed on too.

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
use hostd_api::{MAX_BODY_BYTES, PROBLEM_MEDIA_TYPE, Problem};
use hyper::upgrade::OnUpgrade;
use serde::Serialize;
use tokio::net::TcpListener;
use tools::client::Options;
use tools::client::forward::{Answered, Forwarded, Forwarder};

use super::{Context, loopback, tunnel};
use crate::exit::Failure;
use crate::output::{self, Show};

/// Where the portal is when nobody says otherwise: a bookmark stays good.
const PORT: u16 = 7480;
/// Streams and WebSockets of hosts say something every 5 s.
const SILENT_FOR: Duration = Duration::from_secs(12);
/// The page connects anew after 8 s of silence, and is not to wait for the same host again.
const DOUBTED_AFTER: Duration = Duration::from_secs(7);
const EVENT_STREAM: &str = "text/event-stream";
/// Of a request that opens a WebSocket, and of the answer that does.
const WEBSOCKET: [(HeaderName, HeaderValue); 2] = [
    (header::CONNECTION, HeaderValue::from_static("upgrade")),
    (header::UPGRADE, HeaderValue::from_static("websocket")),
];

/// Of one connection (RFC 9110, 7.6.1), or of this one alone.
const NOT_PASSED_ON: [HeaderName; 12] = [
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

pub async fn run(context: &Context, options: &Options, port: Option<u16>) -> Result<(), Failure> {
    if let Options::Socket(_) = options {
        let link = context.client.sign_in_link().await?;
        let advice = "it signs one browser in as root, once, within 5 minutes; the browser warns of the host's certificate unless it trusts \
                      /var/lib/quorate/identity/ca.pem";
        output::advise(context.format, advice);
        return output::show(context.format, &link);
    }
    // A wrong authority or token is told here rather than in a browser.
    let session = context.client.session().await?;
    let listener = listen(port).await.map_err(|error| {
        let port = port.unwrap_or(PORT);
        Failure::Local(format!("cannot listen on port {port} of this machine: {error}; choose another with --port"))
    })?;
    let port = listener.local_addr().map_err(|error| Failure::Local(error.to_string()))?.port();
    let portal = Arc::new(Gate { forwarder: Forwarder::new(options)?, port });
    output::show(context.format, &Portal { url: format!("http://127.0.0.1:{port}/") })?;
    output::advise(context.format, &format!("the portal is there for you as {}, until Ctrl-C", session.name));
    let service = Router::new().fallback(answer).with_state(portal).into_make_service_with_connect_info::<SocketAddr>();
    tokio::select! {
        served = async { axum::serve(listener, service).await } => served.map_err(|error| Failure::Local(error.to_string())),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Where nobody names a port, one that is taken is no trouble.
async fn listen(port: Option<u16>) -> io::Result<TcpListener> {
    match TcpListener::bind((Ipv4Addr::LOCALHOST, port.unwrap_or(PORT))).await {
        Err(_) if port.is_none() => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await,
        bound => bound,
    }
}

struct Gate {
    forwarder: Forwarder,
    port: u16,
}

async fn answer(
    State(gate): State<Arc<Gate>>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    mut request: Request,
) -> Response {
    if !loopback::is_own(from, gate.port) {
        return refusal(&Problem::new(Code::Forbidden, "this portal is another user's; run `quorate web` yourself"));
    }
    let browser = hyper::upgrade::on(&mut request);
    let (parts, body) = request.into_parts();
    let with_token = match rights(gate.port, &parts.method, &parts.headers) {
        Ok(with_token) => with_token,
        Err(problem) => return refusal(&problem),
    };
    let Ok(body) = axum::body::to_bytes(body, MAX_BODY_BYTES).await else {
        return refusal(&Problem::new(Code::BodyTooLarge, format!("the body has more than {MAX_BODY_BYTES} bytes")));
    };
    let mut headers = passed_on(&parts.headers);
    if is_websocket(&parts.headers) {
        headers.extend(WEBSOCKET);
    }
    let request = Forwarded {
        path: parts.uri.path().to_owned(),
        query: parts.uri.query().map(str::to_owned),
        headers,
        method: parts.method,
        body,
        with_token,
    };
    match gate.forwarder.send(&request).await {
        Ok(answered) if answered.response.status() == StatusCode::SWITCHING_PROTOCOLS => {
            joined(gate, browser, answered).await
        }
        Ok(answered) => passed_back(gate, answered),
        Err(error) => refusal(&Problem::new(Code::HostUnreachable, error.to_string())),
    }
}

/// Whether the user's token goes along, which it does for the portal's own page alone. Others may load what needs none, as the page itself does at
/// first.
fn rights(port: u16, method: &Method, headers: &HeaderMap) -> Result<bool, Box<Problem>> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // Any other name may be one that its owner lets point here.
    let own = [format!("127.0.0.1:{port}"), format!("localhost:{port}")];
    if !text("host").is_some_and(|host| own.iter().any(|own| host.eq_ignore_ascii_case(own))) {
        let problem = Problem::new(Code::CrossSite, "this is not the portal's address");
        return Err(problem.action(format!("open http://{}/", own[0])).into());
    }
    let (site, is_websocket) = (text("sec-fetch-site"), is_websocket(headers));
    let is_own_page = match is_websocket {
        false => site == Some("same-origin"),
        // Not every browser says for whom it opens a WebSocket, but all say from where.
        true => {
            let here = text("host").map(|host| format!("http://{host}"));
            site.is_none_or(|site| site == "same-origin") && text("origin") == here.as_deref()
        }
    };
    match is_own_page {
        true => Ok(true),
        false if method == Method::GET && !is_websocket => Ok(false),
        false => Err(Problem::new(Code::CrossSite, "only the portal's own page may ask this").into()),
    }
}

fn is_websocket(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|upgrade| upgrade.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

fn passed_on(headers: &HeaderMap) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| !NOT_PASSED_ON.contains(name));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn passed_back(gate: Arc<Gate>, Answered { response, by }: Answered) -> Response {
    let (status, headers) = (response.status(), passed_on(response.headers()));
    let is_stream =
        headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(EVENT_STREAM.as_bytes()));
    let chunks = response.bytes_stream();
    let body = match is_stream {
        true => Body::from_stream(until_silent(chunks.boxed(), move || gate.forwarder.lost(by))),
        false => Body::from_stream(chunks),
    };
    (status, headers, body).into_response()
}

async fn joined(gate: Arc<Gate>, browser: OnUpgrade, Answered { response, by }: Answered) -> Response {
    let mut headers = passed_on(response.headers());
    headers.extend(WEBSOCKET);
    match response.upgrade().await {
        Ok(host) => {
            tokio::spawn(async move { tunnel::carry(browser, host, SILENT_FOR, || gate.forwarder.lost(by)).await });
            (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
        }
        Err(error) => refusal(&Problem::new(Code::HostUnreachable, error.to_string())),
    }
}

/// Ends with the first long silence: whoever listens connects anew, to a host that is there.
fn until_silent<E>(
    chunks: impl Stream<Item = Result<Bytes, E>> + Unpin,
    is_lost: impl Fn(),
) -> impl Stream<Item = Result<Bytes, E>> {
    futures::stream::unfold((chunks, is_lost), async |(mut chunks, is_lost)| {
        let next = match tokio::time::timeout(DOUBTED_AFTER, chunks.next()).await {
            Ok(next) => next,
            Err(_) => {
                is_lost();
                tokio::time::timeout(SILENT_FOR - DOUBTED_AFTER, chunks.next()).await.ok()?
            }
        };
        next.map(|chunk| (chunk, (chunks, is_lost)))
    })
}

fn refusal(problem: &Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let body = serde_json::to_string(problem).unwrap_or_default();
    (status, [(header::CONTENT_TYPE, PROBLEM_MEDIA_TYPE)], body).into_response()
}

#[cfg(test)]
#[path = "web_tests.rs"]
mod tests;
