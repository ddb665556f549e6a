//! `/metrics`, `/metrics/vms`, `/healthz`: endpoints for monitoring systems.

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use hostd_api::Problem;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Params;
use super::failure::Failure;
use crate::metrics;
use crate::operations::{Reader, monitoring};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(metrics)).routes(routes!(vms)).routes(routes!(healthz))
}

#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ScrapeQuery {
    /// `false` omits the series that are kept under their old names, which fail `promtool check metrics`.
    #[serde(default)]
    old_names: Option<bool>,
}

/// This host's metrics, in the Prometheus text format.
#[utoipa::path(get, path = "/metrics", tag = "observe", params(ScrapeQuery),
    responses((status = 200, body = String, content_type = "text/plain"), (status = "default", body = Problem)))]
pub async fn metrics(reader: Reader, Params(query): Params<ScrapeQuery>) -> Result<impl IntoResponse, Failure> {
    Ok(text(query, monitoring::host_metrics(&reader)?))
}

/// The metrics of the guests that this host has permits for.
#[utoipa::path(get, path = "/metrics/vms", tag = "observe", params(ScrapeQuery),
    responses((status = 200, body = String, content_type = "text/plain"), (status = "default", body = Problem)))]
pub async fn vms(reader: Reader, Params(query): Params<ScrapeQuery>) -> Result<impl IntoResponse, Failure> {
    Ok(text(query, monitoring::vm_metrics(&reader)?))
}

fn text(query: ScrapeQuery, text: String) -> impl IntoResponse {
    let text = if query.old_names == Some(false) { metrics::without_old_names(&text) } else { text };
    ([(header::CONTENT_TYPE, metrics::MEDIA_TYPE)], text)
}

/// Returns 200 while this host belongs to a site and knows a leader, so that it can serve writes.
///
/// Needs no credentials and reveals nothing else.
#[utoipa::path(get, path = "/healthz", tag = "observe",
    responses((status = 200, body = String, content_type = "text/plain"), (status = "default", body = Problem)))]
pub async fn healthz(State(api): State<Api>) -> Result<&'static str, Failure> {
    monitoring::check_health(&*api.host()?)?;
    Ok("ok\n")
}
