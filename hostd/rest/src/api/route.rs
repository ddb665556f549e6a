//! The route table (ADR 59). Each resource implements its routes of [`hostd_api::routes`] as rows of [`routes!`].
//! [`super::dispatch`] serves a row, and [`super::route_docs`] describes it.

use std::marker::PhantomData;

use axum::http::Method;
use axum::response::Response;
use futures::future::BoxFuture;
use hostd_api::routes::NotJson;
use hostd_node::admission::RequestKind;
use serde_json::Value;
use statemachine::state::Permission;

use super::Api;
use super::dispatch::Arguments;
use super::failure::Failure;
use super::route_docs::{BodySchema, QueryParameters, Schema};
use super::sessions::SignInAttempt;
use crate::operations::freshness::Freshness;
use crate::operations::{FilteredReader, Reader, Requester, Writer};

pub(super) struct Route {
    pub method: Method,
    pub path: &'static str,
    pub access: Access,
    /// Each opens the route to the holder of a custom role (ADR 42). Without any, the route needs a built-in role.
    pub permissions: &'static [Permission],
    /// A public name in generated clients.
    pub operation_id: &'static str,
    pub doc_comment: &'static str,
    pub inputs: &'static [Input],
    pub output: Output,
    pub options: Options,
}

impl Route {
    /// Follows from the method and the access, so that a new write resolves its names safely without opting in.
    pub(super) fn freshness(&self) -> Freshness {
        self.options.freshness.unwrap_or_else(|| match self.access {
            Access::Operate(_)
            | Access::Administer(_)
            | Access::Create(_)
            | Access::Take(_)
            | Access::ProjectWrite(_) => Freshness::Latest,
            Access::CheckedByOperation(_) if !self.method.is_safe() => match self.path.contains("{vm}") {
                true => Freshness::LatestUnlessVmId,
                false => Freshness::Latest,
            },
            Access::CheckedByOperation(_) if self.kind() == RequestKind::Tunnel => Freshness::BestEffort,
            _ => Freshness::Local,
        })
    }

    /// Follows from the inputs and the output, so that a new stream has quotas and an access recheck without opting in.
    /// An unknown media type counts as a transfer.
    pub(super) fn kind(&self) -> RequestKind {
        match self.output {
            _ if self.inputs.iter().any(|input| matches!(input, Input::Upload)) => RequestKind::Transfer,
            Output::Json(_) | Output::NoContent(_) | Output::Internal => RequestKind::Plain,
            Output::Upgrade(_) => RequestKind::Tunnel,
            Output::Content(media_type) | Output::File(media_type) => match media_type {
                "text/plain" | "text/csv" | "application/json" => RequestKind::Plain,
                "text/event-stream" => RequestKind::Subscription,
                "application/x-pcapng" => RequestKind::Capture,
                _ => RequestKind::Transfer,
            },
        }
    }
}

pub(super) const fn http_method(method: hostd_api::routes::Method) -> Method {
    match method {
        hostd_api::routes::Method::Get => Method::GET,
        hostd_api::routes::Method::Post => Method::POST,
        hostd_api::routes::Method::Put => Method::PUT,
        hostd_api::routes::Method::Patch => Method::PATCH,
        hostd_api::routes::Method::Delete => Method::DELETE,
    }
}

/// Parses the arguments of an operation. `P` is the proof that the permission check has passed.
type Handler<P> = fn(P, Arguments) -> Result<OperationFuture, Failure>;
pub(super) type OperationFuture = BoxFuture<'static, Result<Response, Failure>>;

