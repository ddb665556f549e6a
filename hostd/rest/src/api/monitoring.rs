//! `/metrics`, `/metrics/vms`, `/healthz`: endpoints for monitoring systems.

use axum::http::header;
use axum::response::IntoResponse;
use serde::Deserialize;
use utoipa::IntoParams;

use super::route::routes;
use crate::metrics;
use crate::operations::monitoring;

routes! {
    tag: "observe";

    /// This host's metrics, in the Prometheus text format.
    [Read]
    metrics(reader, _query: ServerQuery<ScrapeQuery>) -> Content("text/plain")
        => metrics_response(monitoring::host_metrics(&reader)?);

    /// The metrics of the guests that this host has permits for.
    [Read]
    metrics_vms(reader, _query: ServerQuery<ScrapeQuery>) -> Content("text/plain")
        => metrics_response(monitoring::vm_metrics(&reader)?);

    /// Returns 200 while this host belongs to a site and knows a leader, so that it can serve writes.
    ///
    /// Needs no credentials and reveals nothing else.
    [Public]
    healthz(api) -> Content("text/plain")
        => {
            monitoring::check_health(&*api.host()?)?;
            "ok\n"
        };
}

#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ScrapeQuery {
    /// Has no effect. Scrape configurations for release 0.4 send it.
    #[serde(default)]
    #[expect(dead_code, reason = "a query with an undeclared parameter is rejected")]
    old_names: Option<bool>,
}

fn metrics_response(text: String) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, metrics::MEDIA_TYPE)], text)
}
