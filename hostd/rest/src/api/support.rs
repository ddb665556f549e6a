//! `/v1/hosts/{host}/support`, `/v1/hosts/{host}/log-level`, `/v1/log`: diagnostics. A request about another host is
//! forwarded to that host.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::IntoResponse;
use hostd_api::Problem;
use hostd_api::guest::EmptyResponse;
use hostd_api::support::{LogLevel, SupportView};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Body, Params};
use super::failure::Failure;
use crate::operations::{Requester, support};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(show)).routes(routes!(log_level)).routes(routes!(log))
}

/// A host's latest log lines, its configuration without secrets, and its metrics.
#[utoipa::path(get, path = "/v1/hosts/{host}/support", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    responses((status = 200, body = SupportView), (status = "default", body = Problem)))]
pub async fn show(
    requester: Requester,
    State(api): State<Api>,
    Path(name): Path<String>,
) -> Result<Json<SupportView>, Failure> {
    Ok(Json(support::show(&requester, api.process.config(), &name).await?))
}

/// Changes a host's log level temporarily.
#[utoipa::path(post, path = "/v1/hosts/{host}/log-level", tag = "hosts", params(("host" = String, Path, description = "Name or id")),
    request_body = LogLevel, responses((status = 200, body = EmptyResponse), (status = "default", body = Problem)))]
pub async fn log_level(
    requester: Requester,
    Path(name): Path<String>,
    body: Body<LogLevel>,
) -> Result<Json<EmptyResponse>, Failure> {
    Ok(Json(support::set_log_level(&requester, &name, body.0).await?))
}

#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct LogQuery {
    /// Return the batches after this seq.
    after: u64,
}

/// The raw log, exactly as its hash chain covers it: one `statemachine::codec` record per batch. Empty at the end.
#[utoipa::path(get, path = "/v1/log", tag = "events", params(LogQuery),
    responses((status = 200, body = String, content_type = "application/octet-stream"), (status = "default", body = Problem)))]
pub async fn log(requester: Requester, Params(query): Params<LogQuery>) -> Result<impl IntoResponse, Failure> {
    let bytes = support::raw_log(&requester, query.after).await?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], bytes))
}