/// The permission check of a route. The handler is inside it, so no route can omit the check.
#[derive(Clone, Copy)]
pub(super) enum Access {
    /// Needs no credentials.
    Public(Handler<Api>),
    /// Needs no credentials, and counts against the sign-in rate limit of the client's address.
    SignIn(Handler<SignInAttempt>),
    /// `FilteredRead` and then `SignIn`, for an operation that verifies the user's password or second factor.
    Reauthenticate(Handler<(FilteredReader, SignInAttempt)>),
    /// root on the Unix socket of this machine, whether it belongs to a site or not.
    LocalRoot(Handler<Api>),
    /// Read access to the site, or to the `{vm}` of the path.
    Read(Handler<Reader>),
    /// `Read`, or `LocalRoot` on a machine that belongs to no site.
    ReadOrUnjoinedRoot(Handler<Option<Reader>>),
    /// `Read`, or any user. The operation filters its result by role.
    FilteredRead(Handler<FilteredReader>),
    /// `Read`, or the member of any project. The operation must filter its result by owner.
    ProjectRead(Handler<Reader>),
    /// Only identifies the client, who may be anonymous or a forwarding host. The operation must authorize it.
    CheckedByOperation(Handler<Requester>),
    // The writes; see `WriteAccess`. They consume the body as JSON, so they cannot take an `Upload`.
    Operate(Handler<Writer>),
    Administer(Handler<Writer>),
    Create(Handler<Writer>),
    Take(Handler<Writer>),
    /// `Administer`, or the admin of any project.
    ProjectWrite(Handler<Writer>),
}

pub(super) enum Input {
    Path { name: &'static str, description: &'static str, schema: fn() -> Schema },
    Query(QueryParameters),
    Paging(fn() -> Vec<Value>),
    Body(BodySchema),
    UnreadBody(BodySchema),
    Upload,
    Undocumented,
}

