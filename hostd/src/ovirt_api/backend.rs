//! Sends `/v1` requests for a client of oVirt's API. They pass the same router as any other, so they are authorized
//! and audited in the same way.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::{Builder, Parts};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use futures::future::BoxFuture;
use hostd_api::{IDEMPOTENCY_KEY_HEADER, Problem, SecretText};
use hostd_node::admission::AdmittedRequest;
use hostd_node::work_limit::WorkLimit;
use ovirt::{Backend, Environment, Fault, OvaTask, Site};
use serde_json::Value;
use statemachine::state::{AnnotatedObject, Annotations};
use tower::ServiceExt;
use uuid::Uuid;

use super::audit::AuditContext;
use super::{Server, header_text, images, vnc};
use crate::auth::{Peer, PresentedCredentials, client_address};
use crate::operations::access::RequestScope;
use crate::operations::freshness::CaughtUp;
use crate::operations::{Requester, console};

const ROOT_UID: u32 = 0;
const FORWARDED_FOR: &str = "x-forwarded-for";
/// As in oVirt.
const CORRELATION_ID_MAX: usize = 50;
/// Longer than an election, and shorter than the five seconds that `fence_rhevm` waits.
const READ_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
/// A write fails without a leader, so it waits longer.
const WRITE_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
const CATCH_UP_RETRY_DELAY: Duration = Duration::from_millis(100);
const RESPONSE_MAX_BYTES: usize = 256 << 20;

/// Each collects a large part of the event log in memory.
static EVENT_READS: WorkLimit = WorkLimit::new("reads of the event log", 4, Duration::from_secs(20));

#[derive(Clone)]
pub(super) struct Client {
    pub(super) server: Arc<Server>,
    /// The address to which `/v1` attributes the requests.
    pub(super) address: IpAddr,
    /// The name and port by which the client reaches this server.
    pub(super) authority: Authority,
    pub(super) correlation_id: Option<String>,
    pub(super) token: SecretText,
    /// Set by [`Client::catch_up`].
    pub(super) is_caught_up: bool,
    /// Shared with the `/v1` requests, which charge it to the caller.
    pub(super) admitted_request: Arc<AdmittedRequest>,
    pub(super) audit: Arc<AuditContext>,
    catch_up_timeout: Duration,
    peer: Peer,
    forwarded_for: Vec<HeaderValue>,
}

/// The holder of `token`, as `/v1` would authenticate them.
pub(super) fn token_requester(
    server: &Server,
    peer: Peer,
    token: &SecretText,
    scope: RequestScope<'_>,
) -> Result<Requester, Problem> {
    let header = format!("Bearer {}", token.expose());
    Requester::authenticate(server.host.clone(), peer, PresentedCredentials::Authorization(&header), ROOT_UID, scope)
}

impl Client {
    /// Accepts any headers, so that a failure of [`Client::with_headers`] can be audited.
    pub(super) fn anonymous(server: &Arc<Server>, parts: &Parts) -> Result<Client, Fault> {
        let Some(&peer @ Peer::Remote { host: None, address }) = parts.extensions.get() else {
            return Err(Fault::new(500, "the connection has no anonymous peer"));
        };
        let admitted = parts.extensions.get::<Arc<AdmittedRequest>>().cloned();
        let forwarded_for: Vec<_> = parts.headers.get_all(FORWARDED_FOR).iter().cloned().collect();
        let hops =
            forwarded_for.iter().map(|line| String::from_utf8_lossy(line.as_bytes())).collect::<Vec<_>>().join(",");
        Ok(Client {
            server: server.clone(),
            address: client_address(address.ip(), &hops, &server.trusted_proxies),
            authority: Authority::from_static("invalid"),
            correlation_id: None,
            token: SecretText::new(String::new()),
            is_caught_up: false,
            admitted_request: admitted
                .ok_or_else(|| Fault::new(500, "the request has bypassed the admission layer"))?,
            audit: Arc::default(),
            catch_up_timeout: if parts.method.is_safe() { READ_CATCH_UP_TIMEOUT } else { WRITE_CATCH_UP_TIMEOUT },
            peer,
            forwarded_for,
        })
    }

