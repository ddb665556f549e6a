//! The one handler that axum sees. It is not generic, so a new route adds no code of axum or tower.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::{ErrorResponse, IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use hostd_api::vm::EmptyBody;
use hostd_node::admission::{RequestKind, Revocation};
use serde::de::DeserializeOwned;

use super::extract::{self, RoutePermissions, SelectedProject, WriteCheck};
use super::failure::Failure;
use super::paging::{self, Paging};
use super::paging_fields::Pageable;
use super::route::{Access, Input, OperationFuture, Route};
use super::sessions::SignInAttempt;
use super::{Api, projects};
use crate::operations::access::WriteAccess;
use crate::operations::{FilteredReader, Reader, Requester, Writer};

pub(super) fn router(routes: impl Iterator<Item = &'static Route>) -> Router<Api> {
    routes.fold(Router::new(), |router, route| {
        let method = MethodFilter::try_from(route.method.clone()).expect("a route has a standard method");
        router.route(route.path, on(method, move |State(api): State<Api>, request: Request| serve(route, api, request)))
    })
}

async fn serve(route: &'static Route, api: Api, request: Request) -> Response {
    let (mut parts, body) = request.into_parts();
    // axum also routes HEAD to a GET row, which needs a built-in role.
    if parts.method == route.method && !route.permissions.is_empty() {
        parts.extensions.insert(RoutePermissions(route.permissions));
    }
    parts.extensions.insert(route.kind());
    let admitted = extract::admitted_request(&parts.extensions).cloned();
    let arguments = Arguments { route, api, parts, body, path: BTreeMap::new(), json: Bytes::new() };
    let response = execute(arguments).await.into_response();
    // A write has taken effect by now, so its response is always sent. A stream's length is not memory.
    if route.method.is_safe()
        && route.kind() == RequestKind::Plain
        && let Some(request) = &admitted
        && let Err(problem) = request.charge_response(response.body().size_hint().lower())
    {
        return Failure::from(problem).into_response();
    }
    match admitted.and_then(|request| request.body_failure()) {
        Some(problem) => Failure::from(problem).into_response(),
        None => response,
    }
}

async fn execute(mut arguments: Arguments) -> Result<Response, ErrorResponse> {
    extract::catch_up(arguments.route.freshness(), &mut arguments.parts, &arguments.api).await?;
    if let Some(project) =
        projects::take_project_parameter(arguments.route, &mut arguments.parts, &arguments.api).await?
    {
        arguments.parts.extensions.insert(SelectedProject(project));
    }
    let operation = authorize_and_parse(arguments).await?;
    Ok(operation.await?)
}

/// The permission check precedes the query and the body, so the body of a rejected request is never buffered.
async fn authorize_and_parse(mut arguments: Arguments) -> Result<OperationFuture, ErrorResponse> {
    if arguments.route.options.path_first {
        arguments.decode_path().await?;
    }
    let (parts, api) = (&mut arguments.parts, &arguments.api);
    let parsed = match arguments.route.access {
        Access::Public(handler) => handler(api.clone(), arguments.read().await?),
        Access::SignIn(handler) => handler(SignInAttempt::begin(parts, api)?, arguments.read().await?),
        Access::Reauthenticate(handler) => {
            let reader = FilteredReader::from_request_parts(parts, api).await?;
            handler((reader, SignInAttempt::begin(parts, api)?), arguments.read().await?)
        }
        Access::LocalRoot(handler) => {
            extract::require_local_root(parts, api)?;
            handler(api.clone(), arguments.read().await?)
        }
        Access::Read(handler) => handler(Reader::from_request_parts(parts, api).await?, arguments.read().await?),
        Access::ReadOrUnjoinedRoot(handler) if api.process.host().is_none() => {
            extract::require_local_root(parts, api)?;
            handler(None, arguments.read().await?)
        }
        Access::ReadOrUnjoinedRoot(handler) => {
            handler(Some(Reader::from_request_parts(parts, api).await?), arguments.read().await?)
        }
        Access::FilteredRead(handler) => {
            handler(FilteredReader::from_request_parts(parts, api).await?, arguments.read().await?)
        }
        Access::CheckedByOperation(handler) => {
            handler(Requester::from_request_parts(parts, api).await?, arguments.read().await?)
        }
        Access::Operate(handler) => {
            handler(arguments.authorize_write(|it| it.authorize_write(WriteAccess::Operate)).await?, arguments)
        }
        Access::Administer(handler) => {
            handler(arguments.authorize_write(|it| it.authorize_write(WriteAccess::Administer)).await?, arguments)
        }
        Access::Create(handler) => {
            handler(arguments.authorize_write(|it| it.authorize_write(WriteAccess::Create)).await?, arguments)
        }
        Access::Take(handler) => {
            handler(arguments.authorize_write(|it| it.authorize_write(WriteAccess::Take)).await?, arguments)
        }
        Access::ProjectWrite(handler) => {
            handler(arguments.authorize_write(Requester::authorize_project_write).await?, arguments)
        }
        Access::ProjectRead(handler) => {
            let reader =
                Requester::from_request_parts(parts, api).await?.into_project_reader().map_err(Failure::from)?;
            handler(reader, arguments.read().await?)
        }
    };
    Ok(parsed?)
}

