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
    GET "/metrics" [Read]
    metrics(reader, query: Query<ScrapeQuery>) -> Content("text/plain")
        => text(query, monitoring::host_metrics(&reader)?);

    /// The metrics of the guests that this host has permits for.
    GET "/metrics/vms" [Read]
    vms(reader, query: Query<ScrapeQuery>) -> Content("text/plain")
        => text(query, monitoring::vm_metrics(&reader)?);

    /// Returns 200 while this host belongs to a site and knows a leader, so that it can serve writes.
    ///
    /// Needs no credentials and reveals nothing else.
    GET "/healthz" [Public]
    healthz(api) -> Content("text/plain")
        => {
            monitoring::check_health(&*api.host()?)?;
            "ok\n"
        };
}

#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ScrapeQuery {
    /// `false` omits the series that are kept under their old names, which fail `promtool check metrics`.
    #[serde(default)]
    old_names: Option<bool>,
}

fn text(query: ScrapeQuery, text: String) -> impl IntoResponse {
    let text = if query.old_names == Some(false) { metrics::without_old_names(&text) } else { text };
    ([(header::CONTENT_TYPE, metrics::MEDIA_TYPE)], text)
}