pub(super) enum Output {
    Json(BodySchema),
    /// A body of this media type, which the OpenAPI document describes as a string.
    Content(&'static str),
    /// A body of this media type, without a schema.
    File(&'static str),
    /// Status 204, with its description.
    NoContent(&'static str),
    /// Status 101, with its description.
    Upgrade(&'static str),
    /// A route between hosts, which the OpenAPI document omits.
    Internal,
}

pub(super) struct Options {
    pub tag: &'static str,
    /// The description of status 200.
    pub response_note: &'static str,
    /// Edits the `responses` of the OpenAPI operation.
    pub amend_responses: Option<fn(&mut Value)>,
    /// Rejects a path that is not UTF-8 before the permission check, as every write does, instead of after it.
    pub path_first: bool,
    /// The limit of a JSON body, which is read only after the permission check.
    pub body_max_bytes: usize,
    /// Overrides [`Route::freshness`].
    pub freshness: Option<Freshness>,
}

impl Options {
    pub(super) const fn with_tag(tag: &'static str) -> Options {
        let body_max_bytes = hostd_api::MAX_BODY_BYTES;
        Options { tag, response_note: "", amend_responses: None, path_first: false, body_max_bytes, freshness: None }
    }
}

/// Defines the `ROUTES` of a module.
///
/// ```text
/// /// The summary. A backslash at the end of a line joins it with the next.
/// ///
/// /// The description.
/// [Access, Permission, ...] { option: value, ... }
/// operation_id(proof, argument: Input, ...) -> Output
///     => expression;
/// ```
///
/// `operation_id` names the route in [`hostd_api::routes`], which declares its method, its path, and the types of its
/// query, body and response. `proof` names the value that the [`Access`] yields. Permissions, [`Options`] and the
/// output may be omitted. The expression may use `.await` and `?`.
///
/// | input | value |
/// |---|---|
/// | `Path`, `Path("description")` | the path parameter with the argument's name; by default "Name or id" |
/// | `NumericPath<T>("description")` | also a `String`, but documented as a `T` |
/// | `Query` | the query |
/// | `QueryResult` | the query or its error, to be reported after the operation's permission check |
/// | `ServerQuery<T>` | a query that is not declared, because no Rust client sends it |
/// | `Paging` | the parameters that filter, sort and page the list, which `Query` then ignores |
/// | `Body` | the JSON body; a write without one accepts only an empty body |
/// | `EmptyBody` | a body that is documented as an empty object |
/// | `SecretBody(name)` | the body of a write to the object `name`; required if the body contains a `SecretText` |
/// | `Api`, `Address`, `Headers` | the process, the client's address, the request headers |
/// | `Revocation` | the notice that the caller has lost access, for a stream that ends with a message |
/// | `Request`, `Upload`, `UnreadBody` | the request, documented with no, a binary or a JSON body; must be last |
///
/// | output | the expression yields |
/// |---|---|
/// | omitted | the declared response, which is sent as JSON |
/// | `Untyped` | any `IntoResponse`, which is documented as the declared response |
/// | a variant of [`Output`] | any `IntoResponse`; the route must be declared with `NotJson` |
macro_rules! routes {
    (tag: $tag:literal; $(
        $(#[doc = $doc:literal])*
        [$access:ident $(, $permission:ident)*]
        $({ $($option:ident: $value:expr),+ $(,)? })?
        $name:ident($proof:tt $(, $argument:tt: $input:ident $(<$input_type:ty>)? $(($detail:expr))?)* $(,)?)
        $(-> $output:ident $(($output_detail:expr))?)?
        => $operation:expr;
    )+) => {
        pub(super) static ROUTES: &[$crate::api::route::Route] = {
            use $crate::api::route;
            &[$(route::Route {
                method: route::http_method(route::declared!($name::METHOD)),
                path: route::declared!($name::PATH),
                access: route::Access::$access(|$proof, _arguments| {
                    $(route::bind_argument!(
                        $name, _arguments, $proof, $argument: $input $(<$input_type>)? $(($detail))?
                    );)*
                    let future: route::OperationFuture = Box::pin(async move {
                        let value = $operation;
                        Ok(route::respond!($name, value $(, $output)?))
                    });
                    Ok(future)
                }),
                permissions: &[$(statemachine::state::Permission::$permission),*],
                operation_id: stringify!($name),
                doc_comment: concat!($($doc, "\n"),*),
                inputs: &[$(route::describe_input!($name, $argument: $input $(<$input_type>)? $(($detail))?)),*],
                output: route::describe_output!($name $(, $output $(($output_detail))?)?),
                options: route::Options { $($($option: $value,)+)? ..route::Options::with_tag($tag) },
            }),+]
        };
    };
}

/// A constant or a type of a route's declaration.
#[rustfmt::skip]
macro_rules! declared {
    ($id:ident::$item:ident) => { <hostd_api::routes::$id as hostd_api::routes::Route>::$item };
}

macro_rules! bind_argument {
    ($id:ident, $from:ident, $writer:tt, $body:tt: SecretBody($name:expr)) => {
        let $body = $from.body::<route::declared!($id::Body)>()?;
        let $writer = super::extract::rehash_without_secrets($writer, $name, &$body);
    };
    ($id:ident, $from:ident, $proof:tt, $argument:tt: $($input:tt)+) => {
        let $argument = route::parse_argument!($id, $from, $argument: $($input)+);
    };
}

#[rustfmt::skip]
macro_rules! parse_argument {
    ($id:ident, $from:ident, $name:tt: Path $($rest:tt)*) => { $from.path(stringify!($name)) };
    ($id:ident, $from:ident, $name:tt: NumericPath $($rest:tt)*) => { $from.path(stringify!($name)) };
    ($id:ident, $from:ident, $name:tt: Query) => { $from.query::<route::declared!($id::Query)>()? };
    ($id:ident, $from:ident, $name:tt: QueryResult) => { $from.query::<route::declared!($id::Query)>() };
    ($id:ident, $from:ident, $name:tt: ServerQuery<$type:ty>) => { $from.query::<$type>()? };
    ($id:ident, $from:ident, $name:tt: Paging) => { $from.paging::<route::declared!($id::Content)>()? };
    ($id:ident, $from:ident, $name:tt: Body) => { $from.body::<route::declared!($id::Body)>()? };
    ($id:ident, $from:ident, $name:tt: EmptyBody) => { $from.body::<hostd_api::vm::EmptyBody>()? };
    ($id:ident, $from:ident, $name:tt: Api) => { $from.api() };
    ($id:ident, $from:ident, $name:tt: Address) => { $from.address()? };
    ($id:ident, $from:ident, $name:tt: Headers) => { $from.headers() };
    ($id:ident, $from:ident, $name:tt: Revocation) => { $from.revocation() };
    ($id:ident, $from:ident, $name:tt: Request) => { $from.into_request() };
    ($id:ident, $from:ident, $name:tt: Upload) => { $from.into_request() };
    ($id:ident, $from:ident, $name:tt: UnreadBody) => { $from.into_request() };
}

#[rustfmt::skip]
macro_rules! describe_input {
    ($id:ident, $name:tt: Path) => { route::describe_input!($id, $name: Path("Name or id")) };
    ($id:ident, $name:tt: Path($text:expr)) => { route::describe_input!($id, $name: NumericPath<String>($text)) };
    ($id:ident, $name:tt: NumericPath<$type:ty>($text:expr)) => {
        route::Input::Path {
            name: stringify!($name),
            description: $text,
            schema: <$type as utoipa::PartialSchema>::schema,
        }
    };
    ($id:ident, $name:tt: ServerQuery<$type:ty>) => {
        route::Input::Query(super::route_docs::query_parameters::<$type>)
    };
    ($id:ident, $name:tt: Query) => {
        route::Input::Query(super::route_docs::query_parameters::<route::declared!($id::Query)>)
    };
    ($id:ident, $name:tt: QueryResult) => { route::describe_input!($id, $name: Query) };
    ($id:ident, $name:tt: Paging) => {
        route::Input::Paging(super::paging::describe::<route::declared!($id::Content)>)
    };
    ($id:ident, $name:tt: Body) => { route::Input::Body(route::body_schema!(route::declared!($id::Body))) };
    ($id:ident, $name:tt: EmptyBody) => { route::Input::Body(route::body_schema!(hostd_api::vm::EmptyBody)) };
    ($id:ident, $name:tt: SecretBody($object:expr)) => { route::describe_input!($id, $name: Body) };
    ($id:ident, $name:tt: UnreadBody) => { route::Input::UnreadBody(route::body_schema!(route::declared!($id::Body))) };
    ($id:ident, $name:tt: Upload) => { route::Input::Upload };
    ($id:ident, $name:tt: $other:ident) => { route::Input::Undocumented };
}

macro_rules! describe_output {
    ($id:ident $(, Untyped)?) => {
        route::Output::Json(super::route_docs::BodySchema {
            envelope: route::declared!($id::ENVELOPE),
            content: super::route_docs::named_schema::<route::declared!($id::Content)>,
        })
    };
    ($id:ident, $($variant:tt)+) => {
        route::not_json(std::marker::PhantomData::<route::declared!($id::Response)>, route::Output::$($variant)+)
    };
}

/// Compiles only for a route that declares a response which clients do not parse.
pub(super) const fn not_json(_: PhantomData<NotJson>, output: Output) -> Output {
    output
}

macro_rules! body_schema {
    ($type:ty) => {
        super::route_docs::BodySchema {
            envelope: hostd_api::routes::Envelope::Plain,
            content: super::route_docs::named_schema::<$type>,
        }
    };
}

#[rustfmt::skip]
macro_rules! respond {
    ($id:ident, $value:expr) => {
        axum::response::IntoResponse::into_response(axum::Json::<route::declared!($id::Response)>($value))
    };
    ($id:ident, $value:expr, $output:ident) => { axum::response::IntoResponse::into_response($value) };
}

pub(super) use {
    bind_argument, body_schema, declared, describe_input, describe_output, parse_argument, respond, routes,
};

#[cfg(test)]
#[path = "route_tests.rs"]
mod tests;
