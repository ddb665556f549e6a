//! The listener for oVirt's REST API (ADR 53). The crate `ovirt` translates each request, and [`backend`] passes the
//! resulting ones to the `/v1` router within this process. Start at [`serve`].

mod audit;
mod backend;
mod basic_auth;
mod images;
mod ova;
mod sign_in;
mod tickets;
mod vnc;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt};
use hostd_node::admission::{Admission, Listener};
use ovirt::{Fault, Format, ROOT};
use tokio::net::TcpListener;

use self::backend::Client;
use self::tickets::Tickets;
use crate::config::Ovirt;
use crate::host::Host;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(2);
/// imageio clients do not reconnect, and leave connections idle while they inspect an image.
const HTTPS_IDLE_TIMEOUT_FACTOR: u32 = 12;
/// VNC viewers prompt for the password during the handshake. Both factors apply to `limits.header_timeout_s`.
const VNC_HANDSHAKE_TIMEOUT_FACTOR: u32 = 6;

struct Server {
    host: Arc<Host>,
    v1_router: Router,
    settings: Ovirt,
    trusted_proxies: Vec<IpAddr>,
    tickets: Tickets,
    password_cache: sign_in::PasswordCache,
    /// By a hash of [`ovirt::Request::lock_name`].
    request_locks: [tokio::sync::Mutex<()>; 256],
}

/// Never returns. `own_tls` provides the certificates.
pub(crate) async fn serve(
    settings: Ovirt,
    trusted_proxies: Vec<IpAddr>,
    admission: Arc<Admission>,
    host: Arc<Host>,
    host_tls: Arc<rustls::ServerConfig>,
    v1_router: Router,
) {
    let (member, listen, vnc_port) = (host.member.clone(), settings.listen, settings.vnc_port);
    let request_locks = std::array::from_fn(|_| Default::default());
    let (tickets, password_cache) = (Tickets::new(), Default::default());
    let server =
        Arc::new(Server { host, v1_router, settings, trusted_proxies, tickets, password_cache, request_locks });
    // With TLS 1.2, for clients on older distributions. A host's certificate means nothing here.
    let builder = rustls::ServerConfig::builder_with_provider(host_tls.crypto_provider().clone());
    let builder = builder.with_safe_default_protocol_versions().expect("the provider supports the default versions");
    let tls = Arc::new(builder.with_no_client_auth().with_cert_resolver(host_tls.cert_resolver.clone()));
    let admit = |socket: TcpListener, factor: u32| {
        Listener::new(socket, &admission).with_idle_timeout(factor * admission.limits().header_timeout())
    };
    let https = async {
        let listener = admit(bind_with_retry(listen).await, HTTPS_IDLE_TIMEOUT_FACTOR);
        let router = Router::new().fallback(respond).with_state(server.clone());
        crate::serve::serve_https(listener, tls, member.site(), router, member.cancel_token().clone()).await;
    };
    let consoles = async {
        if let Some(port) = vnc_port {
            let socket = bind_with_retry(SocketAddr::new(listen.ip(), port.get())).await;
            vnc::serve(admit(socket, VNC_HANDSHAKE_TIMEOUT_FACTOR), &server).await;
        }
    };
    tokio::join!(https, consoles, std::future::pending::<()>());
}

/// A port that is in use must not keep the host from running guests.
async fn bind_with_retry(address: SocketAddr) -> TcpListener {
    let mut is_reported = false;
    loop {
        match crate::listeners::bind_nonlocal(address) {
            Ok(listener) => {
                tracing::info!(%address, "listening for oVirt's clients");
                return listener;
            }
            Err(error) if !std::mem::replace(&mut is_reported, true) => {
                tracing::error!(
                    "cannot listen on {address} for oVirt's clients: {error}; check `[ovirt]` in hostd.toml"
                );
            }
            Err(_) => tokio::time::sleep(BIND_RETRY_DELAY).await,
        }
    }
}

fn header_text<'a>(parts: &'a Parts, name: &str) -> &'a str {
    parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

async fn read_body(client: &Client, body: Body) -> Result<Vec<u8>, Fault> {
    let too_large = || Fault::new(413, format!("the request body has more than {} bytes", ovirt::BODY_BYTES_MAX));
    let bytes = axum::body::to_bytes(body, ovirt::BODY_BYTES_MAX).await;
    bytes.map(Vec::from).map_err(|_| client.admitted_request.body_failure().map_or_else(too_large, Fault::from))
}

