//! REST and events under `/v1`, `/metrics`, `/healthz`: one router for the Unix socket and for TLS.
//!
//! Each resource has a file with its rows of the [`route`] table. [`csrf`] is the CSRF check, [`dispatch`] authorizes
//! and parses requests, [`failure`] renders errors, and [`openapi`] describes the API. A row only calls
//! [`crate::operations`] and renders the result; `layering_tests.rs` enforces that. The daemon is visible here only as
//! a [`Process`]. Start at [`router`].

mod affinity;
mod annotations;
mod audit;
mod backup_files;
mod backup_recovery;
mod backups;
mod boot;
mod checksums;
mod clusters;
mod console;
mod content;
mod csrf;
mod data_centers;
mod diff;
mod digest;
mod disks;
mod dispatch;
mod domains;
mod drills;
mod events;
mod extract;
mod failure;
mod guests;
mod host_devices;
mod host_networks;
mod hosts;
mod image_sources;
mod inbound;
mod instance_types;
mod jobs;
mod list;
mod luns;
mod migrations;
mod monitoring;
mod networks;
pub mod openapi;
mod overwrites;
mod paging;
mod paging_fields;
mod portal;
mod ports;
mod power;
mod projects;
mod reason;
mod reports;
mod repositories;
mod roles;
mod route;
mod route_docs;
mod rows;
mod samples;
mod sessions;
mod simulation;
mod site;
mod site_certificate;
mod site_imports;
mod small_body;
mod snapshots;
mod sse;
mod state;
mod storage_roles;
mod support;
mod tasks;
mod templates;
mod tokens;
mod totp;
mod traffic;
mod transfer;
mod updates;
mod users;
mod vms;
mod webhooks;
mod websocket;

#[cfg(test)]
mod layering_tests;

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use hostd_api::problem::Code;
use hostd_api::{APPLIED_SEQ_HEADER, Problem, SecretText};
use statemachine::fold::CommandResponse;
use tokio_util::sync::CancellationToken;

use self::failure::Failure;
use crate::config::Config;
use crate::host::Host;

/// The process that serves: a host of a site, or a machine that may become one.
pub trait Process: Send + Sync + 'static {
    fn config(&self) -> &Config;

    /// `None`: this machine belongs to no site.
    fn host(&self) -> Option<Arc<Host>>;

    /// The error for requests that need a host, when there is none.
    fn not_joined_problem(&self) -> Problem;

    /// Makes this machine the first host of a new site.
    fn init(self: Arc<Self>, name: String) -> BoxFuture<'static, Result<Arc<Host>, Problem>>;

    fn join(self: Arc<Self>, token: SecretText) -> BoxFuture<'static, Result<Arc<Host>, Problem>>;

    /// Joins only to vote.
    fn join_as_witness(self: Arc<Self>, token: SecretText) -> BoxFuture<'static, Result<Arc<Host>, Problem>>;

    /// Leaves the site. The local state is moved aside, not deleted.
    fn leave(self: Arc<Self>) -> BoxFuture<'static, Result<CommandResponse, Problem>>;

    /// Canceled when the process stops serving.
    fn shutdown_token(&self) -> CancellationToken;

    /// The user who counts as root on its Unix socket.
    fn process_uid(&self) -> u32;

    /// A file of the web portal, by its path in the bundle.
    fn portal_file(&self, name: &str) -> Option<Cow<'static, [u8]>>;
}

/// What handlers share.
#[derive(Clone)]
pub struct Api {
    process: Arc<dyn Process>,
}

impl Api {
    pub fn new(process: Arc<dyn Process>) -> Api {
        Api { process }
    }

    /// The running host, or an error if this machine is not a member of a site yet.
    pub fn host(&self) -> Result<Arc<Host>, Failure> {
        self.process.host().ok_or_else(|| self.process.not_joined_problem().into())
    }
}

