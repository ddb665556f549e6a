//! `/v1/hosts/{host}/support`, `/v1/hosts/{host}/log-level`, `/v1/log`: diagnostics. A request about another host is
//! forwarded to that host.

use axum::http::header;
use hostd_api::guest::EmptyResponse;
use hostd_api::support::{LogLevel, SupportView};
use serde::Deserialize;
use utoipa::IntoParams;

use super::route::routes;
use crate::operations::freshness::Freshness;
use crate::operations::support;

routes! {
    tag: "hosts";

    /// A host's latest log lines, its configuration without secrets, and its metrics.
    GET "/v1/hosts/{host}/support" [CheckedByOperation]
    show(requester, api: Api, host: Path) -> SupportView
        => support::show(&requester, api.process.config(), &host).await?;

    /// Changes a host's log level temporarily.
    POST "/v1/hosts/{host}/log-level" [CheckedByOperation] { freshness: Some(Freshness::BestEffort) }
    log_level(requester, host: Path, body: Body<LogLevel>) -> EmptyResponse
        => support::set_log_level(&requester, &host, body).await?;

    /// The raw log, exactly as its hash chain covers it: one `statemachine::codec` record per batch. Empty at the end.
    GET "/v1/log" [CheckedByOperation] { tag: "events" }
    log(requester, query: Query<LogQuery>) -> Content("application/octet-stream")
        => {
            let bytes = support::raw_log(&requester, query.after).await?;
            ([(header::CONTENT_TYPE, "application/octet-stream")], bytes)
        };
}

#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct LogQuery {
    /// Return the batches after this seq.
    after: u64,
}
