//! `GET /v1/rows`: live table rows, produced by [`crate::rows`] (docs/reference/rows.md).

use axum::http::HeaderMap;
use axum::response::Response;
use hostd_api::Problem;
use hostd_api::read::At;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use super::sse;
use crate::operations::{FilteredReader, subscriptions};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(stream))
}

#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct RowsQuery {
    /// Return only the rows as of a seq, or of a time like `2026-12-01T08:30:00Z`. Past alarms and leaders are not
    /// available.
    #[param(value_type = Option<String>)]
    at: Option<At>,
}

/// Hosts, VMs, clusters and alarms as table rows, over Server-Sent Events.
///
/// All rows come first, then each change. A user without a role on the site gets the VMs that they have a role on.
#[utoipa::path(get, path = "/v1/rows", tag = "events", params(RowsQuery),
    responses((status = 200, body = String, content_type = "text/event-stream"), (status = "default", body = Problem)))]
pub async fn stream(
    reader: FilteredReader,
    Params(query): Params<RowsQuery>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    Ok(sse::compressed(&headers, subscriptions::rows(reader, query.at).await?))
}