fn all_routes() -> impl Iterator<Item = &'static route::Route> {
    let tables = [
        site::ROUTES,
        tokens::ROUTES,
        sessions::ROUTES,
        totp::ROUTES,
        site_certificate::ROUTES,
        users::ROUTES,
        hosts::ROUTES,
        power::ROUTES,
        samples::ROUTES,
        reports::ROUTES,
        support::ROUTES,
        simulation::ROUTES,
        reason::ROUTES,
        clusters::ROUTES,
        data_centers::ROUTES,
        projects::ROUTES,
        instance_types::ROUTES,
        host_devices::ROUTES,
        luns::ROUTES,
        image_sources::ROUTES,
        backups::ROUTES,
        drills::ROUTES,
        repositories::ROUTES,
        backup_files::ROUTES,
        backup_recovery::ROUTES,
        affinity::ROUTES,
        vms::ROUTES,
        boot::ROUTES,
        updates::ROUTES,
        transfer::ROUTES,
        site_imports::ROUTES,
        console::ROUTES,
        ports::ROUTES,
        guests::ROUTES,
        networks::ROUTES,
        traffic::ROUTES,
        host_networks::ROUTES,
        inbound::ROUTES,
        domains::ROUTES,
        disks::ROUTES,
        content::ROUTES,
        overwrites::ROUTES,
        checksums::ROUTES,
        annotations::ROUTES,
        snapshots::ROUTES,
        templates::ROUTES,
        storage_roles::ROUTES,
        roles::ROUTES,
        jobs::ROUTES,
        tasks::ROUTES,
        events::ROUTES,
        rows::ROUTES,
        webhooks::ROUTES,
        digest::ROUTES,
        state::ROUTES,
        diff::ROUTES,
        openapi::ROUTES,
        monitoring::ROUTES,
        migrations::ROUTES,
    ];
    tables.into_iter().flatten()
}

pub fn router(api: Api) -> Router {
    static ROUTES: LazyLock<Router<Api>> = LazyLock::new(|| dispatch::router(all_routes()));
    ROUTES
        .clone()
        // The CSRF check applies to the routes above, and not to the fallbacks below. There are only two layers, because
        // each one clones all inner layers for every request.
        .route_layer(axum::middleware::from_fn_with_state(api.clone(), guard_route))
        .fallback(unknown_path)
        .method_not_allowed_fallback(unknown_method)
        .layer(axum::middleware::from_fn_with_state(api.clone(), record_request_metrics))
        .with_state(api)
}

/// Serves the portal to browsers for any page path, and 404 to other clients.
async fn unknown_path(State(api): State<Api>, request: Request) -> Response {
    portal::serve_file(&*api.process, &request).unwrap_or_else(|| {
        let problem = Problem::new(Code::NotFound, "the API has no such path");
        Failure::from(problem.action("`GET /v1/openapi.json` lists them all")).into_response()
    })
}

async fn unknown_method() -> Failure {
    let problem = Problem { status: 405, ..Problem::new(Code::BadRequest, "this path has no such method") };
    problem.action("`GET /v1/openapi.json` lists them all").into()
}

/// Middleware of all operations: the CSRF check, then the audit of failed writes.
async fn guard_route(State(api): State<Api>, mut request: Request, next: Next) -> Response {
    match csrf::guard(&mut request) {
        Ok(()) => audit::record_failure(api, request, next).await,
        Err(problem) => Failure::from(problem).into_response(),
    }
}

/// Middleware of all requests: adds the applied seq to the response, and updates the HTTP metrics.
async fn record_request_metrics(State(api): State<Api>, request: Request, next: Next) -> Response {
    let request = small_body::buffer_small_body(request).await;
    let started = Instant::now();
    let (method, route) = (request.method().clone(), request.extensions().get::<MatchedPath>().cloned());
    let mut response = next.run(request).await;
    // A browser would keep user data, keys and disk contents in its cache after the session has ended.
    response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    let Some(host) = api.process.host() else { return response };
    let member = &host.member;
    response.headers_mut().insert(APPLIED_SEQ_HEADER, HeaderValue::from(member.current_fold().head.seq.0));
    let route = route.as_ref().map_or("other", MatchedPath::as_str);
    member.metrics.record_http_request(method.as_str(), route, response.status().as_str(), started.elapsed());
    response
}