/// The request from which a row takes its inputs.
pub(super) struct Arguments {
    route: &'static Route,
    api: Api,
    parts: Parts,
    /// Empty once it has been read into `json`.
    body: Body,
    path: BTreeMap<String, String>,
    json: Bytes,
}

impl Arguments {
    async fn decode_path(&mut self) -> Result<(), PathRejection> {
        if self.path.is_empty() && self.route.path.contains('{') {
            Path(self.path) = Path::from_request_parts(&mut self.parts, &self.api).await?;
        }
        Ok(())
    }

    fn has_json_input(&self) -> bool {
        self.route.inputs.iter().any(|input| matches!(input, Input::Body(_)))
    }

    /// Reads the path and the body of an authorized request that has no [`Writer`].
    async fn read(mut self) -> Result<Arguments, ErrorResponse> {
        self.decode_path().await?;
        if self.has_json_input() {
            self.json = extract::read_json(std::mem::take(&mut self.body), self.route.options.body_max_bytes).await?;
        }
        Ok(self)
    }

    /// Also reads the path and the body, because the [`Writer`] has the body's hash and its dry run flag.
    async fn authorize_write(&mut self, check: WriteCheck) -> Result<Writer, ErrorResponse> {
        self.decode_path().await?;
        let (body, max_bytes) = (std::mem::take(&mut self.body), self.route.options.body_max_bytes);
        let (writer, json) = extract::writer_and_body(check, &mut self.parts, body, max_bytes, &self.api).await?;
        self.json = json;
        if !self.has_json_input() {
            self.body::<EmptyBody>()?;
        }
        Ok(writer)
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.path.get(name).expect("a test compares the inputs of each route with its path").clone()
    }

    pub(super) fn query<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        if self.route.inputs.iter().any(|input| matches!(input, Input::Paging(_))) {
            return extract::parse_query(&extract::without_parameters(&self.parts.uri, &paging::PARAMETERS)?);
        }
        extract::parse_query(&self.parts.uri)
    }

    pub(super) fn paging<T: Pageable>(&self) -> Result<Paging<T>, Failure> {
        Ok(Paging::parse(&extract::parse_query::<Vec<(String, String)>>(&self.parts.uri)?)?)
    }

    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        extract::decode(&self.json)
    }

    pub(super) fn api(&self) -> Api {
        self.api.clone()
    }

    pub(super) fn address(&self) -> Result<Option<IpAddr>, Failure> {
        extract::client_address(&self.parts, &self.api)
    }

    pub(super) fn headers(&self) -> HeaderMap {
        self.parts.headers.clone()
    }

    pub(super) fn revocation(&self) -> Revocation {
        extract::revocation(&self.parts.extensions)
    }

    pub(super) fn into_request(self) -> Request {
        Request::from_parts(self.parts, self.body)
    }
}