/// The part of a metric's label after [`ROOT`].
#[derive(Clone)]
struct MatchedRoute(&'static str);

async fn respond(State(server): State<Arc<Server>>, request: Request) -> Response {
    let ((parts, body), started) = (request.into_parts(), Instant::now());
    let mut response = route(&server, &parts, body).await.unwrap_or_else(|fault| {
        let format = Format::from_accept_header(header_text(&parts, "accept"));
        let challenge = (fault.status == 401).then_some([(header::WWW_AUTHENTICATE, "Basic realm=\"RESTAPI\"")]);
        (status_code(fault.status), challenge, [(header::CONTENT_TYPE, format.media_type())], fault.render(format))
            .into_response()
    });
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let route =
        response.extensions().get().map_or("/ovirt-engine".to_owned(), |MatchedRoute(it)| format!("{ROOT}/{it}"));
    let metrics = &server.host.member.metrics;
    metrics.record_http_request(parts.method.as_str(), &route, response.status().as_str(), started.elapsed());
    response
}

/// A browser would add its cookie or a remembered password to the request of any page.
fn reject_web_pages(parts: &Parts) -> Result<(), Fault> {
    if parts.headers.contains_key(header::ORIGIN) || !["", "none"].contains(&header_text(parts, "sec-fetch-site")) {
        return Err(Fault::new(403, "this API does not accept requests from web pages; use the portal"));
    }
    Ok(())
}

async fn route(server: &Arc<Server>, parts: &Parts, body: Body) -> Result<Response, Fault> {
    let (anonymous, path) = (Client::anonymous(server, parts)?, parts.uri.path());
    let client = reject_web_pages(parts).and_then(|()| anonymous.with_headers(parts)).inspect_err(|fault| {
        if path.starts_with(ROOT) || path.starts_with(images::PREFIX) {
            audit::record_failure(&anonymous, parts, fault.status);
        }
    })?;
    match path {
        "/ovirt-engine/sso/oauth/token" => Ok(sign_in::issue_token(client, parts, body).await),
        "/ovirt-engine/sso/oauth/revoke" | "/ovirt-engine/services/sso-logout" => {
            Ok(sign_in::logout(client, parts, body).await)
        }
        "/ovirt-engine/services/health" => health(server),
        "/ca.crt" | "/ovirt-engine/services/pki-resource" => ca_certificate(&client, parts),
        _ if path.starts_with(images::PREFIX) => {
            let response = images::respond(client.clone(), parts, body).await;
            audit::record_failure(&client, parts, response.status().as_u16());
            Ok(response)
        }
        _ if path.strip_prefix(ROOT).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ';'])) => {
            let result = handle_api_request(client.clone(), parts, body).await;
            let status = result.as_ref().map_or_else(|fault| fault.status, |response| response.status().as_u16());
            audit::record_failure(&client, parts, status);
            result
        }
        _ => Err(Fault::new(404, format!("this port serves only {ROOT}"))),
    }
}

/// Like `/healthz`. Monitoring scripts look for oVirt's text.
fn health(server: &Server) -> Result<Response, Fault> {
    crate::operations::monitoring::check_health(&server.host)?;
    Ok("DB Up!Welcome to Health Status!".into_response())
}

/// The issuer of the certificate that the client's name for this server selects.
fn ca_certificate(client: &Client, parts: &Parts) -> Result<Response, Fault> {
    let is_supported =
        |(_, value): (String, String)| ["ca-certificate", "X509-PEM-CA", "X509-PEM"].contains(&value.as_str());
    if !ovirt::parse_form(parts.uri.query().unwrap_or_default()).all(is_supported) {
        return Err(Fault::new(400, "Quorate has only `resource=ca-certificate&format=X509-PEM-CA`"));
    }
    let (member, name) = (&client.server.host.member, client.authority.host().to_lowercase());
    let wildcard = name.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    let fold = member.current_fold();
    let site_certificate = fold
        .state
        .site_certificate()
        .filter(|it| it.names.iter().any(|it| *it == name || Some(it) == wildcard.as_ref()));
    let last_in_chain = site_certificate.and_then(|it| it.chain.get(it.chain.rfind("-----BEGIN CERTIFICATE-----")?..));
    let pem = last_in_chain.unwrap_or(member.identity().ca_pem()).to_owned();
    Ok(([(header::CONTENT_TYPE, "application/x-x509-ca-cert")], pem).into_response())
}

async fn handle_api_request(client: Client, parts: &Parts, body: Body) -> Result<Response, Fault> {
    let client = sign_in::authenticate(client, parts).await?;
    // After a 401, libgovirt repeats a GET with the length of a body that it never sends.
    let body = if parts.method.is_safe() { Vec::new() } else { read_body(&client, body).await? };
    if !["", "4"].contains(&header_text(parts, "version")) {
        return Err(Fault::new(400, "Quorate supports only version 4 of the API"));
    }
    let close_header = (parts.method.is_safe() && !["", "0"].contains(&header_text(parts, "content-length")))
        .then_some([(header::CONNECTION, "close")]);
    let wants_cookie = header_text(parts, "prefer").contains("persistent-auth");
    let cookie = wants_cookie.then(|| [(header::SET_COOKIE, sign_in::session_cookie(&client))]);
    let correlation_id = client.correlation_id.clone().map(|id| [("correlation-id", id)]);
    let target = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
    let request = ovirt::Request {
        method: parts.method.to_string(),
        target,
        accept: header_text(parts, "accept").to_owned(),
        body,
    };
    let handling = async move {
        let server = client.server.clone();
        let lock = request
            .lock_name()
            .map(|name| server.request_locks[usize::from(server.tickets.keyed_hash("", &name)[0])].lock());
        let _guard = futures::future::OptionFuture::from(lock).await;
        ovirt::handle(client.into_site(), request).await
    };
    let reply = match parts.method.is_safe() {
        true => handling.await,
        // In a separate task, so that a client that disconnects does not leave a change half done.
        false => tokio::spawn(handling).await.map_err(|error| Fault::new(500, error.to_string()))?,
    };
    let body = match reply.remaining_chunks {
        Some(rest) => {
            let chunks = futures::stream::iter([Ok(reply.body)]).chain(rest);
            Body::from_stream(chunks.map_err(|fault| std::io::Error::other(fault.detail)))
        }
        None => Body::from(reply.body),
    };
    let (media_type, route) = ([(header::CONTENT_TYPE, reply.media_type)], axum::Extension(MatchedRoute(reply.route)));
    Ok((status_code(reply.status), close_header, cookie, correlation_id, media_type, route, body).into_response())
}