    /// Sets the authority and the correlation id.
    pub(super) fn with_headers(&self, parts: &Parts) -> Result<Client, Fault> {
        let query_parameter =
            ovirt::parse_form(parts.uri.query().unwrap_or_default()).find(|(name, _)| name == "correlation_id");
        let id = query_parameter.map_or(header_text(parts, "correlation-id").to_owned(), |(_, id)| id);
        if id.len() > CORRELATION_ID_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Fault::new(
                400,
                format!("a correlation id has at most {CORRELATION_ID_MAX} ASCII characters, and no space"),
            ));
        }
        Ok(Client {
            authority: header_text(parts, "host")
                .parse()
                .map_err(|_| Fault::new(400, "the header `Host` is missing or invalid"))?,
            correlation_id: (!id.is_empty()).then_some(id),
            ..self.clone()
        })
    }

    pub(super) fn with_token(&self, token: &str) -> Client {
        Client { token: SecretText::new(token.to_owned()), ..self.clone() }
    }

    pub(super) fn requester(&self, scope: RequestScope<'_>) -> Result<Requester, Problem> {
        let scope = RequestScope { caught_up: self.is_caught_up.then_some(CaughtUp), ..scope };
        token_requester(&self.server, self.peer, &self.token, scope)
    }

    /// Makes the reads of this request linearizable, if there is a leader.
    pub(super) async fn catch_up(&mut self) {
        let confirmed = async {
            while self.server.host.member.read_linearizable().await.is_err() {
                tokio::time::sleep(CATCH_UP_RETRY_DELAY).await;
            }
        };
        self.is_caught_up = tokio::time::timeout(self.catch_up_timeout, confirmed).await.is_ok();
    }

    pub(super) fn request(&self, method: &str, path: &str) -> Builder {
        let request = Builder::new().method(method).uri(format!("/v1/{path}")).extension(self.peer);
        let request = request.extension(self.admitted_request.clone());
        let request = if self.is_caught_up { request.extension(CaughtUp) } else { request };
        let request = self.forwarded_for.iter().fold(request, |request, line| request.header(FORWARDED_FOR, line));
        request.header(header::AUTHORIZATION, format!("Bearer {}", self.token.expose()))
    }

    pub(super) async fn execute(&self, request: Builder, body: Body) -> Result<Response, Fault> {
        let request =
            request.body(body).map_err(|error| Fault::new(400, format!("the request is invalid: {error}")))?;
        // Most requests complete without waiting, and a long list makes thousands of them.
        tokio::task::coop::consume_budget().await;
        let is_sign_in = request.uri().path() == "/v1/session/login";
        let Ok(response) = self.server.v1_router.clone().oneshot(request).await;
        self.audit.record_response(&self.token, is_sign_in, &response);
        Ok(response)
    }

    pub(super) fn into_site(self) -> Arc<Site> {
        let (member, name) = (&self.server.host.member, self.authority.host().trim_matches(['[', ']']));
        let environment = Environment {
            site: member.site(),
            host: member.local_host_id(),
            now: hostd_api::time::of_ms(member.now_ms()),
            is_state_current: self.is_caught_up,
            vnc_endpoint: self.server.settings.vnc_port.map(|port| (name.to_owned(), port.get())),
        };
        Site::new(Box::new(self), environment)
    }
}

impl Backend for Client {
    fn send<'a>(
        &'a self,
        method: &'a str,
        path: &'a str,
        body: Option<Value>,
    ) -> BoxFuture<'a, Result<(u16, Vec<u8>), Fault>> {
        Box::pin(async move {
            let _slot = if path.starts_with("events?") { Some(EVENT_READS.acquire().await?) } else { None };
            let mut request = self.request(method, path);
            // Events record the key, from which the crate `ovirt` reads the id back.
            if let Some(id) = &self.correlation_id {
                request = request.header(IDEMPOTENCY_KEY_HEADER, format!("ovirt:{}:{id}", self.new_id()));
            }
            let response = self.execute(request, body.map_or_else(Body::empty, |json| json.to_string().into())).await?;
            let status = response.status().as_u16();
            let body = axum::body::to_bytes(response.into_body(), RESPONSE_MAX_BYTES).await;
            Ok((status, body.map_err(|error| Fault::new(502, format!("a response is incomplete: {error}")))?.into()))
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn site_annotations(&self) -> Option<Annotations> {
        Some(
            self.server
                .host
                .member
                .current_fold()
                .state
                .annotations
                .get(&AnnotatedObject::Site)
                .cloned()
                .unwrap_or_default(),
        )
    }

    fn run_ova_task(&self, task: OvaTask) -> BoxFuture<'_, Result<String, Fault>> {
        Box::pin(async move {
            Ok(super::ova::run(self, task).await.inspect_err(|problem| self.audit.record_problem(problem))?)
        })
    }

    fn new_id(&self) -> Uuid {
        Uuid::new_v4()
    }

    fn transfer_url(&self, transfer: &str) -> Result<String, Fault> {
        let ticket = self.server.tickets.issue_transfer_ticket(&self.token, transfer);
        Ok(format!("https://{}{}{ticket}", self.authority, images::PREFIX))
    }

    fn console_ticket(&self, vm: &str, lifetime: Duration) -> Result<String, Fault> {
        let authorized = self.requester(vnc::console_scope(vm)).and_then(|requester| console::authorize(&requester));
        authorized.inspect_err(|problem| self.audit.record_problem(problem))?;
        self.server.tickets.issue_console_ticket(&self.token, vm, lifetime)
    }
}
